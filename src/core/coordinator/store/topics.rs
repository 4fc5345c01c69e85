//! The topics that a group reads. A partition that a topic gets later is *new* to the group, which
//! begins it at its first record.
//!
//! ```text
//! topics    list of, by ascending key: key of partition 0 u32 | partitions i32 |
//!               list of, ascending: dropped partition i32
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::StoredGroup;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list};
use hutong_protocol::model::ids::FirstKey;

/// The topics that a group reads, by the key of each one's partition 0. Keys are given out in
/// order, so unlike a topic's id, a key shows whether a catalog has deleted the topic or doesn't
/// know it yet.
pub type ReadTopics = BTreeMap<FirstKey, ReadTopic>;

/// A topic that a group reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadTopic {
    /// How many partitions the topic had when the group began to read it.
    pub partitions: i32,
    /// The later partitions whose offsets were deleted, or have expired. They aren't new any more.
    dropped: BTreeSet<i32>,
}

impl ReadTopic {
    /// Whether the group starts to read this partition at its first record, if it has no offset
    /// there.
    pub fn is_new(&self, partition: i32) -> bool {
        partition >= self.partitions && !self.dropped.contains(&partition)
    }
}

impl StoredGroup {
    pub(super) fn begin_topics(&mut self, topics: Vec<(FirstKey, i32)>) {
        for (key, partitions) in topics {
            self.topics.entry(key).or_insert(ReadTopic { partitions, dropped: BTreeSet::new() });
        }
    }

    pub(super) fn end_topics(&mut self, topics: Vec<(FirstKey, Option<i32>)>) {
        for (key, partition) in topics {
            match (partition, self.topics.get_mut(&key)) {
                (Some(partition), Some(topic)) => _ = topic.dropped.insert(partition),
                _ => _ = self.topics.remove(&key),
            }
        }
    }
}

pub(super) fn encode(topics: &ReadTopics, out: &mut Vec<u8>) {
    put_list(out, topics, |out, (key, topic)| {
        out.extend(key.0.to_le_bytes());
        out.extend(topic.partitions.to_le_bytes());
        put_list(out, &topic.dropped, |out, partition| out.extend(partition.to_le_bytes()));
    });
}

pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ReadTopics, DecodeError> {
    let disorder = || Err(DecodeError::OutOfOrder("topics of a consumer group"));
    let mut topics = ReadTopics::new();
    for _ in 0..reader.u32()? {
        let key = FirstKey(reader.u32()?);
        let partitions = reader.i32()?;
        let mut dropped = BTreeSet::new();
        for _ in 0..reader.u32()? {
            let partition = reader.i32()?;
            if dropped.last() >= Some(&partition) {
                return disorder();
            }
            dropped.insert(partition);
        }
        if topics.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return disorder();
        }
        topics.insert(key, ReadTopic { partitions, dropped });
    }
    Ok(topics)
}
