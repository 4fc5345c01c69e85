//! The *recent* entries of the journal cache. They include all that aren't both on disk and
//! committed, and as many earlier ones as their limit allows. Consumers at the tail and Raft's own
//! messages are served from here. `older` takes the entries that leave.

use std::collections::VecDeque;

use crate::journal::buffer::Buffer;
use hutong_protocol::model::position::{LogIndex, Position};
use hutong_protocol::model::time::Time;

/// How many of the newest entries are tried before all are searched. Writes, commits and
/// consumers at the tail want one of those.
const NEWEST: usize = 4;

/// An entry with its buffer.
#[derive(Clone, Debug)]
pub struct RecentEntry {
    pub position: Position,
    /// The journal position right after the entry's last byte.
    pub end: Position,
    pub index: LogIndex,
    pub buffer: Buffer,
    /// When the entry came into the cache. It is set by the next call of `date`.
    pub time: Time,
}

/// Entries in the order of their positions. Gaps exist only at the ends of segments.
#[derive(Debug)]
pub struct RecentEntries {
    entries: VecDeque<RecentEntry>,
    bytes: usize,
    bytes_max: usize,
    /// How many of the newest entries have no time yet.
    undated: usize,
    /// The size of the entries that were added since the cache last read and reset this counter.
    pub added_bytes: u64,
}

impl RecentEntries {
    /// An empty list for about `bytes_max` bytes. It grows beyond that if entries can't be evicted.
    pub fn new(bytes_max: usize) -> RecentEntries {
        RecentEntries { entries: VecDeque::new(), bytes: 0, bytes_max, undated: 0, added_bytes: 0 }
    }

    /// The size in bytes of the entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size in bytes above which entries are evicted.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Changes the limit.
    pub fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Adds the newest entry.
    pub fn push(&mut self, entry: RecentEntry) {
        if let Some(last) = self.entries.back() {
            assert!(last.end <= entry.position, "entries are appended in position order");
        }
        self.bytes += entry.buffer.bytes().len();
        self.added_bytes += entry.buffer.bytes().len() as u64;
        self.entries.push_back(entry);
        self.undated += 1;
    }

    /// Sets `now` as the time of the entries that were added since the last call.
    #[inline]
    pub fn date(&mut self, now: Time) {
        let undated = std::mem::take(&mut self.undated);
        self.entries.iter_mut().rev().take(undated).for_each(|entry| entry.time = now);
    }

    /// Evicts the oldest entries while there are too many bytes. Entries that end after
    /// `keep_from` stay.
    pub fn evict(&mut self, keep_from: Position, mut evicted: impl FnMut(RecentEntry)) {
        while self.bytes > self.bytes_max {
            match self.entries.front() {
                Some(entry) if entry.end <= keep_from => {}
                _ => return,
            }
            let entry = self.entries.pop_front().expect("it was just seen");
            self.bytes -= entry.buffer.bytes().len();
            evicted(entry);
        }
    }

    /// Removes the entries from `cut` on.
    pub fn truncate(&mut self, cut: Position) {
        while self.entries.back().is_some_and(|entry| entry.position >= cut) {
            let entry = self.entries.pop_back().expect("it was just seen");
            self.bytes -= entry.buffer.bytes().len();
            self.undated = self.undated.saturating_sub(1);
        }
    }

    /// Copies the entries that end after `from` out of arenas that the shard must give back. Stops
    /// after about `budget` bytes, and then returns the position at which to continue.
    pub fn leave_draining(&mut self, from: Position, mut budget: usize) -> Option<Position> {
        let first = self.entries.partition_point(|entry| entry.end <= from);
        for entry in self.entries.range_mut(first..) {
            if budget == 0 {
                return Some(entry.position);
            }
            budget = budget.saturating_sub(entry.buffer.bytes().len());
            if entry.buffer.is_draining() {
                entry.buffer = Buffer::copy_of(entry.buffer.bytes());
            }
        }
        None
    }

    /// The oldest entry.
    pub fn first(&self) -> Option<&RecentEntry> {
        self.entries.front()
    }

    /// The entry that begins exactly at this position.
    pub fn get(&self, position: Position) -> Option<&RecentEntry> {
        self.entries.get(self.count_before(position)).filter(|entry| entry.position == position)
    }

    /// The entries that begin at `position` or after it.
    pub fn from(&self, position: Position) -> impl Iterator<Item = &RecentEntry> {
        self.entries.range(self.count_before(position)..)
    }

    /// The entries that end after `position`.
    pub fn ending_behind(&self, position: Position) -> impl Iterator<Item = &RecentEntry> {
        self.entries.range(self.entries.partition_point(|entry| entry.end <= position)..)
    }

    fn count_before(&self, position: Position) -> usize {
        let is_before = |entry: &RecentEntry| entry.position < position;
        match self.entries.iter().rev().take(NEWEST).position(is_before) {
            Some(later) => self.entries.len() - later,
            None => self.entries.partition_point(is_before),
        }
    }

    /// Where the oldest entry begins.
    pub fn start(&self) -> Option<Position> {
        self.entries.front().map(|entry| entry.position)
    }
}
