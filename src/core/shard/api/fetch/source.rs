//! Reads the records of a list of partitions, from the journal cache or from disk.
//!
//! This code knows no request and sends no response. Its caller keeps a `ReadProgress`, and calls
//! `read` again when a chunk, a block or a repair that the job waited for has come.

use std::collections::{BTreeMap, VecDeque};

use crate::partition::Partition;
use crate::shard::api::fetch::blocks::Blocks;
use crate::shard::api::fetch::chunks::{Chunks, For};
use crate::shard::api::fetch::context::ReadContext;
use crate::shard::api::fetch::ids::{JobId, PartId};
use crate::shard::api::fetch::pack_cache::PackCache;
use crate::shard::api::fetch::progress::{Cursors, FetchPartition, ReadProgress};
use crate::shard::api::fetch::reader::{DiskCursor, PartitionReader, ReadOutcome};
use crate::shard::boundary::output::Output;
use crate::shard::repair::FoundBy;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, FETCH_CHUNKS_MAX, MemorySizes};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Wallclock;

/// How many cursors are kept. They only save a search, so when there are too many, all are dropped.
const CURSORS_MAX: usize = 4096;

/// The caches and disk reads that all jobs of a shard share.
#[derive(Debug)]
pub(crate) struct RecordSource {
    /// The time of day in this turn.
    pub wallclock: Wallclock,
    pub chunks: Chunks,
    pub blocks: Blocks,
    pub(super) packs: PackCache,
    /// Where readers that lag behind continue, so that the next fetch needn't search the journal.
    cursors: Cursors,
    /// The partitions of jobs that wait until a damaged journal entry is repaired, by the entry's
    /// Raft group and position.
    lacking: BTreeMap<(RaftGroupId, Position), Vec<PartId>>,
}

impl RecordSource {
    /// Starts with empty caches.
    pub fn new(memory: &MemorySizes) -> Self {
        RecordSource {
            wallclock: Wallclock(0),
            chunks: Chunks::default(),
            blocks: Blocks::new(memory.dense_cache),
            packs: PackCache::new(memory.packs.cache),
            cursors: Cursors::default(),
            lacking: BTreeMap::new(),
        }
    }
}

impl RecordSource {
    /// Continues a fetch's reading. Returns false if the fetch must wait for the disk or for a
    /// repair. If memory `is_crowded`, a fetch with a limit on its bytes ends after one block, or
    /// one read of the journal.
    pub fn read(
        &mut self,
        job: JobId,
        progress: &mut ReadProgress,
        is_crowded: bool,
        context: &mut ReadContext<'_>,
    ) -> bool {
        if is_crowded && let ReadProgress { at: 0, budget: Some(budget), .. } = progress {
            budget.bytes_max = budget.bytes_max.min(DENSE_BLOCK_BYTES);
            budget.bytes_min = budget.bytes_min.min(DENSE_BLOCK_BYTES / 2);
        }
        let is_new = progress.at == 0;
        while progress.at < progress.parts.len() {
            let part = progress.at;
            progress.at += 1;
            self.step_part(PartId { job, part }, progress, false, context);
        }
        if progress.reads.waiting > 0 && is_new && !is_crowded && progress.budget.is_some() {
            self.read_along(progress, context);
        }
        self.catch_up(job, progress, is_crowded, context)
    }

    /// Reads the partitions that lag behind the cache from the journal chunks in memory, always the
    /// one that is furthest behind first. Then requests the next chunk from the disk. Returns false
    /// if the job must wait for it.
    fn catch_up(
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

    /// Reads as much of one partition of a job as is possible without waiting. It may use one chunk
    /// of the journal's files if that is `allowed`.
    pub(super) fn step_part(
        &mut self,
        id: PartId,
        progress: &mut ReadProgress,
        allowed: bool,
        context: &mut ReadContext<'_>,
    ) {
        while self.step_once(id, progress, allowed, context) {}
    }

    /// Lets the reader of one partition go as far as it can. Returns whether a search by timestamp
    /// has moved the reader on, so that this must be called again.
    #[inline]
    fn step_once(
        &mut self,
        id: PartId,
        progress: &mut ReadProgress,
        allowed: bool,
        context: &mut ReadContext<'_>,
    ) -> bool {
        let part = &mut progress.parts[id.part];
        if !part.error.is_none() {
            return false;
        }
        let Some(group) = part.group_id.and_then(|group_id| context.groups.get(group_id)) else {
            // The Raft group has left this node since the request came.
            part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            return false;
        };
        let Some(partition) = group.log.partitions.by_key(part.asked.key) else {
            part.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            return false;
        };
        let Some(end) = part.begin(partition, &mut self.cursors) else { return false };
        let reader = part.reader.as_mut().expect("it has begun");
        if reader.next_offset() < partition.log_start() {
            // The records were deleted while the disk was being read, so the bytes may belong to
            // another segment. A search for a timestamp has no requested offset that could be
            // wrong, so it continues at the new start.
            if !reader.is_search() {
                part.error = ErrorCode::OFFSET_OUT_OF_RANGE;
                return false;
            }
            part.asked.offset = partition.log_start();
            reader.begin_again(part.asked.offset);
        }
        progress.first = progress.first.min(id.part);
        let others = progress.taken - reader.bytes;
        let had = reader.bytes;
        let is_overtaken = id.part == progress.first && others > 0;
        if let Some(budget) = progress.budget {
            let mut room = budget.bytes_max.saturating_sub(others);
            if !allowed
                && !part.needs_block
                && (!progress.behind.is_empty() || progress.reads.waiting > 0)
            {
                // Partitions that need the disk are read later. Half of the response's bytes are
                // kept for them, because they may come before this one in the request.
                room = room.saturating_sub(budget.bytes_max / 2);
            }
            reader.bound(part.asked.bytes_max.min(room), others == 0 || is_overtaken);
        }
        reader.end = end;
        if part.asked.is_delayed
            && let Some((topic, _)) = context.catalog.stored_partition(part.asked.key)
            && topic.config.delay_ms > 0
        {
            reader.latest = self.wallclock.0.saturating_sub(topic.config.delay_ms);
        }
        let sift_from = part.asked.committed_only.then_some(reader.next_offset());
        if self.take_settled(id, progress, group, partition, context) {
            self.take_journal(id, progress, allowed, group, partition, context);
        }
        if is_overtaken && progress.taken > others + had {
            progress.make_way_for_first();
        }
        if let Some(from) = sift_from
            && let Some(reader) = &mut progress.parts[id.part].reader
        {
            reader.sift(from, partition);
        }
        progress.searches_on(id.part, &group.log, partition)
    }

    fn take_journal(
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

    /// Notes that a group's journal was truncated at `cut`, and drops cached data that may be
    /// stale.
    pub fn on_truncated(&mut self, group_id: RaftGroupId, cut: Position) {
        self.chunks.truncate(group_id, cut);
        self.blocks.forget();
        self.cursors.clear();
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
