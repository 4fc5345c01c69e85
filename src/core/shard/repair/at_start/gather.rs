//! Collects from several nodes the entries that lay in a damaged range of a journal, if no single
//! node has them all.
//!
//! Only the intact entry after the range proves that they are the right ones. So they stay in
//! memory until they lead up to that entry.

use super::{Believed, DamageAtStart, OtherNode, believed};
use crate::journal::format::Entry;
use crate::journal::source::SegmentSource;
use crate::shard::peers::wire::repair::NotHeld;
use hutong_protocol::model::position::Position;

/// A sequence of consecutive entries, each with its position.
pub(super) type EntrySequence = Vec<(Position, Vec<u8>)>;

/// The longest sequence of entries from the beginning of a damaged range that other nodes have
/// given so far.
#[derive(Debug, Default)]
pub struct Gathered {
    /// The intact entry that the gathered entries follow.
    behind: Option<Believed>,
    row: EntrySequence,
    has_grown: bool,
}

impl DamageAtStart {
    /// Whether a node has given more of the damaged entries since the last call, so that all nodes
    /// are worth asking again.
    pub fn has_got_further(&mut self) -> bool {
        std::mem::take(&mut self.gathered.has_grown)
    }

    /// Fetches the original entries of the damaged range: those that chain from the last believed
    /// entry to an intact entry on this disk.
    pub(super) fn what_lay_here(
        &mut self,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
    ) -> Result<Result<EntrySequence, NotHeld>, String> {
        let behind = Some(*self.last());
        if self.gathered.behind != behind {
            self.gathered = Gathered { behind, ..Gathered::default() };
        }
        // The entries gathered from other nodes so far may come from a journal that has diverged
        // from this one. So the node that is asked now first gets the chance to fill the damaged
        // range alone.
        let mut row = EntrySequence::new();
        let known = self.gathered.row.len();
        let mut found = self.extend(*self.last(), &mut row, source, other)?;
        if found.is_err() && row.len() < known {
            row = self.gathered.row.clone();
            found = self.extend(*self.last(), &mut row, source, other)?.or(found);
        }
        if found.is_err() && row.len() > known {
            self.gathered = Gathered { behind, row: std::mem::take(&mut row), has_grown: true };
        }
        Ok(found.map(|()| row))
    }

    /// Appends to `row` the entries that another node has after it. The inner result is `Ok` if the
    /// row then leads up to an intact entry here. The row begins after `start`.
    pub(super) fn extend(
        &self,
        start: Believed,
        row: &mut EntrySequence,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
    ) -> Result<Result<(), NotHeld>, String> {
        let last =
            row.last().map(|(position, bytes)| believed(&Entry::of_buffer(bytes, *position)));
        let mut last = last.unwrap_or(start);
        loop {
            let bytes = match other.held(self.place_behind(&last))? {
                Ok(bytes) => bytes,
                Err(why) if row.is_empty() => return Ok(Err(why)),
                Err(_) => return Ok(Err(NotHeld::Nothing)),
            };
            let position = self.position_of(&last, &bytes)?;
            last = believed(&Entry::of_buffer(&bytes, position));
            if self.later.is_none_or(|later| last.end > later.position)
                || !self.has_segment(position)
            {
                // The fetched entries have passed this journal's first intact entry after the
                // damage, and their checksums didn't lead to it. So they aren't copies of the
                // damaged entries.
                row.clear();
                return Ok(Err(NotHeld::Nothing));
            }
            row.push((position, bytes));
            if self.goes_on(&last, source) {
                return Ok(Ok(()));
            }
        }
    }
}
