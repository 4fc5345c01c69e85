//! Drives the read barrier that deletions must pass (`log/read_barrier`). A majority of group 0
//! confirms that this shard's catalog is current, which gives the shard a *barrier proof*. The work
//! that has waited for the proof then begins.

use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::control::confirmations::Confirmed;
use crate::shard::peers::snapshot_wire::ReplicaStatus;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{CATALOG_GROUP, CATALOG_SHARD, NodeId};
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// Asks for a confirmation that the shard's catalog is current as of now, unless the shard
    /// already waits for one or needs none.
    pub(super) fn want_proof(&mut self, now: Time) {
        if !self.read_barrier.note(self.groups.iter().map(|group| &group.log), now) {
            return;
        }
        if self.config.shard == CATALOG_SHARD {
            self.confirmations.want(CATALOG_SHARD);
            self.again = true;
        } else {
            let message = ShardMessage::WantsConfirmation;
            self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
        }
    }

    /// Runs the record deletions that mirrors have requested, if the barrier proof is recent enough
    /// for them. Asks for a new proof if any must still wait.
    #[cold]
    pub(super) fn poll_mirror_trims(&mut self, now: Now) {
        let confirmed = self.read_barrier.proof(now).map(|proof| proof.at());
        self.again |= self.produce().release_mirror_trims(confirmed, now.time);
        if self.produce.has_mirror_trims() {
            self.want_proof(now.time);
        }
    }

    /// On shard 0: continues the round in which the voters of group 0 confirm that the catalog is
    /// current. All applied commands must have been sent to the other shards by now, so that those
    /// get the commands before the confirmation.
    #[cold]
    pub(super) fn confirm_catalog(&mut self, now: Now) {
        let Some(group) = self.groups.get(CATALOG_GROUP) else { return };
        let ReplicaStatus::Reaches(reach) = group.status() else { return };
        let (own, voters) = (self.config.node, group.log.replica.voters());
        let (round, silent) = self.confirmations.questions(voters, self.clocks.own);
        self.confirmations.on_answer(round, own, reach.last);
        for node in silent.into_iter().filter(|node| *node != own) {
            self.peers.ask_catalog_end(node, round);
        }
        let finished = self.confirmations.finish(own, voters, reach.applied, &self.clocks);
        let Some(Confirmed { shards, began, agreed }) = finished else { return };
        self.again = true;
        self.catalog_lag.on_confirmed(began);
        for to in shards {
            if to == CATALOG_SHARD {
                self.on_confirmed(agreed, now);
            } else {
                let message = ShardMessage::Confirmed { agreed };
                self.outputs.push_back(Output::SendShard { to, message });
            }
        }
    }

    /// Handles a voter's report of where its journal of group 0 ends. The report is ignored if the
    /// voter has discarded its journal.
    pub(super) fn on_catalog_end(&mut self, from: NodeId, round: u64, status: ReplicaStatus) {
        if let ReplicaStatus::Reaches(reach) = status {
            self.confirmations.on_answer(round, from, reach.last);
        }
    }

    /// Updates the clock by which the ages of records are measured, with a confirmed time. Only
    /// shard 0 logs a clock jump and stores the clock's state for the next start, for the whole
    /// node.
    #[cold]
    pub(super) fn read_clock(&mut self, confirmed: Now) {
        let jump = self.read_barrier.clock.read(confirmed, self.control.catalog.level());
        if self.config.shard == CATALOG_SHARD {
            self.outputs.extend(jump.map(|line| Output::Log { level: LogLevel::Info, line }));
            let notes = self.read_barrier.clock.take_due_notes(confirmed.time);
            self.outputs.extend(notes.map(|notes| Output::RememberAges(Box::new(notes))));
        }
    }

    /// A majority has confirmed this shard's catalog, so the deletions that have waited for that
    /// can begin.
    pub(super) fn on_confirmed(&mut self, agreed: Option<Now>, now: Now) {
        self.read_barrier.confirm(agreed);
        if let Some(agreed) = agreed.filter(|_| !self.read_barrier.is_alone()) {
            self.read_clock(agreed);
        }
        if self.state != State::Serving {
            return;
        }
        if std::mem::take(&mut self.maintenance.needs_proof) {
            self.check_partitions(now);
        }
        self.step_offset_retention(now);
        for (id, scheduler) in &mut self.settling {
            if scheduler.on_proof()
                && let Some(group) = self.groups.get_mut(*id)
            {
                group.log.settled.plan_now();
            }
        }
    }
}
