//! The disk: it completes operations late and out of order, and after a crash it only keeps what it
//! has promised.
//!
//! A write that was reported as complete is on disk for good. After any other write, including a
//! failed one, each 512-byte sector may be old or new. Segments and checkpoints are renamed into
//! place, so they appear completely or not at all. A [`Lie`] breaks these promises on purpose, to
//! test the checkers.
//!
//! `begin` and `complete` carry out operations, and `faults` disturbs them. `segment` and `dense`
//! are the two large kinds of files. `losses` copies and replaces folders. `lasting` has the
//! faults that stay until their place is written again.

mod begin;
mod complete;
pub mod dense;
mod faults;
mod lasting;
pub mod losses;
pub mod segment;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use crate::base::Lie;
use crate::disk::dense::DenseFiles;
use crate::disk::segment::Segment;
use hutong_core::journal::buffer::Buffer;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::shard::NodeAddress;
use hutong_core::shard::boundary::ages::AgeNotes;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::log::in_progress::is_in_progress_file;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

/// A start doesn't count on this much of an incomplete segment's space, as in the runtime.
const UNSURE_BYTES: u64 = 64 << 10;

/// All files of a node.
#[derive(Debug, Default)]
pub struct Disk {
    segment_bytes: u64,
    groups: BTreeMap<u32, Files>,
    /// The copy of each group's vote, which lies outside its folder.
    pub vote_copies: BTreeMap<RaftGroupId, Vec<u8>>,
    pub dense: DenseFiles,
    /// Whether checkpoints fit on the full disk. A node leaves room for them, but other programs
    /// may take it.
    pub has_room_for_checkpoints: bool,
    /// Whether the disk has ever refused an operation for lack of space.
    pub has_refused: bool,
    /// Whether the disk remembers the journal entries that are overwritten, so that a fault can
    /// bring them back.
    pub remembers_replaced: bool,
    /// The nodes of the cluster, as this node last stored them.
    known_nodes: Vec<NodeAddress>,
    pub ages: AgeNotes,
    /// The level that the data directory is marked for, if it is.
    marked: Option<FeatureLevel>,
    operations: BTreeMap<u64, Operation>,
    next_operation: u64,
    /// Operations that a single helper thread carries out in order. Other operations run in
    /// parallel.
    helper: VecDeque<u64>,
    lie: Lie,
    /// The last journal write that was reported as complete, with the data that it has replaced.
    last_reported: Option<(Journal, Vec<u8>)>,
}

#[derive(Clone, Debug, Default)]
struct Files {
    segments: BTreeMap<u64, Segment>,
    /// Removed segments with their former numbers.
    recycled_segments: VecDeque<(u64, Segment)>,
    /// Whether removed segment files are deleted at once, instead of being kept for
    /// reuse.
    is_erasing: bool,
    vote: Vec<u8>,
    checkpoint: Option<Vec<u8>>,
    /// Whether other nodes hold the group now, so that only its vote is left.
    is_gone: bool,
}

/// An operation is the output with which a shard has asked for it.
type Operation = Output;

#[derive(Clone, Debug)]
struct Journal {
    group: RaftGroupId,
    segment: SegmentId,
    at: u64,
    buffer: Buffer,
}

impl Disk {
    /// An empty disk.
    pub fn new(segment_bytes: u64, groups: impl Iterator<Item = u32>, lie: Lie) -> Disk {
        let groups = groups.map(|group| (group, Files::default())).collect();
        Disk { segment_bytes, groups, lie, ..Disk::default() }
    }

    fn files(&mut self, group: RaftGroupId) -> &mut Files {
        self.groups.get_mut(&group.0).expect("a group of this node")
    }

    /// Says whether a group's removed files must go at once.
    pub fn set_erasing(&mut self, group: RaftGroupId, is_on: bool) {
        let files = self.files(group);
        files.is_erasing = is_on;
        files.recycled_segments.retain(|_| !is_on);
    }

    /// The name and the bytes of each of a group's files that can have records.
    pub fn contents(&self, group: RaftGroupId) -> impl Iterator<Item = (String, Vec<u8>)> {
        let files = &self.groups[&group.0];
        let recycled_segments = files.recycled_segments.iter().map(|(number, file)| (number, file));
        let segments = files.segments.iter().chain(recycled_segments).map(|(number, file)| {
            let mut bytes = vec![0; file.bytes()];
            file.read(0, &mut bytes);
            (format!("segment {number}"), bytes)
        });
        let dense = self.dense.files.iter().filter(move |((of, _), _)| *of == group);
        segments.chain(dense.map(|((_, id), bytes)| (format!("dense file {id}"), bytes.clone())))
    }

    /// The size of its segments.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// Marks the disk for a level, unless it is already marked for a later one.
    pub fn mark(&mut self, level: FeatureLevel) {
        self.marked = self.marked.max(Some(level));
    }

    /// The level that the disk is marked for.
    pub fn marked(&self) -> FeatureLevel {
        self.marked.unwrap_or(FeatureLevel::FIRST)
    }

    /// The groups that this node has.
    pub fn groups_here(&self) -> impl Iterator<Item = RaftGroupId> + use<'_> {
        let here = self.groups.iter().filter(|(_, files)| !files.is_gone);
        here.map(|(group, _)| RaftGroupId(*group))
    }

    /// Whether this node has a group.
    pub fn has_group(&self, group: RaftGroupId) -> bool {
        self.groups_here().any(|here| here == group)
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
        files.vote = vote;
        files.checkpoint = Some(checkpoint);
    }

    /// Whether any group has no segment at all.
    pub fn lacks_segments(&self) -> bool {
        self.groups.values().any(|files| !files.is_gone && files.segments.is_empty())
    }

    /// Writes an entry at once and for good, because the node's process doesn't run yet.
    pub fn repair(&mut self, group: RaftGroupId, segment: SegmentId, at: u64, bytes: &[u8]) {
        if let Some(file) = self.files(group).segments.get_mut(&segment.0) {
            file.write(at, &Buffer::copy_of(bytes));
            file.space = file.space.max(at + bytes.len() as u64);
        }
    }

    /// The entry at a position, if there is a complete one.
    pub fn entry(&self, group: RaftGroupId, position: Position) -> Option<Vec<u8>> {
        let segment = position.0 / self.segment_bytes;
        let at = position.0 % self.segment_bytes;
        self.groups.get(&group.0)?.segments.get(&segment)?.entry(at, position)
    }

    /// Whether the segment exists in which a position lies.
    pub fn has_segment_of(&self, group: RaftGroupId, position: Position) -> bool {
        let segment = position.0 / self.segment_bytes;
        self.groups.get(&group.0).is_some_and(|files| files.segments.contains_key(&segment))
    }

    /// The disk space of a part of a group's journal. It is less than the distance of the positions
    /// if a segment was closed before it had all of its space.
    pub fn space_between(&self, group: RaftGroupId, positions: Range<Position>) -> u64 {
        let Some(files) = self.groups.get(&group.0) else { return 0 };
        let within = |(number, segment): (&u64, &Segment)| {
            let start = number * self.segment_bytes;
            let end = positions.end.0.min(start + segment.space);
            end.saturating_sub(positions.start.0.max(start))
        };
        files.segments.iter().map(within).sum()
    }

    /// The position from which a start reads a group's journal.
    pub fn read_from(&self, group: RaftGroupId) -> Position {
        let checkpoint = self.groups.get(&group.0).and_then(|files| files.checkpoint.as_ref());
        let decoded = checkpoint.and_then(|bytes| checkpoint::decode(bytes).ok());
        decoded.map_or(Position(0), |checkpoint| checkpoint.applied.end)
    }

    /// Whether a group's journal was discarded, and the snapshot for it isn't complete yet.
    pub fn is_discarded(&self, group: RaftGroupId) -> bool {
        let checkpoint = self.groups.get(&group.0).and_then(|files| files.checkpoint.as_ref());
        checkpoint.is_some_and(|bytes| is_in_progress_file(bytes))
    }

    /// The files of a group that a start finds.
    pub fn group_files(&self, group: RaftGroupId) -> GroupFiles {
        let files = &self.groups[&group.0];
        let parts = files.segments.iter().filter(|(_, file)| file.space < self.segment_bytes);
        let parts =
            parts.map(|(id, file)| (SegmentId(*id), file.space.saturating_sub(UNSURE_BYTES)));
        GroupFiles {
            parts: parts.collect(),
            segments: files.segments.keys().copied().map(SegmentId).collect(),
            dense: self.dense.list(group),
            vote: files.vote.clone(),
            vote_copy: self.vote_copies.get(&group).cloned().unwrap_or_default(),
            checkpoint: files.checkpoint.clone(),
            ..GroupFiles::new(group)
        }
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
        file.bad.check(at, into.len())?;
        file.read(at, into);
        Ok(())
    }

    fn read_block(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<bool, String> {
        match self.read(group, segment, at, into) {
            Err(why) if why == segment::BAD_SECTOR => Ok(false),
            read => read.map(|()| true),
        }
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
