//! Makes sure that a lagging member catches up. `member_lags` measures its lag, and this file
//! tracks its catch-up rate.
//!
//! Reads for a member normally get the bandwidth that producers leave of the leader's disk. If that
//! is less than producers write, the member never catches up, and the group stays one failure from
//! an outage. So the leader escalates for a member that has long failed to catch up because it
//! waits for this disk. First, the member *outranks* producers: the disk's budget stops holding its
//! reads back. If that isn't enough, the group's producers are throttled until the member catches
//! up. The throttle's rate falls or rises by a fixed factor in each period. A member whose own disk
//! or link is slow throttles nobody.

use std::collections::BTreeMap;
use std::time::Duration;

use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{Position, Term};
use hutong_protocol::model::time::Time;

/// A member's progress is judged after each period of this length.
const PERIOD: Duration = Duration::from_secs(5);
/// A member that has failed to catch up for this long outranks producers.
const LOSING_MAX: Duration = Duration::from_secs(30);
/// A member counts as catching up if its lag shrinks by this many percent of what is written
/// meanwhile. At a lower rate, it would take too long.
const CATCH_UP_PERCENT: i64 = 10;
/// Producers are slowed less once the lag shrinks by this many percent of what is written.
const AMPLE_PERCENT: i64 = 30;
/// The producers' limit changes by this many percent in a period.
const STEP_PERCENT: u64 = 15;
/// Throttled producers keep at least their original rate divided by this number.
const RATE_DIVISOR_MAX: u64 = 4;

/// The catch-up rates of the other members of a group that this node leads.
#[derive(Debug, Default)]
pub(crate) struct CatchUpRates {
    pub(super) members: BTreeMap<NodeId, CatchUpRate>,
    /// The term in which this node leads.
    pub(super) term: Term,
}

/// One measurement of a member's lag.
#[derive(Clone, Copy, Debug)]
pub(super) struct LagSample {
    pub time: Time,
    pub lag_bytes: u64,
    /// The end of the leader's journal.
    pub append: Position,
    /// The bytes that producers have written, as the write throttle counts them.
    pub produced_bytes: u64,
    pub waits_for_disk: bool,
}

/// The catch-up rate of one member, and what the leader does to help it.
#[derive(Debug, Default)]
pub(super) struct CatchUpRate {
    /// Where the member's journal was last known to end.
    pub end: Option<Position>,
    pub lag_bytes: Option<u64>,
    /// When the member was last seen being brought up to date.
    pub served_at: Option<Time>,
    /// The beginning of the current period. `None` while Raft's own messages serve the member, or
    /// none reach it.
    began: Option<LagSample>,
    samples: u32,
    /// In how many of those samples the member waited for this node's disk.
    waiting_samples: u32,
    /// By how many bytes a second the lag shrinks, as an exponentially weighted moving average
    /// (EWMA) over the periods.
    pub bytes_per_second: Option<i64>,
    /// The sample since which the member has waited for this node's disk, and has failed to catch
    /// up.
    losing_since: Option<LagSample>,
    outranks_producers: bool,
    throttle: Option<Throttle>,
}

/// The steps by which a leader escalates for a member that fails to catch up, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Help {
    None,
    ReadsFirst,
    SlowProducers,
}

/// A limit on the bytes that producers write in a second.
#[derive(Clone, Copy, Debug)]
struct Throttle {
    rate: u64,
    rate_min: u64,
}

impl LagSample {
    /// Whether the lag has shrunk since an earlier sample, by this many percent of the writes.
    fn has_gained(&self, earlier: &LagSample, percent: i64) -> bool {
        let written = self.append.0 as i64 - earlier.append.0 as i64;
        earlier.lag_bytes as i64 - self.lag_bytes as i64 > written / 100 * percent
    }
}

impl CatchUpRate {
    /// The step of escalation that the leader has reached for this member.
    pub fn help(&self) -> Help {
        match (self.outranks_producers, self.throttle) {
            (false, _) => Help::None,
            (true, None) => Help::ReadsFirst,
            (true, Some(_)) => Help::SlowProducers,
        }
    }

    /// Adds a sample of a member that is being brought up to date. At the end of a period, it
    /// updates the catch-up rate, and escalates or relaxes. The leader's disk counts as the cause
    /// of the lag if the member waited for it in two thirds of the samples.
    pub fn note(&mut self, now: LagSample) {
        let began = *self.began.get_or_insert(now);
        self.samples += 1;
        self.waiting_samples += u32::from(now.waits_for_disk);
        let took = now.time.since(began.time);
        if took < PERIOD {
            return;
        }
        let is_disk_too_busy = 3 * self.waiting_samples >= 2 * self.samples;
        (self.began, self.samples, self.waiting_samples) = (Some(now), 0, 0);
        let per_second = |bytes: i64| bytes.saturating_mul(1000) / took.as_millis() as i64;
        let gained = per_second(began.lag_bytes as i64 - now.lag_bytes as i64);
        let smoothed = self.bytes_per_second.map_or(gained, |last| (2 * last + gained) / 3);
        self.bytes_per_second = Some(smoothed);

        if self.outranks_producers {
            let produced =
                per_second(now.produced_bytes.saturating_sub(began.produced_bytes) as i64) as u64;
            if is_disk_too_busy && !now.has_gained(&began, CATCH_UP_PERCENT) {
                self.slow_producers(produced);
            } else if !is_disk_too_busy || now.has_gained(&began, AMPLE_PERCENT) {
                self.relieve_producers(produced);
            }
            return;
        }
        // Progress is judged since the member began to fall behind, so that one good period doesn't
        // make up for the earlier ones.
        let since = self.losing_since.unwrap_or(began);
        self.losing_since =
            (is_disk_too_busy && !now.has_gained(&since, CATCH_UP_PERCENT)).then_some(since);
        self.outranks_producers =
            self.losing_since.is_some_and(|since| now.time.since(since.time) >= LOSING_MAX);
    }

    /// Lowers the producers' rate limit. They have lately written `produced` bytes a second.
    fn slow_producers(&mut self, produced: u64) {
        if produced > 0 {
            let first = Throttle { rate: produced, rate_min: produced / RATE_DIVISOR_MAX };
            let Throttle { rate, rate_min } = self.throttle.unwrap_or(first);
            let rate = rate_min.max(rate.min(produced) * (100 - STEP_PERCENT) / 100);
            self.throttle = Some(Throttle { rate, rate_min });
        }
    }

    /// Raises the producers' rate limit, and lifts it once they write less than half of it.
    fn relieve_producers(&mut self, produced: u64) {
        if let Some(throttle) = &mut self.throttle {
            throttle.rate += throttle.rate * STEP_PERCENT / 100;
        }
        self.throttle.take_if(|throttle| throttle.rate / 2 > produced);
    }
}

impl CatchUpRates {
    /// Whether a member has failed to catch up for so long that its reads have priority over
    /// producers.
    pub fn outrank_producers(&self) -> bool {
        self.members.values().any(|rate| rate.outranks_producers)
    }

    /// Whether producers are throttled so that this member can catch up.
    pub fn slow_producers_for(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|rate| rate.throttle.is_some())
    }

    /// The bytes a second that producers may write, if they are slowed for any member.
    pub(super) fn producers_rate(&self) -> Option<u64> {
        self.members.values().filter_map(|rate| rate.throttle).map(|limit| limit.rate).min()
    }
}
