//! Journals that are copied while entries come and segments go.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, io};

use super::dense_tests::WithBadSector;
use super::journal_copy::JournalCopy;
use super::live_source::Pace;
use super::source::{self, Directory, NodeFiles, OpenFile};
use super::target::Target;
use super::{Backup, BackupResult, Committed};
use crate::data_dir::{DirFacts, group_dir, group_dirs, segment_path};
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::journal::format::{Run, RunKind};
use hutong_core::journal::recovery::Truncation;
use hutong_core::journal::segments::Segments;
use hutong_core::journal::{EntryStamp, Journal, JournalOutput, JournalTail};
use hutong_core::replica::members::Members;
use hutong_core::replica::vote::{Vote, VoteFile};
use hutong_core::shard::boundary::files::{GroupFile, Listing};
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_core::shard::log::in_progress::in_progress_file;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Chain, LogIndex, Offset, Position, Term};
use hutong_protocol::model::time::Wallclock;
use hutong_testkit::TempDir;

const SEGMENT_BYTES: u64 = 32 << 10;
const GROUP: RaftGroupId = RaftGroupId(3);
const NODE: NodeId = NodeId(5);

/// One journal in files, with entries of one block each.
struct Running {
    top: TempDir,
    journal: Journal,
    term: Term,
    /// The last entry that was appended to the journal.
    last: Chain,
    /// Whether the journal is told that writes are done, although they only reach their file later.
    is_late: bool,
    late: Vec<LateWrite>,
}

/// A write that the journal takes for done, and that hasn't reached its file yet.
struct LateWrite {
    file: File,
    at: u64,
    bytes: Vec<u8>,
}

impl Running {
    /// A journal that has this many entries.
    fn with(entries: u64) -> Running {
        let top = TempDir::default();
        fs::create_dir_all(group_dir(&top.join("data"), GROUP)).unwrap();
        let segments = Segments::new(SEGMENT_BYTES, SegmentId(0), SegmentId(0));
        let tail = JournalTail { append: Position(0), last_crc: 0 };
        let mut journal = Journal::new(GROUP, NODE, segments, tail, 1 << 20);
        journal.prepare_segments();
        let term = Term(1);
        let last = Chain::default();
        let mut running = Running { top, journal, term, last, is_late: false, late: Vec::new() };
        running.carry();
        running.append(entries);
        running
    }

    fn path(&self, dir: &str, segment: u64) -> PathBuf {
        segment_path(&self.top.join(dir), GROUP, SegmentId(segment))
    }

    fn append(&mut self, entries: u64) {
        (0..entries).for_each(|_| self.append_runs(&[]));
    }

    /// Appends an entry that a crash can tear.
    fn append_several_sectors(&mut self) {
        self.append_runs(&[Run {
            kind: RunKind::Records,
            partition: PartitionKey(1),
            bytes: 2000,
            batches: 1,
            base_offset: Offset(0),
            last_offset: Offset(0),
            max_timestamp: -1,
        }]);
    }

    fn append_runs(&mut self, runs: &[Run]) {
        let term = self.term;
        let index = LogIndex(self.last.index.0 + 1);
        let stamp = EntryStamp { term, index, leader: NODE, appended_at: Wallclock(0) };
        let appended = self.journal.append(stamp, runs, |data| data.fill(7));
        self.last = Chain { index, term, crc: appended.crc, end: appended.end };
        self.carry();
    }

    fn overwrite(&self, position: u64, bytes: &[u8]) {
        let file = File::options().write(true).open(self.path("data", position / SEGMENT_BYTES));
        file.unwrap().write_all_at(bytes, position % SEGMENT_BYTES).unwrap();
    }

    /// Writes a vote file which says that all entries are on disk.
    fn note_flushed(&self) {
        let mut vote = VoteFile::default();
        vote.flushed = self.last.end;
        // The node was a follower once, and has written its last entries after a cut.
        vote.truncation = Some(Truncation { position: Position(2 * 4096), term: Term(1) });
        let mut bytes = vec![0; 2 * 4096];
        let (at, slot) = vote.next(Vote::default());
        bytes[at as usize..at as usize + slot.len()].copy_from_slice(&slot);
        fs::write(group_dir(&self.top.join("data"), GROUP).join("vote"), bytes).unwrap();
    }

    fn trim(&mut self, position: u64) {
        self.journal.trim(Position(position));
        self.carry();
    }

    /// Writes a checkpoint of all entries.
    fn save(&self) {
        let nothing = Checkpoint::before_all(Members::formed(vec![NODE]));
        let checkpoint = Checkpoint { applied: self.last, ..nothing }.encode();
        fs::write(group_dir(&self.top.join("data"), GROUP).join("checkpoint"), checkpoint).unwrap();
    }

    fn carry(&mut self) {
        while let Some(output) = self.journal.poll_output() {
            match output {
                JournalOutput::CreateSegment { segment, header } => {
                    let mut bytes = header.to_vec();
                    bytes.resize(SEGMENT_BYTES as usize, 0);
                    fs::write(self.path("data", segment.0), bytes).unwrap();
                    self.journal.on_segment_created(segment);
                }
                JournalOutput::Write { write, segment, at, buffer } => {
                    let path = self.path("data", segment.0);
                    let file = File::options().write(true).open(path).unwrap();
                    self.late.push(LateWrite { file, at, bytes: buffer.bytes().to_vec() });
                    if !self.is_late {
                        self.write_late();
                    }
                    self.journal.on_written(write);
                }
                JournalOutput::RemoveSegment { segment } => {
                    // The node renames a deleted segment's file, and reuses it for a later segment.
                    let path = self.path("data", segment.0);
                    let spare = self.top.join("spare");
                    fs::rename(path, &spare).unwrap();
                    fs::write(spare, [7; SEGMENT_BYTES as usize]).unwrap();
                }
                JournalOutput::GrowSegment { .. } | JournalOutput::ShrinkSegment { .. } => {
                    unreachable!("there is space")
                }
            }
        }
    }

    fn write_late(&mut self) {
        for LateWrite { file, at, bytes } in self.late.drain(..) {
            file.write_all_at(&bytes, at).unwrap();
        }
    }

    fn copy(&self) -> (Target, JournalCopy) {
        let from = self.top.join("data");
        let to = self.top.join("copy");
        let target = Target::make(&from, SEGMENT_BYTES, &to).unwrap();
        let copy = JournalCopy::new(
            Directory::of(&from, NODE),
            NODE,
            ClusterTag::NONE,
            SEGMENT_BYTES,
            GROUP,
            &target,
        )
        .unwrap();
        (target, copy)
    }

    /// Makes a backup of the whole data directory. Group 0 has no entries. `committed` is called
    /// each time that the backup asks the cluster, and returns the last committed entry of the
    /// other group.
    fn back_up(
        &mut self,
        mut committed: impl FnMut(&mut Running) -> (u64, u64),
    ) -> Result<BackupResult, String> {
        let from = self.top.join("data");
        let to = self.top.join("copy");
        fs::create_dir(group_dir(&from, CATALOG_GROUP)).unwrap();
        fs::write(from.join("hutong.json"), serde_json::to_vec(&facts()).unwrap()).unwrap();
        let backup = Backup::prepare(&from, &to).unwrap();
        let mut committed = || {
            let (index, term) = committed(self);
            let last = (LogIndex(index), Term(term));
            Ok(Committed::from([(CATALOG_GROUP, Default::default()), (GROUP, last)]))
        };
        let copied = backup.carry_out(Default::default(), &mut committed, &mut |_| ());
        copied.map_err(|why| why.to_string())
    }

    /// Lists the segments of the copy, and asserts that each equals its original.
    fn copied(&self) -> Vec<u64> {
        let is_there = |segment: &u64| self.path("copy", *segment).exists();
        let copied: Vec<u64> = (0..100).filter(is_there).collect();
        for segment in &copied {
            let read = |dir| fs::read(self.path(dir, *segment)).unwrap();
            assert!(read("copy") == read("data"), "segment {segment} differs");
        }
        copied
    }
}

/// The `hutong.json` of a node in a cluster of two nodes.
fn facts() -> DirFacts {
    DirFacts {
        format_version: 2,
        cluster_id: "c".into(),
        node_id: NODE.0,
        directory: 1,
        nodes: vec![NODE.0, NODE.0 + 1],
        groups: 4,
        segment_bytes: SEGMENT_BYTES,
        shards: None,
        started_as: None,
        origin: None,
        founded_with_logins: false,
        levels: None,
    }
}

fn go_on(copy: &mut JournalCopy, until: Option<u64>) -> bool {
    copy.go_on(until.map(LogIndex), &mut Pace::new(None, &mut |_| ())).unwrap()
}

#[test]
fn a_journal_is_copied_to_its_end_or_to_an_entry_and_on_from_there() {
    // Seven entries fit into a segment.
    let mut node = Running::with(17);
    let (_target, mut copy) = node.copy();
    assert!(go_on(&mut copy, None));
    assert_eq!((node.copied(), copy.bytes()), (vec![0, 1, 2], 17 * 4096));
    node.append(13);
    assert!(!go_on(&mut copy, Some(20)));
    assert_eq!(copy.bytes(), 20 * 4096);
    assert!(!go_on(&mut copy, Some(18)), "it is there already");
    assert!(!go_on(&mut copy, None));
    assert_eq!((node.copied(), copy.bytes()), (vec![0, 1, 2, 3, 4], 30 * 4096));
}

/// A data directory in which this byte of the journal can't be read.
struct BadSectorAt(PathBuf, Position);

impl fmt::Display for BadSectorAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

impl NodeFiles for BadSectorAt {
    fn node(&self) -> NodeId {
        NODE
    }

    fn list(&self, group: RaftGroupId) -> anyhow::Result<Listing> {
        source::list(&self.0, group)
    }

    fn open(&self, group: RaftGroupId, file: GroupFile) -> io::Result<Box<dyn OpenFile>> {
        let BadSectorAt(data_dir, Position(bad)) = self;
        let opened = File::open(source::path_of(data_dir, group, file))?;
        Ok(match file == GroupFile::Segment(SegmentId(bad / SEGMENT_BYTES)) {
            true => Box::new(WithBadSector(opened, bad % SEGMENT_BYTES)),
            false => Box::new(opened),
        })
    }
}

#[test]
fn a_bad_sector_only_stops_a_copy_if_it_may_hide_an_entry() {
    // Three entries lie in the first segment, and two in the second one.
    for (block, is_harmless) in [(2, false), (4, true), (7, true), (10, false), (13, true)] {
        let mut node = Running::with(3);
        node.journal.expect(Position(SEGMENT_BYTES + 4096), 4096);
        node.append(2);
        let data_dir = node.top.join("data");
        let target = Target::make(&data_dir, SEGMENT_BYTES, &node.top.join("copy")).unwrap();
        let from = Rc::new(BadSectorAt(data_dir, Position(block * 4096)));
        let mut copy =
            JournalCopy::new(from, NODE, ClusterTag::NONE, SEGMENT_BYTES, GROUP, &target).unwrap();
        copy.timeout = Duration::ZERO;
        match copy.go_on(None, &mut Pace::new(None, &mut |_| ())) {
            Ok(_) => assert!(is_harmless && node.copied() == [0, 1], "block {block}"),
            Err(why) => assert!(!is_harmless && why.to_string().contains("damaged"), "{why}"),
        }
    }
}

#[test]
fn what_was_let_go_of_before_it_was_copied_is_left_out() {
    let mut node = Running::with(10);
    let (_target, mut copy) = node.copy();
    go_on(&mut copy, None);
    node.append(30);
    // The node only deletes entries that were copied already, so the copy needn't start again.
    node.trim(SEGMENT_BYTES);
    assert!(!go_on(&mut copy, Some(12)));
    node.trim(4 * SEGMENT_BYTES);
    assert!(go_on(&mut copy, None), "the checkpoint is to be copied again");
    assert_eq!((node.copied(), copy.bytes()), (vec![4, 5], 12 * 4096));
    node.append(1);
    assert!(!go_on(&mut copy, None));
    assert_eq!(copy.bytes(), 13 * 4096);
}

#[test]
fn a_copy_that_the_node_keeps_overtaking_ends_and_says_so() {
    let mut node = Running::with(10);
    let (_target, mut copy) = node.copy();
    let mut with_each_read = |_| {
        node.append(14);
        node.trim(node.last.end.0 - 4096);
    };
    let why = copy.go_on(None, &mut Pace::new(None, &mut with_each_read)).unwrap_err().to_string();
    assert!(why.contains("lets go of its journal faster than it can be copied"), "{why}");
}

#[test]
fn a_journal_of_which_no_entry_is_left_is_copied() {
    // Seven entries fill the first segment.
    let mut node = Running::with(7);
    node.save();
    node.trim(SEGMENT_BYTES);
    let (_target, mut copy) = node.copy();
    copy.timeout = Duration::from_millis(1);
    assert!(go_on(&mut copy, Some(7)));
    assert!(!go_on(&mut copy, None));
    assert_eq!((node.copied(), copy.bytes(), copy.term()), (vec![], 0, Term(1)));
    node.append(8);
    assert!(!go_on(&mut copy, None));
    assert_eq!((node.copied(), copy.bytes()), (vec![1, 2], 8 * 4096));
}

#[test]
fn an_entry_that_comes_while_it_is_looked_for_is_no_damage() {
    let mut node = Running::with(3);
    node.is_late = true;
    node.append(1);
    let late = std::mem::take(&mut node.late);
    node.is_late = false;
    // The later entries record that the entry before them had reached the disk.
    node.append(2);
    let (_target, mut copy) = node.copy();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_millis(50));
            for LateWrite { file, at, bytes } in &late {
                file.write_all_at(bytes, *at).unwrap();
            }
        });
        go_on(&mut copy, None);
    });
    assert_eq!((node.copied(), copy.bytes()), (vec![0], 6 * 4096));
}

#[test]
fn a_damaged_entry_is_told_of_and_not_taken_for_the_end() {
    let node = Running::with(20);
    let (_target, mut copy) = node.copy();
    copy.timeout = Duration::from_millis(1);
    // Damages the third entry of the journal's second segment.
    node.overwrite(SEGMENT_BYTES + 3 * 4096 + 20, &[1]);
    let why = copy.go_on(None, &mut Pace::new(None, &mut |_| ())).unwrap_err().to_string();
    assert!(why.contains("can't be copied: Raft group 3: damaged entry in segment 1"), "{why}");
}

#[test]
fn a_lost_last_entry_is_not_taken_for_the_end() {
    let node = Running::with(5);
    let (_target, mut copy) = node.copy();
    copy.timeout = Duration::from_millis(1);
    node.overwrite(5 * 4096, &[0; 4096]);
    // Only the vote file says that the journal had five entries.
    node.note_flushed();
    let why = copy.go_on(None, &mut Pace::new(None, &mut |_| ())).unwrap_err().to_string();
    assert!(why.contains("has no whole entry at position 20480"), "{why}");
}

#[test]
fn damage_in_the_last_entry_is_noticed_before_the_vote_file_knows_the_entry() {
    // The entry's position, its checksum, and its data.
    for at in [20, 4, 1500] {
        let mut node = Running::with(1);
        node.append_several_sectors();
        let (_target, mut copy) = node.copy();
        copy.timeout = Duration::from_millis(1);
        node.overwrite(2 * 4096 + at, b"XXXX");
        let why = copy.go_on(None, &mut Pace::new(None, &mut |_| ())).unwrap_err().to_string();
        assert!(why.contains("the entry at position 8192 is damaged"), "byte {at}: {why}");
    }
}

#[test]
fn an_unfinished_last_entry_is_left_out_unless_the_node_notes_that_it_was_on_disk() {
    for node_runs in [false, true] {
        let mut node = Running::with(1);
        node.append_several_sectors();
        let (_target, mut copy) = node.copy();
        copy.timeout = Duration::from_millis(1);
        node.overwrite(2 * 4096 + 512, &[0; 512]);
        let mut with_each_read = |_| {
            if node_runs {
                node.note_flushed();
            }
        };
        match copy.go_on(None, &mut Pace::new(None, &mut with_each_read)) {
            Ok(_) => assert!(!node_runs && copy.bytes() == 4096),
            Err(why) => assert!(node_runs && why.to_string().contains("no whole entry"), "{why}"),
        }
    }
}

#[test]
fn a_backup_with_entries_that_were_replaced_meanwhile_is_none() {
    let mut node = Running::with(8);
    let before = node.last;
    let mut asked = 0;
    node.append(2);
    let why = node.back_up(|node| {
        asked += 1;
        if asked == 2 {
            // The leader of a later term has other entries there.
            node.journal.truncate(before.end, before.crc);
            node.journal.release_writes();
            (node.term, node.last) = (Term(2), before);
            node.append(2);
        }
        (10, node.term.0)
    });
    let why = why.unwrap_err();
    assert!(why.contains("ends with entries that the other nodes have replaced"), "{why}");
    assert!(!node.top.join("copy").exists());
}

#[test]
fn a_group_that_moves_to_other_nodes_during_a_backup_is_left_out() {
    let mut node = Running::with(10);
    let mut asked = 0;
    let copied = node.back_up(|node| {
        asked += 1;
        if asked == 2 {
            assert_eq!(node.copied(), [0, 1]);
            group_dirs::remove(&node.top.join("data"), GROUP, &in_progress_file(GROUP, None))
                .unwrap();
        }
        (10, 1)
    });
    assert_eq!(copied.unwrap().groups, 1);
    assert!(node.copied().is_empty());
}
