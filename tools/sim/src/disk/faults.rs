//! What goes wrong on a disk: failed and torn writes, crashes, flipped bits, and broken promises.

use crate::base::{Lie, Random};
use crate::disk::begin::is_for_helper;
use crate::disk::dense::DenseFiles;
use crate::disk::{Disk, Journal, Operation};
use hutong_core::journal::buffer::Buffer;
use hutong_core::journal::format::ENTRY_HEADER_BYTES;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::output::Output::*;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// The unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

impl Disk {
    /// Reports a journal write before it is done, if the disk lies about that.
    pub fn early_report(&self, number: u64) -> Option<Input> {
        self.report(
            self.operations.get(&number).filter(|operation| self.reports_early(operation))?,
            Ok(()),
        )
    }

    pub(super) fn reports_early(&self, operation: &Operation) -> bool {
        self.lie == Lie::AcknowledgesEarly && matches!(operation, WriteJournal { .. })
    }

    /// Lets an operation fail, which may leave a partial write. `None` if the operation can't fail
    /// or isn't reported.
    pub fn fail(&mut self, number: u64, random: &mut Random) -> Option<Input> {
        let operation = self.take(number)?;
        let report = self.report(&operation, Err(IoFailure::Failed("input/output error".into())));
        match operation {
            WriteJournal { group, segment, at, buffer, .. } => {
                self.tear(&Journal { group, segment, at, buffer }, random);
            }
            WriteVote { group, at, buffer } => self.tear_vote(group, at, &buffer, random),
            _ if report.is_none() => self.carry_out(&operation),
            _ => {}
        }
        report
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
                WriteJournal { group, segment, at, buffer, .. } => {
                    let journal = Journal { group, segment, at, buffer };
                    if done {
                        self.apply_journal(&journal);
                    } else if random.chance(60) {
                        self.tear(&journal, random);
                    }
                }
                WriteVote { group, at, buffer } => self.tear_vote(group, at, &buffer, random),
                WriteCheckpoint { group, bytes, .. } if done => {
                    self.files(group).checkpoint = Some(bytes.to_vec());
                }
                MarkDirectory { level } if done => self.mark(level),
                _ if is_for_helper(&operation) => {
                    helper_goes_on &= done;
                    if helper_goes_on {
                        self.carry_out(&operation);
                    }
                }
                _ => {}
            }
        }
        self.helper.clear();
        self.groups.values_mut().for_each(|files| files.is_erasing = false);
        self.break_promise(random);
    }

    fn tear(&mut self, journal: &Journal, random: &mut Random) {
        let new = journal.buffer.bytes();
        let file = self.files(journal.group).segments.get_mut(&journal.segment.0);
        let Some(file) = file else { return };
        let mut torn = vec![0; new.len()];
        file.read(journal.at, &mut torn);
        let sectors = (new.len() / SECTOR_BYTES) as u64;
        let low = random.below(sectors);
        let high = random.below(sectors);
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
        file.write(journal.at, &Buffer::copy_of(&torn));
    }

    fn tear_vote(&mut self, group: RaftGroupId, at: u64, buffer: &Buffer, random: &mut Random) {
        let bytes = match random.below(3) {
            0 => return,
            1 => buffer.bytes(),
            _ => &buffer.bytes()[..SECTOR_BYTES * random.between(0, 7) as usize],
        };
        let bytes = bytes.to_vec();
        self.apply_vote(group, at, &bytes);
    }

    fn break_promise(&mut self, random: &mut Random) {
        match self.lie {
            Lie::DropsWritten | Lie::TearsWritten => {
                let Some((journal, before)) = self.last_reported.take() else { return };
                let Some(file) = self.files(journal.group).segments.get_mut(&journal.segment.0)
                else {
                    return;
                };
                file.write(journal.at, &Buffer::copy_of(&before));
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
                self.vote_copies.clear();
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
        group: RaftGroupId,
        position: Position,
        bytes: u32,
        random: &mut Random,
    ) -> bool {
        let segment = position.0 / self.segment_bytes;
        let at = position.0 % self.segment_bytes;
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
        file.write(block, &Buffer::copy_of(&found));
        true
    }

    /// Loses all data and all operations in progress.
    pub fn wipe(&mut self) {
        self.groups.clear();
        self.vote_copies.clear();
        self.dense = DenseFiles::default();
        self.known_nodes.clear();
        self.ages = Default::default();
        self.operations.clear();
        self.helper.clear();
        self.last_reported = None;
    }
}
