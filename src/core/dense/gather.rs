//! Puts the blocks of a kept segment together from their runs, and checks them.
//!
//! A scattered block is stored as a list of its runs, and has no checksum over its batches. Each
//! batch has its own CRC, and the list has a check value, the [`mark`], for the header fields that
//! this CRC leaves out. A *sweep* reads the runs of several blocks in the order of the file.

use std::ops::Range;

use crate::dense::block::Block;
use crate::dense::format::ReadAt;
use crate::journal::buffer::{Buffer, align_up};
use crate::journal::format::{checksum, u32_at};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::{DENSE_CACHE_BYTES, ENTRY_ALIGN_BYTES, READ_CHUNK_BYTES};
use hutong_protocol::model::ids::PartitionKey;

/// The size of one run's line in a scattered block's list. A line has the run's first byte, its
/// size and its check value (`mark`).
pub const LINE_BYTES: usize = 12;
/// Runs that are at most this far apart are fetched by one read, because a cloud volume also limits
/// the number of reads per second.
const GAP_BYTES_MAX: u64 = 16 << 10;
/// A batch's base offset, length, leader epoch and checksum lie within this many bytes of its
/// start.
const MARKED_BYTES: usize = 24;

/// A check value that changes with any bit in the first `MARKED_BYTES` of a run. It covers the
/// header fields that the first batch's own CRC leaves out.
pub fn mark(batches: &[u8]) -> u32 {
    let words = batches.first_chunk::<MARKED_BYTES>().map_or(&[][..], |head| head.as_chunks().0);
    words.iter().fold(0, |mark, word| mark ^ u32::from_le_bytes(*word))
}

/// Computes the check value for the batch headers of a run whose offsets may have gaps. The base
/// offset of a batch after a gap can't be derived from the batch before it, so that offset is mixed
/// into the value.
pub fn mark_with_gaps(batches: &[u8]) -> u32 {
    let mut sum = mark(batches);
    let mut next = None;
    for (_, batch) in record_batch::batches(batches) {
        if next.is_some_and(|next| next != batch.base_offset) {
            sum = with_gap(sum, batch.base_offset);
        }
        next = Some(batch.last_offset().saturating_add(1));
    }
    sum
}

fn with_gap(mark: u32, until: i64) -> u32 {
    checksum(&(i128::from(until) << 32 | i128::from(mark)).to_le_bytes())
}

/// The memory in which a block is put together.
pub(crate) trait Memory {
    /// Memory that has at least this many bytes.
    fn with_bytes(bytes: usize) -> Self;

    fn all(&mut self) -> &mut [u8];
}

impl Memory for Vec<u8> {
    fn with_bytes(bytes: usize) -> Self {
        vec![0; bytes]
    }

    fn all(&mut self) -> &mut [u8] {
        self
    }
}

/// A block for consumers is gathered in a buffer, so that its batches are sent without another
/// copy.
impl Memory for Buffer {
    fn with_bytes(bytes: usize) -> Self {
        Buffer::build(align_up(bytes), |into| into[bytes..].fill(0))
    }

    fn all(&mut self) -> &mut [u8] {
        self.bytes_mut()
    }
}

/// Reads several blocks of one file in one sweep, so that neighbouring runs share their reads.
#[derive(Debug)]
pub(crate) struct Gather<M = Vec<u8>> {
    blocks: Vec<Gathered<M>>,
    /// The runs of all blocks. From the first read on, they are sorted in the order of the file.
    pieces: Vec<GatheredRun>,
    /// How many of the runs in `pieces` are covered by the disk reads that were requested so far.
    asked: usize,
}

#[derive(Debug)]
struct Gathered<M> {
    key: PartitionKey,
    block: Block,
    /// The block's runs, in the order of their offsets.
    runs: Vec<RunCheck>,
    batches: M,
    /// How many bytes of `batches` were read. The other bytes may be anything.
    filled: u32,
}

/// The size and the check value that a run must have to be intact.
#[derive(Clone, Copy, Debug)]
struct RunCheck {
    bytes: u32,
    mark: u32,
}

/// A scattered block after all its runs were read.
#[derive(Debug)]
pub(crate) struct SweptBlock<M = Vec<u8>> {
    pub key: PartitionKey,
    pub block: Block,
    /// The block's batches, or `None` if they are damaged.
    pub batches: Option<M>,
}

/// A run that is copied from byte `at` of the file to byte `to` of the sweep's block number
/// `block`.
#[derive(Clone, Copy, Debug)]
struct GatheredRun {
    at: u32,
    bytes: u32,
    block: u32,
    to: u32,
}

/// An aligned read that a sweep needs.
#[derive(Clone, Debug)]
pub struct AlignedRead {
    pub at: u64,
    pub bytes: usize,
    pieces: Range<usize>,
}

impl<M> Default for Gather<M> {
    fn default() -> Self {
        Gather { blocks: Vec::new(), pieces: Vec::new(), asked: 0 }
    }
}

impl<M: Memory> Gather<M> {
    /// Adds a block to the sweep, before its first read. `extent` holds the block's list of runs,
    /// which must be intact.
    pub fn add(&mut self, key: PartitionKey, block: Block, extent: &[u8]) {
        let mut runs = Vec::new();
        let mut to = 0;
        for line in extent[block.stored()].as_chunks::<LINE_BYTES>().0 {
            let [at, bytes, mark] =
                [0, 1, 2].map(|nth| u32::from_le_bytes(line.as_chunks().0[nth]));
            let bytes = bytes.min(block.bytes - to);
            self.pieces.push(GatheredRun { at, bytes, block: self.blocks.len() as u32, to });
            runs.push(RunCheck { bytes, mark });
            to += bytes;
        }
        let batches = M::with_bytes(block.bytes as usize);
        self.blocks.push(Gathered { key, block, runs, batches, filled: 0 });
    }

    /// The next read that the sweep needs, if any. Several reads may be under way at once.
    pub fn next_read(&mut self) -> Option<AlignedRead> {
        if self.asked == 0 {
            self.pieces.sort_unstable_by_key(|piece| piece.at);
        }
        let extent = |GatheredRun { at, bytes, .. }: &GatheredRun| {
            let end = *at as usize + (*bytes as usize).max(1);
            let at = *at as usize;
            ((at - at % ENTRY_ALIGN_BYTES) as u64, align_up(end) as u64)
        };
        let first = self.asked;
        let (at, mut end) = extent(self.pieces.get(first)?);
        self.asked += 1;
        while let Some((from, until)) = self.pieces.get(self.asked).map(extent)
            && from <= end + GAP_BYTES_MAX
            && until <= end.max(at + READ_CHUNK_BYTES as u64)
        {
            end = end.max(until);
            self.asked += 1;
        }
        Some(AlignedRead { at, bytes: (end - at) as usize, pieces: first..self.asked })
    }

    /// Copies the result of a read into the blocks. The caller skips this for a failed read, whose
    /// blocks then come out as damaged.
    pub fn fill(&mut self, read: &AlignedRead, bytes: &[u8]) {
        for piece in &self.pieces[read.pieces.clone()] {
            let run = &bytes[(u64::from(piece.at) - read.at) as usize..][..piece.bytes as usize];
            let block = &mut self.blocks[piece.block as usize];
            block.batches.all()[piece.to as usize..][..run.len()].copy_from_slice(run);
            block.filled += piece.bytes;
        }
    }

    /// The batches of the block that was added last, without any check that they are intact.
    pub fn into_unchecked(mut self) -> Option<M> {
        self.blocks.pop().map(|block| block.batches)
    }

    /// The blocks in the order in which they were added, each with its batches if they are intact.
    pub fn finish(self) -> impl Iterator<Item = SweptBlock<M>> {
        self.blocks.into_iter().map(|mut gathered| SweptBlock {
            key: gathered.key,
            block: gathered.block,
            batches: gathered.is_intact().then_some(gathered.batches),
        })
    }
}

impl<M: Memory> Gathered<M> {
    fn is_intact(&mut self) -> bool {
        if self.filled != self.block.bytes {
            return false;
        }
        let mut rest = &self.batches.all()[..self.filled as usize];
        let mut next = None;
        let is_intact = |&RunCheck { bytes, mark }: &RunCheck| {
            rest.split_off(..bytes as usize).is_some_and(|run| is_intact_run(run, mark, &mut next))
        };
        self.runs.iter().all(is_intact) && rest.is_empty()
    }
}

/// Whether a run has the `expected` check value, intact batches of one leader epoch, and offsets
/// that rise from `next` on. Moves `next` past the run's last offset.
#[inline]
fn is_intact_run(run: &[u8], expected: u32, next: &mut Option<i64>) -> bool {
    let mut found = mark(run);
    let mut epoch = None;
    let mut end = 0;
    for (range, batch) in record_batch::batches(run) {
        if end > 0 && *next != Some(batch.base_offset) {
            found = with_gap(found, batch.base_offset);
        }
        let follows = next.is_none_or(|next| next <= batch.base_offset)
            && *epoch.get_or_insert(batch.leader_epoch) == batch.leader_epoch;
        end = range.end;
        if !follows || !batch.has_crc_of(&run[range]) {
            return false;
        }
        *next = Some(batch.base_offset.wrapping_add(i64::from(batch.last_offset_delta) + 1));
    }
    end == run.len() && found == expected
}

/// The byte ranges of the intact runs within a scattered block's `batches`. `extent` holds the
/// block's list of runs, which must be intact.
pub(super) fn intact_runs(block: &Block, extent: &[u8], batches: &[u8]) -> Vec<Range<usize>> {
    let mut intact = Vec::new();
    let mut end = 0;
    for line in extent[block.stored()].as_chunks::<LINE_BYTES>().0 {
        let place = end..end + u32_at(line, 4) as usize;
        end = place.end;
        if batches
            .get(place.clone())
            .is_some_and(|run| is_intact_run(run, u32_at(line, 8), &mut None))
        {
            intact.push(place);
        }
    }
    intact
}

/// The result of reading a block for an offline tool: the bytes to pass to [`Block::batches`], or a
/// clause that says what is wrong with the block.
pub type BlockBytes = Result<Vec<u8>, String>;

/// Reads blocks of one file for an offline tool, and passes them to `visit` in their order.
pub fn read_blocks(
    mut blocks: &[(PartitionKey, Block)],
    read: ReadAt<'_>,
    mut visit: impl FnMut(PartitionKey, Block, BlockBytes),
) {
    let wrong = || "its checksum is wrong".to_owned();
    while !blocks.is_empty() {
        let mut gather = <Gather>::default();
        let mut extents = Vec::new();
        let mut bytes = 0;
        while bytes < DENSE_CACHE_BYTES
            && let Some(&(key, block)) = blocks.split_off_first()
        {
            let (at, length) = block.extent();
            let mut extent = vec![0; length];
            let found = read(at, &mut extent)
                .and_then(|()| block.is_intact(key, &extent).then_some(extent).ok_or_else(wrong));
            if let Ok(list) = &found
                && block.is_scattered()
            {
                gather.add(key, block, list);
            }
            extents.push((key, block, found));
            bytes += block.read_bytes();
        }
        let mut buffer = Vec::new();
        let mut why = wrong();
        while let Some(next) = gather.next_read() {
            buffer.resize(next.bytes, 0);
            match read(next.at, &mut buffer) {
                Ok(()) => gather.fill(&next, &buffer),
                Err(failure) => why = failure,
            }
        }
        let mut gathered = gather.finish().map(|swept| swept.batches.ok_or_else(|| why.clone()));
        for (key, block, found) in extents {
            let whole = if block.is_scattered() && found.is_ok() { gathered.next() } else { None };
            visit(key, block, whole.unwrap_or(found));
        }
    }
}
