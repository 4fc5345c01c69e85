//! Requests disk space for a journal, gives it back, and closes segments before they are full.

use std::ops::Range;

use crate::journal::demand::SpaceDemand;
use crate::journal::segments::{Resize, Segments};
use crate::journal::sizes::JournalSizes;
use crate::journal::{Blocked, Journal, JournalOutput};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, SEGMENTS_AHEAD, SMALL_JOURNAL_AHEAD_BYTES};
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::Position;

/// The initial `SpaceDemand` of a journal that is opened with these segments, and ends at `append`.
pub(super) fn first_demand(segments: &Segments, append: Position) -> SpaceDemand {
    let is_partial = segments.has_part_from(append);
    let small_bytes = match segments.locate(append).0 {
        SegmentId(0) if is_partial || segments.disk_bytes() == 0 => Some(append.0),
        _ => is_partial.then_some(0),
    };
    SpaceDemand::new(segments.segment_bytes(), small_bytes)
}

impl Journal {
    /// How much disk space the journal may take.
    pub(crate) fn sizes(&self) -> JournalSizes {
        self.demand.sizes
    }

    /// Changes how much disk space the journal may take.
    pub(crate) fn set_sizes(&mut self, sizes: JournalSizes) {
        self.demand.sizes = sizes;
    }

    /// Makes an idle journal preallocate as little as a new one. The amount grows again as the
    /// journal is written.
    pub(crate) fn rest(&mut self) {
        self.demand.rest();
    }

    /// A running count of the bytes appended to the journal. Only its differences have a meaning.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.demand.written
    }

    /// The disk space of the journal's segments.
    pub fn disk_bytes(&self) -> u64 {
        self.segments.disk_bytes()
    }

    /// The distance between two positions, not counting the unallocated ends of segments.
    pub(crate) fn bytes_between(&self, from: Position, to: Position) -> u64 {
        self.segments.bytes_between(from, to)
    }

    /// Whether the journal gets its space segment by segment, and not in parts.
    pub(crate) fn takes_whole_segments(&self) -> bool {
        self.demand.takes_whole_segments()
    }

    /// Where an entry of `bytes` bytes would go now, if that place has disk space.
    pub fn due(&self, bytes: usize) -> Option<Position> {
        let position = self.segments.place(self.free_from(), bytes as u64)?;
        // If the entry goes into the next segment, a block of zeros is written after the last entry
        // of the current one. That block needs disk space, too.
        let unused = self.segments.unused_before(self.append, position);
        let may_clear = |unused| self.segments.has_space(unused, ENTRY_ALIGN_BYTES as u64);
        unused.is_none_or(may_clear).then_some(position)
    }

    /// Checks whether an entry of `bytes` bytes can be appended now. If it can't because a segment
    /// has only a part of its disk space, more space is requested.
    ///
    /// # Errors
    /// The reason why the entry has to wait.
    pub fn make_room(&mut self, bytes: usize) -> Result<(), Blocked> {
        let room = self.room(bytes);
        if room == Err(Blocked::NoSegment) {
            let position = self.segments.position_for(self.free_from(), bytes as u64);
            let (segment, at) = self.locate(position);
            if self.demand.note_waiting(Resize { segment, bytes: at + bytes as u64 }) {
                self.prepare_segments();
            }
        }
        room
    }

    fn free_from(&self) -> Position {
        self.append.max(self.closed)
    }

    /// How many bytes are preallocated after the last entry.
    pub(crate) fn space_left(&self) -> u64 {
        self.segments.left_behind(self.free_from())
    }

    /// Whether more of the current segment is used than the journal's sizes allow.
    pub(crate) fn is_due_to_close(&self) -> bool {
        self.demand.is_over_limit(self.locate(self.append).1)
    }

    /// Requests the next segment, since the current one may be closed at any moment.
    pub(crate) fn prepare_to_close(&mut self) {
        let current = self.locate(self.append).0;
        if self.demand.closing.replace(current) != Some(current) {
            self.prepare_segments();
        }
    }

    /// Whether the journal would still have its usual preallocated space if the current segment
    /// were closed.
    pub(crate) fn is_ready_to_close(&self) -> bool {
        let left = self.segments.left_behind(self.end_of_used_segments());
        match self.takes_whole_segments() {
            true => left >= SEGMENTS_AHEAD * self.segment_bytes(),
            false => left >= SMALL_JOURNAL_AHEAD_BYTES.min(self.segment_bytes()),
        }
    }

    fn end_of_used_segments(&self) -> Position {
        Position(self.append.0.next_multiple_of(self.segment_bytes()))
    }

    /// Puts the next entry into the next segment, so that this one can be removed.
    pub(crate) fn close_segment(&mut self) {
        self.closed = self.end_of_used_segments();
    }

    /// Requests the space that will soon be needed.
    pub fn prepare_segments(&mut self) {
        if let Some((segment, bytes)) = self.segments.begin_next(self.append, &self.demand) {
            self.request_space(segment, bytes);
        }
    }

    /// Requests a small part of the next segment, or more of the last one. This is for a disk
    /// without space for a whole segment, when the journal can't continue otherwise.
    pub(crate) fn prepare_part(&mut self) {
        if let Some((segment, bytes)) = self.segments.begin_part(self.free_from()) {
            self.request_space(segment, bytes);
        }
    }

    fn request_space(&mut self, segment: SegmentId, bytes: Range<u64>) {
        let header = self.segment_header(segment);
        self.outputs.push_back(match bytes == (0..self.segment_bytes()) {
            true => JournalOutput::CreateSegment { segment, header },
            false => JournalOutput::GrowSegment { segment, bytes, header },
        });
    }

    /// Gives back the space of one segment after the last entry, if the journal has more than it
    /// wants.
    pub(crate) fn shrink(&mut self) {
        // Writes of truncated entries may still be on their way to that space. And until the vote
        // file records the truncation, recovery would expect to find those entries.
        let is_cut_done = self.after_cut.is_none_or(|first| self.flush.all_done_before(first));
        if !is_cut_done || self.writes_held || self.closed > self.append {
            return;
        }
        if let Some(Resize { segment, bytes }) =
            self.segments.begin_shrink(self.append, &self.demand)
        {
            self.outputs.push_back(JournalOutput::ShrinkSegment { segment, bytes });
        }
    }

    /// Whether a change of a segment's space was requested and isn't answered yet.
    pub(crate) fn is_making_segment(&self) -> bool {
        self.segments.is_creating()
    }

    /// A requested change of a segment's space is done.
    pub fn on_segment_created(&mut self, segment: SegmentId) {
        self.segments.created(segment);
        self.prepare_segments();
    }

    /// A segment could not be made. `prepare_segments` requests it again.
    pub(crate) fn on_segment_failed(&mut self, segment: SegmentId) {
        self.segments.create_failed(segment);
    }
}
