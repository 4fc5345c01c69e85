//! Serves the requests of backups, and of the bucket's garbage collector.

use std::collections::BTreeMap;

use crate::shard::api::work::ApiWork;
use crate::shard::boundary::files::FileQuestion;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::packed::Loss;
use crate::shard::peers::wire::admin_call::{self, AdminCall};
use crate::shard::repair::BackupRead;
use hutong_protocol::limits::{BACKUP_HOLD_MS_MAX, FILE_PARTS_IN_FLIGHT_MAX, PIN_MS_MAX, PINS_MAX};
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId};
use hutong_protocol::model::time::{Now, Time};

/// After a backup has asked for the groups' commit indexes, no moving partition is fenced for this
/// long. If a move finishes while a backup chooses its backup point, the backup fails
/// (`restore/moves`).
const FENCES_HELD_MS: u32 = 3000;

/// The requests of backups that this shard is serving.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    /// How many of the backups' file reads are in flight in the runtime.
    file_reads: usize,
    /// For each backup's connection: the time until which no transaction may end.
    holds: BTreeMap<ConnectionId, Time>,
    /// For each backup's id: the time until which the journals and dense files must stay.
    pins: BTreeMap<u64, Time>,
}

impl ApiWork<'_> {
    /// Carries out a request of a backup or of the bucket's garbage collector.
    pub(crate) fn obey_backup(&mut self, call: &AdminCall, of: ConnectionId, now: Now) {
        let Backups { holds, pins, .. } = &mut self.apis.backups;
        match *call {
            // A backup stops transactions from ending for `hold_ms`. During that time, every ended
            // transaction has all its records in committed entries. So the groups' commit indexes
            // are consistent, although the backup asks for them one after the other.
            AdminCall::BackupPoint { hold_ms } => {
                self.apis.moves.held_until = now.time.after_ms(FENCES_HELD_MS);
                holds.insert(of, now.time.after_ms(hold_ms.min(BACKUP_HOLD_MS_MAX)));
                holds.retain(|_, until| now.time < *until);
                self.apis.transactions.held_until =
                    holds.values().copied().max().unwrap_or_default();
            }
            AdminCall::Pin { backup, ms } => {
                let has_expired_pin = pins.values().any(|until| *until <= now.time);
                let has_room =
                    pins.len() < PINS_MAX || pins.contains_key(&backup) || has_expired_pin;
                if !has_room {
                    return;
                }
                let earlier = pins.insert(backup, now.time.after_ms(ms.min(PIN_MS_MAX)));
                let is_new = earlier.is_none() && ms > 0;
                pins.retain(|_, until| now.time < *until);
                for group in self.groups.iter_mut() {
                    // A new backup gets a fresh checkpoint, since backups leave out the records
                    // that a checkpoint knows to be deleted.
                    let applied = group.log.applied().end;
                    if is_new && applied > group.log.checkpoint.position {
                        group.log.checkpoint.hurry(applied);
                    }
                    group.log.settled.pinned_until = pins.values().copied().max();
                    group.log.settled.plan_now();
                }
            }
            AdminCall::Lost { group, number } => {
                _ = self.storage_work().settle(group, now, |scheduler, context| {
                    scheduler.tiering.on_lost(context, number, Loss::Missing)
                })
            }
            _ => {}
        }
    }

    /// Passes a backup's question about files to the runtime.
    ///
    /// # Errors
    /// Too many reads are in flight.
    pub(crate) fn read_files(
        &mut self,
        group: RaftGroupId,
        question: FileQuestion,
        reply: ReplyTo,
    ) -> Result<(), String> {
        if self.apis.backups.file_reads == FILE_PARTS_IN_FLIGHT_MAX {
            return Err("other backups read its files: try again when they are done".into());
        }
        self.apis.backups.file_reads += 1;
        self.storage.repairs.backup_reads.push(BackupRead { reply, group, question });
        self.outputs.push_back(Output::ReadFiles { reply, group, question });
        Ok(())
    }

    /// The runtime has answered a backup's question about files.
    pub(crate) fn on_files_read(&mut self, reply: ReplyTo, result: Result<Vec<u8>, String>) {
        self.apis.backups.file_reads -= 1;
        let answer = result.map_err(Into::into);
        self.peers.answer(reply, |out| admin_call::put_answer(&answer, out));
    }
}
