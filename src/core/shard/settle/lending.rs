//! Lends a job those of its records that the journal cache still has.

use std::collections::BTreeMap;

use crate::dense::cached::{BlockName, CachedBlocks};
use crate::dense::{Block, Job};
use crate::partition::older_runs::CachedRun;
use crate::shard::log::Log;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Position;

/// The blocks of one job get at most this many runs, since the shard lists them in one turn.
const RUNS_MAX: usize = 1 << 19;

/// Lets a job that is about to start read from the journal cache.
pub(super) fn lend_cache(log: &mut Log, job: &mut Job) {
    if log.journal.older_start().is_none() {
        return;
    }
    match job.task.journal_read() {
        Some(positions) => job.borrow_entries(log.journal.lend(positions)),
        None => job.borrow_blocks(cached_blocks(log, job.task.blocks_copied())),
    }
}

fn cached_blocks(log: &mut Log, blocks: Vec<(PartitionKey, Block)>) -> Option<CachedBlocks> {
    let (mut runs, mut count) = (BTreeMap::new(), 0);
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
