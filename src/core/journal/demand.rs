//! Decides how much disk space a journal preallocates after its last entry.
//!
//! | journal | preallocates |
//! |---|---|
//! | *small*: it is new, or was idle | a little, plus as much as it has written since |
//! | any other, on a small disk | the most that its sizes allow |
//! | any other, on a large disk | whole segments: the one in use, and two more |
//!
//! A segment may be closed before it is full. Space that would lie after that point is allocated in
//! the next segment instead.

use crate::journal::segments::Resize;
use crate::journal::sizes::JournalSizes;
use hutong_protocol::limits::{SEGMENT_PART_BYTES_MAX, SEGMENTS_AHEAD, SMALL_JOURNAL_AHEAD_BYTES};
use hutong_protocol::model::ids::SegmentId;

/// The bytes that each segment should have, beginning with the one in use.
type SegmentSizes = [u64; 1 + SEGMENTS_AHEAD as usize];

/// The facts that decide how much space a journal wants.
#[derive(Clone, Debug)]
pub(crate) struct SpaceDemand {
    segment_bytes: u64,
    pub sizes: JournalSizes,
    /// A running count of the bytes appended to the journal. Only its differences have a meaning.
    pub written: u64,
    /// The value of `written` when the journal was created, or was last found idle. `None` if the
    /// journal already had whole segments when it was opened.
    small_since: Option<u64>,
    /// The segment size that the latest blocked entry needs. Within one segment it only grows.
    waiting: Option<Resize>,
    /// A segment that may be closed at any moment, so that the next one must already exist.
    pub closing: Option<SegmentId>,
}

impl SpaceDemand {
    /// The demand of a journal on a large disk. `small_bytes` is set if the journal counts as
    /// small, and says how much it has written so far.
    pub fn new(segment_bytes: u64, small_bytes: Option<u64>) -> SpaceDemand {
        SpaceDemand {
            segment_bytes,
            sizes: JournalSizes::ample(segment_bytes),
            written: small_bytes.unwrap_or(0),
            small_since: small_bytes.map(|_| 0),
            waiting: None,
            closing: None,
        }
    }

    /// Treats the idle journal as a new one, so that it preallocates only a little.
    pub fn rest(&mut self) {
        self.small_since = Some(self.written);
        self.waiting = None;
    }

    /// Notes that an entry waits until a segment has this much space. Returns whether more space
    /// must be requested for it. A journal with whole segments has asked for enough already.
    pub fn note_waiting(&mut self, needed: Resize) -> bool {
        let is_covered =
            |known: Resize| known.segment == needed.segment && known.bytes >= needed.bytes;
        let is_new = !self.takes_whole_segments() && !self.waiting.is_some_and(is_covered);
        if is_new {
            self.waiting = Some(needed);
        }
        is_new
    }

    /// How many bytes to preallocate after the last entry. `None` stands for whole segments.
    fn ahead(&self) -> Option<u64> {
        let small_bytes = self.small_since.map(|since| self.written - since);
        let Some(most) = self.sizes.ahead_max else {
            let half = self
                .segment_bytes
                .checked_sub(SMALL_JOURNAL_AHEAD_BYTES + SEGMENT_PART_BYTES_MAX)?
                / 2;
            return small_bytes
                .filter(|bytes| *bytes <= half)
                .map(|bytes| SMALL_JOURNAL_AHEAD_BYTES + bytes);
        };
        Some(small_bytes.map_or(most, |bytes| most.min(SMALL_JOURNAL_AHEAD_BYTES + bytes)))
    }

    /// Whether the journal gets its space segment by segment, and not in parts.
    pub fn takes_whole_segments(&self) -> bool {
        self.ahead().is_none()
    }

    /// Whether a segment of which `used` bytes are used should be closed.
    pub fn is_over_limit(&self, used: u64) -> bool {
        used > self.sizes.segment_limit
    }

    /// The space that the segments should have, if `used` bytes of the `current` one are used.
    pub fn wanted(&self, current: SegmentId, used: u64) -> SegmentSizes {
        let Some(ahead) = self.ahead() else { return [self.segment_bytes; _] };
        // Each segment has `SMALL_JOURNAL_AHEAD_BYTES` after the entries that are expected in it,
        // since that is the reserve for a full disk.
        let limit = self
            .sizes
            .segment_limit
            .min(self.segment_bytes.saturating_sub(SMALL_JOURNAL_AHEAD_BYTES));
        let expected = used + ahead - SMALL_JOURNAL_AHEAD_BYTES;
        let here = expected.min(limit.max(used));
        let mut wanted = SegmentSizes::default();
        wanted[0] = here + SMALL_JOURNAL_AHEAD_BYTES;
        if expected > limit || self.closing == Some(current) {
            wanted[1] = expected - here + SMALL_JOURNAL_AHEAD_BYTES;
        }
        if let Some(Resize { segment, bytes }) = self.waiting
            && let Some(nth @ (0 | 1)) = segment.0.checked_sub(current.0)
        {
            wanted[nth as usize] = wanted[nth as usize].max(bytes).max(SMALL_JOURNAL_AHEAD_BYTES);
        }
        wanted.map(|bytes| bytes.min(self.segment_bytes))
    }
}
