//! Tests the settings that frameworks read, and the sizes that Kafka accepts.

use std::collections::BTreeMap;

use super::three_nodes;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::{On, settings};
use hutong_testkit::requests::create_topic;
use hutong_testkit::{Cluster, Outcome};

fn values(cluster: &mut Cluster, node: usize, on: On) -> BTreeMap<String, String> {
    let told = cluster.call(node, 4, &settings(on)).results.remove(0).configs;
    let value = |told: &Option<_>| told.as_ref().map_or(String::new(), ToString::to_string);
    let values =
        BTreeMap::from_iter(told.iter().map(|one| (one.name.to_string(), value(&one.value))));
    assert_eq!(values.len(), told.len(), "Java's client wants each name once");
    values
}

pub(super) fn of_broker(cluster: &mut Cluster, node: usize) -> BTreeMap<String, String> {
    values(cluster, node, On::Broker(&(node * 1000).to_string()))
}

#[test]
fn a_broker_tells_the_true_numbers_of_replicas() {
    const NAMES: [&str; 6] = [
        "default.replication.factor",
        "min.insync.replicas",
        "offsets.topic.replication.factor",
        "offsets.topic.num.partitions",
        "transaction.state.log.replication.factor",
        "transaction.state.log.min.isr",
    ];
    for (mut cluster, numbers) in [
        (Cluster::start(1), ["1", "1", "1", "1", "1", "1"]),
        (Cluster::start(2), ["2", "2", "2", "1", "2", "2"]),
        (three_nodes(FeatureLevel::NEWEST), ["3", "2", "3", "4", "3", "2"]),
    ] {
        let told = of_broker(&mut cluster, 0);
        assert_eq!(NAMES.map(|name| told[name].as_str()), numbers);
    }
}

#[test]
fn described_facts_follow_the_cluster_and_cannot_be_set() {
    let cluster = &mut Cluster::start_with(2, |node, config| config.rack = format!("zone-{node}"));
    assert_eq!(of_broker(cluster, 1)["log.retention.hours"], "168");
    assert_eq!(cluster.set(None, "log.retention.ms", "-1"), Ok(()));
    assert_eq!(cluster.set(None, "min.insync.replicas", "1"), Ok(()));
    assert_eq!(cluster.set(None, "node.id", "7"), Err(ErrorCode::INVALID_CONFIG));
    cluster.run_ms(100);
    let told = of_broker(cluster, 1);
    let names = [
        "log.retention.hours",
        "min.insync.replicas",
        "delete.topic.enable",
        "node.id",
        "broker.rack",
    ];
    assert_eq!(names.map(|name| told[name].as_str()), ["-1", "1", "true", "1000", "zone-1"]);
}

#[test]
fn any_size_that_kafka_takes_is_taken_and_only_a_batch_above_the_limit_is_refused() {
    let asked = [("max.message.bytes", "2147483647"), ("retention.bytes", "-5")];
    let cluster = &mut Cluster::start(1);
    assert_eq!(cluster.call(0, 7, &create_topic("t", 1, 1, &asked)).topics[0].error_code, 0);
    assert_eq!(cluster.set(None, "message.max.bytes", asked[0].1), Ok(()));
    let too_large = cluster.set(Some("t"), asked[0].0, "2147483648");
    assert_eq!(too_large, Err(ErrorCode::INVALID_CONFIG));
    cluster.stop(0);
    cluster.restart(0);
    cluster.run_ms(1000);
    let told = values(cluster, 0, On::Topic("t"));
    assert_eq!(asked.map(|(name, _)| told[name].as_str()), asked.map(|(_, value)| value));
    assert_eq!(of_broker(cluster, 0)["message.max.bytes"], asked[0].1);
    let refused = cluster.produce_value(0, "t", -1, &vec![0; RECORD_BATCH_BYTES_MAX]);
    assert_eq!(refused, Outcome::Error(ErrorCode::MESSAGE_TOO_LARGE));
    assert_eq!(cluster.produce_value(0, "t", -1, &vec![0; 2 << 20]), Outcome::At(0));
}
