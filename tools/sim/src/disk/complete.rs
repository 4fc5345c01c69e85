//! Completes the disk's operations: changes the files, and makes the reports.

use std::ops::Range;

use bytes::Bytes;

use crate::base::Lie;
use crate::disk::segment::Segment;
use crate::disk::{Disk, Files, Journal, Operation};
use hutong_core::journal::buffer::Buffer;
use hutong_core::replica::vote::{VOTE_COPY_BYTES, VOTE_FILE_BYTES};
use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::output::Output::*;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId, WriteFor};
use hutong_protocol::model::position::Position;

/// How many removed segments of each group are kept for reuse, as in the runtime.
const RECYCLED_SEGMENTS_MAX: usize = 2;

impl Disk {
    /// Completes an operation. `None` if that isn't reported.
    pub fn complete(&mut self, number: u64, is_full: bool) -> Option<Input> {
        let operation = self.take(number)?;
        let needs_space = match operation {
            WriteCheckpoint { .. } => !self.has_room_for_checkpoints,
            CreateSegment { .. } | GrowSegment { .. } => true,
            CreateGroup { .. } | MarkDirectory { .. } => true,
            _ => false,
        };
        if is_full && needs_space {
            self.has_refused = true;
            return self.report(&operation, Err(IoFailure::NoSpace));
        }
        self.carry_out(&operation);
        self.report(&operation, Ok(())).filter(|_| !self.reports_early(&operation))
    }

    /// Takes an operation out of those that are under way.
    pub(super) fn take(&mut self, number: u64) -> Option<Operation> {
        if self.helper.front() == Some(&number) {
            self.helper.pop_front();
        }
        self.operations.remove(&number)
    }

    pub(super) fn carry_out(&mut self, operation: &Operation) {
        match *operation {
            WriteJournal { write, .. }
                if self.lie == Lie::SkipsRepair && write.purpose == WriteFor::Repair => {}
            WriteJournal { group, segment, at, ref buffer, .. } => {
                let journal = Journal { group, segment, at, buffer: buffer.clone() };
                let before = self.apply_journal(&journal);
                self.last_reported = Some((journal, before));
            }
            WriteVote { group, at, ref buffer } => {
                self.apply_vote(group, at, buffer.bytes());
                self.vote_copies.insert(group, buffer.bytes()[..VOTE_COPY_BYTES].to_vec());
            }
            WriteCheckpoint { group, ref bytes, .. } if self.lie != Lie::KeepsOldCheckpoint => {
                self.files(group).checkpoint = Some(bytes.to_vec());
            }
            CreateSegment { group, segment, ref header } => {
                self.apply_create(group, segment, &(0..self.segment_bytes), header);
            }
            GrowSegment { group, segment, ref bytes, ref header } => {
                self.apply_create(group, segment, bytes, header);
            }
            ShrinkSegment { group, segment, bytes } => self.apply_shrink(group, segment, bytes),
            RemoveSegment { group, segment } => self.apply_remove(group, segment),
            CreateGroup { group, ref checkpoint } => self.apply_create_group(group, checkpoint),
            RemoveGroup { group, ref checkpoint } => self.apply_remove_group(group, checkpoint),
            RememberNodes { ref nodes } => self.known_nodes.clone_from(nodes),
            MarkDirectory { level } => self.mark(level),
            _ => {}
        }
    }

    /// The input that tells a shard the result of an operation. Some operations have none.
    pub(super) fn report(
        &self,
        operation: &Operation,
        result: Result<(), IoFailure>,
    ) -> Option<Input> {
        Some(match *operation {
            WriteJournal { group, write, .. } => Input::JournalWritten { group, write, result },
            WriteVote { group, .. } => Input::VoteWritten { group, result },
            ReadJournal { group, read, segment, at, bytes, .. } => {
                let file = self.groups[&group.0].segments.get(&segment.0);
                // A disk that fails for a moment has the same error as a bad sector.
                let result = result.map_err(|failure| IoFailure::BadSector(failure.to_string()));
                let file = result.and(file.ok_or_else(|| IoFailure::Failed("no such file".into())));
                let file = file.and_then(|file| {
                    file.bad.check(at, bytes).map(|()| file).map_err(IoFailure::BadSector)
                });
                let result = file.map(|file| {
                    Buffer::build(bytes, |into| {
                        file.read(at, into);
                        if self.lie == Lie::ReadsWrong && into.len() > 200 {
                            into[150] ^= 4;
                        }
                    })
                });
                Input::JournalRead { group, read, result }
            }
            WriteCheckpoint { group, position, .. } => {
                Input::CheckpointWritten { group, position, result }
            }
            CreateSegment { group, segment, .. }
            | GrowSegment { group, segment, .. }
            | ShrinkSegment { group, segment, .. } => {
                Input::SegmentCreated { group, segment, result }
            }
            CreateGroup { group, .. } => {
                Input::GroupCreated { group, result: result.map(|()| self.group_files(group)) }
            }
            MarkDirectory { level } => Input::DirectoryMarked { level, result },
            _ => return None,
        })
    }

    fn apply_create_group(&mut self, group: RaftGroupId, checkpoint: &Bytes) {
        let files = self.groups.entry(group.0).or_default();
        files.checkpoint.get_or_insert_with(|| checkpoint.to_vec());
        files.is_gone = false;
    }

    fn apply_remove_group(&mut self, group: RaftGroupId, checkpoint: &Bytes) {
        let files = self.files(group);
        let vote = std::mem::take(&mut files.vote);
        let checkpoint = Some(checkpoint.to_vec());
        *files = Files { vote, checkpoint, is_gone: true, ..Files::default() };
        self.dense.remove_group(group);
    }

    /// Returns the data that was replaced.
    pub(super) fn apply_journal(&mut self, journal: &Journal) -> Vec<u8> {
        if self.remembers_replaced {
            self.remember_replaced(journal);
        }
        let lie = self.lie;
        let position = journal.segment.0 * self.segment_bytes + journal.at;
        let file = self.files(journal.group).segments.get_mut(&journal.segment.0);
        let file = file.expect("it was there when the write began");
        let mut before = Vec::new();
        if lie == Lie::SkipsTruncation && file.entry(journal.at, Position(position)).is_some() {
            return before;
        }
        if matches!(lie, Lie::DropsWritten | Lie::TearsWritten) {
            before.resize(journal.buffer.bytes().len(), 0);
            file.read(journal.at, &mut before);
        }
        file.write(journal.at, &journal.buffer);
        before
    }

    pub(crate) fn apply_vote(&mut self, group: RaftGroupId, at: u64, bytes: &[u8]) {
        let vote = &mut self.files(group).vote;
        vote.resize(VOTE_FILE_BYTES, 0);
        vote[at as usize..at as usize + bytes.len()].copy_from_slice(bytes);
    }

    fn apply_create(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        part: &Range<u64>,
        header: &Bytes,
    ) {
        let blocks = self.segment_bytes / ENTRY_ALIGN_BYTES as u64;
        let is_whole = part.end == self.segment_bytes;
        let files = self.files(group);
        if part.start > 0 {
            let file = files.segments.get_mut(&segment.0).expect("only a file that exists grows");
            file.clear(part);
            file.space = file.space.max(part.end);
            return;
        }
        // A reused segment keeps its old contents, as in the runtime. One with the same number or a
        // higher one isn't used, because its old entries would be at their right places.
        let usable =
            files.recycled_segments.iter().position(|(number, _)| is_whole && *number < segment.0);
        let recycled =
            usable.and_then(|at| files.recycled_segments.remove(at)).map(|(_, file)| file);
        let mut file = recycled.unwrap_or_else(|| Segment::new(blocks));
        file.write(0, &Buffer::copy_of(header));
        file.replaced.clear();
        file.space = part.end;
        files.segments.insert(segment.0, file);
    }

    fn apply_shrink(&mut self, group: RaftGroupId, segment: SegmentId, bytes: u64) {
        let segment_bytes = self.segment_bytes;
        let files = self.files(group);
        files.recycled_segments.clear();
        if bytes == 0 {
            files.segments.remove(&segment.0);
        } else if let Some(file) = files.segments.get_mut(&segment.0) {
            file.clear(&(bytes..segment_bytes));
            file.space = bytes;
        }
    }

    fn apply_remove(&mut self, group: RaftGroupId, segment: SegmentId) {
        let files = self.files(group);
        let Some(file) = files.segments.remove(&segment.0) else { return };
        if files.recycled_segments.len() < RECYCLED_SEGMENTS_MAX && !files.is_erasing {
            files.recycled_segments.push_back((segment.0, file));
        }
        // Recycled segments count as room, too.
        self.dense.reserve += self.segment_bytes;
    }
}
