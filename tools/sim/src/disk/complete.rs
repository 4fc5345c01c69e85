//! Completes the disk's operations: changes the files, and makes the reports.

use std::ops::Range;

use bytes::Bytes;
use hutong_core::journal::page::{MemoryPage, Page};
use hutong_core::replica::vote::{VOTE_COPY_BYTES, VOTE_FILE_BYTES};
use hutong_core::shard::input::{Input, IoFailure};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

use crate::disk::{Disk, Done, Files, Journal, Operation};
use crate::lie::Lie;
use crate::segment::Segment;

/// How many removed segments of each group are kept for reuse, as in the runtime.
const SPARES_MAX: usize = 2;

impl Disk {
    /// Completes an operation. `None` if that isn't reported.
    pub fn complete(&mut self, operation: u64, full: bool) -> Option<Done> {
        if self.helper.front() == Some(&operation) {
            self.helper.pop_front();
        }
        let operation = self.operations.remove(&operation)?;
        self.carry_out(operation, full)
    }

    pub(super) fn carry_out(&mut self, operation: Operation, full: bool) -> Option<Done> {
        let lie = self.lie;
        let failed = |why: &str| Err(IoFailure::Failed(why.to_string()));
        match operation {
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
                self.vote_copies.insert(group, page.bytes()[..VOTE_COPY_BYTES].to_vec());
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
                let full = full && !self.has_room_for_checkpoints;
                let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
                if !full && lie != Lie::KeepsOldCheckpoint {
                    self.files(group).checkpoint = Some(bytes.to_vec());
                }
                Some(Done { group, input: Input::CheckpointWritten { group, position, result } })
            }
            Operation::Create { group, segment, part, header } => {
                let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
                if !full {
                    self.apply_create(group, segment, &part, &header);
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

    fn complete_mark(&mut self, group: RaftGroupId, level: FeatureLevel, full: bool) -> Done {
        let result = if full { Err(IoFailure::NoSpace) } else { Ok(()) };
        if !full {
            self.mark(level);
        }
        Done { group, input: Input::DirectoryMarked { level, result } }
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

    pub(super) fn apply_vote(&mut self, group: RaftGroupId, at: u64, bytes: &[u8]) {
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
        let usable = files.spares.iter().position(|(number, _)| is_whole && *number < segment.0);
        let spare = usable.and_then(|at| files.spares.remove(at)).map(|(_, file)| file);
        let mut file = spare.unwrap_or_else(|| Segment::new(blocks));
        file.write(0, &MemoryPage::from(header.to_vec()));
        file.space = part.end;
        files.segments.insert(segment.0, file);
    }

    fn apply_remove(&mut self, group: RaftGroupId, segment: SegmentId) {
        let files = self.files(group);
        let Some(file) = files.segments.remove(&segment.0) else { return };
        if files.spares.len() < SPARES_MAX {
            files.spares.push_back((segment.0, file));
        }
        // Spares count as room, too.
        self.dense.reserve += self.segment_bytes;
    }
}
