//! The sizes of a node's *ring*: all its segments, including the recycled ones.

use hutong_core::journal::sizes::JournalSizes;
use hutong_protocol::limits::SMALL_JOURNAL_STEP_BYTES;

/// The sizes that bound how many segments a node keeps, including the recycled ones.
#[derive(Clone, Copy)]
pub struct Ring {
    pub segment_bytes: u64,
    /// How much the journals keep together, besides the segments that each one needs to go on.
    pub journal_bytes: u64,
    /// The space that the data directory had or could get at the start.
    pub disk_bytes: u64,
}

impl Ring {
    /// The sizes of each journal, if the node has this many.
    pub(crate) fn sizes(self, journals: usize) -> JournalSizes {
        JournalSizes::of_share(self.disk_bytes / journals.max(1) as u64, self.segment_bytes)
    }

    /// The most of a segment that is used before its journal goes on in the next one.
    pub(crate) fn used_segment_bytes(self, journals: usize) -> u64 {
        // A segment is closed a little behind its limit.
        (self.sizes(journals).segment_limit + SMALL_JOURNAL_STEP_BYTES).min(self.segment_bytes)
    }
}
