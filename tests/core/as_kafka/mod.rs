//! Tests of behaviour on which applications rely that have come from Kafka.

mod batches;
mod controller;
mod epochs;
mod metadata;
mod replicas;
mod settings;

use kafka_protocol::messages::metadata_response::MetadataResponsePartition;

use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{create_topic, metadata};

/// Three nodes with the catalog's group and three for partitions.
fn three_nodes(level: FeatureLevel) -> Cluster {
    Cluster::start_with(3, |_, config| {
        (config.groups, config.formed_level, config.marked_level) = (4, level, level);
    })
}

fn raise(cluster: &mut Cluster) {
    let controller = cluster.leader_of_group(CATALOG_GROUP);
    cluster
        .admin_call(controller, &AdminCall::Raise { to: FeatureLevel::NEWEST })
        .expect("it rises");
    cluster.run_ms(200);
}

/// Creates a topic, and returns the replication factor of the answer.
#[track_caller]
fn create(cluster: &mut Cluster, name: &str, partitions: i32, factor: i16) -> i16 {
    let created = cluster.call(0, 7, &create_topic(name, partitions, factor, &[])).topics.remove(0);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    cluster.run_ms(100);
    created.replication_factor
}

/// The partitions of a topic, as a node tells them.
fn described(cluster: &mut Cluster, node: usize, name: &str) -> Vec<MetadataResponsePartition> {
    cluster.call(node, 12, &metadata(&[name])).topics.remove(0).partitions
}
