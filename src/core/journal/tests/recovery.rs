//! Recovers a journal that the writer itself has made, after it was torn or damaged in every known
//! way.

use super::super::format::{ENTRY_HEADER_BYTES, Entry, RUN_BYTES, SegmentHeader};
use super::super::recovery::{Chain, JournalFiles, RecoverError, Recovered, recover};
use super::super::{Appended, Blocked, Journal, JournalTail};
use super::rig::{Disk, GROUP, JournalRig, NODE, START};
use hutong_protocol::limits::SEGMENT_BYTES_MIN;
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::{LogIndex, Position, Term};

const SEGMENT_BYTES: u64 = SEGMENT_BYTES_MIN;

impl Disk {
    fn recover(&mut self) -> Result<(Recovered, Vec<LogIndex>), RecoverError> {
        let segments = self.segments();
        let files = JournalFiles {
            group: GROUP,
            node: NODE,
            segment_bytes: SEGMENT_BYTES,
            segments: &segments,
            truncation: None,
            flushed: Position(0),
        };
        let mut seen = Vec::new();
        let recovered = recover(&files, START, Some(Chain::default()), self, |entry| {
            seen.push(entry.header.index);
        })?;
        Ok((recovered, seen))
    }
}

impl JournalRig {
    fn new() -> JournalRig {
        JournalRig::with_segments_of(SEGMENT_BYTES)
    }

    /// The sizes of the writes under way.
    fn write_bytes(&self) -> Vec<usize> {
        self.writes.iter().map(|(.., buffer)| buffer.bytes().len()).collect()
    }

    /// Appends flushed entries until the segment has this many disk blocks left.
    fn fill_segment_but(&mut self, blocks: u64) {
        self.append_flushed(9 << 20);
        loop {
            let left = SEGMENT_BYTES - self.journal.append_position().0 % SEGMENT_BYTES;
            let bytes = (left - blocks * 4096).min(9 << 20) as usize;
            if bytes == 0 {
                return;
            }
            self.append_flushed((bytes - ENTRY_HEADER_BYTES - RUN_BYTES) as u32);
        }
    }
}

fn indexes(range: std::ops::RangeInclusive<u64>) -> Vec<LogIndex> {
    range.map(LogIndex).collect()
}

#[test]
fn a_new_journal_has_nothing() {
    let (recovered, seen) = JournalRig::new().disk.recover().unwrap();
    assert_eq!(seen, []);
    assert_eq!(recovered.tail, JournalTail { append: START, last_crc: 0 });
    assert_eq!(recovered.cut, None);
}

#[test]
fn all_that_was_flushed_comes_back_in_order_and_across_segments() {
    let mut rig = JournalRig::new();
    for _ in 0..9 {
        rig.append_flushed(9 << 20);
    }
    assert!(rig.disk.segments().len() > 3);
    let (recovered, seen) = rig.disk.recover().unwrap();
    assert_eq!(seen, indexes(1..=9));
    assert_eq!(recovered.tail.append, rig.journal.append_position());
    assert_eq!(recovered.cut, None);
}

#[test]
fn what_waits_for_a_write_is_the_next_one() {
    let mut rig = JournalRig::new();
    (0..11).for_each(|_| _ = rig.append(10));
    assert_eq!(rig.write_bytes(), [4096], "the others wait for it");
    rig.complete(0);
    assert_eq!(rig.write_bytes(), [10 * 4096]);
    (0..15).for_each(|_| _ = rig.append(10));
    assert_eq!(rig.write_bytes(), [10 * 4096], "a little less than enough");
    rig.append(10);
    assert_eq!(rig.write_bytes(), [10 * 4096, 16 * 4096], "enough for a write beside it");
    rig.complete(1);
    assert!(rig.journal.flush_position() < rig.journal.append_position());
    rig.complete(0);
    assert_eq!(rig.journal.flush_position(), rig.journal.append_position());
    let (recovered, seen) = rig.disk.recover().unwrap();
    assert_eq!((seen, recovered.cut), (indexes(1..=27), None));
}

#[test]
fn large_entries_are_not_copied_to_go_together() {
    let mut rig = JournalRig::new();
    (0..12).for_each(|_| _ = rig.append(200 << 10));
    (0..4).for_each(|_| rig.complete(0));
    assert_eq!(rig.writes.len(), 8);
    assert!(rig.writes.iter().all(|(.., buffer)| buffer.bytes().len() == 204 << 10));
}

/// Recovery relies on this limit. It takes a later entry as proof that entries far before it were
/// on disk.
#[test]
fn entries_in_flight_are_bounded() {
    let mut rig = JournalRig::new();
    let mut completed = 0;
    while completed < 500 {
        (0..70).for_each(|_| _ = rig.append(10));
        let out: usize = rig.writes.iter().map(|(.., buffer)| buffer.bytes().len() / 4096).sum();
        assert!(rig.writes.len() <= 8 && out <= 64, "{out} in {} writes", rig.writes.len());
        completed += rig.writes[0].3.bytes().len() / 4096;
        rig.complete(0);
    }
}

#[test]
fn what_waits_in_memory_for_a_disk_is_bounded() {
    let mut rig = JournalRig::new();
    while rig.journal.room(4 << 20).is_ok() {
        rig.append((4 << 20) - 4096);
    }
    assert_eq!(rig.journal.room(4096), Err(Blocked::Disk));
    assert!(rig.writes.len() <= 8);
    rig.complete(0);
    assert_eq!(rig.journal.room(4096), Ok(()));
}

#[test]
fn a_tail_torn_while_later_writes_got_through_is_cut() {
    let mut rig = JournalRig::new();
    rig.append_flushed(100);
    let torn = rig.append(100);
    rig.append(64 << 10);
    rig.complete(1);
    let (recovered, seen) = rig.disk.recover().unwrap();
    assert_eq!(seen, indexes(1..=1));
    assert_eq!(recovered.tail.append, torn);
    let cut = recovered.cut.unwrap();
    assert_eq!((cut.position, cut.entries, cut.bytes), (torn, 1, 18 * 4096));
}

#[test]
fn damage_before_a_later_flushed_entry_is_refused_and_named() {
    let mut rig = JournalRig::new();
    rig.append_flushed(100);
    let damaged = rig.append_flushed(100);
    rig.append_flushed(100);
    rig.flip(Position(damaged.0 + 130), 1);
    match rig.disk.recover() {
        Err(RecoverError::Damaged { group, segment, position, .. }) => {
            assert_eq!((group, segment, position), (GROUP, SegmentId(0), damaged));
        }
        other => panic!("damage was not seen: {other:?}"),
    }
}

#[test]
fn lost_segments_in_the_middle_are_refused_and_named() {
    let mut rig = JournalRig::new();
    let mut bad = None;
    for _ in 0..14 {
        let position = rig.append_flushed(15 << 20);
        if position.0 / SEGMENT_BYTES == 1 {
            bad.get_or_insert(position);
        }
    }
    // Removes everything but the headers from three segments. That is more than recovery searches
    // block by block.
    for segment in 1..=3 {
        rig.disk.files.get_mut(&segment).unwrap().retain(|block, _| *block == 0);
    }
    match rig.disk.recover() {
        Err(RecoverError::Damaged { later, .. }) => assert_eq!(later.0 / SEGMENT_BYTES, 4),
        other => panic!("{other:?}"),
    }
}

#[test]
fn space_made_ahead_is_not_read_through() {
    let mut rig = JournalRig::new();
    rig.append_flushed(100);
    for segment in (rig.disk.segments().len() as u64..40).map(SegmentId) {
        let group = GROUP;
        let segment_bytes = SEGMENT_BYTES;
        let node = NODE;
        let header = SegmentHeader { group, segment, segment_bytes, node };
        rig.disk.write(segment, 0, &header.encode());
    }
    rig.disk.recover().unwrap();
    // The journal has 40 segments of 32 MiB. Recovery reads much of the first few, and just
    // the beginning of each other one.
    let read = rig.disk.bytes_read >> 20;
    assert!((64..64 + 40 * 9).contains(&read), "{read} MiB");
}

#[test]
fn what_a_cut_left_behind_does_not_come_back() {
    let mut rig = JournalRig::new();
    rig.append_flushed(100);
    rig.append(100);
    rig.append(64 << 10);
    rig.complete(1);
    let (recovered, _) = rig.disk.recover().unwrap();

    // After the restart, a new entry replaces the lost one. The old entry after it is still intact
    // on disk.
    let mut next = JournalRig::new();
    next.disk = rig.disk.clone();
    next.journal = Journal::new(GROUP, NODE, recovered.segments, recovered.tail, 1 << 20);
    next.index = 1;
    next.append_flushed(50);
    let (recovered, seen) = next.disk.recover().unwrap();
    assert_eq!(seen, indexes(1..=2));
    assert_eq!(recovered.tail.append, next.journal.append_position());
}

#[test]
fn what_was_truncated_at_a_segments_end_does_not_come_back() {
    let mut rig = JournalRig::new();
    rig.fill_segment_but(2);
    let end = rig.journal.append_position();
    let crc = rig.journal.last_crc;
    let last = rig.index;
    // This entry has a later term than the one that will replace it.
    rig.term = Term(3);
    let cut = rig.append_flushed(10);
    assert_eq!(cut, end);
    rig.journal.truncate(end, crc);
    rig.journal.release_writes();
    rig.index = last;
    rig.term = Term(2);
    let position = rig.append(9000);
    assert_eq!(position, rig.journal.next_segment_start(end));
    // Nothing counts as flushed while the old entry may still be on disk.
    rig.complete(1);
    assert_eq!(rig.journal.flush_position(), end);
    rig.complete(0);
    assert_eq!(rig.journal.flush_position(), rig.journal.append_position());
    let (recovered, seen) = rig.disk.recover().unwrap();
    assert_eq!(seen, indexes(1..=last + 1));
    assert_eq!(recovered.tail.append, rig.journal.append_position());
    assert_eq!(recovered.last.term, Term(2));
}

#[test]
fn what_closes_a_segment_is_one_of_the_writes_in_flight() {
    let mut rig = JournalRig::new();
    // Each of these entries has 17 blocks, and the last one doesn't fit.
    rig.fill_segment_but(8 * 17);
    (0..7).for_each(|_| _ = rig.append(64 << 10));
    rig.append(70 << 10);
    assert_eq!(rig.writes.len(), 7, "it needs two");
    rig.complete(0);
    assert_eq!(rig.writes.len(), 8);
    assert!(rig.writes[6].3.bytes().iter().all(|byte| *byte == 0));
    // Entries in two segments never share a write.
    rig.fill_segment_but(1);
    (0..3).for_each(|_| _ = rig.append(10));
    while !rig.writes.is_empty() {
        rig.complete(0);
    }
    assert_eq!(rig.journal.flush_position(), rig.journal.append_position());
    assert_eq!(rig.disk.recover().unwrap().1, indexes(1..=rig.index));
}

#[test]
fn a_missing_segment_is_named() {
    let mut rig = JournalRig::new();
    for _ in 0..9 {
        rig.append_flushed(9 << 20);
    }
    rig.disk.files.remove(&1);
    let error = rig.disk.recover().unwrap_err();
    assert_eq!(error, RecoverError::Missing { group: GROUP, segment: SegmentId(1) });
}

#[test]
fn every_flipped_byte_of_an_entry_is_seen() {
    let mut rig = JournalRig::new();
    let position = rig.append_flushed(300);
    let bytes = rig.journal.recent(position).unwrap().buffer.bytes().to_vec();
    let end = 80 + 40 + 300;
    for at in 0..end {
        let mut flipped = bytes.clone();
        flipped[at] ^= 0x10;
        assert!(Entry::read(&flipped, position).is_none(), "byte {at}");
    }
    assert!(Entry::read(&bytes[..end - 1], position).is_none());
    assert!(Entry::read(&bytes, Position(position.0 + 4096)).is_none());
}

#[test]
fn a_copy_of_another_journal_takes_the_place_of_what_was_there() {
    let mut theirs = JournalRig::new();
    let positions: Vec<Position> = (0..10).map(|_| theirs.append_flushed(9 << 20)).collect();
    let mut ours = JournalRig::new();
    for _ in 0..3 {
        ours.append_flushed(100);
    }
    ours.append(100);
    assert!(!ours.journal.is_at_rest(), "a write is out");
    ours.complete(0);
    assert!(ours.journal.is_at_rest());
    // Copy the other node's journal from the second segment on.
    let from =
        positions.iter().position(|position| position.0 > SEGMENT_BYTES).expect("there are more");
    ours.journal.restart(SegmentId(1), 0, &[SegmentId(40)]);
    ours.carry();
    assert_eq!(ours.disk.segments(), [1, 2, 3].map(SegmentId), "the old ones are gone");
    for Appended { position, end, .. } in theirs.entries.split_off(from) {
        let buffer = theirs.read(position, end.0 - position.0);
        let crc = Entry::read(buffer.bytes(), position).expect("it is whole").crc;
        assert_eq!(ours.journal.due(buffer.bytes().len()), Some(position));
        ours.journal.copy(position, buffer, crc);
        ours.carry();
        ours.complete(0);
    }
    assert_eq!(ours.journal.append_position(), theirs.journal.append_position());
    assert_eq!(ours.journal.flush_position(), theirs.journal.flush_position());
    assert!(ours.journal.first_recent().is_none());
    // Both journals must append the next entry at the same position, with the same bytes.
    let run = |rig: &mut JournalRig| {
        rig.index = 10;
        rig.append_flushed(500)
    };
    let here = run(&mut ours);
    let there = run(&mut theirs);
    assert_eq!(here, there);
    let entry =
        |rig: &JournalRig| rig.journal.recent(here).expect("it is new").buffer.bytes().to_vec();
    assert_eq!(entry(&ours), entry(&theirs));
}
