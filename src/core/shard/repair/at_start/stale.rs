//! Replaces stale entries at a start without the help of a leader. The group may have no leader
//! until this node is open.
//!
//! An entry is *stale* if it was truncated, and the disk has lost the write that replaced it. It
//! continues the checksum chain, so recovery accepts it, and the chain only breaks after it.
//! Another node's entries may branch off before the stale entry, and chain up to an entry here that
//! was never truncated. Then those are the entries that this node had last.

use super::gather::EntrySequence;
use super::{Believed, DamageAtStart, OtherNode, Repaired, Write, believed, held};
use crate::journal::format::Entry;
use crate::journal::source::SegmentSource;
use crate::shard::peers::wire::repair::NotHeld;

impl DamageAtStart {
    /// Writes another node's entries over the last ones that recovery has accepted, if these are
    /// proven to be stale.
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
        let mut row = EntrySequence::new();
        let leads_up = self.extend(self.believed[shared - 1], &mut row, source, other)?.is_ok();
        // If their term isn't later, the other node's entries may be the ones that were truncated.
        let last =
            row.last().map(|(position, bytes)| believed(&Entry::of_buffer(bytes, *position)));
        let last = last.filter(|last| leads_up && last.term > stale_term);
        if !last.is_some_and(|last| self.reaches_term_of_last_cut(last, source)) {
            return Ok(Repaired::Nothing);
        }
        self.believed.truncate(shared);
        self.put_row(&row, write)
    }

    /// Whether the chain on this disk leads from `last` to an entry that can't have been truncated,
    /// because its term is at least that of the last truncation. A later term than the stale
    /// entry's isn't enough, since a leader may also replace entries with older ones. And the vote
    /// file only has the position of the last truncation.
    fn reaches_term_of_last_cut(&self, mut last: Believed, source: &mut dyn SegmentSource) -> bool {
        while self.vote_file.truncation.is_some_and(|cut| last.term < cut.term) {
            match held(source, self.segment_bytes, self.place_behind(&last)) {
                Some((position, bytes)) => last = believed(&Entry::of_buffer(&bytes, position)),
                None => return false,
            }
        }
        true
    }

    /// How many of the entries that recovery has accepted have a successor on another node, or had
    /// one that is trimmed there. It is a binary search.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::recovery::{Chain, JournalFiles, Later, RecoverError, Truncation, recover};
    use crate::journal::tests::rig::{Disk, GROUP, JournalRig, NODE, START};
    use crate::replica::vote::VoteFile;
    use crate::shard::peers::wire::repair::JournalPlace;
    use crate::shard::repair::at_start::RepairedFile;
    use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
    use hutong_protocol::model::position::{Position, Term};

    const SEGMENT_BYTES: u64 = 64 << 10;

    /// A journal with entries of these terms. Entry n fills disk block n.
    fn journal(terms: &[u64]) -> Disk {
        let mut rig = JournalRig::with_segments_of(SEGMENT_BYTES);
        for term in terms {
            rig.term = Term(*term);
            rig.append_flushed(100);
        }
        rig.disk
    }

    /// The disk after it has lost the writes that replaced these entries of an older journal.
    fn with_lost_writes(mut disk: Disk, older: &Disk, indexes: &[u64]) -> Disk {
        for index in indexes {
            disk.write(SegmentId(0), index * 4096, &older.files[&0][index]);
        }
        disk
    }

    /// A node that hasn't opened the group, and so doesn't know what is committed.
    struct UnopenedMember(Disk);

    impl OtherNode for UnopenedMember {
        fn node(&self) -> NodeId {
            NodeId(1)
        }

        fn journal_start(&mut self, _: RaftGroupId) -> Result<Position, String> {
            Ok(START)
        }

        fn led(&mut self, _: JournalPlace, _: Term) -> Result<Option<Vec<u8>>, String> {
            Ok(None)
        }

        fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>, String> {
            let found = held(&mut self.0, SEGMENT_BYTES, place);
            Ok(found.map(|(_, bytes)| bytes).ok_or(NotHeld::Nothing))
        }
    }

    /// Examines a damaged journal whose last truncation was at entry 6, in term 5.
    fn examine(disk: &mut Disk) -> DamageAtStart {
        let mut vote_file = VoteFile::default();
        vote_file.truncation = Some(Truncation { position: Position(6 * 4096), term: Term(5) });
        let group = GROUP;
        let segment_bytes = SEGMENT_BYTES;
        let segments = disk.segments();
        let VoteFile { truncation, flushed, .. } = vote_file;
        let files = JournalFiles {
            group,
            node: NODE,
            segment_bytes,
            segments: &segments,
            truncation,
            flushed,
        };
        let mut intact = vec![Believed { end: START, term: Term(0), crc: 0 }];
        let visit = |entry: &Entry<'_>| intact.push(believed(entry));
        let Err(RecoverError::Damaged { later, later_index, later_term, .. }) =
            recover(&files, START, Some(Chain::default()), disk, visit)
        else {
            panic!("the journal isn't damaged");
        };
        DamageAtStart {
            group,
            segments,
            segment_bytes,
            believed: intact,
            later: Some(Later { position: later, index: later_index, term: later_term }),
            doubt: None,
            term: Term(5),
            vote_file,
            gathered: Default::default(),
        }
    }

    /// Repairs a journal from another one. The node crashes after this many writes.
    fn repair(disk: &mut Disk, other: &Disk, mut writes: u32) -> Result<Repaired, String> {
        let mut source = disk.clone();
        examine(disk).repair(
            &mut source,
            &mut UnopenedMember(other.clone()),
            &mut |target, at, bytes| {
                assert_eq!(target, RepairedFile::Segment(SegmentId(0)));
                writes = writes.checked_sub(1).ok_or("crashed")?;
                disk.write(SegmentId(0), at, bytes);
                Ok(())
            },
        )
    }

    #[test]
    fn a_crash_between_two_replaced_entries_leaves_the_rest_to_the_next_start() {
        let verified = journal(&[1, 3, 3, 3, 3, 5, 5]);
        let truncated = journal(&[1, 2, 2, 2]);
        for writes in 0..3 {
            let disk = &mut with_lost_writes(verified.clone(), &truncated, &[2, 3, 4]);
            assert_eq!(repair(disk, &verified, writes), Err("crashed".into()));
            assert_eq!(repair(disk, &verified, 9), Ok(Repaired::Entries(3 - u64::from(writes))));
            assert!(disk.files == verified.files);
        }
    }

    #[test]
    fn no_entry_is_replaced_if_more_damage_hides_the_term_of_the_last_cut() {
        let verified = journal(&[1, 3, 3, 3, 3, 5, 5]);
        let truncated = journal(&[1, 2, 2, 2, 2]);
        let disk = &mut with_lost_writes(verified.clone(), &truncated, &[2, 5]);
        assert_eq!(repair(disk, &verified, 0), Ok(Repaired::Nothing));
    }

    #[test]
    fn a_node_that_has_missed_a_cut_replaces_no_verified_entry() {
        // The truncated entries have an earlier term than their replacements, or a later one.
        for (term, cut_term) in [(3, 2), (2, 3)] {
            let verified = journal(&[1, term, 4, 4, 4, 5, 5]);
            let truncated = journal(&[1, cut_term, cut_term, cut_term]);
            let disk = &mut with_lost_writes(verified.clone(), &truncated, &[3, 4]);
            assert_eq!(repair(disk, &truncated, 9), Ok(Repaired::Nothing), "term {term}");
            assert!(disk.files[&0][&2] == verified.files[&0][&2]);
        }
    }
}
