//! Reads the records of a list of partitions, each from the tier that has them.
//!
//! This code knows no request and sends no response. Its caller keeps a `ReadProgress`, and calls
//! `read` again when a chunk, a block or a repair that the job waited for has come.

use std::collections::{BTreeMap, VecDeque};

use crate::metadata::Catalog;
use crate::shard::boundary::output::Output;
use crate::shard::read::bucket::pack_cache::PackCache;
use crate::shard::read::dense::blocks::Blocks;
use crate::shard::read::ids::{JobId, PartId};
use crate::shard::read::journal::chunks::Chunks;
use crate::shard::read::progress::{Cursors, ReadProgress};
use crate::shard::repair::Repairs;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, MemorySizes};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Wallclock;

/// The parts of the shard that reading records needs. None of them can send anything to a client.
pub(crate) struct ReadContext<'a> {
    pub memory: &'a MemorySizes,
    pub catalog: &'a Catalog,
    pub groups: &'a RaftGroups,
    pub repairs: &'a mut Repairs,
    pub outputs: &'a mut VecDeque<Output>,
}

/// The caches and disk reads that all jobs of a shard share.
#[derive(Debug, Default)]
pub(crate) struct RecordSource {
    /// The time of day in this turn.
    pub wallclock: Wallclock,
    pub chunks: Chunks,
    pub blocks: Blocks,
    pub(crate) packs: PackCache,
    /// Where readers that lag behind continue, so that the next fetch needn't search the journal.
    pub(super) cursors: Cursors,
    /// The partitions of jobs that wait until a damaged journal entry is repaired, by the entry's
    /// Raft group and position.
    pub(super) lacking: BTreeMap<(RaftGroupId, Position), Vec<PartId>>,
}

impl RecordSource {
    /// Starts with empty caches.
    pub fn new(memory: &MemorySizes) -> Self {
        RecordSource {
            blocks: Blocks::new(memory.dense_cache),
            packs: PackCache::new(memory.packs.cache),
            ..RecordSource::default()
        }
    }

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

    /// Reads as much of one partition of a job as is possible without waiting. It may use one chunk
    /// of the journal's files if that is `allowed`.
    pub(crate) fn step_part(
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

    /// Notes that a group's journal was truncated at `cut`, and drops cached data that may be
    /// stale.
    pub fn on_truncated(&mut self, group_id: RaftGroupId, cut: Position) {
        self.chunks.truncate(group_id, cut);
        self.blocks.forget();
        self.cursors.clear();
    }
}
