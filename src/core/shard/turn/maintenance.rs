//! Maintenance of a shard. Timers drive the time-outs of requests and retention. Checkpoints let
//! journals be trimmed, and new segments let them grow.

use crate::replicated::Store;
use crate::shard::boundary::bucket::BucketState;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::retention::{self, Maintenance};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::GroupIndex;
use crate::shard::turn::time_slices::RetentionCursor;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Answers requests whose deadlines have passed.
    pub(crate) fn expire(&mut self, now: Now) {
        self.admin_requests.expire(now.time, &mut self.connections);
        if self.admin_requests.has_questions() {
            self.admin(now).expire_questions();
        }
        self.producer_ids.expire(now.time, &mut self.connections);
        if self.produce.has_waiters {
            self.poll_mirror_trims(now);
            self.produce.has_waiters = self.poll_schemas(now) || self.produce.has_mirror_trims();
        }
        if self.level.next_deadline().is_some() {
            self.upgrade().expire_rise(now.time);
        }
        let is_led = |group: &RaftGroup| group.hears_leader() || group.is_installing();
        let is_led = self.groups.is_empty() || self.groups.iter().any(is_led);
        self.serving.note_leaders(is_led, now.time);
        self.coordination(now).expire();
        if self.state == State::Serving && self.consumer_groups.is_retention_due(now.time) {
            self.consumer_groups.begin_retention(now.time);
            match self.read_barrier.is_alone() {
                true => self.step_offset_retention(now),
                false => self.want_proof(now.time),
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
                let queued = self.produce.refused.take_from(
                    &mut group.log.queue,
                    &self.control.catalog,
                    ProduceOutcome::TimedOut,
                    |batch, _| batch.deadline <= now.time,
                );
                expired.extend(queued.into_iter().map(|batch| batch.answer));
            }
            group.log.metrics.expired += expired.len() as u64;
            let mut produce = self.produce();
            for answer in expired {
                produce.answer(answer, ProduceOutcome::TimedOut);
            }
        }
    }

    /// Runs the periodic maintenance if it is due, above all the deletion of records by retention.
    pub(crate) fn apply_retention(&mut self, now: Now) {
        // The clock is checked in each turn. Even if it only goes back briefly, records get their
        // timestamps from it meanwhile.
        if self.read_barrier.is_alone() && self.read_barrier.clock.must_read(now) {
            self.read_clock(now);
        }
        // `is_due` comes first, because it moves the time of the next check. Otherwise the check
        // would stay due in every turn.
        if !self.maintenance.is_due(now.time) || self.state != State::Serving {
            return;
        }
        if self.read_barrier.is_alone() {
            self.read_clock(now);
        }
        self.upgrade().remind_of_level();
        // The queues of deleted share groups must be cleaned up, even if no share group is left.
        self.shares.is_used |= self.groups.iter().any(|group| !group.log.stores.queues.is_empty());
        // Likewise, the state that moves have left behind for deleted partitions must be cleaned
        // up.
        self.moves.is_used |= self.groups.iter().any(|group| !group.log.stores.moves.is_empty());
        self.check_for_lost_segments(now);
        self.poll_trash(now);
        // In a cluster, the check of the disks writes the flushed position to the vote files. A
        // node that is alone does it here.
        if !self.cluster.has_others() {
            self.groups.iter_mut().for_each(|group| group.log.note_flushed());
        }
        let catalog = &self.control.catalog;
        self.clocks.forget_old(self.cluster.members());
        self.outputs.extend(self.maintenance.check_clock(&self.clocks));
        self.outputs.extend(self.maintenance.check_proof(self.read_barrier.waited(now.time)));
        if self.groups.get(CATALOG_GROUP).is_some() {
            self.outputs.extend(self.maintenance.remind_of_hold(catalog, now.time));
            if self.config.bucket == BucketState::None {
                self.outputs.extend(self.maintenance.warn_of_tiering(catalog));
            }
        }
        self.want_proof(now.time);
        // If the catalog wasn't confirmed since the last check, the partitions are checked without
        // a new confirmation, since journals must still be trimmed and settled.
        if self.read_barrier.is_alone()
            || std::mem::replace(&mut self.maintenance.needs_proof, true)
        {
            self.check_partitions(now);
        }
    }

    /// Begins the check of retention for all partitions.
    pub(super) fn check_partitions(&mut self, now: Now) {
        self.time_slices
            .retention
            .get_or_insert(RetentionCursor { group: RaftGroupId(0), slot: 0 });
        self.step_retention(now);
    }

    /// Runs the next time slice of the search for expired offsets of consumer groups.
    pub(super) fn step_offset_retention(&mut self, now: Now) {
        let items = self.config.slice_items;
        let has_more = self.coordination(now).apply_offset_retention(items);
        self.time_slices.want(has_more);
    }

    /// Runs the next time slice of the check of retention for all partitions.
    pub(super) fn step_retention(&mut self, now: Now) {
        let Some(RetentionCursor { group: first, slot }) = self.time_slices.retention.take() else {
            return;
        };
        let (catalog, proof) = (&self.control.catalog, self.read_barrier.proof(now));
        let is_full = self.groups.iter().any(|group| group.log.space_deadline().is_some());
        let mut items = self.config.slice_items;
        for group in self.groups.iter_mut().filter(|group| group.log.id >= first) {
            let end = group.log.partitions.slot_count();
            let from = if group.log.id == first { slot.min(end) } else { 0 };
            let slots = from..end.min(from + items);
            items -= slots.len();
            if let Some(proof) = proof
                && group.is_current()
            {
                let log = &mut group.log;
                if log.is_serving() {
                    self.maintenance.apply_retention(log, slots.clone(), catalog, proof);
                    self.again |= !log.control.is_empty();
                }
                if slots.start == 0 {
                    Maintenance::tidy_arrival_times(log, proof, now);
                }
                self.maintenance.expire_producers(log, slots.clone(), catalog, proof, now.time);
            }
            if slots.end < end {
                self.time_slices.retention =
                    Some(RetentionCursor { group: group.log.id, slot: slots.end });
                return self.time_slices.want(true);
            }
            // Segments can only be deleted once a checkpoint covers them, and the next regular
            // checkpoint may be far away. So one is taken early after a topic's deletion, which
            // moves no log start. One is also taken early on a full disk, since a quiet group
            // doesn't notice that other groups lack space.
            if (is_full || group.log.space.has_lost_partitions) && !group.is_installing() {
                group.log.hurry_checkpoint(now.time);
            }
            self.outputs.extend(group.log.warn_of_aborted(self.config.memory.aborted_transactions));
            group.log.settled.plan_now();
            if group.trim() > 0 {
                group.log.give_out(&mut self.outputs);
            }
        }
        self.outputs.extend(self.maintenance.report(now.time));
    }

    pub(crate) fn take_checkpoint(&mut self, index: GroupIndex) {
        let stopping = self.state == State::Stopping;
        if self.groups.at(index).is_idle() && self.state == State::Serving {
            return;
        }
        let is_unmarked = self.is_unmarked();
        let group = self.groups.at_quietly(index);
        if group.is_installing() || group.log.is_stuck() || is_unmarked {
            return group.log.drop_checkpoint();
        }
        let applied = group.log.applied();
        let is_last = stopping
            && group.is_drained()
            && group.log.queue.is_empty()
            && !group.log.checkpoint.is_writing()
            && !group.log.checkpoint.has_failed()
            && applied.end > group.log.checkpoint.position;
        if is_last || group.log.checkpoint.is_due(applied.end) {
            let catalog = (group.log.id == CATALOG_GROUP).then_some(&self.control.catalog);
            let level = self.control.catalog.level();
            group.log.take_checkpoint(catalog, level, self.config.slice_items);
            self.time_slices.want(group.log.checkpoint.has_time_slices());
        }
        let flushed = group.log.progress().flush;
        if let Some(taken) = group.log.checkpoint.poll(flushed) {
            let (until, bytes) = (taken.until, taken.bytes);
            group.snapshots.keep(|| retention::start_after(&group.log, until.end), until, &bytes);
            let (group, position) = (group.log.id, until.end);
            self.outputs.push_back(Output::WriteCheckpoint { group, position, bytes });
        }
    }

    pub(crate) fn on_checkpoint_written(
        &mut self,
        group: RaftGroupId,
        position: Position,
        result: Result<(), IoFailure>,
        now: Now,
    ) {
        let Some(index) = self.groups.index(group) else { return };
        if self.on_install_checkpoint(index, &result, now) {
            return;
        }
        let written = result.is_ok();
        if let Err(failure) = result {
            let line = format!(
                "Raft group {group}: the checkpoint could not be written: {failure:?}. The last \
                 one stays; a restart reads more of the journal"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
        let group = self.groups.at_mut(index);
        group.log.checkpoint.done(position, written);
        if written {
            group.log.settled.on_checkpoint_written();
            group.trim();
            self.groups.at_mut(index).log.give_out(&mut self.outputs);
        }
    }

    pub(crate) fn on_segment_created(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        result: Result<(), IoFailure>,
        now: Now,
    ) {
        if result.is_ok() {
            self.on_journal_grown(group, now);
        }
        if result == Err(IoFailure::NoSpace) {
            self.empty_trash(now);
        }
        let Some(created) = self.groups.get_mut(group) else { return };
        let is_new = created.log.space_deadline().is_none() && !created.has_told_of_room();
        if result == Err(IoFailure::NoSpace) && is_new {
            let what = match created.has_nothing_left() {
                true => "Nothing can be written, and the group has no leader,",
                false => {
                    "When the segments there are full, produce requests get KAFKA_STORAGE_ERROR"
                }
            };
            let line = format!(
                "Raft group {group}: no disk space for segment {segment}. {what} until some is \
                 freed"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        }
        if let Err(why) = created.on_segment_created(segment, result, now.time) {
            self.fatal(group, "making a segment", IoFailure::Failed(why));
        }
    }
}
