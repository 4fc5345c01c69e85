//! A block: consecutive batches of one partition, followed by their checksum.
//!
//! A *run* is the batches of one partition in one journal entry. In a kept segment a block is
//! *scattered*: its runs lie where the journal has written them. The block is then stored as a list
//! of its runs, and `gather` reads them. A block's *seal* is its checksum, and its *extent* is the
//! aligned part of the file that must be read for it.

use std::ops::Range;

use crate::dense::gather::LINE_BYTES;
use crate::journal::buffer::align_up;
use crate::journal::format::checksum;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, SMALL_RUN_BYTES};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// The size of the checksum after a block's batches.
pub const SEAL_BYTES: usize = 4;
/// A segment that is full of small runs is only kept as a dense file if its runs have at least this
/// size on average.
pub(crate) const TINY_RUN_BYTES: usize = 2 << 10;
/// The low bits of [`Block::at`] that count bytes. They are enough for a file of 16 TiB.
const BYTE_BITS: u32 = 44;

/// The place of a block, and the offsets that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The block is the current source of the batches whose last offset is in `first..next`. It may
    /// hold more batches, if a newer block has replaced a part of it.
    pub first: Offset,
    pub next: Offset,
    /// The largest timestamp of the block's records, or `i64::MIN` if it has none.
    pub max_timestamp: i64,
    /// The block's first byte in the file. A scattered block has the number of its runs in the high
    /// bits.
    pub at: u64,
    /// The size of the block's batches.
    pub bytes: u32,
    pub file: DenseId,
}

// All blocks are listed in memory, about a million for each terabyte.
const _: () = assert!(size_of::<Block>() == 40);

impl Block {
    /// Identifies the block within its group.
    pub fn place(&self) -> (DenseId, u64) {
        (self.file, self.at)
    }

    /// The value of [`Block::at`] for a scattered block whose list of runs begins at `first_byte`.
    pub(crate) fn list_at(first_byte: u64, runs: u32) -> u64 {
        first_byte | u64::from(runs) << BYTE_BITS
    }

    /// Where the block's batches begin in the file. For a scattered block, where its list of runs
    /// begins.
    pub fn first_byte(&self) -> u64 {
        self.at % (1 << BYTE_BITS)
    }

    /// The number of runs of a scattered block, and 0 for any other block.
    pub fn runs(&self) -> u32 {
        (self.at >> BYTE_BITS) as u32
    }

    /// Whether the block's runs lie apart from each other, in a journal segment that was kept as a
    /// dense file.
    pub fn is_scattered(&self) -> bool {
        self.runs() > 0
    }

    /// Whether the block is scattered in such small runs that reading it costs far more than its
    /// size suggests. Such blocks are worth copying into a new file.
    ///
    /// The threshold is half the run size from which a segment is kept as a dense file. With equal
    /// thresholds, a load near that size would have every second block of its kept segments copied.
    pub(crate) fn has_small_runs(&self) -> bool {
        (self.bytes as usize) < self.runs() as usize * SMALL_RUN_BYTES / 2
    }

    /// Whether the block's runs average less than half of `TINY_RUN_BYTES`, the smallest average at
    /// which a segment is kept at all. `has_small_runs` says why the threshold is halved.
    pub(crate) fn has_tiny_runs(&self) -> bool {
        (self.bytes as usize) < self.runs() as usize * TINY_RUN_BYTES / 2
    }

    /// The aligned part of the file that has the block or its list: its first byte and its length.
    pub fn extent(&self) -> (u64, usize) {
        let stored = self.stored();
        (self.first_byte() - stored.start as u64, align_up(stored.end + SEAL_BYTES))
    }

    /// The range within [`Block::extent`] that holds the block's batches, or the list of runs of a
    /// scattered block.
    pub fn stored(&self) -> Range<usize> {
        let skip = (self.at % ENTRY_ALIGN_BYTES as u64) as usize;
        match self.runs() {
            0 => skip..skip + self.bytes as usize,
            runs => skip..skip + runs as usize * LINE_BYTES,
        }
    }

    /// The bytes of memory that the block takes once it is read.
    pub fn read_bytes(&self) -> usize {
        if self.is_scattered() { align_up(self.bytes as usize) } else { self.extent().1 }
    }

    /// The block's checksum. It also covers the partition, the file and the position in the file,
    /// so that a block in a wrong place is noticed.
    pub fn seal(&self, key: PartitionKey, batches: &[u8]) -> [u8; SEAL_BYTES] {
        let place = u128::from(key.0) | u128::from(self.file.0) << 32 | u128::from(self.at) << 64;
        (checksum(batches) ^ checksum(&place.to_le_bytes())).to_le_bytes()
    }

    /// Whether the bytes from [`Block::extent`] are as they were written.
    pub fn is_intact(&self, key: PartitionKey, extent: &[u8]) -> bool {
        let stored = self.stored();
        let seal = extent.get(stored.end..stored.end + SEAL_BYTES);
        seal.is_some_and(|seal| seal == self.seal(key, &extent[stored]))
    }

    /// Where the block's live batches lie in its intact `extent`. For a scattered block, `extent`
    /// is the bytes that were gathered from its runs.
    pub fn batches(&self, extent: &[u8]) -> Range<usize> {
        let skip = if self.is_scattered() { 0 } else { self.stored().start };
        let mut found = skip..skip;
        for (range, batch) in record_batch::batches(&extent[skip..skip + self.bytes as usize]) {
            if batch.last_offset() >= self.next.0 {
                break;
            }
            found.end = skip + range.end;
            if batch.last_offset() < self.first.0 {
                found.start = found.end;
            }
        }
        found
    }

    /// The part of the block that covers these offsets.
    pub fn within(self, offsets: Range<Offset>) -> Block {
        Block { first: self.first.max(offsets.start), next: self.next.min(offsets.end), ..self }
    }
}

/// The size of the batches in these blocks.
pub fn bytes_of<'a>(blocks: impl IntoIterator<Item = &'a Block>) -> u64 {
    blocks.into_iter().map(|block| u64::from(block.bytes)).sum()
}

/// The parts of `offsets` that no block covers. `blocks` are those of one partition, from the start
/// of `offsets` on. Only the blocks that `counts` accepts are considered.
pub(crate) fn uncovered<'a>(
    blocks: impl IntoIterator<Item = &'a Block>,
    offsets: Range<Offset>,
    mut counts: impl FnMut(&Block) -> bool,
) -> Vec<Range<Offset>> {
    let mut gaps = Vec::new();
    let mut next = offsets.start;
    let blocks = blocks.into_iter().take_while(|block| block.first < offsets.end);
    for block in blocks.filter(|block| counts(block)) {
        if next < block.first {
            gaps.push(next..block.first);
        }
        next = block.next;
    }
    if next < offsets.end {
        gaps.push(next..offsets.end);
    }
    gaps
}
