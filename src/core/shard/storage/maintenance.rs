//! Maintenance of the journals. Retention deletes records, checkpoints let journals be trimmed, and
//! new segments let them grow.

use crate::shard::boundary::bucket::BucketState;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::log::retention::{self, Maintenance};
use crate::shard::replication::groups::GroupIndex;
use crate::shard::storage::time_slices::RetentionCursor;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Now;

impl StorageWork<'_> {
    /// The periodic maintenance: checks the clocks, and begins the check of retention.
    pub(crate) fn maintain(&mut self, now: Now) {
        // In a cluster, the check of the disks writes the flushed position to the vote files. A
        // node that is alone does it here.
        if !self.cluster.view.has_others() {
            self.groups.iter_mut().for_each(|group| group.log.note_flushed());
        }
        let catalog = &self.cluster.control.catalog;
        self.storage.clocks.forget_old(self.cluster.view.members());
        self.outputs.extend(self.storage.maintenance.check_clock(&self.storage.clocks));
        self.outputs.extend(
            self.storage.maintenance.check_proof(self.storage.read_barrier.waited(now.time)),
        );
        if self.groups.get(CATALOG_GROUP).is_some() {
            self.outputs.extend(self.storage.maintenance.remind_of_hold(catalog, now.time));
            if self.config.bucket == BucketState::None {
                self.outputs.extend(self.storage.maintenance.warn_of_tiering(catalog));
            }
        }
        self.want_proof(now.time);
        // If the catalog wasn't confirmed since the last check, the partitions are checked without
        // a new confirmation, since journals must still be trimmed and settled.
        if self.storage.read_barrier.is_alone()
            || std::mem::replace(&mut self.storage.maintenance.needs_proof, true)
        {
            self.check_partitions(now);
        }
    }

    /// Begins the check of retention for all partitions.
    pub(crate) fn check_partitions(&mut self, now: Now) {
        let first = RetentionCursor { group: RaftGroupId(0), slot: 0 };
        self.storage.time_slices.retention.get_or_insert(first);
        self.step_retention(now);
    }

    /// Runs the next time slice of the check of retention for all partitions.
    pub(crate) fn step_retention(&mut self, now: Now) {
        let Some(RetentionCursor { group: first, slot }) =
            self.storage.time_slices.retention.take()
        else {
            return;
        };
        let catalog = &self.cluster.control.catalog;
        let proof = self.storage.read_barrier.proof(now);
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
                    self.storage.maintenance.apply_retention(log, slots.clone(), catalog, proof);
                    *self.again |= !log.control.is_empty();
                }
                if slots.start == 0 {
                    Maintenance::tidy_arrival_times(log, proof, now);
                }
                self.storage.maintenance.expire_producers(
                    log,
                    slots.clone(),
                    catalog,
                    proof,
                    now.time,
                );
            }
            if slots.end < end {
                self.storage.time_slices.retention =
                    Some(RetentionCursor { group: group.log.id, slot: slots.end });
                return self.storage.time_slices.want(true);
            }
            // Segments can only be deleted once a checkpoint covers them, and the next regular
            // checkpoint may be far away. So one is taken early after a topic's deletion, which
            // moves no log start. One is also taken early on a full disk, since a quiet group
            // doesn't notice that other groups lack space.
            if (is_full || group.log.space.has_lost_partitions) && !group.is_installing() {
                group.log.hurry_checkpoint(now.time);
            }
            group.log.settled.plan_now();
            if group.trim() > 0 {
                group.log.give_out(self.outputs);
            }
        }
        self.outputs.extend(self.storage.maintenance.report(now.time));
    }

    /// Begins a group's checkpoint if one is due, and writes it once the journal is flushed.
    #[inline]
    pub(crate) fn take_checkpoint(&mut self, index: GroupIndex) {
        let stopping = self.state == State::Stopping;

        let is_unmarked = self.cluster.control.is_unmarked(self.config);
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
            let catalog = (group.log.id == CATALOG_GROUP).then_some(&self.cluster.control.catalog);
            let level = self.cluster.control.catalog.level();
            group.log.take_checkpoint(catalog, level, self.config.slice_items);
            self.storage.time_slices.want(group.log.checkpoint.has_time_slices());
        }
        let flushed = group.log.progress().flush;
        if let Some(taken) = group.log.checkpoint.poll(flushed) {
            let until = taken.until;
            let bytes = taken.bytes;
            group.snapshots.keep(|| retention::start_after(&group.log, until.end), until, &bytes);
            let group = group.log.id;
            self.outputs.push_back(Output::WriteCheckpoint { group, position: until.end, bytes });
        }
    }

    /// A group's checkpoint was written, so its journal can be trimmed, or the write has failed.
    pub(crate) fn on_checkpoint_written(
        &mut self,
        index: GroupIndex,
        position: Position,
        result: Result<(), IoFailure>,
    ) {
        let group = self.groups.at(index).log.id;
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
            self.groups.at_mut(index).log.give_out(self.outputs);
        }
    }

    /// A segment was made, or couldn't be.
    ///
    /// # Errors
    /// Why the node must stop.
    pub(crate) fn on_segment_created(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        result: Result<(), IoFailure>,
        now: Now,
    ) -> Result<(), String> {
        if result.is_ok() {
            self.on_journal_grown(group, now);
        }

        let Some(created) = self.groups.get_mut(group) else { return Ok(()) };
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
        created.on_segment_created(segment, result, now.time)
    }
}
