//! Chooses the damaged blocks from which a job salvages the batches that it can prove intact
//! (`dense/repair`). The job may also use *salvaged batches* from another member: those that look
//! intact in that member's damaged block.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use crate::dense::Block;
use crate::dense::jobs::copy::Parcel;
use crate::dense::manifest::Flaw;
use crate::shard::peers::settled_wire::Wanted;
use crate::shard::settle::context::Context;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// How many damaged blocks one job tries to salvage without batches from another node. The job
/// holds all these blocks in memory.
const WRECKS_MAX: usize = 8;

/// The damaged blocks that a job has already tried to salvage without batches from another node,
/// each as its file and its address in that file.
#[derive(Debug, Default)]
pub(super) struct Salvaged(BTreeSet<(DenseId, u64)>);

impl Salvaged {
    /// Returns a few damaged blocks that hold `missing` records, so that a job salvages their
    /// intact batches. Blocks that an earlier call has returned are skipped.
    pub fn next_wrecks(
        &mut self,
        context: &Context<'_>,
        missing: &[Wanted],
    ) -> Vec<(PartitionKey, Block)> {
        let files = context.group.log.settled.manifest.files();
        self.0.retain(|(file, _)| files.contains_key(file));
        let rotten = missing.iter().flat_map(|wanted| rotten_within(context, wanted.clone()));
        let untried = rotten.filter(|(_, block)| !self.0.contains(&block.place()));
        let wrecks = Vec::from_iter(untried.take(WRECKS_MAX));
        self.0.extend(wrecks.iter().map(|(_, block)| block.place()));
        wrecks
    }
}

fn rotten_within(
    context: &Context<'_>,
    (key, offsets): Wanted,
) -> impl Iterator<Item = (PartitionKey, Block)> {
    let manifest = &context.group.log.settled.manifest;
    let blocks = manifest.blocks_from(key, offsets.start).iter();
    let blocks = blocks.take_while(move |block| block.first < offsets.end);
    let rotten = blocks.filter(|block| manifest.flaw(block) == Some(Flaw::Rotten));
    rotten.map(move |block| (key, *block))
}

/// This node's damaged blocks that overlap the offsets of `spares`, the batches that look intact in
/// another node's damaged blocks.
pub(super) fn of_spares(context: &Context<'_>, spares: &[Parcel]) -> Vec<(PartitionKey, Block)> {
    let mut wrecks = Vec::new();
    for Parcel { key, batches, .. } in spares {
        for (_, batch) in record_batch::batches(batches) {
            let offsets = Offset(batch.base_offset)..Offset(batch.last_offset() + 1);
            wrecks.extend(rotten_within(context, (*key, offsets)));
            wrecks.dedup();
        }
    }
    wrecks
}

/// Adds an empty batch range to `parcels` for each offset range of the damaged blocks (`wrecks`)
/// that no fetched records replace. Returns the index of each added range, with the block from
/// which the job fills it.
pub(super) fn add_parcels(
    context: &Context<'_>,
    parcels: &mut Vec<Parcel>,
    wrecks: &[(PartitionKey, Block)],
) -> BTreeMap<usize, Block> {
    let mut added = BTreeMap::new();
    for &(key, block) in wrecks {
        let cleaned = context.group.log.settled.manifest.cleaned(key).cloned().unwrap_or_default();
        for offsets in uncovered(parcels, key, block.first..block.next) {
            added.insert((key, offsets.start), block);
            parcels.push(Parcel {
                key,
                offsets,
                max_timestamp: block.max_timestamp,
                purged: cleaned.purged(),
                dropped: cleaned.dropped,
                batches: Bytes::new(),
            });
        }
    }
    let start_of = |parcel: &Parcel| (parcel.key, parcel.offsets.start);
    if !added.is_empty() {
        parcels.sort_by_cached_key(|parcel| (context.class_of(parcel.key), start_of(parcel)));
    }
    let starts = parcels.iter().map(start_of).enumerate();
    starts.filter_map(|(index, start)| Some((index, *added.get(&start)?))).collect()
}

/// The parts of a partition's `offsets` that none of these batch ranges covers.
fn uncovered(parcels: &[Parcel], key: PartitionKey, offsets: Range<Offset>) -> Vec<Range<Offset>> {
    let mut left = vec![offsets];
    for Parcel { offsets: taken, .. } in parcels.iter().filter(|parcel| parcel.key == key) {
        let around = |Range { start, end }: Range<Offset>| {
            [start..end.min(taken.start), start.max(taken.end)..end]
        };
        left = left.into_iter().flat_map(around).filter(|part| !part.is_empty()).collect();
    }
    left
}
