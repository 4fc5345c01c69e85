//! The records that a job takes from the journal cache, so that it needn't read the disk.
//!
//! A job that reads the journal finds whole entries in the cache. A job that reads blocks finds
//! their batches there, as the runs in which they were written. Anything that the cache lacks, or
//! has evicted since the job began, is read from the disk.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dense::block::Block;
use crate::dense::storage::Storage;
use crate::journal::lent::LentEntries;
use crate::partition::older_runs::CachedRun;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Offset;

/// Identifies a block by its partition and its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockName {
    key: PartitionKey,
    first: Offset,
    next: Offset,
}

impl BlockName {
    pub fn of(key: PartitionKey, block: &Block) -> BlockName {
        BlockName { key, first: block.first, next: block.next }
    }
}

/// Blocks whose batches lie in the journal cache.
#[derive(Debug)]
pub(crate) struct CachedBlocks {
    pub entries: LentEntries,
    /// The runs with the records of each block.
    pub runs: BTreeMap<BlockName, Vec<CachedRun>>,
}

impl CachedBlocks {
    /// Whether the cache may have this block.
    pub fn has(&self, key: PartitionKey, block: &Block) -> bool {
        self.runs.contains_key(&BlockName::of(key, block))
    }

    /// The live batches of a block. `None` if the cache doesn't have them, or if they are damaged.
    pub fn take(&mut self, key: PartitionKey, block: &Block) -> Option<Vec<u8>> {
        let runs = self.runs.remove(&BlockName::of(key, block))?;
        let mut bytes = Vec::with_capacity(runs.iter().map(|run| run.bytes as usize).sum());
        if !runs
            .iter()
            .all(|run| self.entries.append_to(run.position, run.bytes as usize, &mut bytes))
        {
            // The shard has recalled the entries. Forget all cached blocks, so that the others can
            // share disk reads with this one.
            self.runs.clear();
            return None;
        }
        let live = live_batches(&bytes, block.first..block.next)?;
        bytes.truncate(live.end);
        bytes.drain(..live.start);
        (bytes.len() <= block.bytes as usize).then_some(bytes)
    }
}

/// The batches among `bytes` whose last offset is one of the `offsets`. `None` unless all bytes are
/// intact batches. The new file gets a checksum of its own, which must not cover up damage.
fn live_batches(bytes: &[u8], offsets: Range<Offset>) -> Option<Range<usize>> {
    let mut live = 0..0;
    let mut end = 0;
    for (range, batch) in record_batch::batches(bytes) {
        end = range.end;
        batch.has_crc_of(&bytes[range]).then_some(())?;
        if batch.last_offset() < offsets.start.0 {
            live = end..end;
        } else if batch.last_offset() < offsets.end.0 {
            live.end = end;
        }
    }
    (end == bytes.len()).then_some(live)
}

/// A [`Storage`] that reads the journal from borrowed cache entries where it can.
pub(super) struct WithCache<'a> {
    pub entries: &'a mut LentEntries,
    pub storage: &'a mut dyn Storage,
}

impl Storage for WithCache<'_> {
    fn read_journal(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        match self.entries.read(segment, at, into) {
            true => Ok(()),
            false => self.storage.read_journal(group, segment, at, into),
        }
    }

    fn read(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        self.storage.read(group, file, at, into)
    }

    fn create(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        bytes: u64,
        frees_space: bool,
    ) -> Result<(), IoFailure> {
        self.storage.create(group, file, bytes, frees_space)
    }

    fn append(&mut self, group: RaftGroupId, file: DenseId, bytes: &[u8]) -> Result<(), IoFailure> {
        self.storage.append(group, file, bytes)
    }

    fn finish(&mut self, group: RaftGroupId, file: DenseId) -> Result<(), IoFailure> {
        self.storage.finish(group, file)
    }

    fn keep(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        end: &[u8],
    ) -> Result<(), IoFailure> {
        self.storage.keep(group, segment, file, end)
    }

    fn erase(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        extents: &[Range<u64>],
    ) -> Result<bool, IoFailure> {
        self.storage.erase(group, segment, file, extents)
    }

    fn discard(&mut self, group: RaftGroupId, file: DenseId) {
        self.storage.discard(group, file);
    }

    fn give_way(&mut self) {
        self.storage.give_way();
    }

    fn swap_memory(&mut self, memory: &mut Vec<u8>) {
        self.storage.swap_memory(memory);
    }
}
