//! The aborted transactions of a partition, in the order of their markers.
//!
//! There may be millions, so they are delta-encoded into blocks, which a checkpoint just copies. A
//! transaction is three varints: its marker minus the marker before it, its marker minus its first
//! offset, and its producer id minus the one before it (zigzag). The deltas start from 0 in each
//! block.

use std::collections::VecDeque;

use hutong_protocol::kafka::varint::{put_signed, put_unsigned, take_signed, take_unsigned};
use hutong_protocol::model::codec::{DecodeError, Reader, put_bytes, put_list};
use hutong_protocol::model::position::Offset;

/// A block of this size is full. A fetch unpacks whole blocks, so they are small.
const BLOCK_BYTES: usize = 1024;
/// The size of three varints of 64 bits.
const PACKED_BYTES_MAX: usize = 30;

/// A transaction that has records in a partition and was aborted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Aborted {
    pub producer_id: i64,
    /// The offset of the transaction's first record, which may lie before the log start.
    pub first: Offset,
    /// The offset of the transaction's abort marker.
    pub marker: Offset,
}

/// All aborted transactions of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct AbortedList {
    /// No block is empty.
    blocks: VecDeque<AbortedBlock>,
    count: usize,
}

#[derive(Clone, Debug, Default)]
struct AbortedBlock {
    packed: Vec<u8>,
    count: usize,
    last: Aborted,
    /// The lowest offset at which any aborted transaction in this part of the list begins.
    begins: Offset,
    /// No transaction of a later block begins before this offset. A search for earlier offsets can
    /// therefore stop at this block.
    later_from: Offset,
}

impl AbortedList {
    /// How many aborted transactions the list has.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Adds the newest aborted transaction. All later ones must begin at or after `later_from`.
    pub fn push(&mut self, aborted: Aborted, later_from: Offset) {
        if self.blocks.back().is_none_or(AbortedBlock::is_full) {
            self.blocks.push_back(AbortedBlock::default());
        }
        let block = self.blocks.back_mut().expect("there is a block with room");
        block.push(aborted);
        block.later_from = later_from;
        self.count += 1;
    }

    /// The aborted transactions that begin before `to` and whose marker is at `from` or after it.
    pub(crate) fn overlapping(&self, from: Offset, to: Offset) -> impl Iterator<Item = Aborted> {
        let start = self.blocks.partition_point(|block| block.last.marker < from);
        let last = self.blocks.partition_point(|block| block.later_from < to);
        let blocks = self.blocks.range(start..(last + 1).clamp(start, self.blocks.len()));
        let near = blocks.filter(move |block| block.begins < to).flat_map(AbortedBlock::unpack);
        near.filter(move |aborted| aborted.marker >= from && aborted.first < to)
    }

    /// Drops the aborted transactions whose marker lies before an offset. Returns the last of these
    /// markers.
    pub fn forget(&mut self, before: Offset) -> Option<Offset> {
        let whole = self.blocks.partition_point(|block| block.last.marker < before);
        let mut last = whole.checked_sub(1).map(|at| self.blocks[at].last.marker);
        self.count -= self.blocks.drain(..whole).map(|block| block.count).sum::<usize>();
        if self.blocks.capacity() > 4 * self.blocks.len() {
            self.blocks.shrink_to_fit();
        }
        let Some(block) = self.blocks.front_mut() else { return last };
        let gone = block.unpack().take_while(|aborted| aborted.marker < before).zip(1..).last();
        if let Some((aborted, gone)) = gone {
            last = Some(aborted.marker);
            let mut rest = AbortedBlock { later_from: block.later_from, ..AbortedBlock::default() };
            block.unpack().skip(gone).for_each(|aborted| rest.push(aborted));
            *block = rest;
            self.count -= gone;
        }
        last
    }

    /// Appends the blocks to a checkpoint.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.blocks, |out, block| {
            out.extend(block.later_from.0.to_le_bytes());
            put_bytes(out, &block.packed);
        });
    }

    /// Reads the blocks of a partition that ends at `end`.
    pub fn decode(reader: &mut Reader<'_>, end: Offset) -> Result<AbortedList, DecodeError> {
        let mut list = AbortedList::default();
        let mut marker = Offset(0);
        let mut earliest = Offset(0);
        let disorder = DecodeError::OutOfOrder("aborted transactions");
        for _ in 0..reader.count("blocks of aborted transactions", usize::MAX)? {
            let later_from = Offset(reader.i64()?);
            // A block may exceed `BLOCK_BYTES` by its last transaction. And `forget` encodes a
            // block's new first transaction as a delta from 0, which may take more bytes.
            let mut rest = reader.bytes(BLOCK_BYTES + 2 * PACKED_BYTES_MAX)?;
            let mut block =
                AbortedBlock { packed: rest.to_vec(), later_from, ..AbortedBlock::default() };
            while block.count == 0 || !rest.is_empty() {
                let next = take_aborted(&mut rest, block.last).ok_or(DecodeError::Truncated)?;
                if next.marker <= marker || !(earliest..next.marker).contains(&next.first) {
                    return Err(disorder);
                }
                marker = next.marker;
                block.note(next);
            }
            if marker >= end || later_from < earliest {
                return Err(disorder);
            }
            earliest = later_from;
            list.count += block.count;
            list.blocks.push_back(block);
        }
        Ok(list)
    }
}

impl AbortedBlock {
    fn is_full(&self) -> bool {
        self.packed.len() >= BLOCK_BYTES
    }

    fn push(&mut self, aborted: Aborted) {
        let step = aborted.producer_id.wrapping_sub(self.last.producer_id);
        put_unsigned(&mut self.packed, (aborted.marker.0 - self.last.marker.0) as u64);
        put_unsigned(&mut self.packed, (aborted.marker.0 - aborted.first.0) as u64);
        put_signed(&mut self.packed, step);
        self.note(aborted);
        if self.is_full() {
            self.packed.shrink_to_fit();
        }
    }

    fn note(&mut self, aborted: Aborted) {
        self.begins = if self.count == 0 { aborted.first } else { self.begins.min(aborted.first) };
        self.count += 1;
        self.last = aborted;
    }

    fn unpack(&self) -> impl Iterator<Item = Aborted> {
        let mut rest = &self.packed[..];
        let first = take_aborted(&mut rest, Aborted::default());
        std::iter::successors(first, move |before| take_aborted(&mut rest, *before))
    }
}

fn take_aborted(rest: &mut &[u8], before: Aborted) -> Option<Aborted> {
    let marker = before.marker.0.checked_add_unsigned(take_unsigned(rest)?)?;
    let first = marker.checked_sub_unsigned(take_unsigned(rest)?)?;
    let producer_id = before.producer_id.wrapping_add(take_signed(rest)?);
    Some(Aborted { producer_id, first: Offset(first), marker: Offset(marker) })
}
