//! Recent entries in memory. They include all that aren't both on disk and committed, and as many
//! older ones as the limit allows. Consumers at the tail and followers that lag a little are served
//! from here.

use std::collections::VecDeque;

use crate::journal::page::Page;
use hutong_protocol::model::position::{LogIndex, Position};

/// How many of the newest entries are tried before the whole cache is searched. Writes, commits and
/// consumers at the tail want one of those.
const NEWEST: usize = 4;

/// An entry with its page.
#[derive(Clone, Debug)]
pub struct CachedEntry {
    pub position: Position,
    /// The journal position right after the entry's last byte.
    pub end: Position,
    pub index: LogIndex,
    pub page: Page,
}

/// Entries in the order of their positions. Gaps exist only at the ends of segments.
#[derive(Debug)]
pub struct Cache {
    entries: VecDeque<CachedEntry>,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    /// An empty cache for about `bytes_max` bytes. It grows beyond that if entries can't be
    /// evicted.
    pub fn new(bytes_max: usize) -> Cache {
        Cache { entries: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// The size in bytes that the cache was made for.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Adds the newest entry.
    pub fn push(&mut self, entry: CachedEntry) {
        if let Some(last) = self.entries.back() {
            assert!(last.end <= entry.position, "entries are appended in position order");
        }
        self.bytes += entry.page.bytes().len();
        self.entries.push_back(entry);
    }

    /// Evicts the oldest entries while the cache is too large. Entries that end after `keep_from`
    /// stay.
    pub fn evict(&mut self, keep_from: Position, mut evicted: impl FnMut(CachedEntry)) {
        while self.bytes > self.bytes_max {
            match self.entries.front() {
                Some(entry) if entry.end <= keep_from => {}
                _ => return,
            }
            let entry = self.entries.pop_front().expect("it was just seen");
            self.bytes -= entry.page.bytes().len();
            evicted(entry);
        }
    }

    /// Removes the entries from `cut` on.
    pub fn truncate(&mut self, cut: Position) {
        while self.entries.back().is_some_and(|entry| entry.position >= cut) {
            let entry = self.entries.pop_back().expect("it was just seen");
            self.bytes -= entry.page.bytes().len();
        }
    }

    /// The oldest entry.
    pub fn first(&self) -> Option<&CachedEntry> {
        self.entries.front()
    }

    /// The entry that begins exactly at this position.
    pub fn get(&self, position: Position) -> Option<&CachedEntry> {
        self.entries.get(self.count_before(position)).filter(|entry| entry.position == position)
    }

    /// The entries that begin at `position` or behind it.
    pub fn from(&self, position: Position) -> impl Iterator<Item = &CachedEntry> {
        self.entries.range(self.count_before(position)..)
    }

    fn count_before(&self, position: Position) -> usize {
        let is_before = |entry: &CachedEntry| entry.position < position;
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
