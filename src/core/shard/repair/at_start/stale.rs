//! Replaces stale entries at a start without the help of a leader. The group may have no leader
//! until this node is open.
//!
//! An entry is *stale* if it was cut off, and the disk has lost the write that replaced it. It
//! continues the chain of checksums, so it is believed, and the chain only breaks behind it. If the
//! entries of another node branch off before it and lead up to an intact entry here, then they are
//! what this node had last.

use super::gather::Row;
use super::{DamageAtStart, OtherNode, Repaired, Write};
use crate::journal::format::Entry;
use crate::journal::source::SegmentSource;
use crate::shard::peers::repair_wire::NotHeld;

impl DamageAtStart {
    /// Writes another node's entries over the last believed ones, if these are proven to be stale.
    pub(super) fn replace_stale(
        &mut self,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
        write: &mut Write<'_>,
    ) -> Result<Repaired, String> {
        let stale_term = self.last().term;
        if self.later.is_none_or(|later| later.term <= stale_term) {
            return Ok(Repaired::Nothing);
        }
        let shared = self.count_shared(other)?;
        if shared == 0 || shared == self.believed.len() {
            return Ok(Repaired::Nothing);
        }
        let mut row = Row::new();
        let leads_up = self.extend(self.believed[shared - 1], &mut row, source, other)?.is_ok();
        // With an earlier term, the other node's entries may be the ones that were cut off.
        let term = row.last().map(|(position, bytes)| Entry::of_page(bytes, *position).header.term);
        if !leads_up || term <= Some(stale_term) {
            return Ok(Repaired::Nothing);
        }
        self.believed.truncate(shared);
        self.put_row(&row, write)
    }

    /// How many of the believed entries have a successor on another node, or had one that is
    /// trimmed there.
    fn count_shared(&self, other: &mut dyn OtherNode) -> Result<usize, String> {
        let mut among = 0..self.believed.len();
        while !among.is_empty() {
            let middle = among.start + among.len() / 2;
            match other.held(self.place_behind(&self.believed[middle]))? {
                Ok(_) | Err(NotHeld::Trimmed) => among.start = middle + 1,
                Err(NotHeld::Nothing) => among.end = middle,
            }
        }
        Ok(among.start)
    }
}
