//! Checks that the records of a producer are in its partition in the order in which it sent them.
//! For an idempotent producer, that applies to all records. For others, it applies to the records
//! of one connection.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{PartitionId, name};
use crate::kafka::Fetched;

/// The offsets of each producer's records.
#[derive(Debug, Default)]
pub struct Order {
    producers: BTreeMap<(PartitionId, u32), BTreeMap<u64, i64>>,
    /// The first sequence number on each connection of a producer that isn't idempotent.
    connections: BTreeMap<u32, BTreeSet<u64>>,
}

impl Order {
    /// A producer that isn't idempotent uses a new connection from this sequence number on. The
    /// broker may not have read everything from the old connection yet, and may not know that it is
    /// closed. So older records can come after newer ones. Only an idempotent producer's sequence
    /// numbers prevent that.
    pub fn reconnected(&mut self, producer: u32, sequence: u64) {
        self.connections.entry(producer).or_default().insert(sequence);
    }

    /// A record was seen for the first time. Consumers see records in any order, so it is compared
    /// with its neighbours on both sides.
    pub fn seen(&mut self, partition: PartitionId, fetched: &Fetched) -> Result<(), String> {
        let sequence = fetched.record.sequence;
        let offsets = self.producers.entry((partition, fetched.record.producer)).or_default();
        let connections = self.connections.get(&fetched.record.producer);
        let first =
            connections.and_then(|starts| starts.range(..=sequence).next_back()).unwrap_or(&0);
        let end =
            connections.and_then(|starts| starts.range(sequence + 1..).next()).unwrap_or(&u64::MAX);
        let before = offsets.range(first..&sequence).next_back().map(|(_, offset)| *offset);
        let after = offsets.range(sequence + 1..*end).next().map(|(_, offset)| *offset);
        offsets.insert(sequence, fetched.offset);
        if before.is_none_or(|before| before < fetched.offset)
            && after.is_none_or(|after| after > fetched.offset)
        {
            return Ok(());
        }
        Err(format!(
            "order: {} has {:?} at offset {}, its predecessor at {before:?} and its successor at \
             {after:?}",
            name(&partition),
            fetched.record,
            fetched.offset
        ))
    }
}
