//! The second tier: reads the records that have left the cache from the journal's files.
//!
//! - `behind`: the order in which the partitions of a job go through the journal
//! - `chunks`: the ranges of the journal that were read, which all jobs share
//! - `scan`: finds one partition's records in these ranges

pub(crate) mod behind;
pub(crate) mod chunks;
mod scan;

use std::collections::VecDeque;

use crate::partition::Partition;
use crate::shard::boundary::output::Output;
use crate::shard::read::ids::{JobId, PartId};
use crate::shard::read::partition::{DiskCursor, PartitionReader, ReadOutcome};
use crate::shard::read::progress::{FetchPartition, ReadProgress};
use crate::shard::read::source::{ReadContext, RecordSource};
use crate::shard::repair::FoundBy;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use chunks::For;
use hutong_protocol::limits::FETCH_CHUNKS_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// How many cursors are kept. They only save a search, so when there are too many, all are dropped.
const CURSORS_MAX: usize = 4096;

impl RecordSource {
    /// Reads the partitions that lag behind the cache from the journal chunks in memory, always the
    /// one that is furthest behind first. Then requests the next chunk from the disk. Returns false
    /// if the job must wait for it.
    pub(crate) fn catch_up(
        &mut self,
        job: JobId,
        progress: &mut ReadProgress,
        is_crowded: bool,
        context: &mut ReadContext<'_>,
    ) -> bool {
        progress.resume_behind_damage(context.groups);
        while progress.reads.waiting == 0
            && let Some(part) = progress.behind.furthest()
        {
            self.step_part(PartId { job, part }, progress, true, context);
        }
        let chunks_max = if is_crowded { 1 } else { FETCH_CHUNKS_MAX };
        if progress.reads.waiting > 0 {
            return false;
        }
        if progress.may_end_early() && progress.behind.is_enough(chunks_max) {
            for part in progress.behind.give_up() {
                self.keep_cursor(&progress.parts[part]);
            }
            return true;
        }
        let Some((group_id, position)) = progress.behind.next_read() else {
            // A partition that waits for a repair from another node doesn't delay the records of
            // the other partitions.
            return progress.lacking == 0 || progress.may_end_early();
        };
        let bytes = self.chunks.bytes_needed(group_id, position);
        if let Some(group) = context.groups.get(group_id) {
            let journal = &group.log.journal;
            let reader = For::Job(job);
            self.chunks.read(journal, group.log.id, position, bytes, reader, context.outputs);
        }
        false
    }

    /// Lets a partition take its records from the recent entries, or from one chunk if that is
    /// `allowed`.
    pub(crate) fn take_journal(
        &mut self,
        id: PartId,
        progress: &mut ReadProgress,
        allowed: bool,
        group: &RaftGroup,
        partition: &Partition,
        context: &mut ReadContext<'_>,
    ) {
        let part = &mut progress.parts[id.part];
        let reader = part.reader.as_mut().expect("it has begun");
        let before = reader.bytes;
        let step = reader.step(group, partition, allowed.then_some(&mut self.chunks));
        progress.taken += reader.bytes - before;
        match step {
            ReadOutcome::Done => {
                progress.behind.done(allowed && reader.is_full());
                self.keep_cursor(part);
            }
            ReadOutcome::Chunk { position } => {
                let there = allowed && self.chunks.find(group.log.id, position).is_some();
                progress.behind.put(id.part, group.log.id, position, there || !allowed);
            }
            ReadOutcome::Damaged(DiskCursor { position, previous_crc }) => {
                let offset = reader.next_offset();
                // The reader may have skipped this damaged entry long ago. If the partition's
                // records there have been settled since, they need no repair.
                if part.resume_behind(position, partition) {
                    return progress.behind.put(id.part, group.log.id, position, true);
                }
                let by = FoundBy::Consumer { offset, key: part.asked.key };
                let repairs = &mut *context.repairs;
                let outputs = &mut *context.outputs;
                let comes = repairs.damaged(group, position, previous_crc, by, outputs);
                // If the entry is still damaged after a repair, it isn't repaired again, because
                // that could go on forever.
                if comes && part.lacked != Some(position) {
                    part.lacks = Some(position);
                    part.lacked = Some(position);
                    progress.lacking += 1;
                    let place = (group.log.id, group.log.journal.entry_start(position));
                    self.lacking.entry(place).or_default().push(id);
                } else {
                    progress.fail_at(id.part, position);
                }
            }
        }
    }

    /// Remembers the journal position at which this partition's read has ended, so that the next
    /// fetch can continue there.
    fn keep_cursor(&mut self, part: &FetchPartition) {
        if let Some((offset, cursor)) = part.reader.as_deref().and_then(PartitionReader::cursor) {
            if self.cursors.len() >= CURSORS_MAX {
                self.cursors.clear();
            }
            self.cursors.insert((part.asked.key, offset), cursor);
        }
    }

    /// Requests the chunks that will be needed soon.
    pub fn read_ahead(
        &mut self,
        is_crowded: bool,
        groups: &RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        while let Some(ahead) = self.chunks.next_ahead() {
            // When memory is short, the journal isn't read ahead. The bytes would be evicted before
            // they are used.
            if is_crowded {
                continue;
            }
            let Some(group) = groups.get(ahead.group) else { continue };
            let journal = &group.log.journal;
            let position = journal.entry_start(ahead.position);
            // An entry that isn't flushed yet can't be read from disk. If an entry didn't fit into
            // its segment, the flushed part of the journal may end before the recent entries.
            if position < journal.recent_start() && position < journal.flush_position() {
                let bytes = self.chunks.bytes_needed(group.log.id, position);
                let later = For::Later(ahead);
                self.chunks.read(journal, group.log.id, position, bytes, later, outputs);
            }
        }
    }

    /// Notes that the repair of an entry is over. Returns the partitions of jobs that have waited
    /// for it.
    pub fn on_repair(
        &mut self,
        group_id: RaftGroupId,
        at: Position,
        repaired: bool,
    ) -> Vec<PartId> {
        if repaired {
            self.chunks.truncate(group_id, at);
            // The positions at which readers have stopped are forgotten, because they may have the
            // checksum of a journal entry that the repair has replaced.
            self.cursors.clear();
        }
        self.lacking.remove(&(group_id, at)).unwrap_or_default()
    }
}
