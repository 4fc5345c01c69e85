//! Which part of the journal each partition still needs. A segment is removed once none needs it.

use std::ops::Range;

use crate::partition::Partition;
use crate::partition::index::IndexEntry;
use crate::shard::boundary::output::LogLevel;
use crate::shard::storage::settle::context::Context;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position};

/// The first entry in which a partition may have records that aren't settled.
pub(super) fn first_needed(context: &Context<'_>, partition: &Partition) -> Option<Position> {
    Some(partition.oldest_position()?.max(context.group.log.journal.start()))
}

/// The position of the oldest journal entry that one of the partitions still needs, or else of the
/// next entry to be applied. `slots` are indexes into the Raft group's table of partitions.
pub(super) fn oldest_needed(context: &Context<'_>, slots: Range<usize>) -> Position {
    let log = &context.group.log;
    let needed = log.partitions.within(slots).filter_map(|each| first_needed(context, each));
    needed.fold(log.applied().end, Position::min)
}

/// Notes that a partition no longer needs the journal before `next`, so that this part can be
/// trimmed. That is only done if each of its records there is in a dense file, or among the `lost`
/// offsets. Returns whether the partition needs less of the journal than before.
pub(super) fn release(
    context: &mut Context<'_>,
    key: PartitionKey,
    next: IndexEntry,
    lost: &[Range<Offset>],
) -> bool {
    let log = &mut context.group.log;
    let Some(partition) = log.partitions.by_key_mut(key) else { return false };
    let Some(oldest) = partition.oldest_position().filter(|oldest| *oldest < next.entry) else {
        return false;
    };
    // No loss is accepted if the journal's first segments are missing, since an operator can still
    // put them back.
    let lost = if oldest < log.journal.start() { &[] } else { lost };
    let is_lost = |gap: &Range<Offset>| {
        lost.iter().any(|lost| lost.start <= gap.start && gap.end <= lost.end)
    };
    let gaps = log.settled.unsettled(partition, next.offset);
    if !gaps.iter().all(is_lost) {
        return false;
    }
    log.settled.released(key, oldest, partition.journal_from());
    partition.release(next, log.journal.older_start());
    for gap in &gaps {
        context.group.log.settled.may_lack = true;
        let first = gap.start;
        let last = gap.end.0 - 1;
        let partition = context.describe(key);
        let line = format!(
            "offsets {first} to {last} of {partition} were in a damaged entry, and the journal \
             goes on without them. Move their consumers past them, or restore a backup"
        );
        context.log(LogLevel::Error, &line);
    }
    true
}

/// Moves a partition's start in the journal to a run after a damaged entry, if dense files have all
/// earlier records.
///
/// The partition's sparse index may have its next entry only much later. Waiting until other
/// members have sent all records up to there could deadlock, since they may be waiting for some of
/// those records from this node.
pub(super) fn release_behind_damage(
    context: &mut Context<'_>,
    key: PartitionKey,
    offset: Offset,
    entry: Position,
) -> bool {
    let log = &context.group.log;
    let Some(partition) = log.partitions.by_key(key) else { return false };
    let blocks = log.settled.manifest.blocks_from(key, partition.journal_from()).iter();
    let earlier = blocks.take_while(|block| block.first < offset);
    let max_timestamp_before = earlier.map(|block| block.max_timestamp).fold(i64::MIN, i64::max);
    // `bytes_before` is unknown here, and the index lowers it to the value that it knows. So no
    // record counts twice towards `retention.bytes`.
    let next = IndexEntry { offset, entry, bytes_before: u64::MAX, max_timestamp_before };
    release(context, key, next, &[])
}
