//! Knows which segment files exist, where in them an entry goes, and which file comes next.
//!
//! All segments have the same size and follow each other in the space of positions. Each begins
//! with a header. No entry crosses the end of a segment. The unused rest begins with zeros.
//!
//! A segment normally has all its disk space before anything is written to it. There are two
//! exceptions, in which only the beginning of the last segment has space:
//!
//! - A journal is *young* until its segment 0 is whole. That segment grows ahead of the entries, so
//!   that a journal which is hardly used takes little space.
//! - The disk is full, and the journal can't continue otherwise. The rest of the segment follows
//!   when there is space again.
//!
//! No entry is placed behind the part that has space. So the next part can be filled with zeros
//! while entries are written.

use std::ops::Range;

use crate::journal::format::SEGMENT_HEADER_BYTES;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, SEGMENT_PART_BYTES_MAX, SEGMENTS_AHEAD, YOUNG_AHEAD_BYTES, YOUNG_STEP_BYTES,
    YOUNG_STEP_BYTES_MAX,
};
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::Position;

/// The segments of one journal, whose ids have no gaps.
#[derive(Clone, Debug)]
pub struct Segments {
    segment_bytes: u64,
    first: u64,
    /// The id of the last existing segment, plus one.
    end: u64,
    /// How much of the last segment has space on disk.
    last_bytes: u64,
    /// How many bytes of a segment are being made, if any.
    creating: Option<u64>,
    /// The furthest position up to which an entry has waited for space.
    needed: u64,
}

impl Segments {
    /// The segments from `first` up to, but not including, `end`.
    pub fn new(segment_bytes: u64, first: SegmentId, end: SegmentId) -> Segments {
        assert!(first <= end, "segments are a range");
        let first = first.0;
        let end = end.0;
        let last_bytes = segment_bytes;
        Segments { segment_bytes, first, end, last_bytes, creating: None, needed: 0 }
    }

    /// Limits the disk space of the last segment, in a journal that ends at `append`.
    pub(crate) fn with_last(self, last_bytes: u64, append: Position) -> Segments {
        // A file system that compresses reports less disk space than the entries take. So the
        // segment's size is raised to cover them, or they would count as space that is yet to be
        // allocated.
        let used = append.0.saturating_sub(self.end.saturating_sub(1) * self.segment_bytes);
        let blocks = last_bytes - last_bytes % ENTRY_ALIGN_BYTES as u64;
        let last_bytes = blocks.max(used).max(SEGMENT_HEADER_BYTES).min(self.segment_bytes);
        Segments { last_bytes, ..self }
    }

    /// Where an entry of `bytes` bytes goes if the journal ends at `append`. That is right there,
    /// or at the start of the next segment. `None` if that segment doesn't exist yet.
    pub fn place(&self, append: Position, bytes: u64) -> Option<Position> {
        let (segment, at) = self.locate(append);
        let position = if at == 0 {
            Position(append.0 + SEGMENT_HEADER_BYTES)
        } else if at + bytes <= self.segment_bytes {
            append
        } else {
            Position((segment.0 + 1) * self.segment_bytes + SEGMENT_HEADER_BYTES)
        };
        let (segment, at) = self.locate(position);
        let has_space = match segment.0 + 1 == self.end {
            true => self.last_bytes == self.segment_bytes || at + bytes <= self.last_bytes,
            false => segment.0 < self.end,
        };
        has_space.then_some(position)
    }

    /// How many bytes lie between `append` and the end of the last segment.
    pub(crate) fn left_behind(&self, append: Position) -> u64 {
        let end = self.end * self.segment_bytes + self.last_bytes - self.segment_bytes;
        end.saturating_sub(append.0)
    }

    /// The beginning of a segment's unused rest, if the entry that could have been at `append` is
    /// in the next segment, at `position`.
    pub(crate) fn unused_before(&self, append: Position, position: Position) -> Option<Position> {
        let (segment, at) = self.locate(append);
        (at != 0 && segment != self.locate(position).0).then_some(append)
    }

    /// An entry of `bytes` bytes waits for space behind `append`. Returns whether that is news to a
    /// young journal. An older one has asked for enough already.
    pub(crate) fn want_space(&mut self, append: Position, bytes: u64) -> bool {
        let end = self.entry_start(append).0 + bytes;
        let is_news = self.is_young() && end > self.needed;
        if is_news {
            self.needed = end;
        }
        is_news
    }

    /// The bytes of a segment to make now, if any are needed and none are being made.
    pub(crate) fn begin_next(&mut self, append: Position) -> Option<(SegmentId, Range<u64>)> {
        if self.is_young() {
            return self.begin_up_to(self.young_bytes(append)?);
        }
        let wanted = append.0 / self.segment_bytes + 1 + SEGMENTS_AHEAD;
        if self.end >= wanted && !self.lacks_part() {
            return None;
        }
        self.begin_up_to(self.segment_bytes)
    }

    /// The size to which a young journal must grow now, if it must.
    fn young_bytes(&self, append: Position) -> Option<u64> {
        let wanted = (2 * append.0 + YOUNG_AHEAD_BYTES).max(self.needed);
        let missing = wanted.checked_sub(self.part_bytes()).filter(|missing| *missing > 0)?;
        let step = missing.next_multiple_of(YOUNG_STEP_BYTES).min(YOUNG_STEP_BYTES_MAX);
        let bytes = self.part_bytes() + step;
        // A start couldn't tell a file that lacks a few blocks from a whole one.
        let is_nearly_whole = bytes + SEGMENT_PART_BYTES_MAX > self.segment_bytes;
        Some(if is_nearly_whole { self.segment_bytes } else { bytes })
    }

    /// Chooses the segment and the range of its bytes to allocate on a nearly full disk. That is a
    /// small part of the next segment, or more of the last one if it isn't fully allocated.
    pub(crate) fn begin_part(&mut self) -> Option<(SegmentId, Range<u64>)> {
        self.begin_up_to(self.part_bytes() + SEGMENT_PART_BYTES_MAX.min(self.segment_bytes / 16))
    }

    fn begin_up_to(&mut self, bytes: u64) -> Option<(SegmentId, Range<u64>)> {
        if self.creating.is_some() {
            return None;
        }
        let bytes = bytes.next_multiple_of(ENTRY_ALIGN_BYTES as u64).min(self.segment_bytes);
        self.creating = Some(bytes);
        Some((self.next_made(), self.part_bytes()..bytes))
    }

    fn is_young(&self) -> bool {
        self.next_made() == SegmentId(0)
    }

    /// How much there is of the segment that is made next.
    fn part_bytes(&self) -> u64 {
        if self.lacks_part() { self.last_bytes } else { 0 }
    }

    fn lacks_part(&self) -> bool {
        self.last_bytes < self.segment_bytes
    }

    fn next_made(&self) -> SegmentId {
        SegmentId(self.end - u64::from(self.lacks_part()))
    }

    /// The requested segment, or part of one, now exists.
    pub fn created(&mut self, segment: SegmentId) {
        assert!(segment == self.next_made(), "segments are made one by one, in order");
        self.last_bytes = self.creating.take().expect("one was being made");
        self.end = segment.0 + 1;
    }

    /// The requested segment could not be made.
    pub(crate) fn create_failed(&mut self, segment: SegmentId) {
        assert!(segment == self.next_made(), "segments are made one by one, in order");
        self.creating.take().expect("one was being made");
    }

    /// Whether a segment is being made.
    pub(crate) fn is_creating(&self) -> bool {
        self.creating.is_some()
    }

    /// Forgets all segments and returns them. The next one will be `first`.
    pub fn restart(&mut self, first: SegmentId) -> Vec<SegmentId> {
        assert!(self.creating.is_none(), "what is being made would come too late");
        let removed = (self.first..self.end).map(SegmentId).collect();
        self.first = first.0;
        self.end = first.0;
        self.last_bytes = self.segment_bytes;
        self.needed = 0;
        removed
    }

    /// Forgets the segments that end at or before `position`, and returns them.
    pub fn trim(&mut self, position: Position) -> Vec<SegmentId> {
        let keep = (position.0 / self.segment_bytes).min(self.end.saturating_sub(1));
        let removed = (self.first..keep).map(SegmentId).collect();
        self.first = self.first.max(keep);
        removed
    }

    /// The segment that holds a position, and the byte in it.
    pub fn locate(&self, position: Position) -> (SegmentId, u64) {
        (SegmentId(position.0 / self.segment_bytes), position.0 % self.segment_bytes)
    }

    /// Where the entry behind one that ends at `end` begins, if it is right behind it. If `end` is
    /// the end of a segment, it is behind the next header.
    pub fn entry_start(&self, end: Position) -> Position {
        match self.locate(end) {
            (_, 0) => Position(end.0 + SEGMENT_HEADER_BYTES),
            _ => end,
        }
    }

    /// The place of the first entry in the segment after the one with `position`.
    pub fn next_segment_start(&self, position: Position) -> Position {
        let segment = position.0 / self.segment_bytes + 1;
        Position(segment * self.segment_bytes + SEGMENT_HEADER_BYTES)
    }

    /// The place of the first entry in the oldest segment.
    pub fn start(&self) -> Position {
        Position(self.first * self.segment_bytes + SEGMENT_HEADER_BYTES)
    }

    /// The size of each segment.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 1 << 20;

    #[test]
    fn a_segment_of_which_there_is_a_part_takes_what_fits_into_that() {
        let mut segments = Segments::new(BYTES, SegmentId(0), SegmentId(1));
        let full = Position(BYTES);
        assert_eq!((segments.place(full, 4096), segments.left_behind(full)), (None, 0));
        let first = Position(BYTES + SEGMENT_HEADER_BYTES);
        assert_eq!(segments.begin_part(), Some((SegmentId(1), 0..BYTES / 16)));
        assert_eq!(segments.begin_part(), None, "one at a time");
        segments.created(SegmentId(1));
        assert_eq!(segments.place(full, 4096), Some(first));
        assert_eq!(segments.place(full, BYTES / 16), None);
        assert_eq!(segments.left_behind(full), BYTES / 16);
        // A second part of the segment's disk space is requested. The first attempt fails, and the
        // next one succeeds.
        assert_eq!(segments.begin_part(), Some((SegmentId(1), BYTES / 16..BYTES / 8)));
        segments.create_failed(SegmentId(1));
        assert_eq!(segments.left_behind(full), BYTES / 16);
        segments.begin_part();
        segments.created(SegmentId(1));
        assert_eq!(segments.place(full, BYTES / 16), Some(first));
        // The rest of this segment comes before the next one.
        assert_eq!(segments.begin_next(full), Some((SegmentId(1), BYTES / 8..BYTES)));
        segments.created(SegmentId(1));
        assert_eq!(segments.left_behind(full), BYTES);
        assert_eq!(segments.begin_next(full), Some((SegmentId(2), 0..BYTES)));
    }

    /// Makes all that a journal of this many MiB asks for. Returns its space in MiB.
    fn space_at(segments: &mut Segments, mib: u64) -> u64 {
        while let Some((segment, _)) = segments.begin_next(Position(mib << 20)) {
            segments.created(segment);
        }
        segments.left_behind(Position(0)) >> 20
    }

    #[test]
    fn a_young_journal_grows_with_its_entries_until_it_has_whole_segments_ahead() {
        let mut segments = Segments::new(128 << 20, SegmentId(0), SegmentId(0));
        let space = [0, 1, 20, 58, 59, 128].map(|mib| space_at(&mut segments, mib));
        assert_eq!(space, [10, 15, 50, 125, 384, 512]);
    }

    #[test]
    fn a_large_entry_asks_for_its_space_once() {
        let mut segments = Segments::new(128 << 20, SegmentId(0), SegmentId(0));
        assert!(segments.want_space(Position(0), 20 << 20));
        assert!(!segments.want_space(Position(0), 20 << 20), "or a full disk would get no rest");
        assert_eq!(space_at(&mut segments, 0), 25);
    }

    #[test]
    fn a_new_part_lies_behind_header_and_entries_whatever_the_file_system_reports() {
        for (reported, append, from) in [(0, 0, 4096), (8192, BYTES, BYTES), (9216, 4096, 8192)] {
            let found = Segments::new(128 << 20, SegmentId(0), SegmentId(1));
            let next = found.with_last(reported, Position(append)).begin_next(Position(append));
            assert_eq!(next.unwrap().1.start, from);
        }
    }
}
