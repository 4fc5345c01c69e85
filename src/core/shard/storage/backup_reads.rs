//! Turns a backup's failed read into a repair.

use crate::shard::boundary::files::{FileQuestion, GroupFile};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::repair::{BackupRead, FoundBy};
use crate::shard::storage::settle::on_unreadable;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Now;

impl StorageWork<'_> {
    /// A read for a backup is done. If it has failed, the damage is located and repaired, while the
    /// backup tries again.
    pub(crate) fn on_backup_read(&mut self, reply: ReplyTo, failure: Option<&String>, now: Now) {
        let read =
            self.storage.repairs.backup_reads.extract_if(.., |read| read.reply == reply).next();
        let Some((BackupRead { group, question, .. }, why)) = read.zip(failure) else { return };
        let FileQuestion::Read { file, at, bytes } = question else { return };
        let Some(own) = self.groups.get_mut(group) else { return };
        let is_new = match file {
            GroupFile::Segment(segment) => {
                let size = own.log.journal.segment_bytes();
                let end = at.saturating_add(bytes.into()).min(size - 1);
                let end = Position(segment.0.saturating_mul(size).saturating_add(end));
                self.storage.repairs.trace_up_to(own, end.min(own.log.applied().end), FoundBy::Disk)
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
}
