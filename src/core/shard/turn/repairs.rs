//! The part of a turn that scrubs and repairs journals, and resumes the fetches that wait for that.

use bytes::Bytes;

use crate::shard::boundary::files::{FileQuestion, GroupFile};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::repair_wire::JournalPlace;
use crate::shard::repair::{BackupRead, FoundBy};
use crate::shard::storage::settle::on_unreadable;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Searches for damaged entries, continues the repairs, and wakes the fetches that wait for
    /// them.
    pub(crate) fn drive_repairs(&mut self, now: Now) {
        let serves = self.state == State::Serving;
        self.repair().scrub(serves, now);
        if !self.repairs.is_due(now.time) {
            return;
        }
        self.repair().go_on(now.time);
        for outcome in self.repairs.take_outcomes() {
            self.repair().on_outcome(&outcome, now.time);
            self.settle(outcome.group, now, |scheduler, context| {
                scheduler.on_journal_repair(context, outcome.at, outcome.repaired)
            });
            let (fetches, mut context) = self.fetching();
            fetches.on_repair(now.time, outcome.group, outcome.at, outcome.repaired, &mut context);
        }
        self.repairs.plan();
    }

    /// A read for a backup is done. If it has failed, the damage is located and repaired, while the
    /// backup tries again.
    pub(super) fn on_backup_read(&mut self, reply: ReplyTo, failure: Option<&String>, now: Now) {
        let read = self.repairs.backup_reads.extract_if(.., |read| read.reply == reply).next();
        let Some((BackupRead { group, question, .. }, why)) = read.zip(failure) else { return };
        let FileQuestion::Read { file, at, bytes } = question else { return };
        let Some(own) = self.groups.get_mut(group) else { return };
        let is_new = match file {
            GroupFile::Segment(segment) => {
                let size = own.log.journal.segment_bytes();
                let end = at.saturating_add(bytes.into()).min(size - 1);
                let end = Position(segment.0.saturating_mul(size).saturating_add(end));
                self.repairs.trace_up_to(own, end.min(own.log.applied().end), FoundBy::Disk)
            }
            GroupFile::Dense(file) => {
                self.settle(group, now, |_, context| on_unreadable(context, file)) == Some(true)
            }
            GroupFile::Checkpoint => {
                own.log.checkpoint.hurry(own.log.applied().end);
                true
            }
        };
        if is_new {
            let line = format!("Raft group {group}: a read for a backup has failed: {why}");
            self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        }
    }

    /// The locations of a group's committed entries that are damaged here, and that no other
    /// running node has intact.
    pub fn damaged_everywhere(&self, group: RaftGroupId) -> Vec<JournalPlace> {
        self.repairs.damaged_everywhere(&self.groups, group)
    }

    /// Takes the bytes that another node has at the location of a damaged entry. They may be a
    /// different entry, so the repair verifies them.
    pub fn take_given(&mut self, from: NodeId, place: JournalPlace, entry: Bytes) {
        self.repair().take_given(from, place, entry);
    }
}
