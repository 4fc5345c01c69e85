//! Sets of partitions as bytes, in the records of a group.

use super::partitions::{PartitionSet, TopicPartition};
use hutong_protocol::limits::PARTITIONS_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_count, put_list};

/// Reads topics with their partitions, both in strictly ascending order.
pub(super) fn read_partitions(reader: &mut Reader<'_>) -> Result<PartitionSet, DecodeError> {
    let mut all: Vec<TopicPartition> = Vec::new();
    for _ in 0..reader.count("topics", PARTITIONS_MAX)? {
        let topic = reader.topic_id()?;
        for _ in 0..reader.count("partitions", PARTITIONS_MAX - all.len())? {
            let next = TopicPartition { topic, partition: reader.i32()? };
            if all.last().is_some_and(|last| *last >= next) {
                return Err(DecodeError::OutOfOrder("partitions"));
            }
            all.push(next);
        }
    }
    Ok(all.into_iter().collect())
}

pub(super) fn put_partitions(out: &mut Vec<u8>, partitions: &PartitionSet) {
    put_count(out, partitions.by_topic().count());
    for (topic, run) in partitions.by_topic() {
        out.extend_from_slice(&topic.0);
        put_list(out, run, |out, partition| out.extend(partition.partition.to_le_bytes()));
    }
}
