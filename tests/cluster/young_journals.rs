//! Tests journals that have only a part of their first segment. The rig's disk refuses a write
//! behind that part, and wipes each new part.

use hutong::kafka::error_code::ErrorCode;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use crate::rig::Cluster;
use crate::rig::clients::{Outcome, topic_name};

/// More than a new journal has.
const LARGE_BYTES: usize = 15 << 20;

/// Three nodes with a topic that takes the largest batches.
fn cluster() -> Cluster {
    let mut cluster = Cluster::start_with(3, |_, config| config.segment_bytes = 128 << 20);
    cluster.create_topic("other", 1);
    let largest = CreatableTopicConfig::default()
        .with_name("max.message.bytes".into())
        .with_value(Some("16777216".into()));
    let topic = CreatableTopic::default()
        .with_name(topic_name("t"))
        .with_num_partitions(1)
        .with_replication_factor(-1)
        .with_configs(vec![largest]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
    cluster.ask(cluster.leader(), 19, 7, &request);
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
    cluster.give_up_journal(2);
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
