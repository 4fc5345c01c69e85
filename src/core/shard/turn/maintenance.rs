//! The phases of a turn that timers drive: time-outs, retention, the read barrier, repairs and
//! settling. Each checks whether its work is due, and passes it to the owners in order.

use crate::metadata::{Command, TrashChange};
use crate::replicated::Store;
use crate::shard::Shard;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::control::confirmations::Confirmed;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::CATALOG_SHARD;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Answers requests whose deadlines have passed.
    pub(crate) fn expire(&mut self, now: Now) {
        self.apis.admin_requests.expire(now.time, &mut self.clients.connections);
        if self.apis.admin_requests.has_questions() {
            self.admin(now).expire_questions();
        }
        self.apis.producer_ids.expire(now.time, &mut self.clients.connections);
        if self.apis.produce.has_waiters {
            self.poll_mirror_trims(now);
            let has_duplicates = self.api_work().poll_duplicates(now.time);
            self.apis.produce.has_waiters = self.api_work().poll_schemas(now)
                || has_duplicates
                || self.apis.produce.has_mirror_trims();
        }
        if self.cluster.level.next_deadline().is_some() {
            self.upgrade().expire_rise(now.time);
        }
        let is_led = |group: &RaftGroup| group.hears_leader() || group.is_installing();
        let is_led = self.groups.is_empty() || self.groups.iter().any(is_led);
        self.serving.note_leaders(is_led, now.time);
        self.coordination(now).expire();
        if self.state == State::Serving && self.apis.consumer_groups.is_retention_due(now.time) {
            self.apis.consumer_groups.begin_retention(now.time);
            match self.storage.read_barrier.is_alone() {
                true => self.step_offset_retention(now),
                false => self.storage_work().want_proof(now.time),
            }
        }
        for index in self.groups.indexes() {
            let group = self.groups.at_quietly(index);
            if group.is_idle() {
                continue;
            }
            let mut expired = Vec::new();
            group.log.pending.expire(now.time, |response| expired.push(response.answer));
            // Batches rarely expire in the queue, since it drains in every turn unless the disk
            // hangs.
            if group.log.queue.next_deadline().is_some_and(|due| due <= now.time) {
                let queued = group.log.queue.take_if(|batch| batch.deadline <= now.time);
                expired.extend(queued.into_iter().map(|batch| batch.answer));
            }
            group.log.metrics.expired += expired.len() as u64;
            let mut produce = self.produce();
            for answer in expired {
                produce.answer(answer, ProduceOutcome::TimedOut);
            }
        }
    }

    /// Runs the record deletions that mirrors have requested, if the barrier proof is recent enough
    /// for them. Asks for a new proof if any must still wait.
    #[cold]
    pub(super) fn poll_mirror_trims(&mut self, now: Now) {
        let confirmed = self.storage.read_barrier.proof(now).map(|proof| proof.at());
        self.again |= self.produce().release_mirror_trims(confirmed, now.time);
        if self.apis.produce.has_mirror_trims() {
            self.storage_work().want_proof(now.time);
        }
    }

    /// Runs the periodic maintenance if it is due, above all the deletion of records by retention.
    pub(crate) fn apply_retention(&mut self, now: Now) {
        // The clock is checked in each turn. Even if it only goes back briefly, records get their
        // timestamps from it meanwhile.
        if self.storage.read_barrier.is_alone() && self.storage.read_barrier.clock.must_read(now) {
            self.storage_work().read_clock(now);
        }
        // `is_due` comes first, because it moves the time of the next check. Otherwise the check
        // would stay due in every turn.
        if !self.storage.maintenance.is_due(now.time) || self.state != State::Serving {
            return;
        }
        if self.storage.read_barrier.is_alone() {
            self.storage_work().read_clock(now);
        }
        self.upgrade().remind_of_level();
        self.apis.produce.gaps.expire(now.time);
        // The queues of deleted share groups must be cleaned up, even if no share group is left.
        self.apis.shares.is_used |=
            self.groups.iter().any(|group| !group.log.stores.queues.is_empty());
        // Likewise, the state that moves have left behind for deleted partitions must be cleaned
        // up.
        self.apis.moves.is_used |=
            self.groups.iter().any(|group| !group.log.stores.moves.is_empty());
        for index in self.groups.indexes() {
            if self.storage_work().check_for_lost_segments(index) {
                // The group takes one more turn before it waits for a snapshot. Only a normal turn
                // drives Raft, which ends the leadership and fails the waiting requests of clients.
                self.groups.at_mut(index).log.replica.give_way();
                self.turn_group(index, now);
                self.groups.at_mut(index).wants_snapshot();
                self.replicating().refuse_all(index);
            }
        }
        self.poll_trash(now);
        self.storage_work().maintain(now);
        self.divide_budgets();
        let uses = self.limit_uses();
        self.outputs.extend(self.cluster.view.limit_warnings.check(uses, now.time));
    }

    /// Tells each Raft group how much memory its state may take.
    pub(super) fn divide_budgets(&mut self) {
        let budget_of = self.cluster.view.group_budgets();
        for log in self.groups.iter_mut().map(|group| &mut group.log) {
            log.follow_budget(budget_of(log.id));
        }
    }

    /// Runs the next time slice of the search for expired offsets of consumer groups.
    pub(super) fn step_offset_retention(&mut self, now: Now) {
        let items = self.config.slice_items;
        let has_more = self.coordination(now).apply_offset_retention(items);
        self.storage.time_slices.want(has_more);
    }

    /// Looks for reasons to purge topics. Called with each check of retention.
    fn poll_trash(&mut self, now: Now) {
        if self.cluster.control.catalog.trash().is_empty() {
            return;
        }
        let purges = self.storage_work().relieve_members(now);
        self.propose_purges(purges);
        if self.config.shard == CATALOG_SHARD {
            self.outputs.push_back(Output::MeasureDisk);
            let purge = self.storage_work().expire_trash(now);
            self.propose_purges(purge);
        }
    }

    pub(super) fn propose_purges(&mut self, purges: impl IntoIterator<Item = TrashChange>) {
        self.again |= self.propose_all(purges.into_iter().map(Command::Trash));
    }

    /// On shard 0: continues the round that confirms the catalog, and passes its result to the
    /// shards that have asked. All applied commands must have been sent to the other shards by now,
    /// so that those get the commands before the confirmation.
    #[cold]
    pub(super) fn confirm_catalog(&mut self, now: Now) {
        let is_wanted_here = std::mem::take(&mut self.storage.wants_confirmation);
        let Some(mut control) = self.controlling() else { return };
        if is_wanted_here {
            control.plane.confirmations.want(CATALOG_SHARD);
        }
        let Some(Confirmed { shards, agreed, .. }) = control.confirm_catalog() else { return };
        for to in shards {
            if to == CATALOG_SHARD {
                self.on_confirmed(agreed, now);
            } else {
                let message = ShardMessage::Confirmed { agreed };
                self.outputs.push_back(Output::SendShard { to, message });
            }
        }
    }

    /// A majority has confirmed this shard's catalog, so the deletions that have waited for that
    /// can begin.
    pub(super) fn on_confirmed(&mut self, agreed: Option<Now>, now: Now) {
        self.storage_work().on_confirmed(agreed, now);
        if self.state == State::Serving {
            self.step_offset_retention(now);
            self.storage_work().resume_settling();
        }
    }

    /// Searches for damaged entries, continues the repairs, and wakes the fetches that wait for
    /// them.
    pub(crate) fn drive_repairs(&mut self, now: Now) {
        let serves = self.state == State::Serving;
        self.repair().scrub(serves, now);
        if !self.storage.repairs.is_due(now.time) {
            return;
        }
        self.repair().go_on(now.time);
        for outcome in self.storage.repairs.take_outcomes() {
            self.repair().on_outcome(&outcome, now.time);
            self.storage_work().settle(outcome.group, now, |scheduler, context| {
                scheduler.on_journal_repair(context, outcome.at, outcome.repaired)
            });
            let (fetches, mut context) = self.fetching();
            fetches.on_repair(now.time, outcome.group, outcome.at, outcome.repaired, &mut context);
        }
        self.storage.repairs.plan();
    }

    /// Plans the jobs on dense files, for each group whose planning is due.
    pub(crate) fn plan_settling(&mut self, now: Now) {
        for index in self.groups.indexes() {
            let group = self.groups.at(index);
            if group.log.settled.due.is_some_and(|due| due <= now.time) {
                self.storage_work().plan_settling(index, now);
            }
        }
    }
}
