//! A block: consecutive batches of one partition, followed by their checksum.

use std::ops::Range;

use crate::journal::format::checksum;
use crate::journal::page::align_up;
use crate::kafka::record_batch;
use crate::limits::ENTRY_ALIGN_BYTES;
use crate::model::ids::{DenseId, PartitionKey};
use crate::model::position::Offset;

/// The size of the checksum behind a block's batches.
pub const SEAL_BYTES: usize = 4;

/// The place of a block, and the offsets that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The block counts for the batches whose last offset is in `first..next`. It may have more, if
    /// a newer block has replaced a part of it.
    pub first: Offset,
    pub next: Offset,
    /// The largest timestamp of its records, or `i64::MIN` if it has none.
    pub max_timestamp: i64,
    /// Its first byte in the file.
    pub at: u64,
    /// The size of its batches.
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

    /// The aligned part of the file that has the block: its first byte and its length.
    pub fn extent(&self) -> (u64, usize) {
        let skip = self.skip();
        (self.at - skip as u64, align_up(skip + self.bytes as usize + SEAL_BYTES))
    }

    fn skip(&self) -> usize {
        (self.at % ENTRY_ALIGN_BYTES as u64) as usize
    }

    /// The checksum. It includes the block's place, so that a block in a wrong place is noticed.
    pub fn seal(&self, key: PartitionKey, batches: &[u8]) -> [u8; SEAL_BYTES] {
        let place = u128::from(key.0) | u128::from(self.file.0) << 32 | u128::from(self.at) << 64;
        (checksum(batches) ^ checksum(&place.to_le_bytes())).to_le_bytes()
    }

    /// Whether the block is as it was written. `extent` has the bytes from [`Block::extent`].
    pub fn is_intact(&self, key: PartitionKey, extent: &[u8]) -> bool {
        let end = self.skip() + self.bytes as usize;
        let seal = extent.get(end..end + SEAL_BYTES);
        seal.is_some_and(|seal| seal == self.seal(key, &extent[self.skip()..end]))
    }

    /// Where the batches that count lie in an intact `extent`.
    pub fn batches(&self, extent: &[u8]) -> Range<usize> {
        let skip = self.skip();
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
