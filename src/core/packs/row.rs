//! The list of one partition's blocks in the bucket, sorted by offset. A terabyte has about a
//! million blocks, so the list is divided into chunks. A change then moves only the blocks of one
//! chunk, and a search skips most chunks.

use std::collections::VecDeque;
use std::ops::Range;

use crate::dense::Block;
use hutong_protocol::model::position::Offset;

const CHUNK_BLOCKS: usize = 128;

/// The blocks that one partition has in the bucket, sorted by offset. No two blocks overlap.
#[derive(Debug, Default)]
pub(super) struct PackRow {
    chunks: VecDeque<Chunk>,
    pub bytes: u64,
}

/// One or more consecutive blocks of a partition, with bounds that let a search skip them all. The
/// bounds aren't narrowed when a block is removed.
#[derive(Debug)]
struct Chunk {
    blocks: Vec<Block>,
    max_timestamp: i64,
    lowest_pack: u32,
    highest_pack: u32,
}

/// The position of a block: the index of its chunk, and its index within that chunk.
struct BlockCursor {
    chunk: usize,
    at: usize,
}

impl PackRow {
    /// Finds the first block that has this offset or a later one.
    fn locate(&self, offset: Offset) -> BlockCursor {
        let is_before = |block: &Block| block.next <= offset;
        let chunk = self.chunks.partition_point(|chunk| chunk.blocks.last().is_some_and(is_before));
        let at = self.chunks.get(chunk).map_or(0, |chunk| chunk.blocks.partition_point(is_before));
        BlockCursor { chunk, at }
    }

    /// The blocks from the first one that has this offset or a later one.
    pub fn from(&self, offset: Offset) -> impl Iterator<Item = &Block> {
        let BlockCursor { chunk, at } = self.locate(offset);
        self.chunks.range(chunk..).flat_map(|chunk| &chunk.blocks).skip(at)
    }

    /// The first block from `offset` on whose largest timestamp is `timestamp` or later.
    pub fn since(&self, offset: Offset, timestamp: i64) -> Option<&Block> {
        let chunks = self.chunks.range(self.locate(offset).chunk..);
        let mut blocks =
            chunks.filter(|chunk| chunk.max_timestamp >= timestamp).flat_map(|chunk| &chunk.blocks);
        blocks.find(|block| block.next > offset && block.max_timestamp >= timestamp)
    }

    /// The blocks that lie in the packs with these numbers.
    pub fn in_packs(&self, numbers: &Range<u32>) -> impl Iterator<Item = &Block> {
        let near = self
            .chunks
            .iter()
            .filter(|chunk| chunk.lowest_pack < numbers.end && chunk.highest_pack >= numbers.start);
        near.flat_map(|chunk| &chunk.blocks).filter(|block| numbers.contains(&block.file.0))
    }

    /// Adds a block. Its offsets must not overlap those of any block in the list.
    pub fn insert(&mut self, block: Block) {
        let BlockCursor { chunk: mut nth, mut at } = self.locate(block.first);
        let max_timestamp = block.max_timestamp;
        let number = block.file.0;
        if at == 0 && nth > 0 && self.chunks[nth - 1].blocks.len() < CHUNK_BLOCKS {
            nth -= 1;
            at = self.chunks[nth].blocks.len();
        } else if at == 0 {
            let empty = Chunk {
                blocks: Vec::new(),
                max_timestamp,
                lowest_pack: number,
                highest_pack: number,
            };
            self.chunks.insert(nth, empty);
        } else if self.chunks[nth].blocks.len() == CHUNK_BLOCKS {
            let full = &mut self.chunks[nth];
            let rest = Chunk { blocks: full.blocks.split_off(at), ..*full };
            self.chunks.insert(nth + 1, rest);
        }
        let chunk = &mut self.chunks[nth];
        chunk.blocks.insert(at, block);
        chunk.max_timestamp = chunk.max_timestamp.max(max_timestamp);
        chunk.lowest_pack = chunk.lowest_pack.min(number);
        chunk.highest_pack = chunk.highest_pack.max(number);
        self.bytes += u64::from(block.bytes);
    }

    /// Removes a range of offsets. A block that reaches past the end of the range keeps its later
    /// offsets. For each block that loses offsets, `on_loss` gets the number of its pack, and the
    /// block's size in bytes if the whole block is removed.
    pub fn remove(&mut self, offsets: Range<Offset>, mut on_loss: impl FnMut(u32, Option<u32>)) {
        loop {
            let BlockCursor { chunk: nth, at } = self.locate(offsets.start);
            let Some(Chunk { blocks, .. }) = self.chunks.get_mut(nth) else { return };
            let until = blocks.partition_point(|block| block.next <= offsets.end).max(at);
            for block in blocks.drain(at..until) {
                self.bytes -= u64::from(block.bytes);
                on_loss(block.file.0, Some(block.bytes));
            }
            if let Some(block) = blocks.get_mut(at) {
                if block.first < offsets.end {
                    block.first = offsets.end;
                    on_loss(block.file.0, None);
                }
                return;
            }
            if blocks.is_empty() {
                self.chunks.remove(nth);
            }
        }
    }
}
