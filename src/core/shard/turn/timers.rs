//! The table of a shard's timers. Each part keeps its own deadlines, and a phase of the turn acts
//! on them. A deadline that is missing here is only noticed when an event causes a turn.

use crate::shard::Shard;
use crate::shard::boundary::state::State;
use crate::shard::log::Log;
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
                false => earliest(timers_of(&group.log, self.groups.held_until())),
            });
        }
        Some(next).filter(|next| *next != Time::NEVER)
    }

    /// The timers that exist once in a shard, and not once for each group.
    #[inline(always)]
    fn timers(&self) -> [Option<Time>; 20] {
        [
            // Clients
            self.clients.connections.next_deadline(),
            self.clients.access.deadline,
            match self.apis.produce.has_waiters {
                true => Some(earliest([
                    self.apis.produce.next_deadline(),
                    self.apis.produce.held.next_deadline(),
                    self.apis.duplicate_reads.next_deadline(),
                    self.apis.schemas.next_deadline(),
                ])),
                false => None,
            },
            self.apis.fetches.next_deadline(),
            self.apis.admin_requests.next_deadline(),
            self.apis.producer_ids.next_deadline(),
            self.apis.consumer_groups.next_deadline(&self.groups),
            match self.apis.transactions.is_used {
                true => {
                    self.apis.transactions.next_deadline(&self.groups, self.state == State::Serving)
                }
                false => None,
            },
            match self.apis.shares.is_used && self.state == State::Serving {
                true => Some(self.apis.shares.next_deadline(&self.groups)),
                false => None,
            },
            // Moves
            match self.apis.moves.is_used && self.state == State::Serving {
                true => Some(self.apis.moves.next_deadline()),
                false => None,
            },
            // Disks
            self.storage.repairs.next_deadline(),
            Some(self.storage.maintenance.next()),
            self.storage.time_slices.deadline(),
            self.storage.cache.due,
            // The cluster
            match self.cluster.view.has_others() {
                true => (self.state != State::Stopped).then(|| {
                    self.peers.next_deadline().into_iter().fold(self.groups.next_tick, Time::min)
                }),
                false if self.cluster.traffic.is_on() => {
                    Some(self.cluster.leadership.next_disk_check.min(self.cluster.next_report))
                }
                false => Some(self.cluster.leadership.next_disk_check),
            },
            self.cluster.hosted_groups.next_deadline(),
            self.cluster.level.next_deadline(),
            // The start
            if self.state == State::Starting { self.serving.ready_by } else { None },
            if self.state == State::Starting { self.cluster.floor.next_deadline() } else { None },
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
fn timers_of(log: &Log, held_until: Option<Time>) -> [Option<Time>; 5] {
    // While requests are held, no turn asks the throttle, so its deadline would stay due.
    let wait_ends = held_until.or(log.settled.write_throttle.deadline());
    [
        log.pending.next_deadline(),
        log.space_deadline(),
        log.queue.next_deadline(),
        if log.queue.is_empty() { None } else { wait_ends },
        log.settled.due,
    ]
}
