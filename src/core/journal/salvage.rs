//! Reads around the blocks that a disk can't read, so that a start treats them like other damage.
//!
//! An unreadable block in unused space is only logged, since the next write heals it. An unreadable
//! segment header is written again.

use std::collections::BTreeSet;

use crate::journal::source::SegmentSource;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// With more unreadable disk blocks than this in one journal, the disk has failed as a whole.
const UNREADABLE_BLOCKS_MAX: usize = 1024;

/// Reads the segments of one journal, and returns zeros for disk blocks that can't be read. Each
/// read must cover whole disk blocks.
pub struct Salvage<'a> {
    source: &'a mut dyn SegmentSource,
    segment_bytes: u64,
    /// The journal positions of the disk blocks that couldn't be read. None is tried again, since a
    /// disk may take seconds for each attempt.
    pub unreadable: BTreeSet<Position>,
}

impl Salvage<'_> {
    /// Wraps a source of segments, so that its unreadable blocks read as zeros.
    pub fn new(source: &mut dyn SegmentSource, segment_bytes: u64) -> Salvage<'_> {
        Salvage { source, segment_bytes, unreadable: BTreeSet::new() }
    }

    /// Whether a read of any of these bytes has failed.
    pub(crate) fn has_failed(&self, from: Position, bytes: usize) -> bool {
        self.unreadable.range(from..Position(from.0 + bytes as u64)).next().is_some()
    }
}

impl SegmentSource for Salvage<'_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let base = segment.0 * self.segment_bytes;
        if !self.has_failed(Position(base + at), into.len())
            && self.source.read(group, segment, at, into).is_ok()
        {
            return Ok(());
        }
        let places = (at..).step_by(ENTRY_ALIGN_BYTES);
        for (at, block) in places.zip(into.chunks_mut(ENTRY_ALIGN_BYTES)) {
            let position = Position(base + at);
            if !self.unreadable.contains(&position) {
                if at == 0 || self.unreadable.len() == UNREADABLE_BLOCKS_MAX {
                    // A read error isn't replaced by zeros in a segment's header, or once too many
                    // disk blocks have failed. With a header of zeros, the file would look as if it
                    // was never written.
                    self.source.read(group, segment, at, block)?;
                    continue;
                }
                if self.source.read_block(group, segment, at, block)? {
                    continue;
                }
                self.unreadable.insert(position);
            }
            block.fill(0);
        }
        Ok(())
    }

    fn window_bytes(&self) -> u64 {
        self.source.window_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::source::NothingWritten;

    #[test]
    fn a_failure_that_is_no_bad_sector_never_reads_as_zeros() {
        let source = &mut NothingWritten;
        let mut salvage = Salvage::new(source, 1 << 20);
        assert!(salvage.read(RaftGroupId(0), SegmentId(0), 8192, &mut [0; 8192]).is_err());
        assert!(salvage.unreadable.is_empty());
    }
}
