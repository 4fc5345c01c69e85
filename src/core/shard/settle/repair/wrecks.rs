//! Chooses the *wrecks*: damaged blocks from which a job saves the batches that it can prove intact
//! (`dense/mend`). *Spares* are the batches that look intact in another member's damaged block.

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

/// How many wrecks a job without spares takes. It has them all in memory.
const WRECKS_MAX: usize = 8;

/// The wrecks from which a job has tried to save batches without spares, by file and place in it.
#[derive(Debug, Default)]
pub(super) struct Salvaged(BTreeSet<(DenseId, u64)>);

impl Salvaged {
    /// Some damaged blocks among the missing records, which this call hasn't returned before.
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

/// This member's damaged blocks to which these spares belong.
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

/// Adds an empty parcel for each part of the wrecks that no parcel replaces. Returns the index of
/// each added parcel, with the block from which the job fills it.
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

/// The parts of a partition's offsets that none of these parcels has.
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
