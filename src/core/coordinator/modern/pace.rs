//! Limits how often a consumer group's target assignments are computed. This is a leaky bucket:
//! each computation adds a pause, and the next one waits while the pauses left exceed an allowance.
//!
//! Computing targets takes longer the larger the group is. When a thousand members join or leave,
//! each of them needs new targets. But the shard has other clients as well, so a group may spend
//! only a small part of the shard's time on this. Changes that arrive meanwhile are handled
//! together, as in KIP-1263. There the pause is one second for every group. Here it depends on the
//! group's size, so that small groups never wait.

use std::time::Duration;

use hutong_protocol::model::time::Time;

/// How much each member and each partition adds to the pause. It is about twenty times what it
/// takes to compute (`benches/group_assignment.rs`).
const PAUSE_OF_EACH: Duration = Duration::from_micros(5);
/// The longest pause, which is Kafka's for all groups. Without a limit it could become much longer,
/// since members may subscribe to the same partitions in thousands of different ways.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The burst allowance: a computation only waits if more than this is left of the pauses. So a
/// hundred members can join a group of a hundred partitions in a moment, and the first change of a
/// large group doesn't wait.
const FORGIVEN: Duration = Duration::from_millis(100);

/// The rate limiter of one group. Only the leader has it, and each new leader starts without
/// pauses.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupPace {
    /// When the pauses of all computations so far will have passed, one after the other.
    end: Time,
    waits: bool,
}

impl GroupPace {
    /// Whether targets may be computed now. If not, [`GroupPace::due`] says when.
    pub(super) fn may_assign(&mut self, now: Time) -> bool {
        self.waits = self.end.since(now) > FORGIVEN;
        !self.waits
    }

    /// Adds the pause for a computation of targets with this many members and partitions.
    pub(super) fn assigned(&mut self, members: usize, partitions: usize, now: Time) {
        let count = u32::try_from(members + partitions).unwrap_or(u32::MAX);
        self.end = self.end.max(now) + (PAUSE_OF_EACH * count).min(PAUSE_MAX);
        self.waits = false;
    }

    /// When to compute the targets that had to wait, if there are any.
    pub(super) fn due(&self) -> Option<Time> {
        self.waits.then(|| Time(self.end.0 - FORGIVEN.as_nanos() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_group_waits_longer_than_a_second() {
        let mut pace = GroupPace::default();
        let now = Time(7);
        pace.assigned(10_000, 10_000_000_000, now);
        assert!(!pace.may_assign(now));
        assert!(pace.due().is_some_and(|due| due <= now + PAUSE_MAX));
        assert!(pace.may_assign(now + PAUSE_MAX));
    }
}
