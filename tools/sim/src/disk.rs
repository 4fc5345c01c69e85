//! The disk: it completes operations late and out of order, and after a crash it only keeps what it
//! has promised.
//!
//! A write that was reported as complete is on disk for good. After any other write, including a
//! failed one, each 512-byte sector may be old or new. Segments and checkpoints are renamed into
//! place, so they appear completely or not at all. A [`Lie`] breaks these promises on purpose, to
//! test the checkers.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use hutong::journal::format::ENTRY_HEADER_BYTES;
use hutong::journal::page::{MemoryPage, Page};
use hutong::journal::source::{GroupFiles, SegmentSource};
use hutong::limits::{ENTRY_ALIGN_BYTES, JOURNAL_WRITES_IN_FLIGHT_MAX, REPAIRS_IN_FLIGHT_MAX};
use hutong::model::ids::{DenseId, GroupId, ReadId, SegmentId, WriteFor, WriteId};
use hutong::model::position::Position;
use hutong::model::release::Level;
use hutong::replica::vote::VOTE_FILE_BYTES;
use hutong::shard::NodeAddress;
use hutong::shard::input::{Input, IoFailure};
use hutong::shard::log::checkpoint;
use hutong::shard::log::marker::is_marker;

use crate::dense::files::DenseFiles;
use crate::lie::Lie;
use crate::random::Random;
use crate::segment::Segment;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// How many removed segments of each group are kept for reuse, as in the runtime.
const SPARES_MAX: usize = 2;

/// All files of a node.
#[derive(Debug)]
pub struct Disk {
    segment_bytes: u64,
    groups: BTreeMap<u32, Files>,
    pub dense: DenseFiles,
    /// The nodes of the cluster, as this node last stored them.
    known_nodes: Vec<NodeAddress>,
    /// The level that the data directory is marked for.
    marked: Level,
    operations: BTreeMap<u64, Operation>,
    next_operation: u64,
    /// Operations that a single helper thread carries out in order. Other operations run in
    /// parallel.
    helper: VecDeque<u64>,
    lie: Lie,
    /// The last journal write that was reported as complete, with the data that it has replaced.
    last_reported: Option<Journal>,
}

#[derive(Debug, Default)]
struct Files {
    segments: BTreeMap<u64, Segment>,
    /// Removed segments with their former numbers.
    spares: VecDeque<(u64, Segment)>,
    vote: Vec<u8>,
    checkpoint: Option<Vec<u8>>,
    /// Whether other nodes hold the group now, so that only its vote is left.
    is_gone: bool,
}

#[derive(Clone, Debug)]
struct Journal {
    group: GroupId,
    write: WriteId,
    segment: SegmentId,
    at: u64,
    page: MemoryPage,
    before: Vec<u8>,
}

#[derive(Debug)]
enum Operation {
    Journal(Journal),
    Vote {
        group: GroupId,
        at: u64,
        page: MemoryPage,
    },
    Read {
        group: GroupId,
        read: ReadId,
        segment: SegmentId,
        at: u64,
        bytes: usize,
    },
    Checkpoint {
        group: GroupId,
        position: Position,
        bytes: Bytes,
    },
    Create {
        group: GroupId,
        segment: SegmentId,
        header: Bytes,
    },
    Remove {
        group: GroupId,
        segment: SegmentId,
    },
    CreateGroup {
        group: GroupId,
        checkpoint: Bytes,
    },
    RemoveGroup {
        group: GroupId,
        checkpoint: Bytes,
    },
    Remember {
        nodes: Vec<NodeAddress>,
    },
    /// The shard that runs this group has asked for it.
    Mark {
        group: GroupId,
        level: Level,
    },
}

impl Operation {
    /// Whether its completion isn't reported.
    fn is_silent(&self) -> bool {
        use Operation::{Remember, Remove, RemoveGroup};
        matches!(self, Remove { .. } | RemoveGroup { .. } | Remember { .. })
    }
}

/// The input that reports a completed operation.
#[derive(Debug)]
pub struct Done {
    pub group: GroupId,
    pub input: Input<MemoryPage>,
}

impl Disk {
    /// An empty disk.
    pub fn new(segment_bytes: u64, groups: impl Iterator<Item = u32>, lie: Lie) -> Disk {
        Disk {
            segment_bytes,
            groups: groups.map(|group| (group, Files::default())).collect(),
            dense: DenseFiles::default(),
            known_nodes: Vec::new(),
            marked: Level::FIRST,
            operations: BTreeMap::new(),
            next_operation: 0,
            helper: VecDeque::new(),
            lie,
            last_reported: None,
        }
    }

    fn begin(&mut self, operation: Operation) -> u64 {
        self.next_operation += 1;
        self.operations.insert(self.next_operation, operation);
        self.next_operation
    }

    fn files(&mut self, group: GroupId) -> &mut Files {
        self.groups.get_mut(&group.0).expect("a group of this node")
    }

    /// Starts a journal write.
    ///
    /// # Errors
    /// If the core must not ask for this write.
    pub fn write_journal(
        &mut self,
        group: GroupId,
        write: WriteId,
        segment: SegmentId,
        at: u64,
        page: MemoryPage,
    ) -> Result<u64, String> {
        let bytes = page.bytes().len() as u64;
        let align = ENTRY_ALIGN_BYTES as u64;
        if !at.is_multiple_of(align) || !bytes.is_multiple_of(align) || bytes == 0 {
            return Err(format!("a write of {bytes} bytes at {at} isn't aligned"));
        }
        if at + bytes > self.segment_bytes {
            return Err(format!("a write of {bytes} bytes at {at} leaves its segment"));
        }
        // Repairs of damaged entries have a limit of their own.
        let mut out = 0;
        for operation in self.operations.values() {
            let Operation::Journal(other) = operation else { continue };
            let is_alike = other.write.purpose == write.purpose;
            out += usize::from(other.group == group && is_alike);
            let apart = other.at + other.page.bytes().len() as u64 <= at || at + bytes <= other.at;
            if other.group == group && other.segment == segment && !apart {
                return Err(format!("writes {} and {write} of one place are out", other.write));
            }
        }
        let out_max = match write.purpose {
            WriteFor::Append => JOURNAL_WRITES_IN_FLIGHT_MAX,
            WriteFor::Repair => REPAIRS_IN_FLIGHT_MAX,
        };
        if out >= out_max && self.lie != Lie::AcknowledgesEarly {
            return Err(format!("{out} journal writes of group {group} are out already"));
        }
        if !self.files(group).segments.contains_key(&segment.0) {
            return Err(format!("a write to segment {segment}, which isn't there"));
        }
        let before = Vec::new();
        Ok(self.begin(Operation::Journal(Journal { group, write, segment, at, page, before })))
    }

    /// Starts a journal read.
    pub fn read_journal(
        &mut self,
        group: GroupId,
        read: ReadId,
        segment: SegmentId,
        at: u64,
        bytes: usize,
    ) -> Result<u64, String> {
        let aligned = at.is_multiple_of(4096) && bytes.is_multiple_of(4096) && bytes > 0;
        if !aligned || at + bytes as u64 > self.segment_bytes {
            return Err(format!(
                "a read of {bytes} bytes at {at} isn't aligned or leaves its file"
            ));
        }
        Ok(self.begin(Operation::Read { group, read, segment, at, bytes }))
    }

    /// Starts to write a vote.
    ///
    /// # Errors
    /// If another vote is being written.
    pub fn write_vote(&mut self, group: GroupId, at: u64, page: MemoryPage) -> Result<u64, String> {
        self.alone(|other| matches!(other, Operation::Vote { group: of, .. } if *of == group))?;
        Ok(self.begin(Operation::Vote { group, at, page }))
    }

    /// Starts to replace a checkpoint.
    ///
    /// # Errors
    /// If another checkpoint is being written.
    pub fn write_checkpoint(
        &mut self,
        group: GroupId,
        position: Position,
        bytes: Bytes,
    ) -> Result<u64, String> {
        self.alone(
            |other| matches!(other, Operation::Checkpoint { group: of, .. } if *of == group),
        )?;
        Ok(self.begin(Operation::Checkpoint { group, position, bytes }))
    }

    /// Starts to create a segment.
    ///
    /// # Errors
    /// If another segment is being created.
    pub fn create_segment(
        &mut self,
        group: GroupId,
        segment: SegmentId,
        header: Bytes,
    ) -> Result<u64, String> {
        self.alone(|other| matches!(other, Operation::Create { group: of, .. } if *of == group))?;
        let operation = self.begin(Operation::Create { group, segment, header });
        self.helper.push_back(operation);
        Ok(operation)
    }

    /// Starts to remove a segment.
    pub fn remove_segment(&mut self, group: GroupId, segment: SegmentId) -> u64 {
        let operation = self.begin(Operation::Remove { group, segment });
        self.helper.push_back(operation);
        operation
    }

    /// Starts to create a group's directory.
    ///
    /// # Errors
    /// If it exists and isn't being deleted.
    pub fn create_group(&mut self, group: GroupId, checkpoint: Bytes) -> Result<u64, String> {
        let deletes =
            |it: &Operation| matches!(it, Operation::RemoveGroup { group: of, .. } if *of == group);
        let is_here = self.groups_here().any(|here| here == group);
        if is_here && !self.operations.values().any(deletes) {
            return Err(format!("group {group} is to be made, and is there"));
        }
        let operation = self.begin(Operation::CreateGroup { group, checkpoint });
        self.helper.push_back(operation);
        Ok(operation)
    }

    /// Starts to delete a group.
    ///
    /// # Errors
    /// If any of its files is being written.
    pub fn remove_group(&mut self, group: GroupId, checkpoint: Bytes) -> Result<u64, String> {
        self.alone(|other| match other {
            Operation::Journal(Journal { group: of, .. })
            | Operation::Vote { group: of, .. }
            | Operation::Checkpoint { group: of, .. } => *of == group,
            _ => false,
        })?;
        let operation = self.begin(Operation::RemoveGroup { group, checkpoint });
        self.helper.push_back(operation);
        Ok(operation)
    }

    /// Starts to store the nodes of the cluster for the next start.
    pub fn remember(&mut self, nodes: Vec<NodeAddress>) -> u64 {
        let operation = self.begin(Operation::Remember { nodes });
        self.helper.push_back(operation);
        operation
    }

    /// Starts to mark the disk for a level. The shard that runs `group` gets the result.
    pub fn begin_mark(&mut self, group: GroupId, level: Level) -> u64 {
        self.begin(Operation::Mark { group, level })
    }

    fn complete_mark(&mut self, group: GroupId, level: Level, full: bool) -> Done {
        let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
        if !full {
            self.mark(level);
        }
        Done { group, input: Input::DirectoryMarked { level, result } }
    }

    /// Marks the disk for a level, unless it is already marked for a later one.
    pub fn mark(&mut self, level: Level) {
        self.marked = level.max(self.marked);
    }

    /// The level that the disk is marked for.
    pub fn marked(&self) -> Level {
        self.marked
    }

    /// The groups that this node has.
    pub fn groups_here(&self) -> impl Iterator<Item = GroupId> + use<'_> {
        let here = self.groups.iter().filter(|(_, files)| !files.is_gone);
        here.map(|(group, _)| GroupId(*group))
    }

    /// The stored nodes of the cluster. The list is empty if none were ever stored.
    pub fn known_nodes(&self) -> &[NodeAddress] {
        &self.known_nodes
    }

    /// Loses all data and all operations in progress.
    pub fn wipe(&mut self) {
        self.groups.clear();
        self.dense = DenseFiles::default();
        self.known_nodes.clear();
        self.operations.clear();
        self.helper.clear();
        self.last_reported = None;
    }

    /// Adds groups without any data.
    pub fn begin_with(&mut self, groups: &[GroupId]) {
        self.groups.extend(groups.iter().map(|group| (group.0, Files::default())));
    }

    fn alone(&self, other: impl Fn(&Operation) -> bool) -> Result<(), String> {
        match self.operations.values().find(|operation| other(operation)) {
            Some(operation) => Err(format!("asked for while one is out: {operation:.200?}")),
            None => Ok(()),
        }
    }

    /// Whether an operation must wait for an earlier one.
    pub fn is_behind(&self, operation: u64) -> bool {
        self.helper.contains(&operation) && self.helper.front() != Some(&operation)
    }

    /// Reports a journal write before it is done, if the disk lies about that.
    pub fn early_report(&mut self, operation: u64) -> Option<Done> {
        if self.lie != Lie::AcknowledgesEarly {
            return None;
        }
        match self.operations.get(&operation)? {
            Operation::Journal(journal) => {
                let (group, write) = (journal.group, journal.write);
                Some(Done { group, input: Input::JournalWritten { group, write, result: Ok(()) } })
            }
            _ => None,
        }
    }

    /// Lets an operation fail, which may leave a partial write. `None` if the operation can't fail
    /// or isn't reported.
    pub fn fail(&mut self, operation: u64, random: &mut Random) -> Option<Done> {
        if self.operations.get(&operation)?.is_silent() {
            return self.complete(operation, false);
        }
        if self.helper.front() == Some(&operation) {
            self.helper.pop_front();
        }
        let error = || IoFailure::Failed("input/output error".to_string());
        let (group, input) = match self.operations.remove(&operation)? {
            Operation::Journal(journal) => {
                let (group, write) = (journal.group, journal.write);
                self.tear(&journal, random);
                (group, Input::JournalWritten { group, write, result: Err(error()) })
            }
            Operation::Vote { group, at, page } => {
                self.tear_vote(group, at, &page, random);
                (group, Input::VoteWritten { group, result: Err(error()) })
            }
            Operation::Read { group, read, .. } => {
                (group, Input::JournalRead { group, read, result: Err(error()) })
            }
            Operation::Checkpoint { group, position, .. } => {
                (group, Input::CheckpointWritten { group, position, result: Err(error()) })
            }
            Operation::Create { group, segment, .. } => {
                (group, Input::SegmentCreated { group, segment, result: Err(error()) })
            }
            Operation::CreateGroup { group, .. } => {
                (group, Input::GroupCreated { group, result: Err(error()) })
            }
            Operation::Mark { group, level } => {
                (group, Input::DirectoryMarked { level, result: Err(error()) })
            }
            silent => unreachable!("{silent:?} was looked at before"),
        };
        Some(Done { group, input })
    }

    /// Whether any group has no segment at all.
    pub fn lacks_segments(&self) -> bool {
        self.groups.values().any(|files| !files.is_gone && files.segments.is_empty())
    }

    /// Completes an operation. `None` if that isn't reported.
    pub fn complete(&mut self, operation: u64, full: bool) -> Option<Done> {
        if self.helper.front() == Some(&operation) {
            self.helper.pop_front();
        }
        let lie = self.lie;
        let failed = |why: &str| Err(IoFailure::Failed(why.to_string()));
        match self.operations.remove(&operation)? {
            Operation::Journal(mut journal) => {
                journal.before = self.apply_journal(&journal);
                let (group, write) = (journal.group, journal.write);
                self.last_reported = Some(journal);
                (lie != Lie::AcknowledgesEarly).then(|| Done {
                    group,
                    input: Input::JournalWritten { group, write, result: Ok(()) },
                })
            }
            Operation::Vote { group, at, page } => {
                self.apply_vote(group, at, page.bytes());
                Some(Done { group, input: Input::VoteWritten { group, result: Ok(()) } })
            }
            Operation::Read { group, read, segment, at, bytes } => {
                let result = match self.files(group).segments.get(&segment.0) {
                    Some(file) => Ok(MemoryPage::build(bytes, |into| {
                        file.read(at, into);
                        if lie == Lie::ReadsWrong && into.len() > 200 {
                            into[150] ^= 4;
                        }
                    })),
                    None => failed("no such file"),
                };
                Some(Done { group, input: Input::JournalRead { group, read, result } })
            }
            Operation::Checkpoint { group, position, bytes } => {
                let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
                if !full && lie != Lie::KeepsOldCheckpoint {
                    self.files(group).checkpoint = Some(bytes.to_vec());
                }
                Some(Done { group, input: Input::CheckpointWritten { group, position, result } })
            }
            Operation::Create { group, segment, header } => {
                let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
                if !full {
                    self.apply_create(group, segment, &header);
                }
                Some(Done { group, input: Input::SegmentCreated { group, segment, result } })
            }
            Operation::Remove { group, segment } => {
                self.apply_remove(group, segment);
                None
            }
            Operation::CreateGroup { group, checkpoint } => {
                let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
                let result = result.map(|()| {
                    self.apply_create_group(group, &checkpoint);
                    self.group_files(group)
                });
                Some(Done { group, input: Input::GroupCreated { group, result } })
            }
            Operation::RemoveGroup { group, checkpoint } => {
                self.apply_remove_group(group, &checkpoint);
                None
            }
            Operation::Remember { nodes } => {
                self.known_nodes = nodes;
                None
            }
            Operation::Mark { group, level } => Some(self.complete_mark(group, level, full)),
        }
    }

    fn apply_create_group(&mut self, group: GroupId, checkpoint: &Bytes) {
        let files = self.groups.entry(group.0).or_default();
        files.checkpoint.get_or_insert_with(|| checkpoint.to_vec());
        files.is_gone = false;
    }

    fn apply_remove_group(&mut self, group: GroupId, checkpoint: &Bytes) {
        let files = self.files(group);
        let vote = std::mem::take(&mut files.vote);
        let checkpoint = Some(checkpoint.to_vec());
        *files = Files { vote, checkpoint, is_gone: true, ..Files::default() };
        self.dense.remove_group(group);
    }

    /// Returns the data that was replaced.
    fn apply_journal(&mut self, journal: &Journal) -> Vec<u8> {
        let lie = self.lie;
        let position = journal.segment.0 * self.segment_bytes + journal.at;
        let file = self.files(journal.group).segments.get_mut(&journal.segment.0);
        let file = file.expect("it was there when the write began");
        let mut before = Vec::new();
        if lie == Lie::SkipsTruncation && file.entry(journal.at, Position(position)).is_some() {
            return before;
        }
        if matches!(lie, Lie::DropsWritten | Lie::TearsWritten) {
            before.resize(journal.page.bytes().len(), 0);
            file.read(journal.at, &mut before);
        }
        file.write(journal.at, &journal.page);
        before
    }

    fn apply_vote(&mut self, group: GroupId, at: u64, bytes: &[u8]) {
        let vote = &mut self.files(group).vote;
        vote.resize(VOTE_FILE_BYTES, 0);
        vote[at as usize..at as usize + bytes.len()].copy_from_slice(bytes);
    }

    fn apply_create(&mut self, group: GroupId, segment: SegmentId, header: &Bytes) {
        let blocks = self.segment_bytes / ENTRY_ALIGN_BYTES as u64;
        let files = self.files(group);
        // The segment only needed more space, which isn't simulated.
        if files.segments.contains_key(&segment.0) {
            return;
        }
        // A reused segment keeps its old contents, as in the runtime. One with the same number or a
        // higher one isn't used, because its old entries would be at their right places.
        let usable = files.spares.iter().position(|(number, _)| *number < segment.0);
        let spare = usable.and_then(|at| files.spares.remove(at)).map(|(_, file)| file);
        let mut file = spare.unwrap_or_else(|| Segment::new(blocks));
        file.write(0, &MemoryPage::from(header.to_vec()));
        files.segments.insert(segment.0, file);
    }

    fn apply_remove(&mut self, group: GroupId, segment: SegmentId) {
        let files = self.files(group);
        if let Some(file) = files.segments.remove(&segment.0)
            && files.spares.len() < SPARES_MAX
        {
            files.spares.push_back((segment.0, file));
        }
    }

    /// The node is killed. Each operation in progress is completed, lost, or done in part.
    pub fn crash(&mut self, random: &mut Random) {
        let mut helper_goes_on = true;
        // Sometimes all operations have the same fate, and sometimes each has its own. Both must be
        // survived.
        let fate = random.below(4);
        for (_, operation) in std::mem::take(&mut self.operations) {
            let done = match fate {
                0 => false,
                1 => true,
                _ => random.chance(50),
            };
            match operation {
                Operation::Journal(journal) if done => {
                    self.apply_journal(&journal);
                }
                Operation::Journal(journal) if random.chance(60) => self.tear(&journal, random),
                Operation::Journal(_) | Operation::Read { .. } => {}
                Operation::Vote { group, at, page, .. } => self.tear_vote(group, at, &page, random),
                Operation::Checkpoint { group, bytes, .. } if done => {
                    self.files(group).checkpoint = Some(bytes.to_vec());
                }
                Operation::Checkpoint { .. } => {}
                Operation::Create { group, segment, header } => {
                    helper_goes_on &= done;
                    if helper_goes_on {
                        self.apply_create(group, segment, &header);
                    }
                }
                Operation::Remove { group, segment } => {
                    helper_goes_on &= done;
                    if helper_goes_on {
                        self.apply_remove(group, segment);
                    }
                }
                Operation::CreateGroup { group, checkpoint } => {
                    helper_goes_on &= done;
                    if helper_goes_on {
                        self.apply_create_group(group, &checkpoint);
                    }
                }
                Operation::RemoveGroup { group, checkpoint } => {
                    helper_goes_on &= done;
                    if helper_goes_on {
                        self.apply_remove_group(group, &checkpoint);
                    }
                }
                Operation::Mark { level, .. } if done => self.mark(level),
                Operation::Mark { .. } => {}
                Operation::Remember { nodes } => {
                    helper_goes_on &= done;
                    if helper_goes_on {
                        self.known_nodes = nodes;
                    }
                }
            }
        }
        self.helper.clear();
        self.break_promise(random);
    }

    fn tear(&mut self, journal: &Journal, random: &mut Random) {
        let new = journal.page.bytes();
        let file = self.files(journal.group).segments.get_mut(&journal.segment.0);
        let Some(file) = file else { return };
        let mut torn = vec![0; new.len()];
        file.read(journal.at, &mut torn);
        let sectors = (new.len() / SECTOR_BYTES) as u64;
        let (low, high) = (random.below(sectors), random.below(sectors));
        let shape = random.below(4);
        for (number, (old, new)) in
            (0..).zip(torn.chunks_mut(SECTOR_BYTES).zip(new.chunks(SECTOR_BYTES)))
        {
            let written = match shape {
                0 => number < low,
                1 => number > low,
                2 => number < low.min(high) || number > low.max(high),
                _ => random.chance(50),
            };
            if written {
                old.copy_from_slice(new);
            }
        }
        file.write(journal.at, &MemoryPage::from(torn));
    }

    fn tear_vote(&mut self, group: GroupId, at: u64, page: &MemoryPage, random: &mut Random) {
        let bytes = match random.below(3) {
            0 => return,
            1 => page.bytes(),
            _ => &page.bytes()[..SECTOR_BYTES * random.between(0, 7) as usize],
        };
        let bytes = bytes.to_vec();
        self.apply_vote(group, at, &bytes);
    }

    fn break_promise(&mut self, random: &mut Random) {
        match self.lie {
            Lie::DropsWritten | Lie::TearsWritten => {
                let Some(journal) = self.last_reported.take() else { return };
                let Some(file) = self.files(journal.group).segments.get_mut(&journal.segment.0)
                else {
                    return;
                };
                file.write(journal.at, &MemoryPage::from(journal.before.clone()));
                if self.lie == Lie::TearsWritten {
                    self.tear(&journal, random);
                }
            }
            Lie::LosesSegment => {
                for files in self.groups.values_mut() {
                    files.segments.pop_last();
                }
            }
            Lie::ForgetsVote => {
                for files in self.groups.values_mut() {
                    files.vote.clear();
                }
            }
            _ => {}
        }
        self.last_reported = None;
    }

    /// Flips a bit in old data, somewhere in these bytes of a journal. Returns false if the segment
    /// doesn't exist any more.
    pub fn rot(
        &mut self,
        group: GroupId,
        position: Position,
        bytes: u32,
        random: &mut Random,
    ) -> bool {
        let (segment, at) = (position.0 / self.segment_bytes, position.0 % self.segment_bytes);
        let Some(file) = self.files(group).segments.get_mut(&segment) else { return false };
        // The header is small, but damage to it matters most, above all to the entry's size. So it
        // is hit often.
        let byte = match random.below(3) {
            0 => 8 + random.below(4),
            1 => random.below(ENTRY_HEADER_BYTES as u64),
            _ => random.below(u64::from(bytes)),
        };
        let bit = random.below(8);
        let align = ENTRY_ALIGN_BYTES as u64;
        let block = (at + byte) / align * align;
        let mut found = vec![0; ENTRY_ALIGN_BYTES];
        file.read(block, &mut found);
        found[(at + byte - block) as usize] ^= 1 << bit;
        file.write(block, &MemoryPage::from(found));
        true
    }

    /// Writes an entry at once and for good, because the node's process doesn't run yet.
    pub fn mend(&mut self, group: GroupId, segment: SegmentId, at: u64, bytes: &[u8]) {
        if let Some(file) = self.files(group).segments.get_mut(&segment.0) {
            file.write(at, &MemoryPage::from(bytes.to_vec()));
        }
    }

    /// The entry at a position, if there is a complete one.
    pub fn entry(&self, group: GroupId, position: Position) -> Option<Vec<u8>> {
        let (segment, at) = (position.0 / self.segment_bytes, position.0 % self.segment_bytes);
        self.groups.get(&group.0)?.segments.get(&segment)?.entry(at, position)
    }

    /// The position from which a start reads a group's journal.
    pub fn read_from(&self, group: GroupId) -> Position {
        let checkpoint = self.groups.get(&group.0).and_then(|files| files.checkpoint.as_ref());
        let decoded = checkpoint.and_then(|bytes| checkpoint::decode(bytes).ok());
        decoded.map_or(Position(0), |checkpoint| checkpoint.applied.end)
    }

    /// Whether a group's journal was discarded, and the snapshot for it isn't complete yet.
    pub fn is_given_up(&self, group: GroupId) -> bool {
        let checkpoint = self.groups.get(&group.0).and_then(|files| files.checkpoint.as_ref());
        checkpoint.is_some_and(|bytes| is_marker(bytes))
    }

    /// The files of a group that a start finds.
    pub fn group_files(&self, group: GroupId) -> GroupFiles {
        let files = &self.groups[&group.0];
        GroupFiles {
            segments: files.segments.keys().copied().map(SegmentId).collect(),
            dense: self.dense.list(group),
            vote: files.vote.clone(),
            checkpoint: files.checkpoint.clone(),
            ..GroupFiles::new(group)
        }
    }

    /// The number of operations in progress.
    pub fn operations(&self) -> usize {
        self.operations.len()
    }
}

impl SegmentSource for Disk {
    fn read(
        &mut self,
        group: GroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let file = self.files(group).segments.get(&segment.0).ok_or("no such file")?;
        file.read(at, into);
        Ok(())
    }

    fn read_dense(
        &mut self,
        group: GroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.dense.read((group, file), at, into)
    }

    /// Small enough for a CPU's cache, because most of the data is zeros.
    fn window_bytes(&self) -> u64 {
        256 << 10
    }
}
