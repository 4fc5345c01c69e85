//! Entries of the journal cache that a job reads on its own thread, instead of reading the disk.

use hutong_memory::borrowed::BorrowedBuffers;

use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::Position;

/// Consecutive entries that a shard has lent to a job. The shard may recall them at any time, and
/// the job then reads the disk.
#[derive(Debug)]
pub(crate) struct LentEntries {
    borrowed: BorrowedBuffers,
    /// The position of each entry. There is at least one.
    starts: Vec<Position>,
    /// The end of the lent range. `starts` lists every entry from the first one up to this
    /// position.
    end: Position,
    segment_bytes: u64,
}

impl LentEntries {
    pub(super) fn new(
        borrowed: BorrowedBuffers,
        starts: Vec<Position>,
        end: Position,
        segment_bytes: u64,
    ) -> Self {
        LentEntries { borrowed, starts, end, segment_bytes }
    }

    /// The position up to which the journal was lent.
    pub fn end(&self) -> Position {
        self.end
    }

    /// The index of the last entry that begins at or before `position`. `None` unless the `bytes`
    /// bytes from `position` on lie within the lent range.
    fn find(&self, position: Position, bytes: usize) -> Option<usize> {
        let behind = self.starts.partition_point(|start| *start <= position);
        behind.checked_sub(1).filter(|_| position.0 + bytes as u64 <= self.end.0)
    }

    /// Fills `into` from byte `at` of a segment. Returns false if those bytes weren't all lent, or
    /// were recalled.
    pub fn read(&mut self, segment: SegmentId, at: u64, into: &mut [u8]) -> bool {
        let position = Position(segment.0 * self.segment_bytes + at);
        let Some(first) = self.find(position, into.len()) else { return false };
        let starts = &self.starts;
        let read = self.borrowed.read(|lent| {
            let entries = (first..starts.len()).map(|index| (starts[index], lent.part(index)));
            overlay(entries, position, into);
        });
        read.is_some()
    }

    /// Appends `bytes` bytes from `position` to `out`. Returns false unless they lie within one
    /// lent entry that hasn't been recalled.
    pub fn append_to(&mut self, position: Position, bytes: usize, out: &mut Vec<u8>) -> bool {
        let Some(index) = self.find(position, bytes) else { return false };
        let within = (position.0 - self.starts[index].0) as usize;
        let read = self.borrowed.read(|lent| {
            lent.part(index).get(within..within + bytes).map(|found| out.extend_from_slice(found))
        });
        read.flatten().is_some()
    }
}

/// Fills `into` with the journal's bytes from `position` on: those of the `entries`, and zeros
/// between them.
pub(super) fn overlay<'a>(
    entries: impl Iterator<Item = (Position, &'a [u8])>,
    position: Position,
    into: &mut [u8],
) {
    let mut filled = 0;
    let end = position.0 + into.len() as u64;
    for (start, bytes) in entries.take_while(|(start, _)| start.0 < end) {
        let skipped = position.0.saturating_sub(start.0) as usize;
        let at = start.0.saturating_sub(position.0) as usize;
        let wanted = bytes.get(skipped..).unwrap_or_default();
        let count = wanted.len().min(into.len() - at);
        into[filled..at].fill(0);
        into[at..at + count].copy_from_slice(&wanted[..count]);
        filled = at + count;
    }
    into[filled..].fill(0);
}
