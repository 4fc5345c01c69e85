//! The parts of a job whose next records are in dense files. Their blocks are read side by side,
//! before the job turns to the journal.

use crate::dense::Block;
use crate::dense::manifest::Flaw;
use crate::journal::page::Page;
use crate::partition::Partition;
use crate::shard::clients::fetch::blocks::BlockOf;
use crate::shard::clients::fetch::job::{FetchPartition, Job, Purpose};
use crate::shard::clients::fetch::reader::PartitionReader;
use crate::shard::clients::fetch::{FetchContext, Fetches};
use crate::shard::replication::RaftGroup;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, READ_AHEAD_CHUNKS};
use hutong_protocol::model::time::Time;

/// The blocks of one job.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// How many parts wait for a block.
    pub waiting: usize,
    /// The size of all blocks that it has used or waits for.
    bytes: usize,
}

impl<P: Page> Fetches<P> {
    /// Lets a part take its settled records. Returns whether it goes on in the journal now.
    pub(super) fn take_settled(
        &mut self,
        (id, at): (usize, usize),
        group: &RaftGroup<P>,
        partition: &Partition,
        context: &mut FetchContext<'_, P>,
    ) -> bool {
        let Job { purpose, parts: job_parts, taken, reads, .. } = &mut self.jobs[id];
        let is_only_part = job_parts.len() == 1;
        let (part, key) = (&mut job_parts[at], partition.key);
        // A lost file may have hidden older blocks, whose values were deleted long ago.
        if group.log.settled.has_gap_behind(partition, part.from())
            && !group.log.replica.is_alone()
            && context.catalog.partition(key).is_some_and(|(it, _)| it.config.compaction.is_some())
        {
            part.lacks_block();
            return false;
        }
        let (group, manifest) = (group.log.id, &group.log.settled.manifest);
        let mut is_counted = std::mem::take(&mut part.needs_block);
        loop {
            let reader = part.reader.as_mut().expect("it has begun");
            let next = reader.next_offset();
            if reader.is_satisfied() || next >= reader.end {
                return true;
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
                if has_enough(purpose, *taken, reads, reader, &block, context.memory.fetch_response)
                {
                    return false;
                }
                reads.bytes += block.read_bytes();
            }
            let of = BlockOf { group, key, block };
            let Some(page) = self.blocks.get(&of) else {
                part.needs_block = true;
                reads.waiting += 1;
                self.blocks.read(of, Some((id, at)), context.outputs);
                return false;
            };
            let before = reader.bytes;
            let is_whole = reader.take_block(page, &block);
            *taken += reader.bytes - before;
            if !is_whole {
                return false;
            }
            // A fetch of many blocks keeps the disk busy by itself.
            if reads.waiting == 0 && reads.bytes <= 4 * DENSE_BLOCK_BYTES {
                // Scattered blocks wait for those of the other parts, with which they share reads.
                let ahead = manifest.blocks_from(key, block.next).iter();
                let ahead = ahead.take_while(|it| is_only_part || !it.is_scattered());
                for &block in ahead.take(READ_AHEAD_CHUNKS as usize).filter(|it| it.bytes > 0) {
                    self.blocks.read(BlockOf { group, key, block }, None, context.outputs);
                }
            }
        }
    }

    /// Notes that a read is over. Returns the blocks that were found damaged.
    pub(crate) fn on_block_read(
        &mut self,
        now: Time,
        read: u64,
        page: Option<P>,
        context: &mut FetchContext<'_, P>,
    ) -> Vec<BlockOf> {
        let mut damaged = Vec::new();
        for (of, page) in self.blocks.on_read(read, page, context.outputs) {
            let has_failed = page.is_none();
            let manifest = context.groups.get(of.group).map(|group| &group.log.settled.manifest);
            for (id, at) in self.blocks.arrive(&of, page) {
                let job = &mut self.jobs[id];
                job.reads.waiting -= 1;
                let next = job.parts[at].reader.as_ref().map(|reader| reader.next_offset());
                let counts =
                    manifest.zip(next).and_then(|(manifest, next)| manifest.find(of.key, next));
                // If a merge has replaced the block meanwhile, the part reads the new one.
                match has_failed && counts.is_some_and(|it| it.place() == of.block.place()) {
                    true => job.parts[at].lacks_block(),
                    false => self.step_part(id, at, false, context),
                }
                self.run(id, now, context);
            }
            if manifest.is_none() {
                self.blocks.forget();
            }
            damaged.extend(has_failed.then_some(of));
        }
        damaged
    }
}

/// Whether a fetch is answered without this block. The next fetch then begins with the whole block,
/// so that it is read only once.
fn has_enough<P: Page>(
    purpose: &Purpose,
    taken: usize,
    reads: &Reads,
    reader: &PartitionReader<P>,
    block: &Block,
    response_bytes_max: usize,
) -> bool {
    let Purpose::Fetch(fetch) = purpose else { return false };
    let is_served = taken >= fetch.bytes_min.max(1);
    let is_spent = reads.bytes >= fetch.bytes_max.max(1) && (is_served || reads.waiting > 0);
    is_spent
        || (taken > 0 && reads.bytes >= 2 * response_bytes_max)
        || (is_served && reader.bytes > 0 && block.bytes as usize > reader.room())
}

impl<P> FetchPartition<P> {
    /// The next records are missing or damaged. Those before them are delivered first.
    fn lacks_block(&mut self) {
        self.needs_block = false;
        if self.reader.as_ref().is_none_or(|reader| reader.bytes == 0) {
            self.error = ErrorCode::KAFKA_STORAGE_ERROR;
        }
    }
}
