//! The table of a shard's timers. Each part keeps its own deadlines, and a phase of the turn acts
//! on them. A deadline that is missing here is only noticed when an event causes a turn.

use crate::shard::log::Log;
use crate::shard::{Shard, State};
use hutong_protocol::model::time::Time;

impl Shard {
    /// When to call `advance` again if no event comes.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.again {
            return Some(Time(0));
        }
        let mut next = earliest(self.timers());
        for group in self.groups.iter() {
            next = next.min(match group.is_idle() {
                true => earliest([group.log.settled.due]),
                false => earliest(timers_of(&group.log)),
            });
        }
        Some(next).filter(|next| *next != Time::NEVER)
    }

    /// The timers that exist once in a shard, and not once for each group.
    #[inline(always)]
    fn timers(&self) -> [Option<Time>; 20] {
        [
            // Clients
            self.connections.next_deadline(),
            self.access.deadline,
            match self.produce.has_waiters {
                true => Some(earliest([
                    self.produce.next_deadline(),
                    self.produce.held.next_deadline(),
                    self.schemas.next_deadline(),
                ])),
                false => None,
            },
            self.fetches.next_deadline(),
            self.admin_requests.next_deadline(),
            self.producer_ids.next_deadline(),
            self.consumer_groups.next_deadline(&self.groups),
            match self.transactions.is_used {
                true => self.transactions.next_deadline(&self.groups, self.state == State::Serving),
                false => None,
            },
            match self.shares.is_used && self.state == State::Serving {
                true => Some(self.shares.next_deadline(&self.groups)),
                false => None,
            },
            // Moves
            match self.moves.is_used && self.state == State::Serving {
                true => Some(self.moves.next_deadline()),
                false => None,
            },
            // Disks
            self.repairs.next_deadline(),
            Some(self.maintenance.next()),
            self.time_slices.deadline(),
            self.cache.due,
            // The cluster
            match self.cluster.has_others() {
                true => (self.state != State::Stopped).then(|| {
                    self.peers.next_deadline().into_iter().fold(self.next_tick, Time::min)
                }),
                false if self.traffic.is_on() => {
                    Some(self.leadership.next_disk_check.min(self.next_report))
                }
                false => Some(self.leadership.next_disk_check),
            },
            self.hosted_groups.next_deadline(),
            self.level.next_deadline(),
            // The start
            if self.state == State::Starting { self.serving.ready_by } else { None },
            if self.state == State::Starting { self.floor.next_deadline() } else { None },
            self.serving.next_deadline(),
        ]
    }
}

/// The earliest of the timers. It is a `fold` because the compiler unrolls that, and doesn't unroll
/// `flatten` and `min`.
#[inline(always)]
fn earliest<const COUNT: usize>(timers: [Option<Time>; COUNT]) -> Time {
    timers.iter().fold(Time::NEVER, |next, timer| next.min(timer.unwrap_or(Time::NEVER)))
}

/// The timers that each group has. An idle group only has the last one, for settling.
#[inline(always)]
fn timers_of(log: &Log) -> [Option<Time>; 5] {
    [
        log.pending.next_deadline(),
        log.space_deadline(),
        log.queue.next_deadline(),
        if log.queue.is_empty() { None } else { log.settled.write_throttle.deadline() },
        log.settled.due,
    ]
}
