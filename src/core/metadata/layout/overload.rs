//! Finds the overloaded shards, and plans the moves of leaders that relieve them.
//!
//! A shard is *overloaded* if it is busy, and leads much more traffic than the average shard. Only
//! measured traffic counts here, since each move costs the group's clients a retry.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use super::Layout;
use super::loads::Loads;
use super::spread::MayMove;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId, shard_of_group};

#[cfg(test)]
mod tests;

/// A shard is overloaded if it leads at least this many times the traffic of the average shard.
const OVERLOAD_FACTOR: f64 = 1.25;

/// One shard of one node.
pub(crate) type NodeShard = (NodeId, ShardId);

/// An overloaded shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overload {
    pub shard: NodeShard,
    /// The traffic of the groups that the shard leads.
    pub bytes_per_second: u64,
    /// The average traffic of all shards that may lead.
    pub average: u64,
}

/// A layout in which some groups have other leaders.
#[derive(Debug)]
pub(crate) struct LeaderPlan {
    pub next: Layout,
    /// Each group that gets another leader, with the overloaded shard that its move relieves.
    pub causes: BTreeMap<RaftGroupId, Overload>,
}

/// The groups with partitions that a shard leads.
#[derive(Clone, Copy, Default)]
struct Led {
    groups: u64,
    bytes_per_second: u64,
}

impl Led {
    /// Whether moving the leader of a group with this traffic is worth a retry of its clients. The
    /// group needs more than a tenth of the shard's traffic. On a shard with over five groups, half
    /// of the average group's traffic is enough.
    fn is_worth_moving(self, bytes_per_second: u64) -> bool {
        bytes_per_second > self.bytes_per_second / (2 * self.groups.max(5))
    }
}

impl Layout {
    /// The overloaded shards, the busiest first. A shard with less traffic than `busy` is never
    /// overloaded.
    pub(crate) fn overloads(&self, loads: &Loads, busy: u64) -> Vec<Overload> {
        let led = self.led_by_shard(loads);
        let members = self.nodes.keys().filter(|id| self.is_member(**id));
        let shards: u64 = members.map(|id| u64::from(self.shards_of(*id))).sum();
        let average = led.values().map(|led| led.bytes_per_second).sum::<u64>() / shards.max(1);
        let least = busy.max((average as f64 * OVERLOAD_FACTOR) as u64);
        let over = led.into_iter().filter(|(_, led)| led.bytes_per_second >= least);
        let mut over = Vec::from_iter(over.map(|(shard, Led { bytes_per_second, .. })| Overload {
            shard,
            bytes_per_second,
            average,
        }));
        over.sort_by_key(|overload| std::cmp::Reverse(overload.bytes_per_second));
        over
    }

    /// The moves of leaders that relieve these shards. `None` if no move helps, as when one group
    /// has all of the traffic.
    pub(crate) fn plan_for(
        &self,
        overloads: &[Overload],
        loads: &Loads,
        may_move: MayMove<'_>,
    ) -> Option<LeaderPlan> {
        let led = self.led_by_shard(loads);
        let is_worth_moving = |group| {
            let led = self.leading_shard(group).and_then(|shard| led.get(&shard));
            led.is_some_and(|led| led.is_worth_moving(loads.of(group).bytes_per_second))
        };
        let mut next = self.next();
        let may_move = |group, from, to| is_worth_moving(group) && may_move(group, from, to);
        let mut causes = next.relieve(overloads, loads, &may_move);
        causes.retain(|group, _| self.first(*group) != next.first(*group));
        (!causes.is_empty()).then_some(LeaderPlan { next, causes })
    }

    /// The layout with this node's shard count filled in, if the node is alone. A single node
    /// doesn't store its count in the layout, since storing the first counts makes a cluster place
    /// its groups anew.
    pub(crate) fn with_own_shards(&self, shards: u16) -> Cow<'_, Layout> {
        let mut layout = Cow::Borrowed(self);
        if self.count_members() == 1 {
            layout.to_mut().nodes.values_mut().for_each(|node| node.shards = shards);
        }
        layout
    }

    /// The traffic that each shard leads, unless it leads no partition.
    pub(in crate::metadata) fn traffic_by_shard(&self, loads: &Loads) -> BTreeMap<NodeShard, u64> {
        let led = self.led_by_shard(loads).into_iter();
        led.map(|(shard, led)| (shard, led.bytes_per_second)).collect()
    }

    /// The shard that should lead a group, unless its node is drained.
    pub(in crate::metadata) fn leading_shard(&self, group: RaftGroupId) -> Option<NodeShard> {
        let node = self.first(group).filter(|node| self.is_member(*node))?;
        Some((node, shard_of_group(group, self.shards_of(node))))
    }

    fn led_by_shard(&self, loads: &Loads) -> BTreeMap<NodeShard, Led> {
        let mut all = BTreeMap::<NodeShard, Led>::new();
        for group in self.group_ids().filter(|group| loads.weighs(*group)) {
            let Some(shard) = self.leading_shard(group) else { continue };
            let led = all.entry(shard).or_default();
            led.groups += 1;
            led.bytes_per_second += loads.of(group).bytes_per_second;
        }
        all
    }
}

/// A rate for the log, in a unit that doesn't round a low one to nothing.
pub(crate) fn rate_in_words(bytes_per_second: u64) -> String {
    match bytes_per_second {
        ..1_000_000 => format!("{:.1} kB/s", bytes_per_second as f64 / 1e3),
        _ => format!("{:.1} MB/s", bytes_per_second as f64 / 1e6),
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, shard) = self.shard;
        let [own, average] = [self.bytes_per_second, self.average].map(rate_in_words);
        write!(
            f,
            "shard {shard} of node {node} wrote {own} as a leader, and the average shard {average}"
        )
    }
}
