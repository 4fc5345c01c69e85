//! Resolves a *doubt*: damage in a journal's last entries, where no later entry proves that they
//! were ever completely on disk.
//!
//! Those entries may have been acknowledged, so the group stays closed as for any other damage. But
//! it is possible that no other node has them. So they are truncated once all other voters have
//! said that they have no intact copy. Nothing is written before the doubt is resolved, so a
//! restart finds the same doubt again.

use std::collections::BTreeSet;

use super::{DamageAtStart, OtherNode, Repaired, RepairedFile, Write, believed, layout};
use crate::journal::format::Entry;
use crate::journal::source::SegmentSource;
use crate::journal::tail::DamagedTail;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, JOURNAL_ENTRIES_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{Position, Term};

/// Damage in the last entries of a journal, and what the other voters have said about it.
#[derive(Debug)]
pub struct Doubt {
    pub tail: DamagedTail,
    /// The other voters that may still have a copy.
    pub unheard: BTreeSet<NodeId>,
    /// Whether the other voters can elect a leader without this node.
    others_are_majority: bool,
    /// The best candidate to replace the damaged entry: of the entries that other nodes have sent
    /// without proof that they are the right one, the one with the latest term.
    offered: Option<OfferedEntry>,
}

/// An entry of another node that may be the damaged one. The order is by term first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OfferedEntry {
    term: Term,
    position: Position,
    bytes: Vec<u8>,
}

impl Doubt {
    /// The state of a damaged journal tail before any other voter was asked. `None` if this node is
    /// the only voter, and has nobody to wait for.
    pub(crate) fn new(tail: DamagedTail, unheard: BTreeSet<NodeId>) -> Option<Doubt> {
        let others_are_majority = unheard.len() > 1;
        (!unheard.is_empty()).then_some(Doubt { tail, unheard, others_are_majority, offered: None })
    }
}

impl DamageAtStart {
    /// Asks one more node for the damaged last entries, and truncates them once no voter is left
    /// that may have a copy.
    pub(super) fn settle(
        &mut self,
        doubt: &mut Doubt,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
        write: &mut Write<'_>,
    ) -> Result<Repaired, String> {
        // A busy node answers a request for an entry as if it had none. The request for its
        // journal's start fails or waits instead, so a busy node isn't taken for one without a
        // copy.
        let start = other.journal_start(self.group);
        let written = self.take_known(doubt, source, other, write)?;
        if written > 0 {
            return Ok(Repaired::Entries(written));
        }
        let led = self.take_led(source, other, write)?;
        if led != Repaired::Nothing {
            return Ok(led);
        }
        // A voter that has trimmed the damaged place by now has the records elsewhere, so it
        // doesn't count as having no copy. Once the other voters have a leader, that one gives a
        // snapshot.
        let has_trimmed = start?.max(other.journal_start(self.group)?) > self.position();
        if !has_trimmed || !doubt.others_are_majority {
            doubt.unheard.remove(&other.node());
        }
        if !doubt.unheard.is_empty() {
            return Ok(Repaired::Nothing);
        }
        if let Some(OfferedEntry { position, bytes, .. }) = &doubt.offered {
            self.put(self.last().end, *position, bytes, write)?;
            return Ok(Repaired::Entries(1));
        }
        self.note_cut(None, write)?;
        // Zeros in its first block make the damaged entry look like one that was never written.
        let (segment, byte) = layout(self.segment_bytes).locate(doubt.tail.position);
        write(RepairedFile::Segment(segment), byte, &[0; ENTRY_ALIGN_BYTES])?;
        Ok(Repaired::Truncated)
    }

    /// Fetches entries from another node to replace a journal's damaged last entries, and writes
    /// those that are safe: one whose checksum the damaged entry names, and those of a term that
    /// isn't older than this node's. A running follower would take the latter from their leader,
    /// too. Returns how many were written.
    fn take_known(
        &mut self,
        doubt: &mut Doubt,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
        write: &mut Write<'_>,
    ) -> Result<u64, String> {
        let mut written = 0;
        while written < JOURNAL_ENTRIES_IN_FLIGHT_MAX as u64
            && let Ok(bytes) = other.held(self.place_behind(self.last()))?
        {
            let position = self.position_of(self.last(), &bytes)?;
            let next = believed(&Entry::of_buffer(&bytes, position));
            if !self.has_segment(position) {
                break;
            }
            if next.term < self.term && Some(next.crc) != doubt.tail.crc {
                let offered = OfferedEntry { term: next.term, position, bytes };
                doubt.offered = doubt.offered.take().max(Some(offered));
                break;
            }
            self.append(position, &bytes, write)?;
            written += 1;
            if self.goes_on(&next, source) {
                break;
            }
        }
        Ok(written)
    }
}
