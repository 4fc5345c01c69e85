//! The Raft group of a partition. DescribeTopicPartitions has no field for that, so it is a tagged
//! field of the partition. Kafka's clients skip tags that they don't know.

use bytes::Bytes;
use kafka_protocol::messages::describe_topic_partitions_response as response;

use crate::model::ids::RaftGroupId;

type DescribedPartition = response::DescribeTopicPartitionsResponsePartition;

/// Kafka numbers its own tags from 0.
const TAG: i32 = 10_000;

/// The description of a partition with its group.
pub fn with_group(partition: DescribedPartition, group: RaftGroupId) -> DescribedPartition {
    partition.with_unknown_tagged_field(TAG, Bytes::copy_from_slice(&group.0.to_be_bytes()))
}

/// The group of a partition, if its broker has told it.
pub fn group_of(partition: &DescribedPartition) -> Option<RaftGroupId> {
    let bytes = partition.unknown_tagged_fields.get(&TAG)?.first_chunk()?;
    Some(RaftGroupId(u32::from_be_bytes(*bytes)))
}
