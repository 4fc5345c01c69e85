//! The packed blocks of one partition, by offset. A terabyte has a million. So they lie in chunks:
//! a change moves only one chunk, and a search skips most.

use std::collections::VecDeque;
use std::ops::Range;

use crate::dense::Block;
use hutong_protocol::model::position::Offset;

const CHUNK_BLOCKS: usize = 128;

/// The blocks don't overlap.
#[derive(Debug, Default)]
pub(super) struct Row {
    chunks: VecDeque<Chunk>,
    pub bytes: u64,
}

/// Some blocks, and at least one. The other fields may still include blocks that were removed.
#[derive(Debug)]
struct Chunk {
    blocks: Vec<Block>,
    max_timestamp: i64,
    packs: (u32, u32),
}

impl Row {
    /// The chunk and the place in it of the first block that ends behind an offset.
    fn locate(&self, offset: Offset) -> (usize, usize) {
        let is_before = |block: &Block| block.next <= offset;
        let chunk = self.chunks.partition_point(|it| it.blocks.last().is_some_and(is_before));
        (chunk, self.chunks.get(chunk).map_or(0, |it| it.blocks.partition_point(is_before)))
    }

    /// The blocks from that one on.
    pub fn from(&self, offset: Offset) -> impl Iterator<Item = &Block> {
        let (chunk, at) = self.locate(offset);
        self.chunks.range(chunk..).flat_map(|it| &it.blocks).skip(at)
    }

    /// The first of them that has this timestamp or a later one.
    pub fn since(&self, offset: Offset, timestamp: i64) -> Option<&Block> {
        let chunks = self.chunks.range(self.locate(offset).0..);
        let mut blocks =
            chunks.filter(|it| it.max_timestamp >= timestamp).flat_map(|it| &it.blocks);
        blocks.find(|block| block.next > offset && block.max_timestamp >= timestamp)
    }

    /// The blocks in the packs with these numbers.
    pub fn in_packs(&self, numbers: &Range<u32>) -> impl Iterator<Item = &Block> {
        let near =
            self.chunks.iter().filter(|it| it.packs.0 < numbers.end && it.packs.1 >= numbers.start);
        near.flat_map(|it| &it.blocks).filter(|block| numbers.contains(&block.file.0))
    }

    /// Adds a block whose offsets no other has.
    pub fn insert(&mut self, block: Block) {
        let (mut nth, mut at) = self.locate(block.first);
        let (max_timestamp, number) = (block.max_timestamp, block.file.0);
        if at == 0 && nth > 0 && self.chunks[nth - 1].blocks.len() < CHUNK_BLOCKS {
            (nth, at) = (nth - 1, self.chunks[nth - 1].blocks.len());
        } else if at == 0 {
            self.chunks
                .insert(nth, Chunk { blocks: Vec::new(), max_timestamp, packs: (number, number) });
        } else if self.chunks[nth].blocks.len() == CHUNK_BLOCKS {
            let full = &mut self.chunks[nth];
            let rest = Chunk { blocks: full.blocks.split_off(at), ..*full };
            self.chunks.insert(nth + 1, rest);
        }
        let chunk = &mut self.chunks[nth];
        chunk.blocks.insert(at, block);
        chunk.max_timestamp = chunk.max_timestamp.max(max_timestamp);
        chunk.packs = (chunk.packs.0.min(number), chunk.packs.1.max(number));
        self.bytes += u64::from(block.bytes);
    }

    /// Removes these offsets. A block that reaches beyond them keeps its end. `on_loss` gets the
    /// pack of each block that loses offsets, and the block's size if it goes as a whole.
    pub fn remove(&mut self, offsets: Range<Offset>, mut on_loss: impl FnMut(u32, Option<u32>)) {
        loop {
            let (nth, at) = self.locate(offsets.start);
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
