//! Reads journals whose segments hold three blocks each, intact and damaged.

use super::*;
use crate::journal::Appended;
use crate::journal::recovery::Later;
use crate::journal::tests::rig::{GROUP, JournalRig, NODE};
use crate::shard::peers::wire::repair::NotHeld;
use crate::shard::repair::at_start::{
    Believed, DamageAtStart, OtherNode, Repaired, RepairedFile, held,
};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId, WriteFor};
use hutong_protocol::model::position::{LogIndex, Term};

/// Three entries of one block fit into a segment, and one of two blocks beside one of one.
const SEGMENT_BYTES: u64 = 16 << 10;
const BLOCK: u64 = ENTRY_ALIGN_BYTES as u64;

impl JournalRig {
    /// A journal with one entry for each number, which says how many blocks the entry has.
    fn of(blocks: &[u64]) -> JournalRig {
        let mut rig = JournalRig::with_segments_of(SEGMENT_BYTES);
        for blocks in blocks {
            rig.append_flushed((blocks * BLOCK - 1000) as u32);
        }
        rig
    }

    fn rot(&mut self, entry: usize, bytes: std::ops::Range<usize>) {
        let position = self.entries[entry].position;
        bytes.for_each(|at| self.flip(Position(position.0 + at as u64), 0xff));
    }

    /// Scans what follows a place. Reads that touch `failing` fail.
    fn scan(
        &mut self,
        at: Position,
        previous_crc: Option<u32>,
        failing: Option<Position>,
    ) -> ScanResult {
        let limit = self.journal.flush_position();
        let place = JournalPlace { group: GROUP, at, previous_crc };
        let mut scan = EntryScan::new(place, 2 * ENTRY_ALIGN_BYTES);
        let mut scanned = scan.begin(&self.journal, limit);
        for _ in 0..10 {
            let Scanned::Read { position, bytes } = scanned else { break };
            let (_, at) = self.journal.locate(position);
            assert!(at + bytes as u64 <= SEGMENT_BYTES, "a read lies in one segment");
            assert!(position.0 + bytes as u64 <= limit.0, "only what is on disk is read");
            let range = position.0..position.0 + bytes as u64;
            let fails = failing.is_some_and(|bad| range.contains(&bad.0));
            let buffer = self.read(position, bytes as u64);
            scanned = scan.on_read(&self.journal, limit, (!fails).then_some(buffer));
        }
        match scanned {
            Scanned::Entries { heads, end, .. } => {
                ScanResult::Entries(heads.iter().map(|head| head.header.index.0).collect(), end)
            }
            Scanned::Bad { says } => ScanResult::Bad(says),
            Scanned::End => ScanResult::End,
            Scanned::Read { .. } => panic!("it never ends"),
        }
    }

    /// The indexes of all entries found by successive scans, and how the last scan ended.
    fn walk(&mut self, failing: Option<Position>) -> (Vec<u64>, ScanResult) {
        let mut at = Position(BLOCK);
        let mut previous_crc = None;
        let mut all = Vec::new();
        loop {
            match self.scan(at, previous_crc, failing) {
                ScanResult::Entries(indexes, end) => {
                    let last = *indexes.last().expect("there is one") as usize;
                    all.extend(indexes);
                    at = end;
                    previous_crc = Some(self.entries[last - 1].crc);
                }
                end => return (all, end),
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum ScanResult {
    Entries(Vec<u64>, Position),
    Bad(Option<Position>),
    End,
}

/// The sizes of entries, in blocks. They give full segments, segments with room left at the end,
/// and entries that are larger than one read.
const BLOCKS: &[u64] = &[1, 1, 1, 1, 2, 2, 1, 3, 3, 1, 1, 1, 2];

#[test]
fn scans_go_from_entry_to_entry_and_over_the_ends_of_segments() {
    let mut rig = JournalRig::of(BLOCKS);
    assert_eq!(rig.walk(None), ((1..=BLOCKS.len() as u64).collect(), ScanResult::End));
}

#[test]
fn whatever_has_rotted_of_an_entry_is_found_there_and_nowhere_else() {
    for (entry, blocks) in BLOCKS.iter().enumerate() {
        let last = *blocks as usize * ENTRY_ALIGN_BYTES - 1000;
        // The bytes to damage: magic, checksum, size, position, previous checksum, and the first
        // and the last byte of the entry's data.
        for byte in [0, 4, 8, 10, 16, 56, 120, last + 119] {
            let mut rig = JournalRig::of(BLOCKS);
            rig.rot(entry, byte..byte + 1);
            let (seen, end) = rig.walk(None);
            assert_eq!(seen, (1..=entry as u64).collect::<Vec<_>>(), "entry {entry} byte {byte}");
            assert!(matches!(end, ScanResult::Bad(_)), "entry {entry} byte {byte}: {end:?}");
        }
    }
}

#[test]
fn what_the_disk_can_not_read_is_found_entry_by_entry() {
    for entry in 0..BLOCKS.len() {
        let mut rig = JournalRig::of(BLOCKS);
        let (seen, end) = rig.walk(Some(rig.entries[entry].position));
        assert_eq!(seen, (1..=entry as u64).collect::<Vec<_>>(), "entry {entry}");
        assert_eq!(end, ScanResult::Bad(None), "entry {entry}");
    }
}

#[test]
fn what_is_left_over_from_before_a_cut_is_not_what_follows() {
    let mut rig = JournalRig::of(&[1, 1, 1]);
    let Appended { position: second, end, .. } = rig.entries[1];
    // Another entry takes the place of the second. The third one still lies after it, whole.
    rig.journal.truncate(second, rig.entries[0].crc);
    rig.journal.release_writes();
    rig.entries.truncate(1);
    rig.index = 1;
    rig.term = Term(2);
    rig.append_flushed(0);
    assert_eq!(rig.entries[1].end, end);
    assert_eq!(rig.walk(None), (vec![1, 2], ScanResult::End));
}

#[test]
fn a_segment_stays_while_an_entry_in_it_is_written_again() {
    let mut rig = JournalRig::of(BLOCKS);
    let Appended { position, end, .. } = rig.entries[4];
    let whole = rig.read(position, end.0 - position.0);
    rig.rot(4, 200..300);
    let write = rig.journal.repair(position, whole);
    assert_eq!(write.purpose, WriteFor::Repair);
    rig.journal.trim(rig.journal.flush_position());
    assert_eq!(rig.journal.start(), Position(SEGMENT_BYTES + BLOCK));
    rig.carry();
    rig.complete(0);
    assert_eq!(rig.removed, [SegmentId(0)]);
    rig.journal.trim(rig.journal.flush_position());
    rig.carry();
    assert!(rig.removed.len() > 1);
}

/// A node that doesn't know whether any entry is committed, and leads no group.
impl OtherNode for JournalRig {
    fn node(&self) -> NodeId {
        NODE
    }

    fn journal_start(&mut self, _: RaftGroupId) -> Result<Position, String> {
        Ok(self.journal.start())
    }

    fn led(&mut self, _: JournalPlace, _: Term) -> Result<Option<Vec<u8>>, String> {
        Ok(None)
    }

    fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>, String> {
        let found = held(&mut self.disk, SEGMENT_BYTES, place);
        Ok(found.map(|(_, bytes)| bytes).ok_or(NotHeld::Nothing))
    }
}

#[test]
fn at_a_start_the_entry_that_follows_is_put_where_it_lay() {
    for entry in 0..BLOCKS.len() - 1 {
        let mut rig = JournalRig::of(BLOCKS);
        rig.rot(entry, 0..ENTRY_ALIGN_BYTES);
        let mut other = JournalRig::of(BLOCKS);
        let begin = Believed { end: Position(BLOCK), term: Term(1), crc: 0 };
        let before = rig.entries[..entry].iter();
        let before = before.map(|entry| Believed { end: entry.end, term: Term(1), crc: entry.crc });
        let position = rig.entries[entry + 1].position;
        let index = LogIndex(entry as u64 + 2);
        let mut damage = DamageAtStart {
            gathered: Default::default(),
            group: GROUP,
            segments: rig.disk.segments(),
            segment_bytes: SEGMENT_BYTES,
            believed: [begin].into_iter().chain(before).collect(),
            later: Some(Later { position, index, term: Term(1) }),
            doubt: None,
            term: Term(1),
            vote_file: Default::default(),
        };
        let mut written = Vec::new();
        let mut write = |target, at, bytes: &[u8]| {
            let RepairedFile::Segment(SegmentId(segment)) = target else {
                panic!("nothing is cut off")
            };
            written.push((Position(segment * SEGMENT_BYTES + at), bytes.len() as u64));
            Ok(())
        };
        let repaired = damage.repair(&mut rig.disk, &mut other, &mut write);
        assert_eq!(repaired, Ok(Repaired::Entries(1)), "entry {entry}");
        let Appended { position, end, .. } = rig.entries[entry];
        assert_eq!(written, [(position, end.0 - position.0)], "entry {entry}");
    }
}
