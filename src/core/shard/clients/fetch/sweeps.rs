//! Gathers the scattered blocks that consumers wait for.
//!
//! A fetch of many partitions asks for many blocks of one kept segment. Their runs lie between each
//! other, so they are read in one *sweep*. It begins when all their lists have arrived.

use std::collections::BTreeMap;

use crate::dense::gather::{Gather, Read};
use crate::journal::page::Page;
use crate::shard::clients::fetch::blocks::BlockOf;
use hutong_protocol::model::ids::{DenseId, RaftGroupId};

type Name = (RaftGroupId, DenseId);

/// The sweeps of a shard, and the blocks that wait for one.
#[derive(Debug)]
pub(crate) struct Sweeps {
    /// How many lists of each file are still to come.
    expected: BTreeMap<Name, usize>,
    /// The blocks whose lists have come, oldest first, and their size.
    listed: Vec<(BlockOf, Page)>,
    listed_bytes: usize,
    running: BTreeMap<u64, Sweep>,
    last_sweep: u64,
    /// The memory of all sweeps, unless a single block is larger.
    bytes_max: usize,
}

#[derive(Debug)]
struct Sweep {
    name: Name,
    gather: Gather<Page>,
    bytes: usize,
    /// How many of its reads are under way, and the one that comes next.
    reads: usize,
    next: Option<Read>,
}

fn name(of: &BlockOf) -> Name {
    (of.group, of.block.file)
}

impl Sweeps {
    /// Sweeps that gather this many bytes at the same time.
    pub fn new(bytes_max: usize) -> Sweeps {
        let (expected, listed, running) = Default::default();
        Sweeps { expected, listed, listed_bytes: 0, running, last_sweep: 0, bytes_max }
    }
}

impl Sweeps {
    /// The list of this block will be read.
    pub fn expect(&mut self, of: &BlockOf) {
        *self.expected.entry(name(of)).or_default() += 1;
    }

    /// Whether a sweep of this block's file still waits for lists.
    pub fn is_forming(&self, of: &BlockOf) -> bool {
        self.expected.contains_key(&name(of))
    }

    /// The list of a block has arrived, or is damaged.
    pub(crate) fn on_list(&mut self, of: BlockOf, list: Option<Page>) {
        self.expected.entry(name(&of)).and_modify(|count| *count -= 1);
        self.expected.retain(|_, count| *count > 0);
        self.listed_bytes += list.as_ref().map_or(0, |_| of.block.read_bytes());
        self.listed.extend(list.map(|list| (of, list)));
    }

    /// The next read, with its file and the number of its sweep.
    pub fn next_read(&mut self) -> Option<(Name, u64, Read)> {
        if self.running.values().all(|sweep| sweep.next.is_none()) {
            self.begin();
        }
        let (number, sweep) = self.running.iter_mut().find(|(_, sweep)| sweep.next.is_some())?;
        sweep.reads += 1;
        let read = std::mem::replace(&mut sweep.next, sweep.gather.next_read())?;
        Some((sweep.name, *number, read))
    }

    /// Begins a sweep for the oldest block and its neighbours. It waits for memory for all of them,
    /// because two sweeps would read much of the file twice.
    fn begin(&mut self) {
        let Some(file) = self.listed.first().map(|(of, _)| name(of)) else { return };
        if self.expected.contains_key(&file) && self.listed_bytes < self.bytes_max {
            return;
        }
        let (mut count, mut bytes) = (0, 0);
        for (of, _) in self.listed.iter().filter(|(of, _)| name(of) == file) {
            if count > 0 && bytes + of.block.read_bytes() > self.bytes_max {
                break;
            }
            (count, bytes) = (count + 1, bytes + of.block.read_bytes());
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

    /// A read is over. If it was the last one of its sweep, returns the blocks, each with its
    /// batches if they are intact.
    pub(crate) fn on_read(
        &mut self,
        number: u64,
        read: &Read,
        page: Option<Page>,
    ) -> Vec<(BlockOf, Option<Page>)> {
        let sweep = self.running.get_mut(&number).expect("a sweep stays while it has reads");
        page.iter().for_each(|page| sweep.gather.fill(read, page.bytes()));
        sweep.reads -= 1;
        if sweep.reads > 0 || sweep.next.is_some() {
            return Vec::new();
        }
        let Sweep { name: (group, _), gather, .. } = self.running.remove(&number).expect("it runs");
        gather
            .finish()
            .map(|(key, block, batches)| (BlockOf { group, key, block }, batches))
            .collect()
    }
}
