//! Tests that records which are lost in the bucket stay on the disks, and are uploaded again.

use crate::bucket::*;
use hutong_core::shard::boundary::bucket::{BucketEvent, BucketState};
use hutong_core::shard::peers::wire::admin_call::AdminCall;

const KEPT: (&str, &str) = ("local.retention.ms", "-1");

/// Records of `t` that are in the bucket, and on all disks.
fn in_both(nodes: usize) -> Cluster {
    let mut cluster = start(nodes, |_| {});
    create(&mut cluster, "t", 1, &[TIERED, KEPT]);
    fill(&mut cluster, T, 0..200);
    rest(&mut cluster);
    cluster
}

/// Makes all nodes forget their lists of packs.
fn restart_all(cluster: &mut Cluster) {
    (0..cluster.node_count()).for_each(|node| cluster.kill(node));
    (0..cluster.node_count()).for_each(|node| cluster.restart(node));
    rest(cluster);
}

/// Lets the records of `t` leave the disks, and reads them from the bucket.
#[track_caller]
fn assert_reach_the_bucket(cluster: &mut Cluster, end: i64) {
    cluster.configure(Some("t"), BRIEF.0, BRIEF.1);
    cluster.run_coarsely_ms(60_000);
    for node in 0..cluster.node_count() {
        assert_eq!(dense_bytes(cluster, node), 0, "node {node}: {:#?}", cluster.log_of(node));
    }
    cluster.collect_garbage(OWNER);
    restart_all(cluster);
    assert_has(cluster, T, 0..end);
}

#[test]
fn a_bucket_that_was_emptied_unnoticed_gets_all_again_before_any_disk_is_freed() {
    for (nodes, restarts) in [(1, false), (1, true), (3, false), (3, true)] {
        let cluster = &mut in_both(nodes);
        cluster.bucket.objects.clear();
        if restarts {
            restart_all(cluster);
        }
        assert_reach_the_bucket(cluster, 200);
        assert_eq!(problems(cluster, 0), "");
        assert_eq!(cluster.said(0, "no node that answers"), 0);
    }
}

#[test]
fn a_pack_that_one_check_misses_is_not_lost_but_frees_no_disk() {
    let cluster = &mut in_both(1);
    let checks = cluster.bucket.checks;
    let before = dense_bytes(cluster, 0);
    let objects = std::mem::take(&mut cluster.bucket.objects);
    cluster.configure(Some("t"), BRIEF.0, BRIEF.1);
    for _ in 0..600 {
        if cluster.bucket.checks == checks {
            cluster.run_coarsely_ms(100);
        }
    }
    cluster.run_coarsely_ms(1000);
    assert!(cluster.bucket.checks > checks);
    assert_eq!(dense_bytes(cluster, 0), before);
    cluster.bucket.objects = objects;
    assert_reach_the_bucket(cluster, 200);
    assert_eq!(cluster.said(0, "is missing in the bucket"), 0);
}

#[test]
fn a_follower_whose_disk_hangs_reports_no_pack_as_missing() {
    let cluster = &mut in_both(3);
    cluster.stall_disk(1, true);
    fill(cluster, T, 200..201);
    cluster.run_coarsely_ms(12_000);
    cluster.bucket.objects.clear();
    for node in [1, 2] {
        cluster.set_bucket(node, BucketState::Unproven);
        cluster.set_bucket(node, BucketState::Ready { owner: OWNER });
    }
    cluster.run_coarsely_ms(20_000);
    assert_eq!(
        [1, 2].map(|node| cluster.said(node, "is missing in the bucket") > 0),
        [false, true]
    );
}

#[test]
fn a_pack_that_only_a_thorough_check_finds_damaged_is_lost() {
    let cluster = &mut in_both(1);
    let rotten = *cluster.bucket.objects.keys().next().unwrap();
    cluster.bucket.rotten.insert(rotten);
    assert_reach_the_bucket(cluster, 200);
    cluster.bucket.objects.remove(&rotten);
    restart_all(cluster);
    assert_has(cluster, T, 0..200);
}

#[test]
fn a_pack_that_is_cut_short_is_lost() {
    let cluster = &mut in_both(1);
    cluster.bucket.objects.values_mut().next().unwrap().truncate(8192);
    assert_reach_the_bucket(cluster, 200);
}

#[test]
fn a_topic_is_saved_from_packs_that_it_shares_with_one_that_has_left_the_disk() {
    let cluster = &mut start(1, |_| {});
    create(cluster, "t", 1, &[TIERED, KEPT]);
    create(cluster, "gone", 1, &[TIERED, BRIEF]);
    for offset in 0..100 {
        [T, ("gone", 0)].into_iter().for_each(|to| fill(cluster, to, offset..offset + 1));
    }
    rest(cluster);
    let lost =
        Vec::from_iter(cluster.bucket.objects.extract_if(.., |_, object| object.len() > 4096));
    assert_reach_the_bucket(cluster, 100);
    cluster.assert_said(0, "of partition 0 of topic gone. Their consumers");
    assert_eq!(cluster.said(0, "of partition 0 of topic t"), 0);
    // The log advises this.
    cluster.bucket.objects.extend(lost);
    rest(cluster);
    assert_has(cluster, ("gone", 0), 0..100);
}

#[test]
fn records_that_only_a_follower_has_are_uploaded_again() {
    let cluster = &mut tiered(3, &[]);
    cluster.set_bucket(2, BucketState::Unproven);
    fill(cluster, T, 0..200);
    rest(cluster);
    assert_eq!([0, 1, 2].map(|node| dense_bytes(cluster, node) > 0), [false, false, true]);
    let lost = std::mem::take(&mut cluster.bucket.objects);
    cluster.set_bucket(2, BucketState::Ready { owner: OWNER });
    rest(cluster);
    for name in lost.keys() {
        cluster.admin_call(0, &AdminCall::Lost { group: name.group, number: name.number }).unwrap();
    }
    assert_reach_the_bucket(cluster, 200);
}

#[test]
fn a_short_disk_is_freed_in_an_outage_unless_the_bucket_may_be_another_one() {
    for was_replaced in [false, true] {
        let cluster = &mut in_both(1);
        let before = dense_bytes(cluster, 0);
        cluster.bucket.is_away = true;
        if was_replaced {
            cluster.set_bucket(0, BucketState::Unproven);
            cluster.set_bucket(0, BucketState::Ready { owner: OWNER });
        }
        cluster.set_bucket(0, BucketState::Away);
        cluster.tell_of_bucket(0, BucketEvent::DiskIsShort);
        rest(cluster);
        assert_eq!(dense_bytes(cluster, 0) == before, was_replaced);
    }
}

#[test]
fn a_member_checks_each_pack_at_most_twice() {
    let cluster = &mut in_both(3);
    cluster.run_coarsely_ms(60_000);
    cluster.configure(Some("t"), BRIEF.0, BRIEF.1);
    cluster.run_coarsely_ms(60_000);
    assert!((1..=2 * 3 * cluster.bucket.puts.len()).contains(&cluster.bucket.checks));
}

#[test]
fn a_tiered_topic_without_a_bucket_gets_one_warning() {
    let cluster = &mut Cluster::start(1);
    create(cluster, "t", 1, &[TIERED]);
    cluster.run_coarsely_ms(35_000);
    assert_eq!(cluster.said(0, "topic t has remote.storage.enable, but"), 1);
}
