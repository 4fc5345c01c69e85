//! Lets a job read its records from the journal cache if they are still there. It also says which
//! cached records wait for their upload.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dense::cached::{BlockName, CachedBlocks};
use crate::dense::{Block, DenseJob};
use crate::partition::older_runs::CachedRun;
use crate::shard::log::Log;
use crate::shard::storage::settle::context::Context;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Position;

/// The blocks of one job get at most this many runs, since the shard lists them in one turn.
const RUNS_MAX: usize = 1 << 19;
/// The most blocks that the shard looks up for one job, as a multiple of the items in one time
/// slice. They are looked up in one turn, and a merge of 100,000 partitions has enough blocks to
/// stall the shard until an election begins.
const STEPS_MAX: usize = 8;

impl Context<'_> {
    /// The position of the first cached record that belongs in the bucket and isn't there yet,
    /// among the partitions in these slots. `None` if none of them uploads its next records.
    pub(crate) fn first_to_upload(&self, slots: Range<usize>) -> Option<Position> {
        self.bucket_owner()?;
        let log = &self.group.log;
        let firsts = log.partitions.within(slots).filter_map(|partition| {
            let from = log.stores.packs.end(partition.key).max(partition.log_start());
            let first = || partition.index.first_cached(from, log.journal.cache_start());
            (self.upload_end(partition.key) > partition.log_end())
                .then(|| first().unwrap_or(log.applied().end))
        });
        firsts.min()
    }
}

/// Lets a job that is about to start read from the journal cache.
pub(super) fn lend_cache(log: &mut Log, job: &mut DenseJob, slice_items: usize) {
    if log.journal.older_start().is_none() {
        return;
    }
    match job.task.journal_read() {
        Some(positions) => job.borrow_entries(log.journal.lend(positions)),
        None => {
            let blocks = job.task.blocks_copied(slice_items.saturating_mul(STEPS_MAX));
            job.borrow_blocks(cached_blocks(log, blocks));
        }
    }
}

fn cached_blocks(log: &mut Log, blocks: Vec<(PartitionKey, Block)>) -> Option<CachedBlocks> {
    let mut runs = BTreeMap::new();
    let mut count = 0;
    for (key, block) in blocks.into_iter().filter(|(_, block)| block.bytes > 0) {
        if count < RUNS_MAX
            && let Some(found) = runs_of(log, key, &block)
        {
            count += found.len();
            runs.insert(BlockName::of(key, &block), found);
        }
    }
    let first = runs.values().filter_map(|runs| runs.first()).map(|run| run.position).min()?;
    let last = runs.values().filter_map(|runs| runs.last()).map(|run| run.position).max()?;
    let entries = log.journal.lend(first..Position(last.0 + 1))?;
    runs.retain(|_, runs| runs.last().is_some_and(|run| run.position < entries.end()));
    Some(CachedBlocks { entries, runs })
}

/// The runs with all records of a block, if the cache has them.
fn runs_of(log: &Log, key: PartitionKey, block: &Block) -> Option<Vec<CachedRun>> {
    let mut runs = Vec::new();
    for run in log.cached_runs(log.partitions.by_key(key)?, block.first)? {
        runs.push(run);
        if run.last_offset.0 + 1 >= block.next.0 {
            return Some(runs);
        }
    }
    None
}
