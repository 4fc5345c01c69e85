//! Tracks the writes under way, and up to where everything is on disk.
//!
//! Writes may complete in any order. The flush position only moves past writes that are done
//! together with all earlier ones.

use std::collections::VecDeque;

use hutong_protocol::model::ids::{WriteFor, WriteId};
use hutong_protocol::model::position::Position;

/// The writes of new entries of one journal that are under way.
#[derive(Debug)]
pub struct Flush {
    writes: VecDeque<Write>,
    entries: usize,
    flushed: Position,
    next: u64,
}

#[derive(Debug)]
struct Write {
    end: Position,
    entries: usize,
    done: bool,
}

impl Flush {
    /// A tracker with no write under way, for a journal that is on disk up to `flushed`.
    pub fn new(flushed: Position) -> Flush {
        Flush { writes: VecDeque::new(), entries: 0, flushed, next: 1 }
    }

    /// Begins a write of `entries` entries that end at `end`. It lies after all earlier writes.
    pub fn begin(&mut self, end: Position, entries: usize) -> WriteId {
        self.writes.push_back(Write { end, entries, done: false });
        self.entries += entries;
        self.next += 1;
        WriteId { purpose: WriteFor::Append, number: self.next - 1 }
    }

    /// A write is on disk. Returns the flush position if it has moved.
    ///
    /// # Panics
    /// If the write wasn't under way. Each one completes exactly once.
    pub fn complete(&mut self, write: WriteId) -> Option<Position> {
        let first = self.next - self.writes.len() as u64;
        let at = write.number.checked_sub(first).expect("a write completes once") as usize;
        let completed = &mut self.writes[at];
        assert!(!completed.done, "a write completes once");
        completed.done = true;
        let before = self.flushed;
        while self.writes.front().is_some_and(|write| write.done) {
            let write = self.writes.pop_front().expect("it was just seen");
            self.flushed = write.end;
            self.entries -= write.entries;
        }
        (self.flushed > before).then_some(self.flushed)
    }

    /// Notes that the journal was truncated at `cut`. Writes after that position continue, since a
    /// write is never cancelled. Returns the id that the next write will get.
    pub fn truncate(&mut self, cut: Position) -> WriteId {
        self.flushed = self.flushed.min(cut);
        for write in &mut self.writes {
            write.end = write.end.min(cut);
        }
        WriteId { purpose: WriteFor::Append, number: self.next }
    }

    /// Whether every earlier write than this one is on disk.
    pub(crate) fn all_done_before(&self, write: WriteId) -> bool {
        let first = self.next - self.writes.len() as u64;
        first >= write.number
    }

    /// The position up to which the journal is on disk.
    pub fn flushed(&self) -> Position {
        self.flushed
    }

    /// How many writes the flush position hasn't passed yet.
    pub fn in_flight(&self) -> usize {
        self.writes.len()
    }

    /// How many entries are in journal writes that have begun, and don't count as flushed to disk
    /// yet.
    pub(crate) fn entries_in_flight(&self) -> usize {
        self.entries
    }
}
