//! Chooses the damaged blocks from which a job salvages the batches that it can prove intact
//! (`dense/repair`). The job may also use *salvaged batches* from another member: those that look
//! intact in that member's damaged block.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use crate::dense::Block;
use crate::dense::jobs::copy::BatchRange;
use crate::dense::manifest::Flaw;
use crate::shard::peers::wire::settled::WantedRange;
use crate::shard::storage::settle::context::Context;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// How many damaged blocks one job tries to salvage without batches from another node. The job
/// holds all these blocks in memory.
const DAMAGED_BLOCKS_MAX: usize = 8;

/// The damaged blocks that a job has already tried to salvage without batches from another node,
/// each as its file and its address in that file.
#[derive(Debug, Default)]
pub(super) struct Salvaged(BTreeSet<(DenseId, u64)>);

impl Salvaged {
    /// Returns a few damaged blocks that hold `missing` records, so that a job salvages their
    /// intact batches. Blocks that an earlier call has returned are skipped.
    pub fn next_damaged_blocks(
        &mut self,
        context: &Context<'_>,
        missing: &[WantedRange],
    ) -> Vec<(PartitionKey, Block)> {
        let files = context.group.log.settled.manifest.files();
        self.0.retain(|(file, _)| files.contains_key(file));
        let rotten = missing.iter().flat_map(|wanted| rotten_within(context, wanted.clone()));
        let untried = rotten.filter(|(_, block)| !self.0.contains(&block.place()));
        let damaged_blocks = Vec::from_iter(untried.take(DAMAGED_BLOCKS_MAX));
        self.0.extend(damaged_blocks.iter().map(|(_, block)| block.place()));
        damaged_blocks
    }
}

fn rotten_within(
    context: &Context<'_>,
    (key, offsets): WantedRange,
) -> impl Iterator<Item = (PartitionKey, Block)> {
    let manifest = &context.group.log.settled.manifest;
    let blocks = manifest.blocks_from(key, offsets.start).iter();
    let blocks = blocks.take_while(move |block| block.first < offsets.end);
    let rotten = blocks.filter(|block| manifest.flaw(block) == Some(Flaw::Rotten));
    rotten.map(move |block| (key, *block))
}

/// This node's damaged blocks that overlap the offsets of `salvaged_batches`, the batches that look
/// intact in another node's damaged blocks.
pub(super) fn of_salvaged(
    context: &Context<'_>,
    salvaged_batches: &[BatchRange],
) -> Vec<(PartitionKey, Block)> {
    let mut damaged_blocks = Vec::new();
    for BatchRange { key, batches, .. } in salvaged_batches {
        for (_, batch) in record_batch::batches(batches) {
            let offsets = Offset(batch.base_offset)..Offset(batch.last_offset() + 1);
            damaged_blocks.extend(rotten_within(context, (*key, offsets)));
            damaged_blocks.dedup();
        }
    }
    damaged_blocks
}

/// Adds an empty batch range to `batch_ranges` for each offset range of the damaged blocks
/// (`damaged_blocks`) that no fetched records replace. Returns the index of each added range, with
/// the block from which the job fills it.
pub(super) fn add_ranges(
    context: &Context<'_>,
    batch_ranges: &mut Vec<BatchRange>,
    damaged_blocks: &[(PartitionKey, Block)],
) -> BTreeMap<usize, Block> {
    let mut added = BTreeMap::new();
    for &(key, block) in damaged_blocks {
        let cleaned = context.group.log.settled.manifest.cleaned(key).cloned().unwrap_or_default();
        for offsets in uncovered(batch_ranges, key, block.first..block.next) {
            added.insert((key, offsets.start), block);
            batch_ranges.push(BatchRange {
                key,
                offsets,
                max_timestamp: block.max_timestamp,
                purged: cleaned.purged(),
                dropped: cleaned.dropped,
                batches: Bytes::new(),
            });
        }
    }
    let start_of = |batch_range: &BatchRange| (batch_range.key, batch_range.offsets.start);
    if !added.is_empty() {
        batch_ranges.sort_by_cached_key(|batch_range| {
            (context.class_of(batch_range.key), start_of(batch_range))
        });
    }
    let starts = batch_ranges.iter().map(start_of).enumerate();
    starts.filter_map(|(index, start)| Some((index, *added.get(&start)?))).collect()
}

/// The parts of a partition's `offsets` that none of these batch ranges covers.
fn uncovered(
    batch_ranges: &[BatchRange],
    key: PartitionKey,
    offsets: Range<Offset>,
) -> Vec<Range<Offset>> {
    let mut left = vec![offsets];
    for BatchRange { offsets: taken, .. } in
        batch_ranges.iter().filter(|batch_range| batch_range.key == key)
    {
        let around = |Range { start, end }: Range<Offset>| {
            [start..end.min(taken.start), start.max(taken.end)..end]
        };
        left = left.into_iter().flat_map(around).filter(|part| !part.is_empty()).collect();
    }
    left
}
