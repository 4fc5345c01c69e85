//! Blocks of dense files that are read for consumers, and those that were read last.

use std::collections::{BTreeMap, VecDeque};

use crate::dense::Block;
use crate::journal::page::Page;
use crate::limits::DENSE_BLOCK_BYTES;
use crate::model::ids::{DenseId, GroupId, PartitionKey};
use crate::shard::boundary::output::Output;

/// A block of a partition.
#[derive(Clone, Copy, Debug)]
pub struct BlockOf {
    pub group: GroupId,
    pub key: PartitionKey,
    pub block: Block,
}

type Place = (GroupId, (DenseId, u64));

/// A job, and the index of its part.
pub type Waiter = (usize, usize);

impl BlockOf {
    fn place(&self) -> Place {
        (self.group, self.block.place())
    }
}

/// The blocks in a shard's memory, and the reads in progress.
#[derive(Debug)]
pub struct Blocks<P> {
    kept: BTreeMap<Place, P>,
    /// The kept blocks, oldest first.
    order: VecDeque<Place>,
    kept_bytes: usize,
    kept_bytes_max: usize,
    reads_max: usize,
    waiters: BTreeMap<Place, Vec<Waiter>>,
    queued: VecDeque<BlockOf>,
    reads: BTreeMap<u64, BlockOf>,
    last_read: u64,
}

impl<P> Blocks<P> {
    /// Keeps this many bytes, and reads as many at the same time.
    pub fn new(bytes_max: usize) -> Self {
        Blocks {
            kept: BTreeMap::new(),
            order: VecDeque::new(),
            kept_bytes: 0,
            kept_bytes_max: bytes_max,
            reads_max: bytes_max.div_ceil(DENSE_BLOCK_BYTES),
            waiters: BTreeMap::new(),
            queued: VecDeque::new(),
            reads: BTreeMap::new(),
            last_read: 0,
        }
    }
}

impl<P: Page> Blocks<P> {
    /// The intact extent of a block, if it is in memory.
    pub fn get(&self, of: &BlockOf) -> Option<&P> {
        self.kept.get(&of.place())
    }

    /// Reads a block. Without a waiter it is read ahead, but only if the disk isn't busy.
    pub fn read(&mut self, of: BlockOf, waiter: Option<Waiter>, outputs: &mut VecDeque<Output<P>>) {
        if waiter.is_none()
            && (self.reads.len() >= self.reads_max.div_ceil(4) || self.get(&of).is_some())
        {
            return;
        }
        if !self.waiters.contains_key(&of.place()) {
            self.queued.push_back(of);
        }
        self.waiters.entry(of.place()).or_default().extend(waiter);
        self.begin_reads(outputs);
    }

    fn begin_reads(&mut self, outputs: &mut VecDeque<Output<P>>) {
        while self.reads.len() < self.reads_max
            && let Some(of) = self.queued.pop_front()
        {
            self.last_read += 1;
            let (read, (at, bytes)) = (self.last_read, of.block.extent());
            self.reads.insert(read, of);
            let (group, file) = (of.group, of.block.file);
            outputs.push_back(Output::ReadDense { group, file, read, at, bytes });
        }
    }

    /// A read is over. The block is in memory now if it is intact. Returns who has waited for it.
    pub fn on_read(
        &mut self,
        read: u64,
        page: Option<P>,
        outputs: &mut VecDeque<Output<P>>,
    ) -> Option<(BlockOf, Vec<Waiter>)> {
        let of = self.reads.remove(&read)?;
        self.begin_reads(outputs);
        if let Some(page) = page.filter(|page| of.block.is_intact(of.key, page.bytes())) {
            self.kept_bytes += page.bytes().len();
            while self.kept_bytes > self.kept_bytes_max
                && let Some(oldest) = self.order.pop_front()
            {
                self.kept_bytes -= self.kept.remove(&oldest).map_or(0, |it| it.bytes().len());
            }
            self.order.push_back(of.place());
            self.kept.insert(of.place(), page);
        }
        Some((of, self.waiters.remove(&of.place()).unwrap_or_default()))
    }

    /// Drops the blocks in memory. A group that returns to this node numbers its files anew.
    pub fn forget(&mut self) {
        self.kept.clear();
        self.order.clear();
        self.kept_bytes = 0;
    }
}
