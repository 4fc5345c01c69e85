//! Tests which records go to the bucket, under which names, and when their packs are garbage.

use crate::bucket::*;
use hutong_core::shard::boundary::bucket::BucketState;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_protocol::limits::PACKS_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::transactions::{Producer as Transactional, Protocol};

#[test]
fn trap_a_restored_node_reads_the_old_packs_and_writes_under_no_name_of_the_original() {
    let cluster = &mut tiered(1, &[]);
    fill(cluster, T, 0..100);
    rest(cluster);
    cluster.kill(0);
    cluster.restore_copy(0).unwrap();
    cluster.set_bucket(0, BucketState::Unproven);
    cluster.restart(0);
    cluster.run_ms(5000);
    assert_eq!(cluster.shard(0).unwrap().bucket_facts().unwrap().owner, None);
    let before = cluster.bucket.puts.len();
    cluster.claim_bucket(0xb);
    fill(cluster, T, 100..200);
    rest(cluster);
    assert!(packed_end(cluster) > 150);
    assert!(cluster.bucket.puts[before..].iter().all(|name| name.owner == 0xb));
    assert_has(cluster, T, 0..200);
}

#[test]
fn trap_the_setting_moves_no_records_of_a_compacted_topic() {
    let cluster = &mut start(1, |_| {});
    create(cluster, "t", 1, &[TIERED, BRIEF]);
    create(cluster, "table", 1, &[TIERED, BRIEF, ("cleanup.policy", "compact")]);
    for offset in 0..100 {
        crate::cluster::settled::put_into(cluster, "table", &offset.to_string(), Some(b"value"));
        fill(cluster, T, offset..offset + 1);
    }
    rest(cluster);
    cluster.configure(Some("table"), "delete.retention.ms", "1000");
    rest(cluster);
    assert!(local_start(cluster) > 70);
    assert_eq!([-4, -5].map(|it| offset_at(cluster, "table", it)), [Ok(0), Ok(-1)]);
    assert_has(cluster, T, 0..100);
}

#[test]
fn trap_many_aborted_transactions_are_announced_before_they_refuse_new_ones() {
    let cluster = &mut start(1, |it| it.memory.aborted_transactions = 10);
    create(cluster, "t", 3, &[TIERED, BRIEF]);
    let mut producer = Transactional::start(cluster, Protocol::V2);
    for count in 0..10 {
        assert_eq!(cluster.said(0, "aborted transactions"), usize::from(count > 7), "{count}");
        producer.send(cluster, T, "aborted");
        producer.abort(cluster);
        rest(cluster);
    }
    cluster
        .assert_said(0, "aborted transactions take 80 % of their limit of 10. At the limit, new");
    assert!(producer.try_send(cluster, T, "one more").is_err());
}

#[test]
fn trap_nothing_is_packed_from_a_damaged_block_on_until_it_is_repaired() {
    for nodes in [1, 3] {
        let cluster = &mut tiered(nodes, &[("remote.log.copy.disable", "true")]);
        fill(cluster, T, 0..100);
        rest(cluster);
        let wanted = value_at(40).into_bytes();
        for file in cluster.dense_files(0).values_mut() {
            let found = file.windows(wanted.len()).position(|it| it == wanted);
            found.into_iter().for_each(|at| file[at] ^= 1);
        }
        cluster.configure(Some("t"), "remote.log.copy.disable", "false");
        cluster.run_coarsely_ms(60_000);
        let end = packed_end(cluster);
        assert!(if nodes == 1 { end <= 40 } else { end > 70 }, "{nodes} nodes: {end}");
        assert_has(cluster, T, 0..end);
    }
}

#[test]
fn trap_twenty_changes_of_leader_repeat_few_packs_and_leave_no_orphan() {
    let cluster = &mut tiered(3, &[]);
    cluster.bucket.delay_ms = 3000;
    for change in 0..20 {
        fill(cluster, T, 60 * change..60 * (change + 1));
        cluster.hand_over(T, (change as usize + 1) % 3);
    }
    cluster.bucket.delay_ms = 0;
    cluster.run_coarsely_ms(60_000);
    assert!(local_start(cluster) > 1150);
    let orphans = cluster.collect_garbage(OWNER);
    assert!((1..=20 * PACKS_IN_FLIGHT_MAX).contains(&orphans), "{orphans}");
    assert_has(cluster, T, 0..1200);
    cluster.purge_topic(cluster.leader(), "t");
    rest(cluster);
    cluster.collect_garbage(OWNER);
    assert_eq!(Vec::from_iter(cluster.bucket.objects.keys()), [] as [&_; 0]);
}

#[test]
fn trap_uploads_that_fail_for_long_are_a_problem_and_go_on_under_new_names() {
    let cluster = &mut tiered(1, &[]);
    cluster.bucket.is_away = true;
    fill(cluster, T, 0..100);
    rest(cluster);
    cluster.assert_said(0, "the bucket can't be used now: 503");
    assert_eq!((problems(cluster, 0), local_start(cluster)), (String::new(), 0));
    cluster.skip_ms(3_600_000);
    rest(cluster);
    assert_eq!(
        problems(cluster, 0),
        "the uploads of Raft group 0 are 60 minutes late: see the log"
    );
    cluster.bucket.is_away = false;
    cluster.run_coarsely_ms(60_000);
    assert!(problems(cluster, 0).is_empty() && local_start(cluster) > 70);
    assert_has(cluster, T, 0..100);
}

#[test]
fn a_pack_that_was_lost_and_put_back_loses_its_deleted_records_though_nobody_reads_it() {
    let cluster = &mut tiered(1, &[]);
    cluster.set(None, "hutong.bucket.erase.ms", "1000").unwrap();
    fill(cluster, T, 0..100);
    rest(cluster);
    let (name, pack) = cluster.bucket.objects.pop_first().unwrap();
    cluster.delete_records(0, "t", 1);
    rest(cluster);
    assert_eq!(cluster.said(0, "is missing in the bucket"), 1);
    cluster.bucket.objects.insert(name, pack);
    cluster.run_coarsely_ms(40_000);
    assert_eq!(problems(cluster, 0), "");
    assert_has(cluster, T, 1..100);
}

#[test]
fn trap_a_removed_pack_is_named_and_uploaded_again_while_the_disk_has_its_records() {
    for is_on_disk in [true, false] {
        let cluster = &mut tiered(1, &[]);
        cluster.configure(Some("t"), "local.retention.ms", if is_on_disk { "-1" } else { "1" });
        fill(cluster, T, 0..100);
        rest(cluster);
        let (name, pack) = cluster.bucket.objects.pop_first().unwrap();
        cluster
            .admin_call(0, &AdminCall::Lost { group: RaftGroupId(0), number: name.number })
            .unwrap();
        cluster.configure(Some("t"), "local.retention.ms", "-1");
        rest(cluster);
        cluster.assert_said(0, &format!("the object {name} is missing"));
        assert_eq!(cluster.said(0, "of lost objects: offsets 0 to "), usize::from(!is_on_disk));
        assert_eq!(problems(cluster, 0).contains(&name.to_string()), !is_on_disk);
        cluster.configure(Some("t"), "local.retention.ms", "1");
        rest(cluster);
        if !is_on_disk {
            assert_eq!(cluster.fetch_once(T, 0, Isolation::Uncommitted).error_code, 56);
            cluster.bucket.objects.insert(name, pack);
            rest(cluster);
        }
        assert_has(cluster, T, 0..100);
        assert_eq!(problems(cluster, 0), "");
    }
}

/// Writes small runs to 16 partitions in turn. Returns how many bytes jobs have read and copied for
/// a byte of the segments that have left the journal.
fn costs_of_packing(pack_bytes: usize, settings: Settings<'_>) -> (f64, f64) {
    let cluster = &mut start(1, |it| {
        (it.segment_bytes, it.journal_cache_bytes) = (1 << 20, 1 << 20);
        it.memory.packs = PackSizes { pack: pack_bytes, index_lines: 4096, ..SIZES };
    });
    create(cluster, "t", 16, &[&[TIERED], settings].concat());
    for offset in 0..128 {
        (0..16).for_each(|partition| fill(cluster, ("t", partition), offset..offset + 1));
    }
    rest(cluster);
    let (read, copied) = cluster.take_job_bytes(0);
    let packed = packed_end(cluster);
    assert!(packed > 90, "{packed}");
    (0..16).for_each(|partition| assert_has(cluster, ("t", partition), 0..128));
    let settled = (16 * 4096 * packed) as f64;
    (read as f64 / settled, copied as f64 / settled)
}

#[test]
fn small_runs_that_soon_leave_the_disk_are_read_once_and_not_copied() {
    let (read, copied) = costs_of_packing(600 << 10, &[BRIEF]);
    assert!(read < 1.25 && copied == 0.0, "{read} read, {copied} copied");
}

#[test]
fn small_runs_are_copied_if_they_stay_or_many_packs_would_read_the_same_pages() {
    for (pack_bytes, settings) in [(600 << 10, &[][..]), (128 << 10, &[BRIEF])] {
        let (_, copied) = costs_of_packing(pack_bytes, settings);
        assert!(copied > 0.8, "{copied} copied with packs of {pack_bytes} bytes");
    }
}

#[test]
fn a_node_without_the_bucket_has_a_problem_until_the_cluster_has_given_its_bucket_up() {
    let cluster = &mut tiered(1, &[]);
    fill(cluster, T, 0..100);
    rest(cluster);
    assert_eq!(problems(cluster, 0), "");
    cluster.set_bucket(0, BucketState::None);
    cluster.configure(None, "hutong.backup.enable", "false");
    assert_eq!(problems(cluster, 0), "the cluster has a bucket: start this node with --bucket");
    cluster.purge_topic(0, "t");
    rest(cluster);
    assert_eq!(problems(cluster, 0), "");
}

#[test]
fn uploads_and_consumers_take_their_records_from_the_journal_cache() {
    let cluster = &mut tiered(1, &[]);
    cluster.limit_caches(1 << 30, None);
    fill(cluster, T, 0..200);
    rest(cluster);
    assert!(local_start(cluster) > 150);
    assert_has(cluster, T, 0..200);
    assert_eq!((cluster.take_job_bytes(0).0, cluster.read_bytes(0)), (0, 0));
    cluster.limit_caches(0, None);
    assert_has(cluster, T, 0..200);
}

#[test]
fn records_stay_in_the_journal_cache_until_they_are_uploaded() {
    let cluster = &mut tiered(1, &[]);
    cluster.limit_caches(1 << 30, Some(std::time::Duration::from_secs(300)));
    cluster.set(None, "hutong.bucket.pack.ms", "60000").expect("it is set");
    // Each record waits for its segment and its pack much longer than for a first consumer.
    for offset in 0..100 {
        fill(cluster, T, offset..offset + 1);
        cluster.pass_until(2000, |_| false);
    }
    assert!(local_start(cluster) > 30);
    assert_eq!(cluster.take_job_bytes(0).0, 0);
    assert!(cluster.cache_use(0).older_bytes < 70 * 4096);
}
