//! Tests journals that have only a part of their first segment. The rig's disk refuses a write
//! behind that part, and wipes each new part.

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::requests::create_topic;
use hutong_testkit::{Cluster, Outcome};

/// More than a new journal has.
const LARGE_BYTES: usize = 15 << 20;

/// Three nodes with a topic that takes the largest batches.
fn cluster() -> Cluster {
    let mut cluster = Cluster::start_with(3, |_, config| config.segment_bytes = 128 << 20);
    cluster.create_topic("other", 1);
    let request = create_topic("t", 1, -1, &[("max.message.bytes", "16777216")]);
    cluster.send(cluster.leader(), 7, &request).within(&mut cluster, 100);
    cluster.run_ms(300);
    cluster
}

#[test]
fn leader_follower_and_a_node_that_was_away_grow_for_a_large_batch() {
    let mut cluster = cluster();
    cluster.kill(2);
    assert_eq!(cluster.produce_value(0, "t", -1, &vec![7; LARGE_BYTES]), Outcome::At(0));
    cluster.restart(2);
    cluster.run_ms(3000);
    cluster.assert_journals_agree();
}

#[test]
fn a_journal_that_begins_anew_grows_for_its_snapshot() {
    let mut cluster = cluster();
    assert_eq!(cluster.produce_value(0, "t", -1, &vec![7; LARGE_BYTES]), Outcome::At(0));
    cluster.kill(2);
    cluster.discard_journal(2);
    cluster.restart(2);
    cluster.run_ms(6000);
    assert_eq!(cluster.said(2, "goes on from the snapshot"), 1);
    cluster.assert_tails_agree();
}

#[test]
fn journals_that_cannot_grow_refuse_records_keep_a_leader_and_go_on_later() {
    let mut cluster = cluster();
    (0..3).for_each(|node| cluster.fill_disk(node, true));
    let value = vec![7; 200_000];
    let is_taken = |at: &i64| cluster.produce_value(0, "t", -1, &value) == Outcome::At(*at);
    let taken = (0..100).take_while(is_taken).count() as i64;
    assert_eq!(cluster.produce(0, "t", -1), Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR));
    cluster.kill(0);
    cluster.run_ms(3000);
    cluster.delete_records(cluster.leader(), "t", 1);
    (0..3).for_each(|node| cluster.fill_disk(node, false));
    cluster.run_ms(6000);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(taken));
}
