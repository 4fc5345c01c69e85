//! Checks this node's wall clock against the clocks of other nodes.
//!
//! With a clock that is days ahead, this node would delete everybody's records as too old. With one
//! that is days behind, it would date records and offsets so that the next leader deletes them. So
//! nodes tell each other their time. The clock of a node that wasn't heard lately never counts as
//! agreeing.
//!
//! A member of a cluster may hear no other clock for a while, because it is isolated from the
//! network. It then gives no record a date far before the latest time that it has seen on any
//! clock.
//!
//! A *reading* is the time that another node has reported. A clock's *origin* is the time that it
//! showed when this node's steady clock was at zero.

use std::collections::BTreeMap;
use std::time::Duration;

use hutong_protocol::limits::CLOCKS_APART_MS_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// How long another node's reported time stays valid. Nodes with version 10 of the peer protocol
/// report theirs every ten seconds.
const READING_LIFE: Duration = Duration::from_secs(25);

/// The clocks of other nodes, as this shard has heard them.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// The time that each node has reported last, and when that was by this node's steady clock.
    readings: BTreeMap<NodeId, Now>,
    /// The origin of each other node's clock, in ascending order: the time that it showed when this
    /// node's steady clock was at zero. If no node has told its time, the list holds `remembered`.
    origins: Vec<i64>,
    /// The latest time that [`Clocks::remember`] was given since another node last told its time.
    /// It is stored as what that clock showed when this node's steady clock was at zero.
    remembered: Option<i64>,
    /// How many other nodes make a majority with this one.
    others_needed: usize,
    /// The date that new records and committed offsets get in this turn.
    date: Wallclock,
    /// This node's own time at the beginning of this turn, without any correction.
    pub own: Now,
}

impl Clocks {
    /// Notes this node's clock. Returns the time to work with, which is that of a majority if this
    /// clock is far behind theirs.
    #[inline(always)]
    pub fn begin_turn(&mut self, now: Now) -> Now {
        self.own = now;
        self.date = now.wallclock;
        match self.origins.last() {
            Some(&latest) if is_far_ahead(latest, origin(now)) => self.settle_dispute(now, latest),
            _ => now,
        }
    }

    /// Chooses the time of day to work with in this turn, and the date for new records, while
    /// another node's clock is far ahead of this node's. `latest` is what that clock showed when
    /// this node's steady clock was at zero.
    #[cold]
    fn settle_dispute(&mut self, now: Now, latest: i64) -> Now {
        let own = origin(now);
        let time_of =
            |other: i64| Wallclock(now.wallclock.0.saturating_add(other.saturating_sub(own)));
        let of_majority = self.origins.iter().nth_back(self.others_needed);
        let used = of_majority.copied().filter(|other| is_far_ahead(*other, own)).unwrap_or(own);
        // Counts the clocks near the chosen one. A clock that is far behind it doesn't agree
        // either.
        let all = self.origins.iter().chain([&own]);
        let agreeing = all.filter(|other| other.abs_diff(used) <= CLOCKS_APART_MS_MAX).count();
        self.date = time_of(if agreeing > self.others_needed { used } else { latest });
        Now { wallclock: time_of(used), ..now }
    }

    /// The time by which records and offsets are dated. If no majority of the nodes agrees on a
    /// clock, this is the time of the clock that is furthest ahead, since a late date only keeps
    /// them longer.
    #[inline(always)]
    pub fn for_dates(&self, now: Now) -> Now {
        Now { wallclock: self.date, ..now }
    }

    /// Notes the time that another node has told. `members` are all nodes of the cluster.
    pub fn heard(&mut self, node: NodeId, says: Wallclock, members: &[NodeId]) {
        self.readings.insert(node, Now { wallclock: says, ..self.own });
        self.remembered = None;
        self.forget_old(members);
    }

    /// Notes a time that has already passed, according to this node's clock or to the date of an
    /// entry in its journal. That time stands in for one other node's clock as long as no node
    /// tells its time.
    pub fn remember(&mut self, shown: Wallclock, members: &[NodeId]) {
        if self.readings.is_empty() && members.len() > 1 {
            let shown = origin(Now { wallclock: shown, ..self.own });
            self.remembered = self.remembered.max(Some(shown));
            self.forget_old(members);
        }
    }

    /// Forgets the times that other nodes have told too long ago, and those of nodes that aren't
    /// `members`.
    pub fn forget_old(&mut self, members: &[NodeId]) {
        let now = self.own.time;
        self.readings
            .retain(|node, read| members.contains(node) && now.since(read.time) < READING_LIFE);
        self.origins = self.readings.values().copied().map(origin).chain(self.remembered).collect();
        self.origins.sort_unstable();
        self.others_needed = members.len() / 2;
    }

    /// Forgets all other clocks.
    pub fn forget_all(&mut self) {
        *self = Clocks { own: self.own, date: self.own.wallclock, ..Clocks::default() };
    }

    /// Whether the clock of another node was heard to agree with this reading of our own.
    pub fn agrees(&self, node: NodeId, own: Now) -> bool {
        self.readings.get(&node).is_some_and(|read| {
            own.time.since(read.time) < READING_LIFE
                && origin(*read).abs_diff(origin(own)) <= CLOCKS_APART_MS_MAX
        })
    }

    /// This node's clock skew in milliseconds, if its clock is far from most clocks that were
    /// heard: the distance to the nearest of those far clocks. It is negative if this clock is
    /// behind. This is only for log lines: `None` doesn't prove that the clock is right.
    pub fn astray(&self) -> Option<i64> {
        let own = origin(self.own);
        let ahead = self.readings.values().map(|read| own.saturating_sub(origin(*read)));
        let far = ahead.filter(|ahead| ahead.unsigned_abs() > CLOCKS_APART_MS_MAX);
        let is_astray = 2 * far.clone().count() > self.readings.len();
        if is_astray { far.min_by_key(|ahead| ahead.unsigned_abs()) } else { None }
    }
}

#[inline(always)]
fn is_far_ahead(origin: i64, of: i64) -> bool {
    origin.saturating_sub(of) > CLOCKS_APART_MS_MAX as i64
}

/// The time that a wall clock showed when this node's steady clock was at zero, in milliseconds
/// since 1970. It makes clock readings from different moments comparable.
#[inline(always)]
fn origin(Now { time: Time(nanos), wallclock }: Now) -> i64 {
    wallclock.0.saturating_sub((nanos / 1_000_000) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: i64 = 1_718_000_000_000;
    const FAR: i64 = 8 * 24 * 3_600_000;
    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn at(second: i64, ahead_ms: i64) -> Now {
        let time = Time(second as u64 * 1_000_000_000);
        Now { time, wallclock: Wallclock(NOON + second * 1000 + ahead_ms) }
    }

    /// The state of node 1 after it has heard that the other nodes' clocks are this far ahead.
    fn having_heard(ahead: &[i64]) -> Clocks {
        let mut clocks = Clocks::default();
        for (node, ahead_ms) in MEMBERS[1..].iter().zip(ahead) {
            clocks.heard(*node, at(0, *ahead_ms).wallclock, &MEMBERS);
        }
        clocks
    }

    #[test]
    fn only_a_recent_reading_agrees() {
        let clocks = having_heard(&[0]);
        assert!(clocks.agrees(NodeId(2), at(20, 1000)));
        assert!(!clocks.agrees(NodeId(2), at(20, FAR)) && !clocks.agrees(NodeId(2), at(20, -FAR)));
        assert!(!clocks.agrees(NodeId(2), at(30, 0)));
        assert!(!clocks.agrees(NodeId(3), at(20, 0)), "silence is no agreement");
    }

    #[test]
    fn a_clock_is_astray_if_it_is_far_from_most_others() {
        let astray = |others: &[i64], ahead_ms| {
            let mut clocks = having_heard(others);
            clocks.begin_turn(at(5, ahead_ms));
            clocks.astray()
        };
        assert_eq!([1000, FAR, -FAR].map(|own| astray(&[0], own)), [None, Some(FAR), Some(-FAR)]);
        assert_eq!([0, 3 * FAR].map(|own| astray(&[0, FAR], own)), [None, Some(2 * FAR)]);
    }

    #[test]
    fn without_a_majority_the_latest_clock_gives_the_date() {
        for (others, expected) in [
            (&[FAR][..], FAR),
            (&[0, FAR], 0),
            (&[-FAR], 0),
            (&[-FAR, FAR], FAR),
            (&[FAR, 2 * FAR], 2 * FAR),
            (&[FAR, FAR + 1000], FAR),
        ] {
            let mut clocks = having_heard(others);
            let now = clocks.begin_turn(at(5, 0));
            assert_eq!(clocks.for_dates(now).wallclock, at(5, expected).wallclock, "{others:?}");
        }
    }

    #[test]
    fn a_remembered_time_gives_the_date_until_a_clock_is_heard() {
        let mut clocks = Clocks::default();
        let date = |clocks: &mut Clocks| {
            let now = clocks.begin_turn(at(5, -FAR));
            assert_eq!(now, at(5, -FAR), "a memory is no majority");
            clocks.for_dates(now).wallclock
        };
        clocks.remember(at(0, 0).wallclock, &MEMBERS[..1]);
        assert_eq!(date(&mut clocks), at(5, -FAR).wallclock, "a single node believes its clock");
        clocks.remember(at(5, 0).wallclock, &MEMBERS);
        clocks.remember(at(5, -FAR).wallclock, &MEMBERS);
        assert_eq!(date(&mut clocks), at(5, 0).wallclock);
        clocks.heard(NodeId(2), at(5, -FAR).wallclock, &MEMBERS);
        assert_eq!(date(&mut clocks), at(5, -FAR).wallclock);
    }

    #[test]
    fn only_a_majority_corrects_a_clock_and_only_forwards() {
        let used = |others: &[i64], own| having_heard(others).begin_turn(at(5, own)).wallclock;
        assert_eq!(used(&[0, FAR], -FAR), at(5, 0).wallclock);
        assert_eq!(used(&[0, FAR], -1000), at(5, -1000).wallclock);
        assert_eq!(used(&[FAR], 0), at(5, 0).wallclock);
        assert_eq!(used(&[0, 0], FAR), at(5, FAR).wallclock);
    }
}
