//! Tests that records and values which are deleted around a move stay deleted, and leave the disks.

use super::*;
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::record_batch::{NewRecord, build_timed_batch};
use hutong_testkit::requests::delete_before;
use hutong_testkit::transactions::{Isolation, values_in};

const SECRET: &str = "a secret";
const DEADLINE: [(&str, &str); 1] = [("max.compaction.lag.ms", "20000")];

/// A cluster whose topic is compacted. The moving partition has a secret.
fn with_secret(layout: Layout, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = layout.start_with(|config| config.segment_bytes = 1 << 20);
    let compacted =
        [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    for (name, value) in compacted.iter().chain(settings) {
        cluster.set(Some("t"), name, value).unwrap();
    }
    put(&mut cluster, MOVED, "customer", Some(SECRET));
    cluster
}

fn put(cluster: &mut Cluster, to: Partition, key: &str, value: Option<&str>) {
    let key = Some(key.as_bytes());
    let value = value.map(str::as_bytes);
    let record = NewRecord { key, value, timestamp_delta_ms: 0 };
    let batch = build_timed_batch(&[record], cluster.clocks().wallclock.0, BatchProducer::NONE);
    let node = cluster.leader_of(to);
    produced(&cluster.call(node, 11, &produce_batch(to.0, to.1, batch))).unwrap();
}

fn delete_secret(cluster: &mut Cluster) {
    put(cluster, MOVED, "customer", None);
    put(cluster, MOVED, "last", Some("last"));
    put(cluster, MOVED, "last", Some("last"));
}

/// The groups whose files have the secret on any node.
fn holders(cluster: &mut Cluster) -> Vec<RaftGroupId> {
    let nodes = cluster.node_count();
    let holds = |group: &RaftGroupId| {
        (0..nodes).any(|node| cluster.disk_of(node, *group).holds(SECRET.as_bytes()))
    };
    [TARGET, SOURCE].into_iter().filter(holds).collect()
}

/// Begins a move whose source can't be fenced, since node 0 is down. Its copy gets all records.
fn begin_waiting(cluster: &mut Cluster) {
    cluster.kill(0);
    cluster.run_ms(5000);
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(1000);
    assert_eq!(holders(cluster), [TARGET, SOURCE]);
}

#[test]
fn a_value_does_not_return_if_its_tombstone_expires_during_the_copy() {
    let cluster = &mut with_secret(Layout::Shards, &[("delete.retention.ms", "1")]);
    cluster.stall_group(TARGET.0 as usize, Some(TARGET));
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(100);
    delete_secret(cluster);
    cluster.run_coarsely_ms(90_000);
    assert!(!cluster.written(MOVED).contains(&SECRET.into()), "the source is compacted");
    cluster.stall_group(TARGET.0 as usize, None);
    wait_for_end(cluster);
    assert_eq!((cluster.group_of(MOVED), holders(cluster)[0]), (TARGET, TARGET));
    put(cluster, MOVED, "last", Some("last"));
    cluster.run_coarsely_ms(60_000);
    assert!(!cluster.written(MOVED).contains(&SECRET.into()));
}

/// A cluster with a waiting move whose copy has the secret. The source has removed it by its
/// deadline.
fn with_outdated_copy(settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = with_secret(Layout::Nodes, &[&DEADLINE, settings].concat());
    begin_waiting(&mut cluster);
    delete_secret(&mut cluster);
    cluster.run_coarsely_ms(45_000);
    assert!(!cluster.written(MOVED).contains(&SECRET.into()), "the source is compacted");
    cluster
}

/// Asks for the first records until the leader gives some. They must not have the secret.
#[track_caller]
fn assert_secret_stays_gone(cluster: &mut Cluster, patience_ms: u64) {
    let until = cluster.now_ms() + patience_ms;
    loop {
        let answer = cluster.fetch_once(MOVED, 0, Isolation::Uncommitted);
        let (values, next) = values_in(&answer, 0, Isolation::Uncommitted);
        assert!(answer.error_code == 0 && !values.contains(&SECRET.into()), "{answer:?}");
        if next > 0 {
            return;
        }
        assert!(cluster.now_ms() < until, "consumers still wait");
        cluster.run_ms(10);
    }
}

#[test]
fn a_value_that_its_deadline_has_removed_is_not_served_after_a_move() {
    // A record that is too young to compact shares its block with the tombstone.
    for settings in [&[][..], &[("min.compaction.lag.ms", "15000")]] {
        let cluster = &mut with_outdated_copy(settings);
        put(cluster, MOVED, "young", Some("young"));
        cluster.restart(0);
        wait_for_end(cluster);
        assert_eq!(cluster.group_of(MOVED), TARGET);
        assert_secret_stays_gone(cluster, 2000);
    }
}

#[test]
fn a_removed_value_stays_gone_on_each_replica_after_a_restart_and_after_the_next_move() {
    let cluster = &mut with_outdated_copy(&[]);
    cluster.restart(0);
    // No node settles or compacts anything.
    (0..3).for_each(|node| cluster.hang(node, |output| matches!(output, Output::RunJob(_))));
    wait_for_end(cluster);
    for node in 0..3 {
        cluster.hand_over(MOVED, node);
        let answer = cluster.fetch_once(MOVED, 0, Isolation::Uncommitted);
        assert_eq!((answer.error_code, values_in(&answer, 0, Isolation::Uncommitted).1), (0, 0));
    }
    let end = cluster.ends(MOVED).1;
    put(cluster, MOVED, "new", Some("new"));
    assert_eq!(cluster.read(MOVED, end, Isolation::Uncommitted), ["new"]);
    begin(cluster, MOVED, SOURCE);
    cluster.run_ms(1000);
    assert_eq!(obstacle(cluster), Some(Obstacle::Compaction));

    (0..3).for_each(|node| cluster.hang(node, |_| false));
    cluster.restart_all();
    wait_for_end(cluster);
    assert_eq!(cluster.group_of(MOVED), SOURCE);
    assert_secret_stays_gone(cluster, 15_000);
}

#[test]
fn no_consumer_waits_after_a_move_during_which_nothing_was_compacted() {
    let cluster = &mut with_secret(Layout::Nodes, &DEADLINE);
    delete_secret(cluster);
    cluster.run_coarsely_ms(45_000);
    (0..3).for_each(|node| cluster.hang(node, |output| matches!(output, Output::RunJob(_))));
    relocate(cluster, MOVED, TARGET);
    assert_secret_stays_gone(cluster, 0);
}

#[test]
fn records_that_are_deleted_during_the_copy_are_deleted_in_the_target() {
    let cluster = &mut Layout::Nodes.start();
    append(cluster, MOVED, &[SECRET, "b", "c"]);
    begin_waiting(cluster);
    cluster.call(2, 2, &delete_before("t", MOVED.1, 2));
    cluster.restart(0);
    wait_for_end(cluster);
    cluster.restart_all();
    let answer = cluster.fetch_once(MOVED, 0, Isolation::Committed);
    assert_eq!(ErrorCode(answer.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(
        (cluster.group_of(MOVED), cluster.read(MOVED, 2, Isolation::Committed)),
        (TARGET, vec!["c".into()])
    );
}

#[test]
fn the_copy_of_a_waiting_move_follows_the_log_start_and_its_journal_then_rests() {
    let cluster = &mut Layout::Nodes.start();
    append(cluster, MOVED, &[SECRET, "b", "c"]);
    begin_waiting(cluster);
    let start_and_index = |cluster: &Cluster| {
        let shard = cluster.shard(2).unwrap();
        let key = shard.catalog().moves().next().expect("the move waits").copy;
        let log = &shard.groups().get(TARGET).unwrap().log;
        (log.partitions.by_key(key).unwrap().log_start().0, log.applied().index)
    };
    for offset in [2, 3] {
        cluster.call(2, 2, &delete_before("t", MOVED.1, offset));
        cluster.run_ms(2000);
        assert_eq!(start_and_index(cluster).0, offset);
    }
    let before = start_and_index(cluster);
    cluster.run_ms(3000);
    assert_eq!(start_and_index(cluster), before);

    cluster.restart(0);
    wait_for_end(cluster);
    append(cluster, MOVED, &["d"]);
    assert_eq!(cluster.group_of(MOVED), TARGET);
    assert_eq!(cluster.read(MOVED, 3, Isolation::Committed), ["d"]);
}

#[test]
fn the_source_erases_values_with_a_deadline_from_its_journal_and_from_shared_files() {
    for (layout, is_settled) in
        [(Layout::Nodes, false), (Layout::Nodes, true), (Layout::Shards, true)]
    {
        let cluster = &mut with_secret(layout, &DEADLINE);
        relocate(cluster, ("t", 1), SOURCE);
        (0..9).for_each(|key| put(cluster, ("t", 1), &key.to_string(), Some(&"x".repeat(1000))));
        cluster.run_coarsely_ms(if is_settled { 60_000 } else { 0 });
        relocate(cluster, MOVED, TARGET);
        cluster.restart_all();
        cluster.run_coarsely_ms(40_000);
        assert_eq!(holders(cluster), [TARGET], "{layout:?}, {is_settled}");
        delete_secret(cluster);
        cluster.run_coarsely_ms(80_000);
        assert_eq!(holders(cluster), []);
        assert_eq!(cluster.written(("t", 1)).len(), 9);
    }
}

#[test]
fn a_source_without_other_partitions_erases_them_too_and_its_journal_then_rests() {
    let cluster = &mut with_secret(Layout::Nodes, &DEADLINE);
    relocate(cluster, MOVED, TARGET);
    cluster.run_coarsely_ms(40_000);
    assert_eq!(holders(cluster), [TARGET]);
    let segments = cluster.disk_of(2, SOURCE).segments.clone();
    cluster.run_coarsely_ms(100_000);
    assert_eq!(cluster.disk_of(2, SOURCE).segments, segments);
}

#[test]
fn a_move_that_waits_past_the_deadline_is_cancelled_and_its_copy_is_erased() {
    let cluster = &mut with_secret(Layout::Nodes, &DEADLINE);
    begin_waiting(cluster);
    cluster.run_coarsely_ms(65_000);
    assert_eq!(listed(cluster, MOVED), Some(ListedMove::Cancelled(Cancellation::Deadline)));
    cluster.restart(0);
    cluster.run_coarsely_ms(60_000);
    assert_eq!((holders(cluster), cluster.written(MOVED)), (vec![SOURCE], vec![SECRET.into()]));
}
