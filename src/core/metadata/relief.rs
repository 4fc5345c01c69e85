//! Plans the moves of partitions that relieve overloaded shards, for the balancer. It greedily
//! moves busy partitions to the least loaded shard. This helps where busy partitions share a Raft
//! group, so that moving the group's leader can't separate them.
//!
//! The plan is only a proposal, so its results may change from release to release.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::catalog::{Catalog, Topic};
use super::layout::Layout;
use super::layout::loads::{Loads, PartitionLoad};
use super::layout::overload::{NodeShard, Overload};
use hutong_protocol::model::ids::RaftGroupId;

#[cfg(test)]
mod tests;

/// The moves off a shard must together take this share of its traffic, or they aren't worth the
/// copying.
const WORTHWHILE_PERCENT: u64 = 5;
/// One plan has at most this many moves. The next plan is based on the traffic after them.
const MOVES_PER_PLAN_MAX: usize = 64;

/// A move that relieves a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Relief<'a> {
    pub topic: &'a Topic,
    pub partition: i32,
    pub from: RaftGroupId,
    pub to: RaftGroupId,
    /// The partition's traffic.
    pub bytes_per_second: u64,
    pub cause: Overload,
}

/// The measurements that a plan goes by.
pub(crate) struct Measured<'a> {
    /// The layout with the shards of all nodes.
    pub layout: &'a Layout,
    pub overloads: &'a [Overload],
    pub loads: &'a Loads,
    pub busiest: &'a [PartitionLoad],
    /// Whether a group's replicas are healthy enough to be the target of a move.
    pub may_take: &'a dyn Fn(RaftGroupId) -> bool,
}

impl Catalog {
    /// The moves that take overloaded shards down to the average.
    pub(crate) fn relief(&self, measured: &Measured<'_>) -> Vec<Relief<'_>> {
        let mut traffic = measured.layout.traffic_by_shard(measured.loads);
        let mut all = Vec::new();
        for cause in measured.overloads {
            let mut after = traffic.clone();
            let room = MOVES_PER_PLAN_MAX - all.len();
            let candidates = self.candidates(*cause, measured).into_iter();
            let moves = candidates.filter_map(|relief| self.place(relief, &mut after, measured));
            let moves = Vec::from_iter(moves.take(room));
            let taken: u64 = moves.iter().map(|relief| relief.bytes_per_second).sum();
            if 100 * taken >= WORTHWHILE_PERCENT * cause.bytes_per_second {
                traffic = after;
                all.extend(moves);
            }
        }
        all
    }

    /// The partitions that may move off a shard, each without a target yet. They are sorted by how
    /// little there is to copy for their traffic, and then with the busiest first.
    fn candidates(&self, cause: Overload, measured: &Measured<'_>) -> Vec<Relief<'_>> {
        let candidate = |load: &PartitionLoad| {
            let (topic, partition) = self.live_partition(load.key)?;
            let placement = &topic.partitions[partition as usize];
            let from = placement.group;
            // A move's copy isn't compacted, so a move could miss a compaction deadline. And a move
            // that was cancelled would be cancelled again.
            let may_move = measured.layout.leading_shard(from) == Some(cause.shard)
                && self.stay_of(topic, placement).is_none()
                && !topic.config.compaction.is_some_and(|rules| rules.has_deadline())
                && self.cancellation(placement.first_key).is_none();
            let of_group = u128::from(measured.loads.of(from).bytes_per_second);
            let bytes_per_second = (of_group * u128::from(load.share_ppm) / 1_000_000) as u64;
            let history_seconds = load.bytes.checked_div(bytes_per_second).filter(|_| may_move)?;
            let rank = ((history_seconds / 60).max(1).ilog2(), Reverse(bytes_per_second));
            Some((rank, Relief { topic, partition, from, to: from, bytes_per_second, cause }))
        };
        let mut ranked = Vec::from_iter(measured.busiest.iter().filter_map(candidate));
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, relief)| relief).collect()
    }

    /// Gives a move the group of the idlest shard as its target, and adds it to the `traffic`.
    /// Returns `None` if the move doesn't help.
    fn place<'a>(
        &self,
        relief: Relief<'a>,
        traffic: &mut BTreeMap<NodeShard, u64>,
        Measured { layout, loads, may_take, .. }: &Measured<'_>,
    ) -> Option<Relief<'a>> {
        let Relief { from, bytes_per_second: moved, cause, .. } = relief;
        let must_leave = from.0 == 0 && self.spares_catalog();
        let copies = if must_leave { layout.copies_usual() } else { layout.holders(from).len() };
        let of = |shard: &NodeShard| traffic.get(shard).copied().unwrap_or(0);
        let groups = self.groups_of(layout, copies, &Some(Vec::new())).into_iter();
        let led = groups.filter(|group| may_take(*group));
        let led = led.filter_map(|group| Some((layout.leading_shard(group)?, group)));
        let (shard, to) =
            led.min_by_key(|(shard, group)| (of(shard), loads.of(*group).bytes_per_second))?;
        // Hysteresis: the higher of the two shards' loads must fall by at least half of the moved
        // traffic. So no partition moves back later, and one that fills a shard by itself stays.
        let source = of(&cause.shard);
        let target = of(&shard);
        if source < cause.average + moved / 2 || target + moved + moved / 2 > source {
            return None;
        }
        traffic.extend([(cause.shard, source - moved), (shard, target + moved)]);
        Some(Relief { to, ..relief })
    }
}
