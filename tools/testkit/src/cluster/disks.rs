//! The disks of the nodes: what they do for a shard, and how they get slow or full.

use std::collections::BTreeMap;

use hutong_core::dense::jobs::Task;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::metadata::placement::replicas;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId, shard_of_group};

use super::{Cluster, MILLISECOND, Node};
use crate::disk::Disk;
use hutong_protocol::limits::ENTRY_BYTES_MAX;

impl Node {
    pub(super) fn disk_of(&mut self, group: RaftGroupId) -> &mut Disk {
        match group {
            RaftGroupId(0) => &mut self.disk,
            group => self.more.entry(group).or_default(),
        }
    }

    /// The bytes that the files of all groups take.
    fn used_bytes(&self) -> u64 {
        let of = |disk: &Disk| {
            let dense: usize = disk.dense.values().map(Vec::len).sum();
            disk.segments.len() as u64 * self.config.segment_bytes + dense as u64
        };
        self.more.values().map(of).sum::<u64>() + of(&self.disk)
    }

    /// The bytes that are free besides this many segments, if the disk has a size.
    fn room_beside(&self, segments: u64) -> Option<u64> {
        Some(
            self.disk_bytes?
                .saturating_sub(self.used_bytes() + segments * self.config.segment_bytes),
        )
    }

    /// Whether a new segment would take the reserve for settling, as in the broker.
    fn lacks_room_for_segment(&self) -> bool {
        self.room_beside(1).is_some_and(|room| room < self.config.segment_bytes)
    }

    /// How many of the oldest writes are done in this millisecond.
    fn writes_due(&mut self) -> usize {
        let Some(rate) = self.write_rate.filter(|_| !self.writes.is_empty()) else {
            self.write_credit = 0;
            return self.writes.len();
        };
        self.write_credit += rate;
        let is_paid = |write: &&Output| {
            let Output::WriteJournal { buffer, .. } = write else { return true };
            let left = self.write_credit.checked_sub(buffer.bytes().len());
            left.inspect(|left| self.write_credit = *left).is_some()
        };
        self.writes.iter().take_while(is_paid).count()
    }

    /// The files that a start finds. Removed groups aren't started.
    pub(super) fn files(&mut self) -> Vec<GroupFiles> {
        let config = &self.config;
        for group in (1..config.groups).map(RaftGroupId) {
            if replicas(group, &config.formed).contains(&config.node) {
                self.more.entry(group).or_default();
            }
        }
        let more = self.more.iter().map(|(group, disk)| (*group, disk));
        let all = [(RaftGroupId(0), &self.disk)].into_iter().chain(more);
        let own = all.filter(|(group, _)| shard_of_group(*group, config.shards) == config.shard);
        let there = own.filter(|(group, _)| !self.left.contains_key(group));
        there.map(|(group, disk)| GroupFiles { group, ..disk.files() }).collect()
    }
}

/// All disks of a node, for a start.
pub(super) struct Disks<'a>(pub(super) &'a mut Node);

impl SegmentSource for Disks<'_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        if self.0.disk_of(group).is_lost(segment, at, into.len()) {
            return Err("input/output error".into());
        }
        self.0.disk_of(group).read(group, segment, at, into)
    }

    fn read_block(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<bool, String> {
        Ok(self.read(group, segment, at, into).is_ok())
    }

    fn read_dense(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.0.disk_of(group).read_dense(group, file, at, into)
    }
}

/// The group whose disk an output needs, or group 0 if it needs none.
fn group_of(output: &Output) -> RaftGroupId {
    match output {
        Output::ReadJournal { group, .. }
        | Output::WriteVote { group, .. }
        | Output::CreateSegment { group, .. }
        | Output::GrowSegment { group, .. }
        | Output::ShrinkSegment { group, .. }
        | Output::WriteCheckpoint { group, .. }
        | Output::ReadDense { group, .. }
        | Output::RemoveDense { group, .. }
        | Output::RemoveSegment { group, .. } => *group,
        Output::RunJob(job) => job.group,
        _ => RaftGroupId(0),
    }
}

impl Cluster {
    /// Lets a node's journal writes hang, or continue.
    pub fn stall_disk(&mut self, node: usize, stalls: bool) {
        self.nodes[node].disk_stalls = stalls;
    }

    /// Limits the bytes that a node's journals write in a millisecond, or lifts the limit.
    pub fn throttle_disk(&mut self, node: usize, rate: Option<usize>) {
        self.nodes[node].write_rate = rate;
    }

    /// Sets how long a node's journal reads and jobs take.
    pub fn slow_reads(&mut self, node: usize, milliseconds: u64) {
        self.nodes[node].read_ms = milliseconds;
    }

    /// Sets whether a node's disk has no room for more groups and segments.
    pub fn fill_disk(&mut self, node: usize, is_full: bool) {
        self.nodes[node].disk_is_full = is_full;
    }

    /// Sets how many segments a node's disk has room for.
    pub fn limit_disk(&mut self, node: usize, segments: usize) {
        self.nodes[node].segments_max = segments;
    }

    /// Gives a node's disk a size, which the segments and dense files of all groups share.
    pub fn size_disk(&mut self, node: usize, bytes: u64) {
        self.nodes[node].disk_bytes = Some(bytes);
    }

    /// The bytes that the segments and dense files of a node take.
    pub fn used_bytes(&self, node: usize) -> u64 {
        self.nodes[node].used_bytes()
    }

    /// How many bytes the jobs of group 0 have read and copied on a node since the last call.
    pub fn take_job_bytes(&mut self, node: usize) -> (u64, u64) {
        std::mem::take(&mut self.nodes[node].disk.job_bytes)
    }

    /// The dense files of group 0 on a node's disk.
    pub fn dense_files(&mut self, node: usize) -> &mut BTreeMap<DenseId, Vec<u8>> {
        &mut self.nodes[node].disk.dense
    }

    /// The number of segments of group 0 on a node's disk.
    pub fn segment_count(&self, node: usize) -> u64 {
        self.nodes[node].disk.segments.len() as u64
    }

    /// How many bytes a node has read from its journal so far.
    pub fn read_bytes(&self, node: usize) -> u64 {
        self.nodes[node].disk.read_bytes
    }

    /// The disk of group 0 on a node.
    pub fn disk(&mut self, node: usize) -> &mut Disk {
        &mut self.nodes[node].disk
    }

    /// Lets a node's jobs make dense files, unless its disk is full or limited.
    pub(super) fn allow_jobs(&mut self, node: usize) {
        let now = self.clocks_of(node).wallclock;
        let this = &mut self.nodes[node];
        let has_room = !this.disk_is_full && this.segments_max == usize::MAX;
        this.disk.job_time = has_room.then_some(now);
        this.more.values_mut().for_each(|disk| disk.job_time = this.disk.job_time);
    }

    pub(super) fn complete_writes(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        if this.disk_stalls {
            return;
        }
        let due = this.writes_due();
        let later = this.writes.split_off(due);
        for write in std::mem::replace(&mut this.writes, later) {
            match write {
                Output::WriteJournal { group, .. } if this.stalled == Some(group) => {
                    this.writes.push_back(write);
                }
                Output::WriteJournal { group, write, segment, at, buffer } => {
                    let bytes = buffer.bytes().len();
                    assert!(bytes <= ENTRY_BYTES_MAX, "a start would not believe {bytes} bytes");
                    self.journal_writes += 1;
                    this.disk_of(group).write(segment, at, buffer.bytes());
                    this.inputs.push_back(Input::JournalWritten { group, write, result: Ok(()) });
                }
                Output::MarkDirectory { level } if this.disk_is_full => {
                    let result = Err(IoFailure::NoSpace);
                    this.inputs.push_back(Input::DirectoryMarked { level, result });
                }
                Output::MarkDirectory { level } => {
                    this.config.marked_level = level.max(this.config.marked_level);
                    this.inputs.push_back(Input::DirectoryMarked { level, result: Ok(()) });
                }
                _ => {}
            }
        }
    }

    pub(super) fn complete_reads(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        while this.reads.front().is_some_and(|(due, _)| *due <= self.now) {
            this.inputs.extend(this.reads.pop_front().map(|(_, input)| input));
        }
    }

    pub(super) fn perform_on_disk(&mut self, node: usize, output: Output) {
        let this = &mut self.nodes[node];
        match output {
            Output::WriteJournal { .. } | Output::MarkDirectory { .. } => {
                this.writes.push_back(output);
            }
            Output::RemoveGroup { group, checkpoint } => {
                *this.disk_of(group) = Disk::default();
                this.left.insert(group, checkpoint);
            }
            Output::CreateSegment { group, segment, .. }
                if this.disk_is_full
                    || this.disk.segments.len() >= this.segments_max
                    || this.lacks_room_for_segment() =>
            {
                let result = Err(IoFailure::NoSpace);
                this.inputs.push_back(Input::SegmentCreated { group, segment, result });
            }
            // There is always room for a part of a segment, unless the disk is completely full.
            Output::GrowSegment { group, segment, bytes, .. }
                if this.disk_is_full
                    || this.lacks_room_for_segment()
                    || bytes.end == this.config.segment_bytes
                        && this.disk.segments.len() > this.segments_max =>
            {
                let result = Err(IoFailure::NoSpace);
                this.inputs.push_back(Input::SegmentCreated { group, segment, result });
            }
            Output::CreateGroup { group, .. } if this.disk_is_full => {
                let result = Err(IoFailure::NoSpace);
                this.inputs.push_back(Input::GroupCreated { group, result });
            }
            Output::CreateGroup { group, checkpoint } => {
                let checkpoint = Some(this.left.remove(&group).unwrap_or(checkpoint).to_vec());
                this.disk_of(group).checkpoint = checkpoint.clone();
                let result = Ok(GroupFiles { checkpoint, ..GroupFiles::new(group) });
                this.inputs.push_back(Input::GroupCreated { group, result });
            }
            output => {
                let mut is_slow = matches!(output, Output::ReadJournal { .. } | Output::RunJob(_))
                    && this.read_ms > 0;
                if let Output::RunJob(job) = &output {
                    // A hard link fails at once.
                    let keeps = matches!(job.task, Task::Keep(_));
                    is_slow &= !(keeps && this.disk_of(job.group).lacks_links);
                    this.disk_of(job.group).job_room = this.room_beside(2).zip(this.room_beside(0));
                }
                let done = this.disk_of(group_of(&output)).perform(output);
                match is_slow {
                    true => {
                        let due = self.now + this.read_ms * MILLISECOND;
                        this.reads.extend(done.map(|input| (due, input)));
                    }
                    false => this.inputs.extend(done),
                }
            }
        }
    }
}
