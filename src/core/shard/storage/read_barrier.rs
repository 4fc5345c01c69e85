//! Drives the read barrier that deletions must pass (`log/read_barrier`). A majority of group 0
//! confirms that this shard's catalog is current, which gives the shard a *barrier proof*. The work
//! that has waited for the proof then begins.

use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::ids::CATALOG_SHARD;
use hutong_protocol::model::time::{Now, Time};

impl StorageWork<'_> {
    /// Asks for a confirmation that the shard's catalog is current as of now, unless the shard
    /// already waits for one or needs none.
    pub(crate) fn want_proof(&mut self, now: Time) {
        if !self.storage.read_barrier.note(self.groups.iter().map(|group| &group.log), now) {
            return;
        }
        if self.config.shard == CATALOG_SHARD {
            self.storage.wants_confirmation = true;
            *self.again = true;
        } else {
            let message = ShardMessage::WantsConfirmation;
            self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
        }
    }

    /// Updates the clock by which the ages of records are measured, with a confirmed time. Only
    /// shard 0 logs a clock jump and stores the clock's state for the next start, for the whole
    /// node.
    #[cold]
    pub(crate) fn read_clock(&mut self, confirmed: Now) {
        let jump =
            self.storage.read_barrier.clock.read(confirmed, self.cluster.control.catalog.level());
        if self.config.shard == CATALOG_SHARD {
            self.outputs.extend(jump.map(|line| Output::Log { level: LogLevel::Info, line }));
            let notes = self.storage.read_barrier.clock.take_due_notes(confirmed.time);
            self.outputs.extend(notes.map(|notes| Output::RememberAges(Box::new(notes))));
        }
    }

    /// A majority has confirmed this shard's catalog, so the deletions that have waited for that
    /// can begin.
    pub(crate) fn on_confirmed(&mut self, agreed: Option<Now>, now: Now) {
        self.storage.read_barrier.confirm(agreed);
        if let Some(agreed) = agreed.filter(|_| !self.storage.read_barrier.is_alone()) {
            self.read_clock(agreed);
        }
        if self.state != State::Serving {
            return;
        }
        if std::mem::take(&mut self.storage.maintenance.needs_proof) {
            self.check_partitions(now);
        }
    }

    /// Plans the jobs on dense files that have waited for a barrier proof.
    pub(crate) fn resume_settling(&mut self) {
        for (id, scheduler) in &mut self.storage.settling {
            if scheduler.on_proof()
                && let Some(group) = self.groups.get_mut(*id)
            {
                group.log.settled.plan_now();
            }
        }
    }
}
