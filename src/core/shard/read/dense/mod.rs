//! The third tier: reads the records that were settled into dense files. Their blocks are read
//! concurrently, before the job reads anything from the journal's files.
//!
//! - `blocks`: reads blocks, and caches those that were read last
//! - `sweeps`: reads the scattered blocks of a kept segment together

pub(crate) mod blocks;
mod sweeps;

use crate::dense::Block;
use crate::dense::manifest::Flaw;
use crate::journal::buffer::Buffer;
use crate::partition::Partition;
use crate::shard::read::dense::blocks::BlockOf;
use crate::shard::read::ids::PartId;
use crate::shard::read::partition::{PartitionReader, Piece, ReadGoal};
use crate::shard::read::progress::{ByteBudget, FetchPartition, ReadProgress, Reads};
use crate::shard::read::source::{ReadContext, RecordSource};
use crate::shard::replication::RaftGroup;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, READ_AHEAD_CHUNKS};
use hutong_protocol::model::position::Offset;

impl RecordSource {
    /// Lets a partition of a fetch take its records from dense files and from the bucket, or from
    /// the older entries of the journal cache while those have them. Returns whether it goes on in
    /// the journal now.
    pub(crate) fn take_settled(
        &mut self,
        id: PartId,
        progress: &mut ReadProgress,
        group: &RaftGroup,
        partition: &Partition,
        context: &mut ReadContext<'_>,
    ) -> bool {
        let ReadProgress { budget, parts, taken, reads, .. } = progress;
        let is_only_part = parts.len() == 1;
        let bytes_max = context.memory.fetch_response;
        let part = &mut parts[id.part];
        let key = partition.key;
        // If a lost dense file has left a gap in a compacted partition, the records before the gap
        // aren't served while another replica can fill it. The lost file may have replaced these
        // older blocks, which then hold values that were deleted long ago.
        if group.log.settled.has_gap_behind(partition, part.from())
            && !group.log.replica.is_alone()
            && context
                .catalog
                .stored_partition(key)
                .is_some_and(|(topic, _)| topic.config.compaction.is_some())
        {
            part.lacks_block();
            return false;
        }
        // A move may have copied values just before compaction removed them at its source. They
        // aren't served, so a consumer finds no records until they are compacted here, too. A read
        // that the broker makes for itself has no client that would ask again. So it stays pending,
        // as a read does whose block is still on its way from the bucket.
        if let Some(until) = group.log.owed_compaction(partition, context.catalog)
            && let Some(reader) = &part.reader
            && reader.next_offset() < until
            && !reader.is_search()
        {
            part.is_cold = part.asked.until.is_some();
            reads.has_packed |= part.is_cold;
            return false;
        }
        let manifest = &group.log.settled.manifest;
        let of = |block| BlockOf { group: group.log.id, key, block };
        let mut is_counted = std::mem::take(&mut part.needs_block);
        loop {
            let reader = part.reader.as_mut().expect("it has begun");
            let next = reader.next_offset();
            if reader.is_satisfied() || next >= reader.end {
                return true;
            }
            let before = reader.bytes;
            if reader.take_older(&group.log, partition) {
                *taken += reader.bytes - before;
                return false;
            }
            if group.log.settled.is_only_packed(key, next) {
                let is_settled = next < partition.journal_from();
                if is_settled && self.take_packed(part, group, *budget, bytes_max, taken, reads) {
                    continue;
                }
                return !is_settled;
            }
            let block = match manifest.find(key, next) {
                Some(block) if manifest.flaw(block) != Some(Flaw::Stale) => *block,
                None if next >= partition.journal_from() => return true,
                _ => {
                    part.lacks_block();
                    return false;
                }
            };
            if reader.skips(&block) {
                continue;
            }
            if !std::mem::take(&mut is_counted) {
                if has_enough(*budget, *taken, reads, reader, &block, bytes_max) {
                    return false;
                }
                reads.bytes += block.read_bytes();
            }
            let Some(buffer) = self.blocks.get(&of(block)) else {
                part.needs_block = true;
                reads.waiting += 1;
                self.blocks.read(of(block), Some(id), context.outputs);
                return false;
            };
            let is_whole = reader.take_block(buffer, &block);
            *taken += reader.bytes - before;
            if !is_whole {
                return false;
            }
            // Only small fetches get a read-ahead, since a fetch of many blocks keeps the disk busy
            // by itself.
            if reads.waiting == 0 && reads.bytes <= 4 * DENSE_BLOCK_BYTES {
                self.read_blocks_ahead(of(block), group, is_only_part, context);
            }
        }
    }

    /// Reads ahead the blocks that follow the one that was `taken`. In a fetch of several
    /// partitions it stops at a scattered block, which is cheaper to read together with those of
    /// the other partitions.
    fn read_blocks_ahead(
        &mut self,
        taken: BlockOf,
        group: &RaftGroup,
        is_only_part: bool,
        context: &mut ReadContext<'_>,
    ) {
        let ahead = group.log.settled.manifest.blocks_from(taken.key, taken.block.next).iter();
        let ahead = ahead.take_while(|block| is_only_part || !block.is_scattered());
        for &block in ahead.take(READ_AHEAD_CHUNKS as usize).filter(|block| block.bytes > 0) {
            self.blocks.read(BlockOf { block, ..taken }, None, context.outputs);
        }
    }

    /// Reads ahead for the partitions whose blocks don't fit into this response. In a kept segment
    /// their runs lie between those that are read anyway, so they cost little and serve the
    /// consumer's next fetches.
    pub(crate) fn read_along(&mut self, progress: &ReadProgress, context: &mut ReadContext<'_>) {
        let groups = context.groups;
        let blocks = progress.parts.iter().filter(|part| !part.needs_block).filter_map(|part| {
            let group = part.group_id?;
            let key = part.asked.key;
            let reader = part.reader.as_ref()?;
            let block = *groups.get(group)?.log.settled.manifest.find(key, reader.next_offset())?;
            block.is_scattered().then_some(BlockOf { group, key, block })
        });
        self.blocks.join_sweeps(blocks, &progress.reads, context.outputs);
    }

    /// Continues a partition of a fetch after the read of its block has ended or `has_failed`.
    pub(crate) fn on_block(
        &mut self,
        id: PartId,
        progress: &mut ReadProgress,
        of: &BlockOf,
        has_failed: bool,
        context: &mut ReadContext<'_>,
    ) {
        progress.reads.waiting -= 1;
        let part = &mut progress.parts[id.part];
        let manifest = context.groups.get(of.group).map(|group| &group.log.settled.manifest);
        let next = part.reader.as_ref().map(|reader| reader.next_offset());
        let live = manifest.zip(next).and_then(|(manifest, next)| manifest.find(of.key, next));
        // A failed read only counts if the block is still in use. If a merge has replaced it
        // meanwhile, the fetch reads the new block.
        match has_failed && live.is_some_and(|block| block.place() == of.block.place()) {
            true => part.lacks_block(),
            false => self.step_part(id, progress, false, context),
        }
    }
}

impl PartitionReader {
    /// Skips a block that is empty, or older than the timestamp that is searched for. Returns
    /// whether the reader is now past the block.
    pub fn skips(&mut self, block: &Block) -> bool {
        let is_older =
            matches!(self.goal, ReadGoal::Timestamp(wanted) if block.max_timestamp < wanted);
        self.forget_place();
        if is_older || block.bytes == 0 {
            self.next = block.next;
        }
        self.next == block.next
    }

    /// Takes the wanted batches from a block that was read. Returns whether the reader goes on with
    /// the next block.
    pub(crate) fn take_block(&mut self, buffer: &Buffer, block: &Block) -> bool {
        self.used_chunks = true;
        // A search only takes the batches up to its end offset. Other readers look at the rest of
        // the block, so that they get the whole batch in which their end offset lies.
        let end = if self.is_search() { self.end } else { block.next };
        let block = block.within(self.next..end);
        let place = block.batches(buffer.bytes());
        let ReadGoal::Timestamp(wanted) = self.goal else {
            let last_offset = Offset(block.next.0 - 1);
            return self.take_from_disk(buffer, place, last_offset, block.max_timestamp);
        };
        let late = record_batch::batches(&buffer.bytes()[place.clone()])
            .filter(|(_, batch)| batch.max_timestamp >= wanted || batch.max_timestamp < 0);
        for (range, _) in late {
            let start = place.start + range.start;
            let end = place.start + range.end;
            self.bytes += range.len();
            self.disk_bytes += range.len();
            self.pieces.push(Piece { buffer: buffer.clone(), start, end });
        }
        self.next = block.next;
        self.bytes == 0
    }
}

/// Whether a fetch stops reading before this block. The next fetch then begins with the whole
/// block, so that it is read only once.
pub(crate) fn has_enough(
    budget: Option<ByteBudget>,
    taken: usize,
    reads: &Reads,
    reader: &PartitionReader,
    block: &Block,
    response_bytes_max: usize,
) -> bool {
    let Some(budget) = budget else { return false };
    let is_served = taken >= budget.bytes_min.max(1);
    let is_spent = reads.bytes >= budget.bytes_max.max(1) && (is_served || reads.waiting > 0);
    is_spent
        || (taken > 0 && reads.bytes >= 2 * response_bytes_max)
        || (is_served && reader.bytes > 0 && block.bytes as usize > reader.room())
}

impl FetchPartition {
    /// Notes that the partition's next records are missing or damaged. The error is only reported
    /// if no records before them can be delivered.
    pub(crate) fn lacks_block(&mut self) {
        self.needs_block = false;
        if self.reader.as_ref().is_none_or(|reader| reader.bytes == 0) {
            self.error = ErrorCode::KAFKA_STORAGE_ERROR;
        }
    }
}
