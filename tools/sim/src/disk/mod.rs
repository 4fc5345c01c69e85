//! The disk: it completes operations late and out of order, and after a crash it only keeps what it
//! has promised.
//!
//! A write that was reported as complete is on disk for good. After any other write, including a
//! failed one, each 512-byte sector may be old or new. Segments and checkpoints are renamed into
//! place, so they appear completely or not at all. A [`Lie`] breaks these promises on purpose, to
//! test the checkers.

mod begin;
mod complete;
mod faults;
pub mod losses;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use hutong_core::journal::page::MemoryPage;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::shard::NodeAddress;
use hutong_core::shard::input::Input;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::log::marker::is_marker;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, ReadId, SegmentId, WriteId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

use crate::dense::files::DenseFiles;
use crate::lie::Lie;
use crate::segment::Segment;

/// A start doesn't count on this much of an incomplete segment's space, as in the runtime.
const UNSURE_BYTES: u64 = 64 << 10;

/// All files of a node.
#[derive(Debug)]
pub struct Disk {
    segment_bytes: u64,
    groups: BTreeMap<u32, Files>,
    /// The copy of each group's vote, which lies outside its folder.
    pub vote_copies: BTreeMap<RaftGroupId, Vec<u8>>,
    pub dense: DenseFiles,
    /// Whether checkpoints fit on the full disk. A node leaves room for them, but other programs
    /// may take it.
    pub has_room_for_checkpoints: bool,
    /// The nodes of the cluster, as this node last stored them.
    known_nodes: Vec<NodeAddress>,
    /// The level that the data directory is marked for.
    marked: FeatureLevel,
    operations: BTreeMap<u64, Operation>,
    next_operation: u64,
    /// Operations that a single helper thread carries out in order. Other operations run in
    /// parallel.
    helper: VecDeque<u64>,
    lie: Lie,
    /// The last journal write that was reported as complete, with the data that it has replaced.
    last_reported: Option<Journal>,
}

#[derive(Clone, Debug, Default)]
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
    group: RaftGroupId,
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
        group: RaftGroupId,
        at: u64,
        page: MemoryPage,
    },
    Read {
        group: RaftGroupId,
        read: ReadId,
        segment: SegmentId,
        at: u64,
        bytes: usize,
    },
    Checkpoint {
        group: RaftGroupId,
        position: Position,
        bytes: Bytes,
    },
    Create {
        group: RaftGroupId,
        segment: SegmentId,
        /// The bytes that get space. If they begin at 0, the file is new.
        part: Range<u64>,
        header: Bytes,
    },
    Remove {
        group: RaftGroupId,
        segment: SegmentId,
    },
    CreateGroup {
        group: RaftGroupId,
        checkpoint: Bytes,
    },
    RemoveGroup {
        group: RaftGroupId,
        checkpoint: Bytes,
    },
    Remember {
        nodes: Vec<NodeAddress>,
    },
    /// The shard that runs this group has asked for it.
    Mark {
        group: RaftGroupId,
        level: FeatureLevel,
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
    pub group: RaftGroupId,
    pub input: Input<MemoryPage>,
}

impl Disk {
    /// An empty disk.
    pub fn new(segment_bytes: u64, groups: impl Iterator<Item = u32>, lie: Lie) -> Disk {
        Disk {
            segment_bytes,
            groups: groups.map(|group| (group, Files::default())).collect(),
            vote_copies: BTreeMap::new(),
            dense: DenseFiles::default(),
            has_room_for_checkpoints: false,
            known_nodes: Vec::new(),
            marked: FeatureLevel::FIRST,
            operations: BTreeMap::new(),
            next_operation: 0,
            helper: VecDeque::new(),
            lie,
            last_reported: None,
        }
    }

    fn files(&mut self, group: RaftGroupId) -> &mut Files {
        self.groups.get_mut(&group.0).expect("a group of this node")
    }

    /// The size of its segments.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// Marks the disk for a level, unless it is already marked for a later one.
    pub fn mark(&mut self, level: FeatureLevel) {
        self.marked = level.max(self.marked);
    }

    /// The level that the disk is marked for.
    pub fn marked(&self) -> FeatureLevel {
        self.marked
    }

    /// The groups that this node has.
    pub fn groups_here(&self) -> impl Iterator<Item = RaftGroupId> + use<'_> {
        let here = self.groups.iter().filter(|(_, files)| !files.is_gone);
        here.map(|(group, _)| RaftGroupId(*group))
    }

    /// The stored nodes of the cluster. The list is empty if none were ever stored.
    pub fn known_nodes(&self) -> &[NodeAddress] {
        &self.known_nodes
    }

    /// Adds groups without any data.
    pub fn begin_with(&mut self, groups: &[RaftGroupId]) {
        self.groups.extend(groups.iter().map(|group| (group.0, Files::default())));
    }

    /// Replaces a group's vote and checkpoint while no process runs. The group may be new.
    pub fn replace(&mut self, group: RaftGroupId, vote: Vec<u8>, checkpoint: Vec<u8>) {
        let files = self.groups.entry(group.0).or_default();
        (files.vote, files.checkpoint) = (vote, Some(checkpoint));
    }

    /// Whether any group has no segment at all.
    pub fn lacks_segments(&self) -> bool {
        self.groups.values().any(|files| !files.is_gone && files.segments.is_empty())
    }

    /// Writes an entry at once and for good, because the node's process doesn't run yet.
    pub fn repair(&mut self, group: RaftGroupId, segment: SegmentId, at: u64, bytes: &[u8]) {
        if let Some(file) = self.files(group).segments.get_mut(&segment.0) {
            file.write(at, &MemoryPage::from(bytes.to_vec()));
            file.space = file.space.max(at + bytes.len() as u64);
        }
    }

    /// The entry at a position, if there is a complete one.
    pub fn entry(&self, group: RaftGroupId, position: Position) -> Option<Vec<u8>> {
        let (segment, at) = (position.0 / self.segment_bytes, position.0 % self.segment_bytes);
        self.groups.get(&group.0)?.segments.get(&segment)?.entry(at, position)
    }

    /// The position from which a start reads a group's journal.
    pub fn read_from(&self, group: RaftGroupId) -> Position {
        let checkpoint = self.groups.get(&group.0).and_then(|files| files.checkpoint.as_ref());
        let decoded = checkpoint.and_then(|bytes| checkpoint::decode(bytes).ok());
        decoded.map_or(Position(0), |checkpoint| checkpoint.applied.end)
    }

    /// Whether a group's journal was discarded, and the snapshot for it isn't complete yet.
    pub fn is_given_up(&self, group: RaftGroupId) -> bool {
        let checkpoint = self.groups.get(&group.0).and_then(|files| files.checkpoint.as_ref());
        checkpoint.is_some_and(|bytes| is_marker(bytes))
    }

    /// The files of a group that a start finds.
    pub fn group_files(&self, group: RaftGroupId) -> GroupFiles {
        let files = &self.groups[&group.0];
        let space = files.segments.last_key_value().map(|(_, last)| last.space);
        let part = space.filter(|space| *space < self.segment_bytes);
        GroupFiles {
            last_segment_bytes: part.map(|space| space.saturating_sub(UNSURE_BYTES)),
            segments: files.segments.keys().copied().map(SegmentId).collect(),
            dense: self.dense.list(group),
            vote: files.vote.clone(),
            vote_copy: self.vote_copies.get(&group).cloned().unwrap_or_default(),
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
        group: RaftGroupId,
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
        group: RaftGroupId,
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
