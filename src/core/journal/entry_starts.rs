//! A sparse index of entry positions, so that readers can request several chunks at once.
//!
//! Only an entry's header tells its size. So a reader that goes from entry to entry knows where the
//! second read must begin only after the first is done. A disk with one request at a time delivers
//! half of what it can. So the index has one position for about every chunk written since the
//! process began. That takes 8 bytes for each MiB of journal.

use std::collections::VecDeque;

use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::position::Position;

/// How large a chunk may get so that it ends where an entry is known to begin.
const CHUNK_BYTES_MAX: u64 = READ_CHUNK_BYTES as u64 / 4 * 5;

/// The positions of about one entry in each MiB of a journal, at which reads of large chunks can
/// begin and end.
#[derive(Debug, Default)]
pub(crate) struct EntryStarts {
    /// Journal positions at which entries are known to begin, in ascending order and about a MiB or
    /// more apart.
    starts: VecDeque<Position>,
}

impl EntryStarts {
    /// Notes an entry that begins at `position`, unless it is within a chunk of the last noted one.
    /// Positions must ascend.
    pub fn note(&mut self, position: Position) {
        let near = |last: &Position| position.0 < last.0 + READ_CHUNK_BYTES as u64;
        if !self.starts.back().is_some_and(near) {
            self.starts.push_back(position);
        }
    }

    /// Forgets the positions from `cut` on, after the journal was truncated there.
    pub fn truncate(&mut self, cut: Position) {
        self.starts.truncate(self.starts.partition_point(|start| *start < cut));
    }

    /// Forgets the positions before `start`, after the journal's oldest segments were removed.
    pub fn trim(&mut self, start: Position) {
        self.starts.drain(..self.starts.partition_point(|first| *first < start));
    }

    /// The end of a chunk of complete entries that begins at `position`, if one is known nearby.
    pub(crate) fn chunk_end(&self, position: Position) -> Option<Position> {
        let next = self.starts.partition_point(|start| *start <= position);
        let end = *self.starts.get(next)?;
        (end.0 - position.0 <= CHUNK_BYTES_MAX).then_some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: u64 = READ_CHUNK_BYTES as u64;

    #[test]
    fn a_chunk_ends_where_an_entry_begins_that_was_written_and_is_still_there() {
        let mut starts = EntryStarts::default();
        assert_eq!(starts.chunk_end(Position(0)), None);
        let entry = CHUNK / 4 - 4096;
        for n in 0..20 {
            starts.note(Position(4096 + n * entry));
        }
        // Five entries are a little more than a chunk.
        let end = |count| Some(Position(4096 + count * entry));
        assert_eq!(starts.chunk_end(Position(4096)), end(5));
        assert_eq!(starts.chunk_end(Position(4096 + 3 * entry)), end(5));
        assert_eq!(starts.chunk_end(Position(4096 + 5 * entry)), end(10));
        assert_eq!(starts.chunk_end(Position(4096 + 15 * entry)), None);
        starts.truncate(Position(4096 + 10 * entry));
        assert_eq!(starts.chunk_end(Position(4096 + 5 * entry)), None);
        starts.note(Position(4096 + 10 * entry));
        assert_eq!(starts.chunk_end(Position(4096 + 5 * entry)), end(10));
        starts.trim(Position(4096 + 6 * entry));
        assert_eq!(starts.chunk_end(Position(4096 + 4 * entry)), None, "too far to the next");
        assert_eq!(starts.chunk_end(Position(4096 + 6 * entry)), end(10));
    }
}
