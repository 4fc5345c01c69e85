//! Reads blocks of dense files for consumers, and caches those that were read last.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::dense::Block;
use crate::dense::gather::AlignedRead;
use crate::journal::buffer::Buffer;
use crate::shard::boundary::output::Output;
use crate::shard::read::dense::sweeps::{SweepRead, Sweeps};
use crate::shard::read::ids::PartId;
use crate::shard::read::progress::Reads;
use hutong_protocol::limits::DENSE_BLOCK_BYTES;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::time::Time;

/// How long a block stays in memory. Without this limit, the blocks of files that are long deleted
/// would slowly fill the cache.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// A block of a partition.
#[derive(Clone, Copy, Debug)]
pub struct BlockOf {
    pub group: RaftGroupId,
    pub key: PartitionKey,
    pub block: Block,
}

/// Identifies a block among those of all Raft groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockKey {
    group: RaftGroupId,
    file: DenseId,
    at: u64,
}

impl BlockOf {
    pub(crate) fn cache_key(&self) -> BlockKey {
        BlockKey { group: self.group, file: self.block.file, at: self.block.at }
    }
}

/// The data that a read of a dense file asks for.
#[derive(Debug)]
enum DenseReadKind {
    /// A whole block. For a scattered block, whose runs lie apart in a kept segment, it is the list
    /// that says where these runs are.
    Extent(BlockOf),
    /// Some runs of scattered blocks. The number identifies the *sweep*, which reads several such
    /// blocks of one file together.
    Runs(u64, AlignedRead),
}

/// The blocks in a shard's memory, and the reads in progress.
#[derive(Debug, Default)]
pub struct Blocks {
    kept: BTreeMap<BlockKey, Buffer>,
    /// The kept blocks, oldest first, and when each expires.
    order: VecDeque<(BlockKey, Time)>,
    kept_bytes: usize,
    kept_bytes_max: usize,
    reads_max: usize,
    waiters: BTreeMap<BlockKey, Vec<PartId>>,
    queued: VecDeque<BlockOf>,
    sweeps: Sweeps,
    reads: BTreeMap<u64, DenseReadKind>,
    last_read: u64,
}

impl Blocks {
    /// Whether a read is under way.
    pub(crate) fn is_reading(&self) -> bool {
        !self.reads.is_empty()
    }

    /// A cache of `bytes_max` bytes. Reads of as many bytes may be under way at once.
    pub fn new(bytes_max: usize) -> Self {
        Blocks {
            kept_bytes_max: bytes_max,
            reads_max: bytes_max.div_ceil(DENSE_BLOCK_BYTES),
            sweeps: Sweeps::new(bytes_max),
            ..Blocks::default()
        }
    }

    /// Drops the blocks whose time is up.
    #[inline]
    pub fn begin_turn(&mut self, now: Time) {
        while self.order.front().is_some_and(|(_, until)| now >= *until) {
            self.drop_oldest();
        }
    }

    #[cold]
    fn drop_oldest(&mut self) {
        let buffer = self.order.pop_front().and_then(|(key, _)| self.kept.remove(&key));
        self.kept_bytes -= buffer.map_or(0, |buffer| buffer.bytes().len());
    }

    /// The bytes of a block, if it is cached. Only blocks with a valid checksum are cached.
    pub fn get(&self, of: &BlockOf) -> Option<&Buffer> {
        self.kept.get(&of.cache_key())
    }

    /// Reads a block for the `waiter`. Without a waiter it is a read-ahead, which is skipped if the
    /// disk is busy.
    pub fn read(&mut self, of: BlockOf, waiter: Option<PartId>, outputs: &mut VecDeque<Output>) {
        let is_busy = self.waiters.len() >= self.reads_max.div_ceil(4);
        if waiter.is_some() || (!is_busy && self.get(&of).is_none()) {
            self.queue(of, waiter, outputs);
        }
    }

    /// Reads scattered `blocks` ahead, by adding them to the joint read that is being prepared for
    /// their file. It adds none while other fetches wait for blocks, since the blocks of those
    /// fetches would evict these before they are used.
    pub(crate) fn join_sweeps(
        &mut self,
        blocks: impl Iterator<Item = BlockOf>,
        parts: &Reads,
        outputs: &mut VecDeque<Output>,
    ) {
        if self.waiters.values().filter(|parts| !parts.is_empty()).count() > parts.waiting {
            return;
        }
        let mut room = self.kept_bytes_max.saturating_sub(parts.bytes);
        for of in blocks {
            if self.sweeps.is_forming(&of) && self.get(&of).is_none() {
                let Some(left) = room.checked_sub(of.block.read_bytes()) else { return };
                room = left;
                self.queue(of, None, outputs);
            }
        }
    }

    fn queue(&mut self, of: BlockOf, waiter: Option<PartId>, outputs: &mut VecDeque<Output>) {
        if !self.waiters.contains_key(&of.cache_key()) {
            self.queued.push_back(of);
            if of.block.is_scattered() {
                self.sweeps.expect(&of);
            }
        }
        self.waiters.entry(of.cache_key()).or_default().extend(waiter);
        self.begin_reads(outputs);
    }

    fn begin_reads(&mut self, outputs: &mut VecDeque<Output>) {
        while self.reads.len() < self.reads_max {
            let (group, file, at, bytes, reading);
            if let Some(SweepRead { name, sweep, read }) = self.sweeps.next_read() {
                (group, file) = name;
                at = read.at;
                bytes = read.bytes;
                reading = DenseReadKind::Runs(sweep, read);
            } else if let Some(of) = self.queued.pop_front() {
                group = of.group;
                file = of.block.file;
                (at, bytes) = of.block.extent();
                reading = DenseReadKind::Extent(of);
            } else {
                return;
            }
            self.last_read += 1;
            self.reads.insert(self.last_read, reading);
            outputs.push_back(Output::ReadDense { group, file, read: self.last_read, at, bytes });
        }
    }

    /// Handles a finished read of a dense file. Returns the blocks that it completes, each with its
    /// bytes if it is intact.
    pub(crate) fn on_read(
        &mut self,
        read: u64,
        buffer: Option<Buffer>,
        outputs: &mut VecDeque<Output>,
    ) -> impl Iterator<Item = (BlockOf, Option<Buffer>)> + use<> {
        let mut whole = None;
        let mut gathered = Vec::new();
        match self.reads.remove(&read) {
            Some(DenseReadKind::Extent(of)) => {
                let buffer = buffer.filter(|buffer| of.block.is_intact(of.key, buffer.bytes()));
                if of.block.is_scattered() {
                    self.sweeps.on_list(of, buffer.clone());
                }
                whole = (!of.block.is_scattered() || buffer.is_none()).then_some((of, buffer));
            }
            Some(DenseReadKind::Runs(sweep, read)) => {
                gathered = self.sweeps.on_read(sweep, &read, buffer)
            }
            None => {}
        }
        self.begin_reads(outputs);
        whole.into_iter().chain(gathered)
    }

    /// Caches a block that was read. Returns the partitions of fetches that have waited for it.
    pub(crate) fn arrive(
        &mut self,
        now: Time,
        of: &BlockOf,
        buffer: Option<Buffer>,
    ) -> Vec<PartId> {
        if let Some(buffer) = buffer
            && self.get(of).is_none()
        {
            self.kept_bytes += buffer.bytes().len();
            while self.kept_bytes > self.kept_bytes_max && !self.order.is_empty() {
                self.drop_oldest();
            }
            self.order.push_back((of.cache_key(), now + KEPT_FOR));
            self.kept.insert(of.cache_key(), buffer);
        }
        self.waiters.remove(&of.cache_key()).unwrap_or_default()
    }

    /// Empties the cache of blocks. This is needed when a Raft group leaves the node, because it
    /// numbers its files anew if it returns.
    pub fn forget(&mut self) {
        self.kept.clear();
        self.order.clear();
        self.kept_bytes = 0;
    }
}
