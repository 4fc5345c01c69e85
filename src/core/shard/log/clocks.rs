//! Checks this node's wall clock against the clocks of other nodes.
//!
//! If the clock were days ahead, this node would delete everybody's records as too old. So nodes
//! tell each other their time at each check of retention. Each journal entry also has the time when
//! its leader created it, which is all that nodes below version 10 of the peer protocol tell. A
//! reading stays useful, because since then the same time has passed on both nodes.

use std::collections::BTreeMap;

use crate::journal::page::Page;
use crate::shard::log::Log;
use hutong_protocol::limits::CLOCKS_APART_MS_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// What this shard knows about the clocks of other nodes.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// For each node, what its clock said when this node's steady clock was at zero. In
    /// milliseconds since 1970.
    others: BTreeMap<NodeId, i64>,
}

impl Clocks {
    /// Reads the leader's clock from the last entry of a group, if that entry arrived in this turn.
    /// Entries that are already committed are ignored, because they may have been created long ago.
    pub fn hear<P: Page>(&mut self, log: &Log<P>, now: Now) {
        if let Some(last) = log.partitions.replayed
            && last.came_at == now.time
            && last.index > log.replica.committed().0
            && last.leader != log.replica.node()
        {
            self.heard(last.leader, last.appended_at, now.time);
        }
    }

    /// Notes what the clock of another node says.
    pub fn heard(&mut self, node: NodeId, says: Wallclock, at: Time) {
        self.others.insert(node, at_the_start(says, at));
    }

    /// Forgets nodes that no longer exist.
    pub fn retain(&mut self, is_there: impl Fn(NodeId) -> bool) {
        self.others.retain(|node, _| is_there(*node));
    }

    /// How many milliseconds this node's clock is ahead of the others at least, if it is far from
    /// most of them. With only one other node, nobody can tell which of the two clocks is wrong.
    pub(crate) fn astray(&self, now: Now) -> Option<i64> {
        let own = at_the_start(now.wallclock, now.time);
        let ahead = self.others.values().map(|other| own.saturating_sub(*other));
        let far = ahead.filter(|ahead| ahead.unsigned_abs() > CLOCKS_APART_MS_MAX);
        let is_astray = 2 * far.clone().count() > self.others.len();
        far.min_by_key(|ahead| ahead.unsigned_abs()).filter(|_| is_astray)
    }
}

fn at_the_start(says: Wallclock, at: Time) -> i64 {
    says.0.saturating_sub((at.0 / 1_000_000) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: i64 = 1_718_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    fn at(hours: i64, ahead_ms: i64) -> Now {
        let time = Time(hours as u64 * 3_600_000_000_000);
        Now { time, wallclock: Wallclock(NOON + hours * HOUR_MS + ahead_ms) }
    }

    #[test]
    fn a_clock_is_held_against_those_of_the_others() {
        let mut clocks = Clocks::default();
        let far = 8 * 24 * HOUR_MS;
        assert_eq!(clocks.astray(at(0, far)), None, "nobody says otherwise");
        clocks.heard(NodeId(2), at(1, 0).wallclock, at(1, 0).time);
        assert_eq!(clocks.astray(at(500, 1000)), None, "it is what they said, weeks later");
        assert_eq!(clocks.astray(at(500, far)), Some(far));
        assert_eq!(clocks.astray(at(500, -far)), Some(-far));
        // One of the other clocks is wrong.
        clocks.heard(NodeId(3), at(2, far).wallclock, at(2, 0).time);
        assert_eq!(clocks.astray(at(500, 0)), None);
        assert_eq!(clocks.astray(at(500, 3 * far)), Some(2 * far));
        // The wrong clock has been corrected.
        clocks.heard(NodeId(3), at(3, 0).wallclock, at(3, 0).time);
        assert_eq!(clocks.astray(at(500, far)), Some(far));
        clocks.retain(|_| false);
        assert_eq!(clocks.astray(at(500, far)), None);
    }
}
