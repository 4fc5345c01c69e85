//! Facts from the metadata of a topic.

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use hutong_protocol::model::text::printable;

/// The topic's name, fit to print.
pub fn name(topic: &MetadataResponseTopic) -> String {
    topic.name.as_ref().map(|name| printable(name)).unwrap_or_default()
}

/// The largest number of replicas that a partition has.
pub fn replicas(topic: &MetadataResponseTopic) -> usize {
    topic.partitions.iter().map(|partition| partition.replica_nodes.len()).max().unwrap_or(0)
}

/// The smallest number of replicas that a partition has, if other partitions have more.
pub fn fewer_replicas(topic: &MetadataResponseTopic) -> Option<usize> {
    let fewest = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min();
    fewest.filter(|fewest| *fewest < replicas(topic))
}
