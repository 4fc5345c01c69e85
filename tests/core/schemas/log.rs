//! Tests the requests by which a registry finds its topic, reads it and appends to it.

use super::{append, appending, ask, insist, topic};
use crate::moves::relocate;
use hutong_core::shard::boundary::schemas::{LogAnswer, LogRequest, RegistryTopic, Writer};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;
use hutong_testkit::transactions::{LAYOUTS, Layout};
use hutong_testkit::{Cluster, Outcome};

const FIND: LogRequest = LogRequest::Find { create: false };

fn reading(topic: RegistryTopic, from: i64) -> LogRequest {
    LogRequest::Read { topic: topic.id, from }
}

/// All values of the topic, and how many requests it took to read them.
fn read_all(cluster: &mut Cluster, node: usize) -> (Vec<String>, usize) {
    let topic = topic(cluster, node);
    let mut values = Vec::new();
    let mut from = 0;
    for requests in 1.. {
        let LogAnswer::Read(part) = insist(cluster, node, topic.group, reading(topic, from)) else {
            break;
        };
        for (place, _) in record_batch::batches(&part.batches) {
            let batch = Unpacked::new(&part.batches[place], &mut 0).unwrap();
            let own = batch.records().map(|record| record.unwrap().value.unwrap().to_vec());
            values.extend(own.map(|value| String::from_utf8(value).unwrap()));
        }
        if part.next == part.end {
            return (values, requests);
        }
        from = part.next;
    }
    panic!("a read is refused");
}

#[test]
fn the_topic_is_only_created_on_demand_and_survives_a_restart() {
    for layout in LAYOUTS {
        let mut cluster = layout.start();
        assert_eq!(insist(&mut cluster, 0, CATALOG_GROUP, FIND), LogAnswer::Found(None));
        assert!(cluster.catalog().topic(SCHEMAS_TOPIC.as_bytes()).is_none());
        assert_eq!(append(&mut cluster, 0, 0, "a"), LogAnswer::Appended, "{layout:?}");
        let made = topic(&mut cluster, 0);
        assert_eq!((made.writer, made.restores, made.was_promoted), (Writer::Registry, 0, false));
        cluster.restart_all();
        assert_eq!(topic(&mut cluster, 0), made);
        assert_eq!(read_all(&mut cluster, 0).0, ["a"]);
    }
}

#[test]
fn of_the_nodes_that_race_for_an_end_exactly_one_wins() {
    let mut cluster = Layout::Nodes.start();
    let topic = topic(&mut cluster, 0);
    cluster.run_ms(50);
    let mut winners = Vec::new();
    for end in 0..5 {
        let values = [0, 1, 2].map(|node| format!("{end} by {node}"));
        let asked = [0, 1, 2].map(|node| {
            cluster.ask_schemas(node, topic.group, appending(topic, end, values[node].as_bytes()))
        });
        let answers = asked.map(|number| cluster.schema_answer(number));
        let lost = answers.iter().filter(|answer| **answer == LogAnswer::Overtaken);
        assert_eq!(lost.count(), 2, "{answers:?}");
        let winner = answers.iter().position(|answer| *answer == LogAnswer::Appended).unwrap();
        winners.push(values[winner].clone());
    }
    for end in [4, 6] {
        assert_eq!(append(&mut cluster, 1, end, "astray"), LogAnswer::Overtaken);
    }
    (0..3).for_each(|node| assert_eq!(read_all(&mut cluster, node).0, winners));
}

#[test]
fn a_leader_that_is_cut_off_tells_nothing() {
    let mut cluster = Layout::Replicated.start();
    let old = cluster.leader();
    let topic = topic(&mut cluster, 0);
    assert_eq!(append(&mut cluster, old, 0, "a"), LogAnswer::Appended);
    cluster.cut_off(old, true);
    let asked = [FIND, reading(topic, 0), appending(topic, 1, b"lost")];
    for number in asked.map(|request| cluster.ask_schemas(old, topic.group, request)) {
        assert!(matches!(cluster.schema_answer(number), LogAnswer::Retry(_)));
    }
    assert_eq!(append(&mut cluster, (old + 1) % 3, 1, "b"), LogAnswer::Appended);
    cluster.cut_off(old, false);
    assert_eq!(read_all(&mut cluster, old).0, ["a", "b"]);
}

#[test]
fn a_node_without_a_link_to_the_leader_goes_round_it() {
    let mut cluster = Layout::Replicated.start();
    assert_eq!(append(&mut cluster, 0, 0, "a"), LogAnswer::Appended);
    let leader = cluster.leader();
    let other = (leader + 1) % 3;
    cluster.cut_link(leader, other, true);
    for (end, node) in [(1, other), (2, leader)] {
        // An attempt whose answer is lost makes the next one find its own batch.
        let answer = append(&mut cluster, node, end, "b");
        assert!(matches!(answer, LogAnswer::Appended | LogAnswer::Overtaken));
    }
    assert_eq!(read_all(&mut cluster, other).0, ["a", "b", "b"]);
}

#[test]
fn the_topic_is_found_again_after_a_move() {
    let mut cluster = Layout::Nodes.start();
    assert_eq!(append(&mut cluster, 0, 0, "a"), LogAnswer::Appended);
    let before = topic(&mut cluster, 0);
    relocate(&mut cluster, (SCHEMAS_TOPIC, 0), RaftGroupId(before.group.0 % 2 + 1));
    for request in [reading(before, 0), appending(before, 1, b"lost")] {
        assert!(matches!(ask(&mut cluster, 1, before.group, request), LogAnswer::Retry(_)));
    }
    assert_eq!(append(&mut cluster, 2, 1, "b"), LogAnswer::Appended);
    assert_eq!(read_all(&mut cluster, 1).0, ["a", "b"]);
}

#[test]
fn a_large_topic_is_read_from_the_disk_in_parts() {
    let mut cluster = Layout::OneGroup.start_with(|config| config.journal_cache_bytes = 256 << 10);
    let values = Vec::from_iter((0..8).map(|number| number.to_string().repeat(200_000)));
    for (end, value) in (0..).zip(&values) {
        assert_eq!(append(&mut cluster, 0, end, value), LogAnswer::Appended);
    }
    cluster.restart_all();
    cluster.slow_reads(0, 1);
    let (found, requests) = read_all(&mut cluster, 0);
    assert!(found == values && requests > 2, "{} values in {requests} requests", found.len());
}

#[test]
fn a_full_disk_is_named_when_it_keeps_the_topic_from_being_created() {
    let mut cluster = Cluster::with_topic_and(1, |_, config| config.segment_bytes = 1 << 20);
    cluster.fill_disk(0, true);
    while matches!(cluster.produce_value(0, "t", -1, &[0; 100_000]), Outcome::At(_)) {}
    let number = cluster.ask_schemas(0, RaftGroupId(0), LogRequest::Find { create: true });
    assert_eq!(cluster.schema_answer(number), LogAnswer::NoSpace);
}

#[test]
fn a_full_disk_refuses_appends_and_serves_reads() {
    let mut cluster = Layout::OneGroup.start_with(|config| config.segment_bytes = 1 << 20);
    assert_eq!(append(&mut cluster, 0, 0, "a"), LogAnswer::Appended);
    cluster.fill_disk(0, true);
    let value = "b".repeat(100_000);
    let mut answers = (1..100).map(|end| append(&mut cluster, 0, end, &value));
    assert_eq!(answers.find(|answer| *answer != LogAnswer::Appended), Some(LogAnswer::NoSpace));
    assert_eq!(read_all(&mut cluster, 0).0[0], "a");
}
