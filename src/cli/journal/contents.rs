//! Adds up the contents of a journal's segments: the bytes of each partition, and how many of them
//! are live.

use std::collections::BTreeMap;

use super::stopped::GroupState;
use hutong_core::journal::format::{Entry, RunKind, SEGMENT_HEADER_BYTES};
use hutong_core::partition::Partition;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{LogIndex, Position};

/// The contents of one segment, added up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentContents {
    pub entries: u64,
    /// The size of the entries with their headers and padding.
    pub bytes: u64,
    pub first_index: Option<LogIndex>,
    pub last_index: Option<LogIndex>,
    pub shares: BTreeMap<PartitionKey, PartitionContents>,
}

/// The record batches of one partition, in one segment or in all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionContents {
    pub bytes: u64,
    /// The size of the live batches: those from which a consumer may still request a record, and
    /// that haven't moved to a dense file.
    pub needed: u64,
}

/// The contents of each segment of a group.
pub struct Contents {
    pub segment_bytes: u64,
    pub segments: BTreeMap<u64, SegmentContents>,
}

impl Contents {
    /// Adds a journal entry to the totals of its segment.
    pub fn add(&mut self, entry: &Entry<'_>, state: &GroupState) {
        let header = &entry.header;
        let segment = self.segments.entry(header.position.0 / self.segment_bytes).or_default();
        segment.entries += 1;
        segment.bytes += entry.end().0 - header.position.0;
        segment.first_index.get_or_insert(header.index);
        segment.last_index = Some(header.index);
        for (run, _) in entry.runs().filter(|(run, _)| run.kind == RunKind::Records) {
            let share = segment.shares.entry(run.partition).or_default();
            share.bytes += u64::from(run.bytes);
            let partition = state.partitions.by_key(run.partition);
            if partition.is_some_and(|partition| run.last_offset >= partition.journal_from()) {
                share.needed += u64::from(run.bytes);
            }
        }
    }

    /// The bytes of a partition's batches in all segments together.
    pub fn share(&self, key: PartitionKey) -> PartitionContents {
        let shares = self.segments.values().filter_map(|segment| segment.shares.get(&key));
        shares.fold(PartitionContents::default(), |all, share| PartitionContents {
            bytes: all.bytes + share.bytes,
            needed: all.needed + share.needed,
        })
    }

    /// How many bytes stay on disk only because of this partition, although the partitions they
    /// belong to no longer need them. These are the bytes in the segment with the oldest position
    /// that this partition needs, and in all later segments.
    pub fn pinned_by(&self, partition: &Partition) -> u64 {
        let Some(oldest) = partition.oldest_position() else { return 0 };
        let segments = self.segments.range(oldest.0 / self.segment_bytes..);
        let others = segments
            .flat_map(|(_, segment)| &segment.shares)
            .filter(|(key, _)| **key != partition.key);
        others.map(|(_, share)| share.bytes - share.needed).sum()
    }
}

/// Why a group's oldest segments can't be freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptFrom {
    pub position: Position,
    /// The partition that needs this position. `None` if it is the checkpoint, from which a restart
    /// reads the journal.
    pub partition: Option<PartitionKey>,
}

/// The oldest position that is still needed, and what needs it. `None` if the checkpoint can't be
/// read, because then nobody knows.
pub fn kept_from(state: &GroupState) -> Option<KeptFrom> {
    let partitions = state.partitions.iter().filter_map(|partition| {
        Some(KeptFrom { position: partition.oldest_position()?, partition: Some(partition.key) })
    });
    let checkpoint = match &state.checkpoint {
        Some(facts) => facts.as_ref().ok()?.applied.end,
        None => Position(SEGMENT_HEADER_BYTES),
    };
    let checkpoint = KeptFrom { position: checkpoint, partition: None };
    partitions.chain([checkpoint]).min_by_key(|kept| kept.position)
}
