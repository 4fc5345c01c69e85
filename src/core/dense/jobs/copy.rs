//! Copies blocks between nodes: one node reads and sends them, and the other stores them in a file
//! of its own.
//!
//! Batches are sent as *batch ranges* (`BatchRange`). A batch range with special values in its
//! fields is a notice instead. *Salvaged batches* are those batches of a damaged block that look
//! intact (see `repair`).

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::{Done, JobFiles, NewFile, Progress, Stop};
use crate::dense::repair::DamagedBlock;
use crate::dense::{Block, Cleaned, Storage};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// All batches that a node has for a range of one partition's offsets, as sent to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRange {
    pub key: PartitionKey,
    pub offsets: Range<Offset>,
    pub max_timestamp: i64,
    /// How far the sending node has compacted the partition: its values of `Cleaned::purged` and
    /// [`Cleaned::dropped`].
    pub purged: Offset,
    pub dropped: Offset,
    pub batches: Bytes,
}

impl BatchRange {
    /// Makes a notice for another node, in place of records: the partition's `offsets` are in the
    /// bucket, as are all earlier ones that still exist.
    pub fn packed(key: PartitionKey, offsets: Range<Offset>) -> BatchRange {
        let purged = Offset(i64::MAX);
        let dropped = Offset(0);
        BatchRange { key, offsets, max_timestamp: i64::MAX, purged, dropped, batches: Bytes::new() }
    }

    /// Whether this is the notice that its offsets are in the bucket.
    pub fn is_packed(&self) -> bool {
        *self == BatchRange::packed(self.key, self.offsets.clone())
    }

    /// Wraps the batches of a damaged block that look intact, to send them to another node.
    /// `purged` is set to -1, so that a release which doesn't expect such batches ignores them.
    fn of_salvaged(key: PartitionKey, batches: Bytes) -> BatchRange {
        BatchRange {
            key,
            offsets: Offset(-1)..Offset(i64::MAX),
            max_timestamp: i64::MIN,
            purged: Offset(-1),
            dropped: Offset(0),
            batches,
        }
    }

    /// Whether the batches were salvaged from a damaged block, and only look intact.
    pub fn is_salvaged(&self) -> bool {
        self.offsets.start == Offset(-1)
    }

    /// Makes a notice for another node, in place of records: the leader lacks the partition's
    /// `offsets`, and an entry that it has yet to commit deletes them. A release that doesn't know
    /// this notice ignores it.
    pub fn being_deleted(key: PartitionKey, offsets: Range<Offset>) -> BatchRange {
        BatchRange {
            key,
            offsets: Offset(-2)..offsets.end,
            max_timestamp: i64::MIN,
            purged: Offset(-1),
            dropped: offsets.start,
            batches: Bytes::new(),
        }
    }

    /// The offsets that are being deleted, if this is a notice from `being_deleted`.
    pub fn offsets_being_deleted(&self) -> Option<Range<Offset>> {
        (self.offsets.start == Offset(-2)).then_some(self.dropped..self.offsets.end)
    }
}

/// The task that reads blocks, to send their batches to another node.
#[derive(Debug)]
pub struct Give {
    batch_ranges: std::vec::IntoIter<(BatchRange, Option<Block>)>,
    given: Given,
}

/// The batch ranges that could be read, and the damaged blocks that kept the others from being
/// read.
#[derive(Debug, Default)]
pub struct Given {
    pub batch_ranges: Vec<BatchRange>,
    pub rotten: Vec<(PartitionKey, Block)>,
}

impl Give {
    /// A task that fills each batch range from its block. A range without a block stays empty.
    pub fn new(batch_ranges: Vec<(BatchRange, Option<Block>)>) -> Give {
        Give { batch_ranges: batch_ranges.into_iter(), given: Given::default() }
    }

    /// The blocks that are still to be read.
    pub(super) fn blocks(&self) -> impl Iterator<Item = (PartitionKey, Block)> {
        self.batch_ranges
            .as_slice()
            .iter()
            .filter_map(|(batch_range, block)| Some((batch_range.key, (*block)?)))
    }

    pub(super) fn advance(&mut self, files: &mut JobFiles, storage: &mut dyn Storage) -> Progress {
        let next = self
            .batch_ranges
            .as_slice()
            .iter()
            .map_while(|(batch_range, block)| Some((batch_range.key, (*block)?)));
        if let Some(progress) = files.prepare(storage, next) {
            return progress;
        }
        let Some((mut batch_range, block)) = self.batch_ranges.next() else {
            return Progress::Done(Done::Given(std::mem::take(&mut self.given)));
        };
        if let Some(block) = block {
            let Ok(batches) = files.reader.read(storage, files.group, batch_range.key, block)
            else {
                self.given.rotten.push((batch_range.key, block));
                if let Some(damaged_block) =
                    DamagedBlock::read(storage, files.group, batch_range.key, block)
                {
                    self.given.batch_ranges.push(BatchRange::of_salvaged(
                        batch_range.key,
                        damaged_block.salvaged_batches().into(),
                    ));
                }
                return Progress::Bytes(block.read_bytes());
            };
            batch_range.batches = Bytes::copy_from_slice(batches);
        }
        self.given.batch_ranges.push(batch_range);
        Progress::Bytes(block.map_or(0, |block| block.read_bytes()))
    }
}

/// The task that writes batch ranges from another node to a new dense file.
#[derive(Debug)]
pub struct StoreRanges {
    pub batch_ranges: Vec<BatchRange>,
    /// Whether the batches replace larger blocks, so that the file may use the disk's reserve.
    pub frees_space: bool,
    /// This node's damaged blocks whose batches are to be saved. The key is the index of an empty
    /// element of `batch_ranges`, which stands for the block. That element is replaced by the
    /// batches that can be saved with the help of the other `batch_ranges` and the
    /// `salvaged_batches`.
    pub damaged_blocks: BTreeMap<usize, Block>,
    pub salvaged_batches: Vec<BatchRange>,
    output: NewFile,
    cleaned: Vec<(PartitionKey, Cleaned)>,
    stored: usize,
}

impl StoreRanges {
    /// A task that writes `batch_ranges` to `output`. `cleaned` is the state of the partitions'
    /// compaction once they have these batches.
    pub fn new(
        output: NewFile,
        batch_ranges: Vec<BatchRange>,
        cleaned: Vec<(PartitionKey, Cleaned)>,
    ) -> StoreRanges {
        StoreRanges {
            batch_ranges,
            frees_space: false,
            damaged_blocks: BTreeMap::new(),
            salvaged_batches: Vec::new(),
            output,
            cleaned,
            stored: 0,
        }
    }

    fn fill_from(&mut self, at: usize, damaged_block: Option<DamagedBlock>) {
        let empty @ BatchRange { key, .. } = self.batch_ranges.remove(at);
        let all = self.batch_ranges.iter().chain(&self.salvaged_batches);
        let others = all.filter(|batch_range| batch_range.key == key);
        let others = others.map(|batch_range| &batch_range.batches[..]);
        let saved =
            damaged_block.map(|damaged_block| damaged_block.save(empty.offsets.clone(), others));
        for (offsets, batches) in saved.into_iter().flatten().rev() {
            self.batch_ranges.insert(at, BatchRange { offsets, batches: batches.into(), ..empty });
        }
        if self.batch_ranges.iter().all(|batch_range| batch_range.key != key) {
            self.cleaned.retain(|(of, _)| *of != key);
        }
    }

    pub(super) fn advance(
        &mut self,
        files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        if let Some((at, block)) = self.damaged_blocks.pop_last() {
            self.fill_from(
                at,
                DamagedBlock::read(storage, files.group, self.batch_ranges[at].key, block),
            );
            return Ok(Progress::Bytes(block.read_bytes()));
        }
        if self.batch_ranges.is_empty() {
            return Ok(Progress::Done(Done::Stored));
        }
        let Some(writer) = &mut files.writer else {
            let bytes =
                self.batch_ranges.iter().map(|batch_range| batch_range.batches.len() as u64).sum();
            return files.create(storage, self.output, bytes, self.frees_space);
        };
        let Some(batch_range) = self.batch_ranges.get(self.stored) else {
            files.finish(storage, std::mem::take(&mut self.cleaned))?;
            return Ok(Progress::Done(Done::Stored));
        };
        self.stored += 1;
        let offsets = batch_range.offsets.clone();
        writer.add(
            storage,
            batch_range.key,
            offsets,
            &batch_range.batches,
            batch_range.max_timestamp,
        )?;
        // Batches that arrived separately stay in separate blocks, since the sending node may have
        // kept them apart because of their age.
        writer.cut(storage)?;
        Ok(Progress::Bytes(batch_range.batches.len()))
    }
}
