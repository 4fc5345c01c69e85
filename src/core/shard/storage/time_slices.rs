//! Cooperative time slicing: splits maintenance that grows with the number of partitions or
//! consumer groups into slices of a bounded size. The shard serves clients and Raft between any two
//! slices. Work that fits into one slice is done at once.

use std::time::Duration;

use crate::shard::boundary::state::State;
use crate::shard::storage::settle::Scheduler;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Now, Time};

/// The time from the beginning of one time slice to the beginning of the next.
const INTERVAL: Duration = Duration::from_millis(3);

/// The timer for the time slices of a shard's maintenance.
#[derive(Debug, Default)]
pub(crate) struct TimeSlices {
    is_wanted: bool,
    not_before: Time,
    /// The group and the partition slot with which the check of retention continues.
    pub retention: Option<RetentionCursor>,
}

/// A partition slot in a group, at which a check of retention continues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetentionCursor {
    pub group: RaftGroupId,
    pub slot: usize,
}

impl TimeSlices {
    /// Asks for another time slice if `has_more` is true.
    pub fn want(&mut self, has_more: bool) {
        self.is_wanted |= has_more;
    }

    /// When the next time slice is due.
    #[inline(always)]
    pub fn deadline(&self) -> Option<Time> {
        self.is_wanted.then_some(self.not_before)
    }
}

impl StorageWork<'_> {
    /// Runs one time slice of each unfinished maintenance task.
    #[cold]
    pub(crate) fn run_time_slices(&mut self, now: Now) {
        self.storage.time_slices.is_wanted = false;
        self.storage.time_slices.not_before = now.time + INTERVAL;
        // Another turn must follow, to append the entries and write the checkpoints that this time
        // slice produces.
        *self.again = true;
        for index in self.groups.indexes() {
            let log = &mut self.groups.at_mut(index).log;
            log.step_checkpoint(self.config.slice_items);
            self.storage.time_slices.want(log.checkpoint.has_time_slices());
            let group = log.id;
            self.settle(group, now, Scheduler::step);
        }
        if self.state == State::Serving {
            self.step_retention(now);
        }
    }
}
