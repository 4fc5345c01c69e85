//! Facts from the metadata of a topic.

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use hutong_protocol::model::text::printable;

/// The topic's name, fit to print.
pub fn name(topic: &MetadataResponseTopic) -> String {
    topic.name.as_ref().map(|name| printable(name)).unwrap_or_default()
}

/// The topic's replication factor: the number of replicas that each partition has at least.
pub fn replicas(topic: &MetadataResponseTopic) -> usize {
    topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0)
}

/// The largest number of replicas that a partition has, if other partitions have fewer.
pub fn more_replicas(topic: &MetadataResponseTopic) -> Option<usize> {
    let most = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).max();
    most.filter(|most| *most > replicas(topic))
}
