//! Chooses the damaged blocks from which a job saves what it can (`dense/mend`).

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::dense::Block;
use crate::dense::jobs::copy::Parcel;
use crate::dense::manifest::Flaw;
use crate::shard::peers::settled_wire::Wanted;
use crate::shard::settle::{Settle, class_of};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// How many blocks a job without spares takes. It has them all in memory.
const WRECKS_MAX: usize = 8;

impl Settle<'_> {
    fn rotten_within(&self, (key, offsets): Wanted) -> impl Iterator<Item = (PartitionKey, Block)> {
        let manifest = &self.group.log.settled.manifest;
        let blocks = manifest.blocks_from(key, offsets.start).iter();
        let blocks = blocks.take_while(move |block| block.first < offsets.end);
        let rotten = blocks.filter(|block| manifest.flaw(block) == Some(Flaw::Rotten));
        rotten.map(move |block| (key, *block))
    }

    /// The damaged blocks to which these spares belong.
    pub(super) fn wrecks_for(&self, spares: &[Parcel]) -> Vec<(PartitionKey, Block)> {
        let mut wrecks = Vec::new();
        for Parcel { key, batches, .. } in spares {
            for (_, batch) in record_batch::batches(batches) {
                let offsets = Offset(batch.base_offset)..Offset(batch.last_offset() + 1);
                wrecks.extend(self.rotten_within((*key, offsets)));
                wrecks.dedup();
            }
        }
        wrecks
    }

    /// Some damaged blocks among the missing records, which this call hasn't returned before.
    pub(super) fn new_wrecks(&mut self, missing: &[Wanted]) -> Vec<(PartitionKey, Block)> {
        let mut salvaged = std::mem::take(&mut self.plan.pull.salvaged);
        salvaged.retain(|(file, _)| self.group.log.settled.manifest.files().contains_key(file));
        let rotten = missing.iter().flat_map(|wanted| self.rotten_within(wanted.clone()));
        let new = rotten.filter(|(_, block)| !salvaged.contains(&block.place()));
        let new = Vec::from_iter(new.take(WRECKS_MAX));
        salvaged.extend(new.iter().map(|(_, block)| block.place()));
        self.plan.pull.salvaged = salvaged;
        new
    }

    /// Adds an empty parcel for each part of these blocks that no parcel replaces. Returns their
    /// places among the parcels, with their blocks.
    pub(super) fn add_wrecks(
        &self,
        parcels: &mut Vec<Parcel>,
        wrecks: &[(PartitionKey, Block)],
    ) -> BTreeMap<usize, Block> {
        let mut added = BTreeMap::new();
        for &(key, block @ Block { max_timestamp, .. }) in wrecks {
            let own = self.group.log.settled.manifest.cleaned(key).cloned().unwrap_or_default();
            let (purged, dropped) = (own.purged(), own.dropped);
            for offsets in uncovered(parcels, key, block.first..block.next) {
                added.insert((key, offsets.start), block);
                let batches = Bytes::new();
                parcels.push(Parcel { key, offsets, max_timestamp, purged, dropped, batches });
            }
        }
        let place = |parcel: &Parcel| (parcel.key, parcel.offsets.start);
        if !added.is_empty() {
            parcels
                .sort_by_cached_key(|parcel| (class_of(self.catalog, parcel.key), place(parcel)));
        }
        let places = parcels.iter().map(place).enumerate();
        places.filter_map(|(at, place)| Some((at, *added.get(&place)?))).collect()
    }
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
