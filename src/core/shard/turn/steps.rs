//! Upkeep that grows with the number of partitions or consumer groups is done in steps. Clients and
//! Raft have the shard between any two. Work that fits into one step is done at once.

use std::time::Duration;

use crate::shard::settle::Scheduler;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Now, Time};

/// From the beginning of one step to that of the next.
const INTERVAL: Duration = Duration::from_millis(3);

/// The timer of all steps of a shard.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    is_wanted: bool,
    not_before: Time,
    /// The group and the slot with which the check of retention goes on.
    pub retention: Option<(RaftGroupId, usize)>,
}

impl Steps {
    /// Asks for another step, if there is more to do.
    pub fn want(&mut self, has_more: bool) {
        self.is_wanted |= has_more;
    }

    /// When the next step is due.
    #[inline(always)]
    pub fn deadline(&self) -> Option<Time> {
        self.is_wanted.then_some(self.not_before)
    }
}

impl Shard {
    /// Takes one step of all unfinished work.
    #[cold]
    pub(super) fn take_steps(&mut self, now: Now) {
        (self.steps.is_wanted, self.steps.not_before) = (false, now.time + INTERVAL);
        // The next turn appends and writes the results.
        self.again = true;
        for index in self.groups.indexes() {
            let log = &mut self.groups.at_mut(index).log;
            log.step_checkpoint(self.config.step_items);
            self.steps.want(log.checkpoint.has_steps());
            let group = log.id;
            self.settle(group, now, Scheduler::step);
        }
        if self.state == State::Serving {
            self.step_retention(now);
            self.step_offset_retention(now);
        }
    }
}
