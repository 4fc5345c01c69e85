//! Tests transactions whose records are settled and compacted.

use hutong_core::shard::log::settled::Waits;
use hutong_core::shard::output::Output;
use hutong_core::shard::replication::RaftGroup;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::NewRecord;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::{
    ABORT, COMMIT, FAR, Isolation, Layout, NEAR, Producer, Protocol,
};

/// Enough time for settling and a round of compaction.
const ROUND_MS: u64 = 15_000;
/// Enough time for markers to go, too.
const RIPE_MS: u64 = 45_000;
/// A segment for fifteen small entries, and one for all entries of a test.
const SMALL: u64 = 64 << 10;
const LARGE: u64 = 1 << 20;

/// A cluster whose topic is compacted as soon as possible. Its journal keeps one segment.
fn compacted(layout: Layout, segment_bytes: u64) -> (Cluster, Producer) {
    let mut cluster = layout.start_with(|config| {
        (config.segment_bytes, config.journal_cache_bytes) = (segment_bytes, 16 << 10);
        config.journal_bytes = 0;
    });
    for (name, value) in [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "16000"),
        ("segment.ms", "1"),
    ] {
        cluster.set(Some("t"), name, value).unwrap();
    }
    let producer = Producer::start(&mut cluster, Protocol::V2);
    (cluster, producer)
}

/// The record's key is the first letter. Without more, it is a tombstone.
fn keyed(text: &str) -> [NewRecord<'_>; 1] {
    let key = Some(&text.as_bytes()[..1]);
    let value = (text.len() > 1).then_some(text.as_bytes());
    [NewRecord { key, value, timestamp_delta_ms: 0 }]
}

/// Writes records and markers.
fn write(cluster: &mut Cluster, producer: &mut Producer, steps: &[&str]) {
    for step in steps {
        match *step {
            COMMIT => producer.commit(cluster),
            ABORT => producer.abort(cluster),
            text => _ = producer.try_send_batch(cluster, NEAR, &keyed(text)).unwrap(),
        }
    }
    // The newest entry of a journal isn't settled.
    fill(cluster, 1);
}

/// Adds entries for another partition.
fn fill(cluster: &mut Cluster, entries: usize) {
    let mut filler = Producer::start_as(cluster, "filler", Protocol::V2);
    (0..entries).for_each(|_| _ = filler.try_send_batch(cluster, FAR, &keyed("filler")).unwrap());
    filler.commit(cluster);
}

/// Lets time pass in few turns.
fn wait(cluster: &mut Cluster, milliseconds: u64) {
    let until = cluster.now_ms() + milliseconds;
    while cluster.now_ms() < until {
        cluster.skip_ms(20);
        cluster.run_ms(1);
    }
    cluster.run_ms(50);
}

fn group(cluster: &Cluster, node: usize) -> &RaftGroup {
    cluster.shard(node).unwrap().groups().get(RaftGroupId(0)).unwrap()
}

fn aborted_kept(cluster: &Cluster, node: usize) -> usize {
    group(cluster, node).log.partitions.iter().map(|it| it.aborted_count()).sum()
}

fn waits(cluster: &Cluster, node: usize) -> Option<Waits> {
    let key = cluster.catalog().topic(b"t").unwrap().partitions[NEAR.1 as usize].key;
    group(cluster, node).log.settled.waits.get(&key).copied()
}

/// Starts node 0, and waits until it has its lead back.
fn bring_back(cluster: &mut Cluster) {
    cluster.restart(0);
    wait(cluster, 40_000);
    assert_eq!(cluster.leader(), 0, "{:#?}", cluster.log_of(0));
}

#[test]
fn aborted_records_replace_nothing_and_markers_go_after_their_records() {
    let (mut cluster, mut producer) = compacted(Layout::OneGroup, LARGE);
    let steps = ["a1", "b1", COMMIT, "c1", COMMIT, "a2", "b", ABORT, "c2", COMMIT, "c3", ABORT];
    write(&mut cluster, &mut producer, &steps);
    wait(&mut cluster, ROUND_MS);
    assert_eq!(cluster.written(NEAR), ["a1", "b1", COMMIT, COMMIT, ABORT, "c2", COMMIT, ABORT]);
    assert_eq!(aborted_kept(&cluster, 0), 2);
    for _ in 0..2 {
        wait(&mut cluster, RIPE_MS);
        assert_eq!(cluster.written(NEAR), ["a1", "b1", COMMIT, "c2", COMMIT, ABORT]);
        assert_eq!((aborted_kept(&cluster, 0), waits(&cluster, 0)), (1, None));
        // The checkpoint still lists the transaction whose marker is gone.
        cluster.restart_all();
        assert_eq!(cluster.committed(NEAR), ["a1", "b1", "c2"]);
    }
}

#[test]
fn compaction_waits_for_an_open_transaction_and_settling_does_not() {
    for (end, left) in [(COMMIT, ["a2", "b2"]), (ABORT, ["a1", "b2"])] {
        let (mut cluster, mut open) = compacted(Layout::OneGroup, SMALL);
        let mut other = Producer::start_as(&mut cluster, "other", Protocol::V2);
        write(&mut cluster, &mut other, &["a1", COMMIT]);
        write(&mut cluster, &mut open, &["a2"]);
        write(&mut cluster, &mut other, &["b1", "b2", COMMIT]);
        fill(&mut cluster, 60);
        cluster.restart_all();
        wait(&mut cluster, ROUND_MS);
        assert!(cluster.first_segment(0) > 1);
        assert_eq!(cluster.written(NEAR), ["a1", COMMIT, "a2", "b1", "b2", COMMIT]);
        assert_eq!(cluster.committed(NEAR), ["a1"]);
        assert_eq!(waits(&cluster, 0), Some(Waits::Transaction));
        write(&mut cluster, &mut open, &[end]);
        wait(&mut cluster, ROUND_MS);
        assert_eq!(cluster.committed(NEAR), left);
    }
}

#[test]
fn the_marker_before_an_open_transaction_stays_so_that_readers_reach_the_stable_offset() {
    let (mut cluster, mut producer) = compacted(Layout::OneGroup, LARGE);
    write(&mut cluster, &mut producer, &["a1", ABORT, "a2", ABORT]);
    wait(&mut cluster, ROUND_MS);
    write(&mut cluster, &mut producer, &["a3"]);
    wait(&mut cluster, RIPE_MS);
    assert_eq!(cluster.written(NEAR), [ABORT, "a3"]);
}

#[test]
fn markers_of_a_steady_writer_do_not_pile_up() {
    let (mut cluster, mut producer) = compacted(Layout::OneGroup, SMALL);
    for _ in 0..100 {
        write(&mut cluster, &mut producer, &["a1", ABORT, "a2", COMMIT, "a3"]);
        wait(&mut cluster, 3000);
        assert!(aborted_kept(&cluster, 0) < 25);
    }
    assert!(cluster.written(NEAR).len() < 70);
}

#[test]
fn markers_stay_while_a_member_is_away() {
    let (mut cluster, mut producer) = compacted(Layout::Replicated, LARGE);
    write(&mut cluster, &mut producer, &["a1", COMMIT, "b1", ABORT, "a2", COMMIT]);
    cluster.kill(0);
    wait(&mut cluster, RIPE_MS);
    assert_eq!(cluster.written(NEAR), [COMMIT, ABORT, "a2", COMMIT]);
    assert_eq!((aborted_kept(&cluster, 1), waits(&cluster, 1)), (1, Some(Waits::Members)));
    bring_back(&mut cluster);
    wait(&mut cluster, ROUND_MS);
    assert_eq!(cluster.written(NEAR), ["a2", COMMIT]);
    assert_eq!([0, 1, 2].map(|node| aborted_kept(&cluster, node)), [0; 3]);
}

#[test]
fn a_member_that_gets_aborted_records_with_the_journal_knows_what_the_others_forgot() {
    let (mut cluster, mut producer) = compacted(Layout::Replicated, LARGE);
    let old = cluster.copy_disk(0);
    write(&mut cluster, &mut producer, &["a1", ABORT, "b1", COMMIT]);
    wait(&mut cluster, RIPE_MS);
    assert_eq!(aborted_kept(&cluster, 1), 0);
    cluster.kill(0);
    wait(&mut cluster, 3000);
    cluster.put_back(0, old);
    cluster.hang(0, |output| matches!(output, Output::RunJob(_)));
    bring_back(&mut cluster);
    assert_eq!(cluster.written(NEAR), ["a1", ABORT, "b1", COMMIT]);
    assert_eq!(cluster.committed(NEAR), ["b1"]);
}

/// Stops node 0 after it has forgotten a transaction, and gives it files that have its record. They
/// cover all offsets, so nothing seems to be missing.
fn with_old_files(layout: Layout) -> Cluster {
    let (mut cluster, mut producer) = compacted(layout, LARGE);
    cluster.set(Some("t"), "min.compaction.lag.ms", "18000").unwrap();
    write(&mut cluster, &mut producer, &["a1", ABORT, "b1", COMMIT]);
    wait(&mut cluster, ROUND_MS);
    assert_eq!(cluster.written(NEAR), ["a1", ABORT, "b1", COMMIT]);
    let old = cluster.dense_files(0).clone();
    assert!(!old.is_empty());
    wait(&mut cluster, RIPE_MS);
    assert_eq!(aborted_kept(&cluster, 0), 0);
    // A stop only writes a checkpoint if there are new entries.
    Producer::start(&mut cluster, Protocol::V2);
    cluster.stop(0);
    *cluster.dense_files(0) = old;
    cluster
}

#[test]
fn old_files_with_records_of_a_forgotten_transaction_are_replaced() {
    for gets_snapshot in [false, true] {
        let mut cluster = with_old_files(Layout::Replicated);
        if gets_snapshot {
            cluster.discard_journal(0);
        }
        bring_back(&mut cluster);
        assert_eq!(cluster.said(0, "goes on from the snapshot"), usize::from(gets_snapshot));
        assert_eq!(cluster.written(NEAR), ["b1", COMMIT]);
    }
}

#[test]
fn a_lone_node_does_not_serve_old_files_with_records_of_a_forgotten_transaction() {
    let mut cluster = with_old_files(Layout::OneGroup);
    bring_back(&mut cluster);
    let answer = cluster.fetch_once(NEAR, 0, Isolation::Committed);
    assert_eq!(answer.error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    assert_eq!(cluster.said(0, "settled records are missing"), 1);
}
