//! Reads the scattered blocks that consumers wait for. The runs of such a block lie apart in a kept
//! segment, and a list says where.
//!
//! A fetch of many partitions asks for many blocks of one kept segment. Their runs are interleaved,
//! so they are read together, in one *sweep*. A sweep begins when the lists of runs of all its
//! blocks have been read.

use std::collections::BTreeMap;

use crate::dense::gather::{AlignedRead, Gather, SweptBlock};
use crate::journal::buffer::Buffer;
use crate::shard::read::dense::blocks::BlockOf;
use hutong_protocol::model::ids::{DenseId, RaftGroupId};

/// Identifies a dense file among those of all Raft groups.
type DenseFileKey = (RaftGroupId, DenseId);

/// One disk read of a *sweep*, which reads several scattered blocks of one file together.
pub(crate) struct SweepRead {
    pub name: DenseFileKey,
    /// The number that identifies the joint read of scattered blocks to which this disk read
    /// belongs.
    pub sweep: u64,
    pub read: AlignedRead,
}

/// A shard's joint reads of scattered blocks (*sweeps*), and the blocks that wait to join one.
#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    /// For each file, how many blocks' lists of runs are still being read.
    expected: BTreeMap<DenseFileKey, usize>,
    /// The scattered blocks that wait to be read together, oldest first, each with its list of
    /// runs.
    listed: Vec<(BlockOf, Buffer)>,
    /// The bytes of memory that the scattered blocks in `listed` will take once they are read.
    listed_bytes: usize,
    running: BTreeMap<u64, Sweep>,
    last_sweep: u64,
    /// The most bytes of scattered blocks that are being read at one time, unless a single block is
    /// larger.
    bytes_max: usize,
}

#[derive(Debug)]
struct Sweep {
    name: DenseFileKey,
    gather: Gather<Buffer>,
    bytes: usize,
    /// How many disk reads for these scattered blocks are under way.
    reads: usize,
    next: Option<AlignedRead>,
}

fn name(of: &BlockOf) -> DenseFileKey {
    (of.group, of.block.file)
}

impl Sweeps {
    /// Starts without reads. At most `bytes_max` bytes of blocks will be read at the same time.
    pub fn new(bytes_max: usize) -> Sweeps {
        Sweeps { bytes_max, ..Sweeps::default() }
    }

    /// Notes that a scattered block's list of runs will be read.
    pub fn expect(&mut self, of: &BlockOf) {
        *self.expected.entry(name(of)).or_default() += 1;
    }

    /// Whether a joint read of scattered blocks of this block's file is still being prepared, so
    /// that the block could join it.
    pub fn is_forming(&self, of: &BlockOf) -> bool {
        self.expected.contains_key(&name(of))
    }

    /// Takes a scattered block's list of runs, which is `None` if it is damaged.
    pub(crate) fn on_list(&mut self, of: BlockOf, list: Option<Buffer>) {
        self.expected.entry(name(&of)).and_modify(|count| *count -= 1);
        self.expected.retain(|_, count| *count > 0);
        if let Some(list) = list {
            self.listed_bytes += of.block.read_bytes();
            self.listed.push((of, list));
        }
    }

    /// The next disk read for scattered blocks. Begins to read another set of blocks if those under
    /// way need no more reads.
    pub(crate) fn next_read(&mut self) -> Option<SweepRead> {
        if self.running.values().all(|sweep| sweep.next.is_none()) {
            self.begin();
        }
        let (number, sweep) = self.running.iter_mut().find(|(_, sweep)| sweep.next.is_some())?;
        sweep.reads += 1;
        let read = std::mem::replace(&mut sweep.next, sweep.gather.next_read())?;
        Some(SweepRead { name: sweep.name, sweep: *number, read })
    }

    /// Begins to read the oldest waiting scattered block together with the others of its file. It
    /// waits until there is memory for all of them, because reading them in two sets would read
    /// much of the file twice.
    fn begin(&mut self) {
        let Some(file) = self.listed.first().map(|(of, _)| name(of)) else { return };
        if self.expected.contains_key(&file) && self.listed_bytes < self.bytes_max {
            return;
        }
        let mut count = 0;
        let mut bytes = 0;
        for (of, _) in self.listed.iter().filter(|(of, _)| name(of) == file) {
            if count > 0 && bytes + of.block.read_bytes() > self.bytes_max {
                break;
            }
            count += 1;
            bytes += of.block.read_bytes();
        }
        let taken: usize = self.running.values().map(|sweep| sweep.bytes).sum();
        if taken > 0 && taken + bytes > self.bytes_max {
            return;
        }
        let mut gather = Gather::default();
        for (of, list) in self.listed.extract_if(.., |(of, _)| name(of) == file).take(count) {
            gather.add(of.key, of.block, list.bytes());
        }
        self.listed_bytes -= bytes;
        self.last_sweep += 1;
        let next = gather.next_read();
        self.running.insert(self.last_sweep, Sweep { name: file, gather, bytes, reads: 0, next });
    }

    /// Handles a finished disk read. If it was the last one for a set of scattered blocks, returns
    /// the blocks, each with its batches if they are intact.
    pub(crate) fn on_read(
        &mut self,
        number: u64,
        read: &AlignedRead,
        buffer: Option<Buffer>,
    ) -> Vec<(BlockOf, Option<Buffer>)> {
        let sweep = self.running.get_mut(&number).expect("a sweep stays while it has reads");
        if let Some(buffer) = &buffer {
            sweep.gather.fill(read, buffer.bytes());
        }
        sweep.reads -= 1;
        if sweep.reads > 0 || sweep.next.is_some() {
            return Vec::new();
        }
        let Sweep { name: (group, _), gather, .. } = self.running.remove(&number).expect("it runs");
        gather
            .finish()
            .map(|SweptBlock { key, block, batches }| (BlockOf { group, key, block }, batches))
            .collect()
    }
}
