//! Tracks the age of each partition's oldest record that waits for compaction, to enforce
//! `max.compaction.lag.ms`.
//!
//! A block only stores the time of its newest record, and so does a partition's index of the
//! journal. So a record's own time is noted while the record is still in the cache's recent
//! entries. If it has already left them, as after a restart, the time of the records before it is
//! used. Compaction may then be early, but never late.

use rustc_hash::FxHashMap;

use crate::dense::Manifest;
use crate::partition::Partition;
use crate::partition::index::ReadStart;
use crate::shard::log::partitions::Partitions;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Wallclock;

/// The offset and timestamp of the record that was last looked up in each partition.
#[derive(Debug, Default)]
pub(super) struct Ages(FxHashMap<PartitionKey, DatedRecord>);

#[derive(Debug)]
struct DatedRecord {
    offset: Offset,
    timestamp: i64,
}

impl Ages {
    /// The age in milliseconds of the record at this offset, if there is one.
    pub fn of(
        &mut self,
        partition: &Partition,
        offset: Offset,
        manifest: &Manifest,
        now: Wallclock,
    ) -> Option<i64> {
        if offset >= partition.high_watermark() {
            return None;
        }
        // The timestamp is capped at the present, so that one in the future doesn't delay
        // compaction.
        let look_up =
            || DatedRecord { offset, timestamp: written(partition, offset, manifest).min(now.0) };
        let known = self.0.entry(partition.key).or_insert_with(look_up);
        if known.offset != offset {
            *known = look_up();
        }
        Some(now.0.saturating_sub(known.timestamp))
    }

    /// Forgets the partitions that are gone.
    pub fn prune(&mut self, partitions: &Partitions) {
        prune(&mut self.0, partitions);
    }
}

/// Removes deleted partitions from a table, once it has more rows than the group has partitions.
pub(super) fn prune<T>(table: &mut FxHashMap<PartitionKey, T>, partitions: &Partitions) {
    if table.len() > partitions.len() {
        table.retain(|key, _| partitions.slot(*key).is_some());
        table.shrink_to_fit();
    }
}

/// The timestamp of the partition's record at `offset`, or an earlier time if that isn't known.
fn written(partition: &Partition, offset: Offset, manifest: &Manifest) -> i64 {
    if let Some(ReadStart::Recent(at)) = partition.index.locate(offset, Position(0))
        && let Some(run) = partition.index.recent_from(at).next()
    {
        return run.max_timestamp;
    }
    let blocks = manifest.blocks_from(partition.key, Offset(0));
    let before = &blocks[..blocks.partition_point(|block| block.next <= offset)];
    let Some(last) = before.iter().rfind(|block| block.bytes > 0) else { return i64::MIN };
    // That block may have a timestamp in the future. So the time of its compaction is used if that
    // is earlier.
    let round = manifest.cleaned(partition.key).and_then(|cleaned| cleaned.rounds.last());
    let round = round.filter(|round| round.until >= last.next);
    round.map_or(last.max_timestamp, |round| last.max_timestamp.min(round.ended_at.0))
}
