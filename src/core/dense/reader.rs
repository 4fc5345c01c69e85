//! Reads blocks for a job, and checks them.

use std::collections::BTreeMap;

use crate::dense::cached::{BlockName, CachedBlocks};
use crate::dense::gather::Gather;
use crate::dense::jobs::Stop;
use crate::dense::storage::read_around_bad_sectors;
use crate::dense::{Block, Storage};
use hutong_protocol::limits::DENSE_MERGE_FILES;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};

/// A read of this size costs a disk hardly more than one of a small block. Jobs mostly need the
/// blocks that follow, too.
const WINDOW_BYTES: usize = 128 << 10;

/// The bytes of the last read of a file.
#[derive(Debug)]
struct Window {
    file: DenseId,
    /// The byte of the file at which `bytes` begin.
    start: u64,
    bytes: Vec<u8>,
}

/// Keeps the last read of a few files, and the scattered blocks that were gathered last.
#[derive(Debug, Default)]
pub(crate) struct BlockReader {
    /// The last read of each of a few files. The newest read is the last.
    windows: Vec<Window>,
    /// The most bytes of scattered blocks that are gathered at once, unless a single block is
    /// larger.
    memory_bytes: usize,
    sweep: Option<Gather>,
    buffer: Vec<u8>,
    /// The scattered blocks that were gathered last, by their place. A damaged block has `None`.
    gathered: BTreeMap<(DenseId, u64), Option<Vec<u8>>>,
    /// Whether a bad sector was skipped while the runs of scattered blocks were read.
    pub met_bad_sector: bool,
    /// The blocks that needn't be read from the disk.
    pub cached: Option<CachedBlocks>,
    /// The block that was taken from the journal cache last, with its live batches.
    from_cache: Option<(BlockName, Vec<u8>)>,
}

impl BlockReader {
    /// A reader that gathers this many bytes at a time.
    pub fn new(memory_bytes: usize) -> BlockReader {
        BlockReader { memory_bytes, ..BlockReader::default() }
    }

    /// Does one read to prepare the blocks that come `next`, and returns its size. Returns `None`
    /// once the first of them can be [read](BlockReader::read).
    pub fn prepare(
        &mut self,
        storage: &mut dyn Storage,
        group: RaftGroupId,
        next: impl Iterator<Item = (PartitionKey, Block)>,
    ) -> Option<usize> {
        let mut next = next.peekable();
        let (key, first) = *next.peek()?;
        let name = BlockName::of(key, &first);
        if self.is_from_cache(name) {
            return None;
        }
        if let Some(batches) = self.cached.as_mut().and_then(|cached| cached.take(key, &first)) {
            self.from_cache = Some((name, batches));
            return Some(first.bytes as usize);
        }
        if !first.is_scattered() {
            return None;
        }
        let mut sweep = match self.sweep.take() {
            Some(sweep) => sweep,
            None if self.gathered.contains_key(&first.place()) => return None,
            None => {
                self.begin(storage, group, next.take_while(|(_, block)| block.file == first.file))
            }
        };
        let Some(read) = sweep.next_read() else {
            self.gathered.extend(sweep.finish().map(|swept| (swept.block.place(), swept.batches)));
            return Some(0);
        };
        self.buffer.resize(read.bytes, 0);
        // A bad sector must only spoil the block that lies in it, which then fails its checksum.
        let from_file = |at, into: &mut [u8]| storage.read(group, first.file, at, into);
        if let Ok(bad) =
            read_around_bad_sectors(read.at, &mut self.buffer, from_file, IoFailure::is_bad_sector)
        {
            self.met_bad_sector |= bad > 0;
            sweep.fill(&read, &self.buffer);
        }
        self.sweep = Some(sweep);
        Some(read.bytes)
    }

    fn is_from_cache(&self, name: BlockName) -> bool {
        self.from_cache.as_ref().is_some_and(|(taken, _)| *taken == name)
    }

    /// Begins to gather scattered blocks: reads the lists of runs of as many blocks as fit into
    /// memory.
    fn begin(
        &mut self,
        storage: &mut dyn Storage,
        group: RaftGroupId,
        blocks: impl Iterator<Item = (PartitionKey, Block)>,
    ) -> Gather {
        self.gathered.clear();
        let mut sweep = Gather::default();
        let mut bytes = 0;
        for (key, block) in blocks {
            if self.cached.as_ref().is_some_and(|cached| cached.has(key, &block)) {
                continue;
            }
            bytes += block.bytes as usize;
            if bytes > self.memory_bytes && !self.gathered.is_empty() {
                break;
            }
            if self.gathered.insert(block.place(), None).is_none()
                && let Some(extent) = self.extent(storage, group, key, block)
            {
                sweep.add(key, block, extent);
            }
        }
        sweep
    }

    /// The live batches of a block. For a scattered block, [`BlockReader::prepare`] must have
    /// returned `None` first.
    pub fn read(
        &mut self,
        storage: &mut dyn Storage,
        group: RaftGroupId,
        key: PartitionKey,
        block: Block,
    ) -> Result<&[u8], Stop> {
        if self.is_from_cache(BlockName::of(key, &block)) {
            return Ok(self.from_cache.as_ref().map_or(&[], |(_, batches)| batches));
        }
        let bytes = match block.bytes {
            0 => return Ok(&[]),
            _ if block.is_scattered() => self.gathered[&block.place()].as_deref(),
            _ => self.extent(storage, group, key, block),
        };
        bytes.map(|bytes| &bytes[block.batches(bytes)]).ok_or(Stop::Rotten(key, block))
    }

    /// Like [`BlockReader::read`], but returns owned bytes. A scattered block is handed over
    /// without a copy.
    pub fn take(
        &mut self,
        storage: &mut dyn Storage,
        group: RaftGroupId,
        key: PartitionKey,
        block: Block,
    ) -> Result<Vec<u8>, Stop> {
        let name = BlockName::of(key, &block);
        if let Some((_, batches)) = self.from_cache.take_if(|(taken, _)| *taken == name) {
            return Ok(batches);
        }
        let Some(gathered) = self.gathered.remove(&block.place()) else {
            return self.read(storage, group, key, block).map(<[u8]>::to_vec);
        };
        let mut bytes = gathered.ok_or(Stop::Rotten(key, block))?;
        let batches = block.batches(&bytes);
        bytes.truncate(batches.end);
        bytes.drain(..batches.start);
        Ok(bytes)
    }

    /// The extent of a block, if it can be read and is intact.
    fn extent(
        &mut self,
        storage: &mut dyn Storage,
        group: RaftGroupId,
        key: PartitionKey,
        block: Block,
    ) -> Option<&[u8]> {
        let (at, bytes) = block.extent();
        let known = self.windows.iter().position(|window| window.file == block.file);
        let mut window = match known {
            Some(index) => self.windows.remove(index),
            None if self.windows.len() >= DENSE_MERGE_FILES => self.windows.remove(0),
            None => Window { file: block.file, start: 0, bytes: Vec::new() },
        };
        let window_end = window.start + window.bytes.len() as u64;
        if known.is_none() || at < window.start || at + bytes as u64 > window_end {
            window.file = block.file;
            window.start = at;
            window.bytes.resize(bytes.max(WINDOW_BYTES), 0);
            if storage.read(group, block.file, at, &mut window.bytes).is_err() {
                // The read may have failed on a bad sector after this block.
                window.bytes.truncate(bytes);
                storage.read(group, block.file, at, &mut window.bytes).ok()?;
            }
        }
        self.windows.push(window);
        let window = &self.windows[self.windows.len() - 1];
        let extent = &window.bytes[(at - window.start) as usize..];
        block.is_intact(key, extent).then_some(extent)
    }
}
