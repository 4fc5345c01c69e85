//! Reads every entry of a group's journal from the oldest segment on, by the same rules as
//! recovery.

use serde_json::{Value, json};

use hutong_core::journal::format::{Entry, SEGMENT_HEADER_BYTES};
use hutong_core::journal::recovery::{Chain, JournalFiles, RecoverError, Recovered, recover};
use hutong_core::journal::salvage::Salvage;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::journal::tail::{DamagedTail, damaged_tail};
use hutong_core::replica::vote::VoteFile;
use hutong_protocol::model::ids::{DenseId, NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// A problem in a group's files, with the place where it was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadPlace {
    pub group: RaftGroupId,
    pub segment: Option<SegmentId>,
    pub position: Option<Position>,
    pub dense_file: Option<DenseId>,
    /// A message that names the group, the segment and the position.
    pub problem: String,
}

impl BadPlace {
    /// A problem with an entry.
    pub fn at(group: RaftGroupId, segment: SegmentId, position: Position, what: &str) -> BadPlace {
        let problem = format!("Raft group {group}, segment {segment}, position {position}: {what}");
        BadPlace {
            group,
            segment: Some(segment),
            position: Some(position),
            dense_file: None,
            problem,
        }
    }

    /// A problem with a group as a whole, or with its vote or checkpoint file.
    pub fn of_group(group: RaftGroupId, problem: String) -> BadPlace {
        BadPlace { group, segment: None, position: None, dense_file: None, problem }
    }

    /// A problem with a dense file.
    pub fn in_dense(group: RaftGroupId, file: DenseId, what: &str) -> BadPlace {
        let problem = format!("Raft group {group}, dense file {file}: {what}");
        BadPlace { dense_file: Some(file), ..BadPlace::of_group(group, problem) }
    }

    fn of_recovery(group: RaftGroupId, error: &RecoverError) -> BadPlace {
        let (segment, position) = error.place();
        let problem = error.to_string();
        BadPlace { group, segment: Some(segment), position, dense_file: None, problem }
    }

    /// The problem as JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "group": self.group.0,
            "segment": self.segment.map(|segment| segment.0),
            "position": self.position.map(|position| position.0),
            "dense_file": self.dense_file.map(|file| file.0),
            "problem": self.problem,
        })
    }
}

/// Passes every entry that still exists to `visit`, in order.
///
/// # Errors
/// Returns the first damaged place in the journal. All entries before that place have been visited.
pub fn walk(
    node: NodeId,
    segment_bytes: u64,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
    mut visit: impl FnMut(&Entry<'_>),
) -> Result<Recovered, BadPlace> {
    let group = files.group;
    let first = files.segments.first().copied().unwrap_or(SegmentId(0));
    let from = Position(first.0 * segment_bytes + SEGMENT_HEADER_BYTES);
    // If older segments were deleted, the beginning of the checksum chain is gone, too.
    let chain = (first.0 == 0).then(Chain::default);
    // A damaged vote file is reported separately.
    let VoteFile { truncation, flushed, .. } = VoteFile::decode(&files.vote).unwrap_or_default();
    let segments = &files.segments;
    let journal = JournalFiles { group, node, segment_bytes, segments, truncation, flushed };
    let mut begun_at = None;
    let recovered = recover(&journal, from, chain, source, |entry| {
        if *begun_at.get_or_insert(entry.header.position) == from {
            visit(entry);
        }
    })
    .map_err(|error| BadPlace::of_recovery(group, &error))?;
    match begun_at {
        // Each entry names the checksum of the entry before it. If that checksum is unknown for the
        // oldest segment, recovery accepts the first valid entry that it finds. If that isn't the
        // segment's first entry, the entries before it are damaged.
        Some(position) if position != from => {
            let what = format!("damaged entry: the first whole one lies at position {position}");
            Err(BadPlace::at(group, first, from, &what))
        }
        _ => match damaged_tail(&journal, &recovered, &mut Salvage::new(source, segment_bytes)) {
            Ok(None) => Ok(recovered),
            Ok(Some(DamagedTail { position, sign, .. })) => {
                let segment = SegmentId(position.0 / segment_bytes);
                Err(BadPlace::at(group, segment, position, &format!("damaged entry: {sign}")))
            }
            Err(error) => Err(BadPlace::of_recovery(group, &error)),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use hutong_core::journal::segments::Segments;
    use hutong_core::journal::{EntryStamp, Journal, JournalOutput, JournalTail};
    use hutong_protocol::model::position::{LogIndex, Term};
    use hutong_protocol::model::time::Wallclock;

    const SEGMENT_BYTES: u64 = 16 << 10;
    const NODE: NodeId = NodeId(1);
    const FIRST: u64 = 5;

    /// The content of each segment file, by the segment's number.
    struct Disk(BTreeMap<u64, Vec<u8>>);

    impl SegmentSource for Disk {
        fn read(
            &mut self,
            _: RaftGroupId,
            segment: SegmentId,
            at: u64,
            into: &mut [u8],
        ) -> Result<(), String> {
            into.copy_from_slice(&self.0[&segment.0][at as usize..][..into.len()]);
            Ok(())
        }
    }

    /// A journal whose first segments were deleted. Each remaining segment holds up to two entries.
    fn trimmed() -> (Disk, GroupFiles) {
        let segments = Segments::new(SEGMENT_BYTES, SegmentId(FIRST), SegmentId(FIRST));
        let append = Position(FIRST * SEGMENT_BYTES);
        let tail = JournalTail { append, last_crc: 77 };
        let mut journal: Journal = Journal::new(RaftGroupId(2), NODE, segments, tail, 1 << 20);
        let mut disk = Disk(BTreeMap::new());
        journal.prepare_segments();
        for index in 0..5 {
            carry(&mut journal, &mut disk);
            let stamp = EntryStamp {
                term: Term(3),
                index: LogIndex(40 + index),
                leader: NODE,
                appended_at: Wallclock(0),
            };
            journal.append(stamp, &[], |_| ());
        }
        carry(&mut journal, &mut disk);
        let segments = disk.0.keys().copied().map(SegmentId).collect();
        (disk, GroupFiles { segments, ..GroupFiles::new(RaftGroupId(2)) })
    }

    fn carry(journal: &mut Journal, disk: &mut Disk) {
        while let Some(output) = journal.poll_output() {
            match output {
                JournalOutput::CreateSegment { segment, header } => {
                    let mut file = header.to_vec();
                    file.resize(SEGMENT_BYTES as usize, 0);
                    disk.0.insert(segment.0, file);
                    journal.on_segment_created(segment);
                }
                JournalOutput::Write { write, segment, at, buffer } => {
                    let file = disk.0.get_mut(&segment.0).unwrap();
                    file[at as usize..][..buffer.bytes().len()].copy_from_slice(buffer.bytes());
                    journal.on_written(write);
                }
                JournalOutput::GrowSegment { .. } | JournalOutput::ShrinkSegment { .. } => {
                    unreachable!("there is space")
                }
                JournalOutput::RemoveSegment { .. } => {}
            }
        }
    }

    fn visited(disk: &mut Disk, files: &GroupFiles) -> (Vec<u64>, Option<BadPlace>) {
        let mut seen = Vec::new();
        let walked =
            walk(NODE, SEGMENT_BYTES, files, disk, |entry| seen.push(entry.header.index.0));
        (seen, walked.err())
    }

    #[test]
    fn a_trimmed_journal_is_walked_from_its_oldest_segment() {
        let (mut disk, files) = trimmed();
        assert_eq!(visited(&mut disk, &files), (vec![40, 41, 42, 43, 44], None));
    }

    #[test]
    fn damage_before_the_first_whole_entry_is_found_too() {
        let (mut disk, files) = trimmed();
        // The whole oldest segment is damaged. The next one begins with a valid entry, and no chain
        // says that this isn't the journal's first.
        disk.0.get_mut(&FIRST).unwrap()[4096..].fill(9);
        let (seen, bad) = visited(&mut disk, &files);
        let bad = bad.expect("something is wrong");
        assert!(seen.is_empty());
        assert_eq!(bad.segment, Some(SegmentId(FIRST)));
        assert_eq!(bad.position, Some(Position(FIRST * SEGMENT_BYTES + 4096)));
    }
}
