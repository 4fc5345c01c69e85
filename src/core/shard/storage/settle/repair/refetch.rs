//! Frees space for a snapshot that doesn't fit on the disk.
//!
//! A group doesn't compact while it installs a snapshot. But the other members may have compacted
//! the records of one of this node's files since. So this node *refetches* those records, and keeps
//! them if they have become smaller. The old file is only removed once its replacement is on this
//! disk.

use crate::dense::Block;
use crate::dense::jobs::copy::BatchRange;
use crate::shard::peers::wire::settled::WantedRange;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::pauses::Backoff;
use hutong_protocol::model::ids::DenseId;
use hutong_protocol::model::time::Time;

/// Chooses the files to refetch, round-robin.
#[derive(Debug, Default)]
pub(super) struct Refetch {
    /// The search for the next dense file to replace with another node's records begins at this
    /// file number.
    next: DenseId,
    not_before: Time,
    backoff: Backoff,
}

impl Refetch {
    /// Chooses a dense file whose records are fetched from another node now, in case that node has
    /// compacted them further. Returns the file, and its offset ranges of compacted topics.
    pub fn next_file(&mut self, context: &Context<'_>) -> Option<(DenseId, Vec<WantedRange>)> {
        if context.now.time < self.not_before {
            return None;
        }
        self.not_before = context.now.time + self.backoff.lengthen();
        let files = context.group.log.settled.manifest.files();
        let in_turn = files.range(self.next..).chain(files.range(..self.next));
        let mut candidates = in_turn.map(|(file, _)| (*file, compacted_in(context, *file)));
        let (file, wanted) = candidates.find(|(_, wanted)| !wanted.is_empty())?;
        self.next = DenseId(file.0 + 1);
        Some((file, wanted))
    }

    /// Ends the pause between attempts, since replacing a file with another node's compacted
    /// records has freed space.
    pub fn on_stored(&mut self) {
        *self = Refetch { next: self.next, ..Refetch::default() };
    }
}

/// The offsets of a file's blocks of compacted topics. Blocks that follow a damaged or stale block
/// of another file are left out: a restart only finds stale blocks if they are replaced in the
/// order of their offsets.
fn compacted_in(context: &Context<'_>, file: DenseId) -> Vec<WantedRange> {
    let manifest = &context.group.log.settled.manifest;
    let mut wanted = Vec::new();
    for (key, blocks) in manifest.partitions().filter(|(key, _)| context.compaction(*key).is_some())
    {
        let before_flaw =
            blocks.iter().take_while(|block| block.file == file || manifest.flaw(block).is_none());
        let in_file = before_flaw.filter(|block| block.file == file);
        wanted.extend(in_file.map(|block| (key, block.first..block.next)));
    }
    wanted
}

/// Whether these fetched batch ranges are more than a quarter smaller than the blocks of the file
/// that they would replace.
pub(super) fn pays(context: &Context<'_>, file: DenseId, batch_ranges: &[BatchRange]) -> bool {
    let mut old_bytes = 0;
    let mut new_bytes = 0;
    for BatchRange { key, offsets, batches, .. } in batch_ranges {
        let blocks = context.group.log.settled.manifest.blocks_from(*key, offsets.start).iter();
        let replaced = blocks.take_while(|block| block.next <= offsets.end);
        let bytes = |block: &Block| u64::from(block.bytes);
        old_bytes += replaced.filter(|block| block.file == file).map(bytes).sum::<u64>();
        new_bytes += batches.len() as u64;
    }
    4 * new_bytes < 3 * old_bytes
}
