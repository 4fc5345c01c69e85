//! Tests when packed records leave the disks, and how they count until then.

use crate::bucket::*;
use hutong_core::shard::boundary::bucket::BucketState;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::bucket_fields::TieredSize;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::Outcome;
use hutong_testkit::requests::commit;

/// The size of a batch of [`fill`].
const BATCH_BYTES: usize = VALUE_BYTES + 70;

#[test]
fn trap_a_tiered_topic_frees_the_files_that_it_shares_with_a_local_one() {
    for (local, tiered_records) in [(1, 3), (3, 1)] {
        let cluster = &mut tiered(1, &[]);
        create(cluster, "local", 1, &[]);
        for round in 0..100 {
            fill(cluster, ("local", 0), local * round..local * (round + 1));
            fill(cluster, T, tiered_records * round..tiered_records * (round + 1));
        }
        cluster.run_coarsely_ms(60_000);
        assert!(local_start(cluster) > 100 * tiered_records - 30);
        // A file is written anew once less than half of it counts.
        let used = dense_bytes(cluster, 0);
        let live = 100 * local as usize * BATCH_BYTES;
        assert!(used <= 2 * live, "{used} bytes for {live}");
        assert_has(cluster, ("local", 0), 0..100 * local);
        assert_has(cluster, T, 0..100 * tiered_records);
    }
}

#[test]
fn trap_a_record_counts_once_whether_it_is_on_the_disk_in_the_bucket_or_in_both() {
    for local_ms in ["1", "-1"] {
        let cluster = &mut tiered(3, &[]);
        cluster.configure(Some("t"), "local.retention.ms", local_ms);
        cluster.configure(Some("t"), "retention.bytes", &(200 * BATCH_BYTES).to_string());
        for (round, is_away) in [false, true, false].into_iter().enumerate() {
            cluster.bucket.is_away = is_away;
            fill(cluster, T, 60 * round as i64..60 * (round as i64 + 1));
            cluster.run_coarsely_ms(30_000);
        }
        assert_eq!(offset_at(cluster, "t", -2), Ok(0));
        let size = TieredSize::of(&directory(cluster, 0).topics[0].partitions[0]).unwrap();
        assert_eq!(size.packed_bytes.unwrap() + size.unpacked_bytes, 180 * BATCH_BYTES as u64);
        fill(cluster, T, 180..400);
        rest(cluster);
        let start = offset_at(cluster, "t", -2).unwrap();
        assert!((170..=200).contains(&start), "{start}");
        assert_has(cluster, T, start..400);
    }
}

#[test]
fn trap_a_node_that_finds_no_claim_of_its_cluster_keeps_its_records_and_packs_nothing() {
    let cluster = &mut tiered(3, &[]);
    cluster.set_bucket(1, BucketState::Unproven);
    fill(cluster, T, 0..100);
    rest(cluster);
    assert_eq!([0, 1, 2].map(|node| dense_bytes(cluster, node) > 0), [false, true, false]);
    cluster.hand_over(T, 1);
    let puts = cluster.bucket.puts.len();
    fill(cluster, T, 100..200);
    rest(cluster);
    assert_eq!((cluster.bucket.puts.len(), local_start(cluster)), (puts, 0));
}

#[test]
fn trap_expired_records_leave_the_disk_while_the_bucket_is_away() {
    let cluster = &mut tiered(1, &[("retention.ms", "100000")]);
    fill(cluster, T, 0..100);
    rest(cluster);
    cluster.bucket.is_away = true;
    cluster.set_bucket(0, BucketState::Away);
    fill(cluster, T, 100..200);
    rest(cluster);
    assert!(dense_bytes(cluster, 0) > 50 * BATCH_BYTES);
    cluster.run_coarsely_ms(100_000);
    assert_eq!((offset_at(cluster, "t", -2), dense_bytes(cluster, 0)), (Ok(200), 0));
    cluster.bucket.is_away = false;
    cluster.claim_bucket(OWNER);
    fill(cluster, T, 200..300);
    cluster.run_coarsely_ms(40_000);
    assert!(local_start(cluster) > 270);
    assert_has(cluster, T, 200..300);
}

#[test]
fn trap_a_timestamp_in_the_future_keeps_no_record_on_any_disk() {
    let cluster = &mut tiered(3, &[]);
    cluster.configure(Some("t"), "local.retention.ms", "5000");
    put_at(cluster, T, 0, cluster.clocks().wallclock.0 + 3_000_000);
    fill(cluster, T, 1..100);
    cluster.run_coarsely_ms(30_000);
    assert_eq!([0, 1, 2].map(|node| dense_bytes(cluster, node)), [0; 3]);
    assert_has(cluster, T, 0..100);
}

#[test]
fn trap_a_new_node_copies_no_packed_record_votes_without_a_get_and_serves_the_tail_from_disk() {
    let cluster = &mut tiered(3, &[]);
    fill(cluster, T, 0..600);
    rest(cluster);
    cluster.bucket.gets.clear();
    cluster.change(0, Change::Add { node: NodeId(3), host: "3".into(), port: 9092 }).unwrap();
    cluster.join(3);
    cluster.run_until(|it| it.leader_if_any().is_some() && it.members().0.contains(&3));
    assert!(cluster.used_bytes(3) <= 6 * SEGMENT_BYTES, "{}", cluster.used_bytes(3));
    assert_eq!(cluster.bucket.gets, []);
    cluster.hand_over(T, 3);
    rest(cluster);
    cluster.bucket.gets.clear();
    assert_has(cluster, T, 590..600);
    assert_eq!(cluster.bucket.gets, []);
    assert_has(cluster, T, 0..600);
}

#[test]
fn a_disk_that_has_filled_up_in_an_outage_drains_though_commits_took_half_of_the_reserve() {
    for nodes in [1, 3] {
        let cluster = &mut start(nodes, |it| it.segment_bytes = 1 << 20);
        create(cluster, "t", 1, &[TIERED, BRIEF]);
        cluster.bucket.is_away = true;
        (0..nodes).for_each(|node| cluster.size_disk(node, 12 << 20));
        let put = |cluster: &mut Cluster, offset| {
            cluster.produce_value(cluster.leader(), "t", -1, value_at(offset).as_bytes())
        };
        let taken = (0..10_000).find(|it| put(cluster, *it) != Outcome::At(*it)).unwrap();
        rest(cluster);
        let taken = (taken..10_000).find(|it| put(cluster, *it) != Outcome::At(*it)).unwrap();
        assert_eq!(put(cluster, taken), Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR));
        let refused = (0..1000).find(|offset| {
            let answer = cluster.call(cluster.leader(), 8, &commit("readers", &["t"], *offset));
            answer.topics[0].partitions[0].error_code != 0
        });
        assert!(refused.is_some());
        cluster.bucket.is_away = false;
        cluster.run_coarsely_ms(120_000);
        assert_eq!(put(cluster, taken), Outcome::At(taken), "{:#?}", cluster.log_of(0));
        assert_has(cluster, T, 0..taken + 1);
    }
}
