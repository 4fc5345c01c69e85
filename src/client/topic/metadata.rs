//! Facts from the metadata of a topic.

use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};

use hutong_protocol::kafka::replica_fields::factor_while_reassigned;
use hutong_protocol::model::text::printable;

/// The topic's name, fit to print.
pub fn name(topic: &MetadataResponseTopic) -> String {
    topic.name.as_ref().map(|name| printable(name)).unwrap_or_default()
}

/// The topic's replication factor: the number of replicas that each partition has at least.
pub fn replicas(topic: &MetadataResponseTopic) -> usize {
    topic.partitions.iter().map(factor_of).min().unwrap_or(0)
}

/// The largest number of replicas that a partition has, if other partitions have fewer.
pub fn more_replicas(topic: &MetadataResponseTopic) -> Option<usize> {
    let most = topic.partitions.iter().map(factor_of).max();
    most.filter(|most| *most > replicas(topic))
}

/// A partition's number of replicas. During a reassignment it lists more brokers than that.
fn factor_of(partition: &MetadataResponsePartition) -> usize {
    factor_while_reassigned(&partition.unknown_tagged_fields)
        .unwrap_or(partition.replica_nodes.len())
}
