//! Frees space for a snapshot that doesn't fit on the disk.
//!
//! A group that is being filled doesn't settle or compact. But it rewrites the files that have
//! deleted records, and it *refetches* a file that the other members have compacted since. Either
//! way, a file only goes when its replacement is on this disk.

use crate::dense::jobs::copy::Parcel;
use crate::dense::{Block, Lane};
use crate::shard::peers::settled_wire::Wanted;
use crate::shard::settle::{Backoff, PAUSE, Settle, settings};
use hutong_protocol::model::ids::DenseId;
use hutong_protocol::model::time::Time;

/// The state of a group's refetches.
#[derive(Debug, Default)]
pub(crate) struct Refetch {
    /// The files take turns. This one is next, or the first one behind it.
    next: u32,
    not_before: Time,
    backoff: Backoff,
}

impl Refetch {
    /// A refetch has freed space, so the next one needn't wait.
    pub(crate) fn on_stored(&mut self) {
        *self = Refetch { next: self.next, ..Refetch::default() };
    }
}

impl Settle<'_> {
    /// Begins a job or a visit that frees space, if the snapshot lacks some.
    pub(super) fn make_room(&mut self) {
        if self.group.snapshot().is_none() {
            return;
        }
        // A shard that doesn't serve yet has no regular checks.
        self.group.log.settled.plan_by(self.now.time + PAUSE);
        let is_busy = self.is_running(Lane::Rewrite) || self.plan.pull.is_asking();
        if is_busy || !self.is_disk_full() || self.shrink_file() {
            return;
        }
        let Refetch { next, not_before, .. } = self.plan.refetch;
        if self.now.time < not_before {
            return;
        }
        let files = self.group.log.settled.manifest.files();
        let mut in_turn = files.range(DenseId(next)..).chain(files.range(..DenseId(next)));
        let found = in_turn.find_map(|(file, _)| Some((*file, self.compacted_in(*file)?)));
        self.plan.refetch.not_before = self.now.time + self.plan.refetch.backoff.lengthen();
        if let Some((file, wanted)) = found {
            self.plan.refetch.next = file.0 + 1;
            self.visit(wanted, Some(file));
        }
    }

    /// The offsets of a file's blocks of compacted topics, if it has any. Blocks behind a flaw in
    /// another file are left out: a restart only finds stale blocks if they are replaced in order.
    fn compacted_in(&self, file: DenseId) -> Option<Vec<Wanted>> {
        let manifest = &self.group.log.settled.manifest;
        let is_compacted =
            |key| settings(self.catalog, key).is_some_and(|it| it.compaction.is_some());
        let mut wanted = Vec::new();
        for (key, blocks) in manifest.partitions().filter(|(key, _)| is_compacted(*key)) {
            let in_order =
                blocks.iter().take_while(|it| it.file == file || manifest.flaw(it).is_none());
            wanted.extend(in_order.filter(|it| it.file == file).map(|it| (key, it.first..it.next)));
        }
        Some(wanted).filter(|wanted| !wanted.is_empty())
    }

    /// Whether these parcels are a quarter smaller than the blocks of the file that they replace.
    pub(super) fn refetch_pays(&self, file: DenseId, parcels: &[Parcel]) -> bool {
        let (mut old, mut new) = (0, 0);
        for Parcel { key, offsets, batches, .. } in parcels {
            let blocks = self.group.log.settled.manifest.blocks_from(*key, offsets.start).iter();
            let ended = blocks.take_while(|it| it.next <= offsets.end);
            let bytes = |block: &Block| u64::from(block.bytes);
            old += ended.filter(|it| it.file == file).map(bytes).sum::<u64>();
            new += batches.len() as u64;
        }
        4 * new < 3 * old
    }
}
