//! Knows which segment files exist, how much disk space each has, and where an entry goes.
//!
//! All segments have the same size and follow each other in the space of positions. Each begins
//! with a header. No entry crosses the end of a segment. The unused rest begins with zeros.
//!
//! A busy journal on a large disk allocates all the space of a segment before it writes there.
//! Otherwise only the beginning of a segment is allocated, which is called its *part*. `demand`
//! says how much.
//!
//! No entry is placed after the allocated part. So the next part can be filled with zeros while
//! entries are written.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::journal::demand::SpaceDemand;
use crate::journal::format::SEGMENT_HEADER_BYTES;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, SEGMENT_PART_BYTES_MAX, SMALL_JOURNAL_STEP_BYTES,
    SMALL_JOURNAL_STEP_BYTES_MAX,
};
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::Position;

const BLOCK_BYTES: u64 = ENTRY_ALIGN_BYTES as u64;

/// The segments of one journal, whose ids have no gaps.
#[derive(Clone, Debug)]
pub struct Segments {
    segment_bytes: u64,
    first: u64,
    /// The id of the last existing segment, plus one.
    end: u64,
    /// The allocated size of each segment that is only partly allocated.
    parts: BTreeMap<SegmentId, u64>,
    /// The change of a segment's space that is under way, if any.
    resizing: Option<Resize>,
}

/// The disk space that a segment is to get. With 0 bytes, its file is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resize {
    pub segment: SegmentId,
    pub bytes: u64,
}

impl Segments {
    /// The segments from `first` up to, but not including, `end`.
    pub fn new(segment_bytes: u64, first: SegmentId, end: SegmentId) -> Segments {
        assert!(first <= end, "segments are a range");
        let first = first.0;
        let end = end.0;
        Segments { segment_bytes, first, end, parts: BTreeMap::new(), resizing: None }
    }

    /// Records the allocated sizes of partly allocated segments, as the file system reports them in
    /// `parts`. `ends` has the end of the last entry of each segment that may be written to again.
    pub(crate) fn with_parts(
        mut self,
        parts: &BTreeMap<SegmentId, u64>,
        ends: &[Position],
    ) -> Segments {
        for (&segment, &reported) in parts.range(SegmentId(self.first)..SegmentId(self.end)) {
            // A file system that compresses reports less disk space than the entries take. So the
            // segment's size is raised to cover them, or they would count as space that is yet to
            // be allocated.
            let offsets = ends.iter().filter_map(|end| end.0.checked_sub(self.base(segment)));
            let used = offsets.filter(|used| *used <= self.segment_bytes).max().unwrap_or(0);
            let blocks = reported - reported % BLOCK_BYTES;
            self.set_space(segment, blocks.max(used).max(SEGMENT_HEADER_BYTES));
        }
        self
    }

    fn base(&self, segment: SegmentId) -> u64 {
        segment.0 * self.segment_bytes
    }

    /// How many bytes of a segment have disk space. It is 0 for one that doesn't exist yet.
    pub(crate) fn space_of(&self, segment: SegmentId) -> u64 {
        match segment.0 < self.end {
            true => self.parts.get(&segment).copied().unwrap_or(self.segment_bytes),
            false => 0,
        }
    }

    fn set_space(&mut self, segment: SegmentId, bytes: u64) {
        match bytes > 0 && bytes < self.segment_bytes {
            true => self.parts.insert(segment, bytes),
            false => self.parts.remove(&segment),
        };
    }

    /// Whether the segment of `position`, or a later one, is only partly allocated.
    pub(crate) fn has_part_from(&self, position: Position) -> bool {
        self.parts.range(self.locate(position).0..).next().is_some()
    }

    /// The disk space of all segments together.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.bytes_between(Position(self.first * self.segment_bytes), self.end_position())
    }

    fn end_position(&self) -> Position {
        Position(self.end * self.segment_bytes)
    }

    /// The distance between two positions, not counting the unallocated ends of segments.
    pub(crate) fn bytes_between(&self, from: Position, to: Position) -> u64 {
        let passed = self.locate(from.min(to)).0..self.locate(to).0;
        let holes: u64 = self.parts.range(passed).map(|(_, part)| self.segment_bytes - part).sum();
        to.0.saturating_sub(from.0).saturating_sub(holes)
    }

    /// Where an entry of `bytes` bytes belongs if the journal ends at `append`. That is right
    /// there, or at the start of the next segment.
    pub(crate) fn position_for(&self, append: Position, bytes: u64) -> Position {
        match self.locate(append) {
            (_, 0) => Position(append.0 + SEGMENT_HEADER_BYTES),
            (_, at) if at + bytes <= self.segment_bytes => append,
            _ => self.next_segment_start(append),
        }
    }

    /// Where an entry of `bytes` bytes goes if the journal ends at `append`. `None` if that place
    /// has no disk space yet.
    pub fn place(&self, append: Position, bytes: u64) -> Option<Position> {
        let position = self.position_for(append, bytes);
        self.has_space(position, bytes).then_some(position)
    }

    /// Whether these bytes have disk space, as far as they lie in the segment of `position`.
    pub(crate) fn has_space(&self, position: Position, bytes: u64) -> bool {
        let (segment, at) = self.locate(position);
        (at + bytes).min(self.segment_bytes) <= self.space_of(segment)
    }

    /// How many contiguous bytes after `append` are allocated on disk.
    pub(crate) fn left_behind(&self, append: Position) -> u64 {
        let end = match self.parts.range(self.locate(append).0..).next() {
            Some((segment, part)) => self.base(*segment) + part,
            None => self.end_position().0,
        };
        end.saturating_sub(append.0)
    }

    /// Returns `append` if the next entry, at `position`, lies in another segment, and so leaves
    /// the rest of this one unused.
    pub(crate) fn unused_before(&self, append: Position, position: Position) -> Option<Position> {
        let (segment, at) = self.locate(append);
        (at != 0 && segment != self.locate(position).0).then_some(append)
    }

    /// Begins the next allocation that `demand` wants, and returns its segment and range of bytes.
    /// `None` if nothing is lacking, or another change is under way.
    pub(crate) fn begin_next(
        &mut self,
        append: Position,
        demand: &SpaceDemand,
    ) -> Option<(SegmentId, Range<u64>)> {
        let (current, at) = self.locate(append);
        let wanted = demand.wanted(current, at);
        let is_lacking =
            |nth: &u64| self.space_of(SegmentId(current.0 + nth)) < wanted[*nth as usize];
        // If the current segment is due to be closed, the next one is allocated first. Otherwise
        // the current one could use up the disk space that the next one needs.
        let skipped = u64::from(demand.is_over_limit(at) && self.end == current.0 + 1);
        let nth = (skipped..wanted.len() as u64).chain(0..skipped).find(is_lacking)?;
        let segment = SegmentId(current.0 + nth);
        if demand.takes_whole_segments() {
            return self.begin_up_to(segment, self.segment_bytes);
        }
        let space = self.space_of(segment);
        let step = (wanted[nth as usize] - space).next_multiple_of(SMALL_JOURNAL_STEP_BYTES);
        self.begin_up_to(segment, self.or_whole(space + step.min(SMALL_JOURNAL_STEP_BYTES_MAX)))
    }

    /// Rounds a size up to the whole segment if it is nearly that large. After a restart, a file
    /// that lacks only a few blocks couldn't be told from a whole one.
    fn or_whole(&self, bytes: u64) -> u64 {
        let is_nearly_whole = bytes + SEGMENT_PART_BYTES_MAX > self.segment_bytes;
        if is_nearly_whole { self.segment_bytes } else { bytes }
    }

    /// Chooses the segment and the range of its bytes to allocate on a nearly full disk. That is a
    /// little more of the first segment from `append` on that isn't whole.
    pub(crate) fn begin_part(&mut self, append: Position) -> Option<(SegmentId, Range<u64>)> {
        let part = self.parts.range(self.locate(append).0..).next();
        let segment = part.map_or(SegmentId(self.end), |(segment, _)| *segment);
        let step = SEGMENT_PART_BYTES_MAX.min(self.segment_bytes / 16);
        self.begin_up_to(segment, self.space_of(segment) + step)
    }

    fn begin_up_to(&mut self, segment: SegmentId, bytes: u64) -> Option<(SegmentId, Range<u64>)> {
        if self.resizing.is_some() {
            return None;
        }
        assert!(segment.0 <= self.end, "segments are made in order");
        let bytes = bytes.next_multiple_of(BLOCK_BYTES).min(self.segment_bytes);
        self.resizing = Some(Resize { segment, bytes });
        Some((segment, self.space_of(segment)..bytes))
    }

    /// Begins to release space after `append` that `demand` doesn't want, last segment first.
    /// Returns the change to make on disk. No entry is placed in that space from now on.
    pub(crate) fn begin_shrink(
        &mut self,
        append: Position,
        demand: &SpaceDemand,
    ) -> Option<Resize> {
        if self.resizing.is_some() || demand.takes_whole_segments() {
            return None;
        }
        let (current, at) = self.locate(append);
        let wanted = demand.wanted(current, at);
        let resize = (current.0..self.end).rev().map(SegmentId).find_map(|segment| {
            let bytes = match wanted.get((segment.0 - current.0) as usize) {
                None | Some(0) => 0,
                Some(bytes) => self.or_whole(bytes.next_multiple_of(BLOCK_BYTES)),
            };
            // Allocations are rounded up to `SMALL_JOURNAL_STEP_BYTES`. Tolerate that much excess,
            // or a segment would shrink right after it has grown.
            let is_worth_it =
                bytes == 0 || bytes + SMALL_JOURNAL_STEP_BYTES < self.space_of(segment);
            is_worth_it.then_some(Resize { segment, bytes })
        })?;
        self.note_resized(resize);
        self.resizing = Some(resize);
        Some(resize)
    }

    fn note_resized(&mut self, Resize { segment, bytes }: Resize) {
        self.set_space(segment, bytes);
        self.end = if bytes == 0 { segment.0 } else { self.end.max(segment.0 + 1) };
    }

    /// The requested change of a segment's space is done.
    pub fn created(&mut self, segment: SegmentId) {
        let resize = self.end_resize(segment);
        self.note_resized(resize);
    }

    /// The requested segment could not be made.
    pub(crate) fn create_failed(&mut self, segment: SegmentId) {
        self.end_resize(segment);
    }

    fn end_resize(&mut self, segment: SegmentId) -> Resize {
        let resize = self.resizing.take().expect("one was being made");
        assert!(segment == resize.segment, "segments are made one by one");
        resize
    }

    /// Whether a segment is being made, or its space is being changed.
    pub(crate) fn is_creating(&self) -> bool {
        self.resizing.is_some()
    }

    /// Forgets all segments and returns them. The next one will be `first`.
    pub fn restart(&mut self, first: SegmentId) -> Vec<SegmentId> {
        assert!(self.resizing.is_none(), "what is being made would come too late");
        let removed = (self.first..self.end).map(SegmentId).collect();
        *self = Segments::new(self.segment_bytes, first, first);
        removed
    }

    /// Forgets the segments that end at or before `position`, and returns them. A segment stays
    /// while its space is being changed.
    pub fn trim(&mut self, position: Position) -> Vec<SegmentId> {
        let changing = self.resizing.map_or(u64::MAX, |resize| resize.segment.0);
        let keep = (position.0 / self.segment_bytes).min(self.end.saturating_sub(1)).min(changing);
        let removed = (self.first..keep).map(SegmentId).collect();
        self.first = self.first.max(keep);
        self.parts.retain(|segment, _| segment.0 >= keep);
        removed
    }

    /// The segment that holds a position, and the byte in it.
    pub fn locate(&self, position: Position) -> (SegmentId, u64) {
        (SegmentId(position.0 / self.segment_bytes), position.0 % self.segment_bytes)
    }

    /// Where the next entry begins if it directly follows one that ends at `end`. If `end` is the
    /// end of a segment, that is after the next segment's header.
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
    use crate::journal::sizes::JournalSizes;

    const BYTES: u64 = 1 << 20;
    const LARGE: u64 = 128 << 20;

    fn small(segment_bytes: u64) -> SpaceDemand {
        SpaceDemand::new(segment_bytes, Some(0))
    }

    #[test]
    fn a_segment_of_which_there_is_a_part_takes_what_fits_into_that() {
        let mut segments = Segments::new(BYTES, SegmentId(0), SegmentId(1));
        let full = Position(BYTES);
        let busy = SpaceDemand::new(BYTES, None);
        assert_eq!((segments.place(full, 4096), segments.left_behind(full)), (None, 0));
        let first = Position(BYTES + SEGMENT_HEADER_BYTES);
        assert_eq!(segments.begin_part(full), Some((SegmentId(1), 0..BYTES / 16)));
        assert_eq!(segments.begin_part(full), None, "one at a time");
        segments.created(SegmentId(1));
        assert_eq!(segments.place(full, 4096), Some(first));
        assert_eq!(segments.place(full, BYTES / 16), None);
        assert_eq!(segments.left_behind(full), BYTES / 16);
        // A second part of the segment's disk space is requested. The first attempt fails, and the
        // next one succeeds.
        assert_eq!(segments.begin_part(full), Some((SegmentId(1), BYTES / 16..BYTES / 8)));
        segments.create_failed(SegmentId(1));
        assert_eq!(segments.left_behind(full), BYTES / 16);
        segments.begin_part(full);
        segments.created(SegmentId(1));
        assert_eq!(segments.place(full, BYTES / 16), Some(first));
        // The rest of this segment comes before the next one.
        assert_eq!(segments.begin_next(full, &busy), Some((SegmentId(1), BYTES / 8..BYTES)));
        segments.created(SegmentId(1));
        assert_eq!(segments.left_behind(full), BYTES);
        assert_eq!(segments.begin_next(full, &busy), Some((SegmentId(2), 0..BYTES)));
    }

    /// Grows or shrinks the segments as `demand` wants for a journal that ends at `mib` MiB.
    /// Returns the allocated MiB of each segment.
    fn space_at(segments: &mut Segments, demand: &SpaceDemand, mib: u64) -> Vec<u64> {
        let append = Position(mib << 20);
        while let Some(resize) = segments.begin_shrink(append, demand) {
            segments.created(resize.segment);
        }
        while let Some((segment, _)) = segments.begin_next(append, demand) {
            segments.created(segment);
        }
        (segments.first..segments.end).map(|id| segments.space_of(SegmentId(id)) >> 20).collect()
    }

    #[test]
    fn a_small_journal_grows_with_its_entries_until_it_has_whole_segments_ahead() {
        let mut segments = Segments::new(LARGE, SegmentId(0), SegmentId(0));
        let space = [0, 1, 20, 58, 59, 128].map(|mib| {
            let demand = SpaceDemand::new(LARGE, Some(mib << 20));
            space_at(&mut segments, &demand, mib).iter().sum::<u64>()
        });
        assert_eq!(space, [10, 15, 50, 125, 384, 512]);
    }

    #[test]
    fn on_a_small_disk_a_journal_gives_up_whole_segments_and_prepares_to_close_early() {
        let mut segments = Segments::new(LARGE, SegmentId(0), SegmentId(3));
        let mut demand = SpaceDemand::new(LARGE, None);
        demand.sizes = JournalSizes::of_share(160 << 20, LARGE);
        assert_eq!(space_at(&mut segments, &demand, 10), [30]);
        assert_eq!(space_at(&mut segments, &demand, 40), [50, 20]);
        assert_eq!(space_at(&mut segments, &demand, 128 + 5), [50, 25]);
        assert_eq!(segments.bytes_between(Position(0), Position(133 << 20)), 55 << 20);
        // A new leader truncates the journal within the closed segment, and appends there again.
        assert_eq!(segments.place(Position(45 << 20), 6 << 20), None);
        assert_eq!(space_at(&mut segments, &demand, 45), [55, 25]);
    }

    #[test]
    fn space_that_is_being_given_up_takes_no_entry() {
        let mut segments = Segments::new(LARGE, SegmentId(0), SegmentId(1));
        let resize = segments.begin_shrink(Position(BYTES), &small(LARGE));
        assert_eq!(resize, Some(Resize { segment: SegmentId(0), bytes: 10 << 20 }));
        assert_eq!(segments.place(Position(BYTES), 10 << 20), None);
    }

    #[test]
    fn a_large_entry_asks_for_its_space_once() {
        let mut segments = Segments::new(LARGE, SegmentId(0), SegmentId(0));
        let mut demand = small(LARGE);
        let needed = Resize { segment: SegmentId(0), bytes: 21 << 20 };
        assert!(demand.note_waiting(needed));
        assert!(!demand.note_waiting(needed), "or a full disk would get no rest");
        assert_eq!(space_at(&mut segments, &demand, 0), [25]);
    }

    #[test]
    fn a_new_part_lies_behind_header_and_entries_whatever_the_file_system_reports() {
        for (reported, used, from) in [(0, 0, 4096), (8192, BYTES, BYTES), (9216, 4096, 8192)] {
            let parts = BTreeMap::from([(SegmentId(0), reported), (SegmentId(1), BYTES)]);
            let ends = [Position(used), Position(LARGE + 8192)];
            let mut found =
                Segments::new(LARGE, SegmentId(0), SegmentId(2)).with_parts(&parts, &ends);
            assert_eq!(found.begin_next(Position(0), &small(LARGE)).unwrap().1.start, from);
        }
    }
}
