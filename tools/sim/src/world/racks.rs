//! The racks of the nodes: whether replicas are apart, and which rack the cluster can do without.
//!
//! In the end, each group without a pinned partition must lie in as many racks as it can. The last
//! audit runs without a rack of which the layout says that its loss stops nothing.

use std::collections::BTreeSet;

use crate::base::{PartitionId, RACKS, ShardAddress};
use crate::world::World;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, shard_of_group};

impl World {
    /// The nodes of a rack.
    pub fn nodes_in(&self, rack: &str) -> Vec<usize> {
        (0..self.hosts.len()).filter(|node| self.plan.rack_of(*node) == rack).collect()
    }

    fn count_racks<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> usize {
        BTreeSet::from_iter(nodes.into_iter().map(|node| self.plan.rack_of(node.0 as usize))).len()
    }

    /// Checks that the replicas of each group are in as many racks as they can be. Those of a group
    /// with a pinned partition stay where an operator has put them.
    ///
    /// # Errors
    /// The first group for which that isn't so.
    pub fn replicas_apart(&self) -> Result<(), String> {
        let layout = self.layout();
        let racks = self.count_racks(layout.nodes.keys());
        let mut groups = layout.groups.iter().map(|place| &place.nodes).enumerate();
        let pinned = self.pinned_groups();
        let is_crowded = |(group, nodes): &(usize, &Vec<NodeId>)| {
            self.count_racks(*nodes) < racks.min(nodes.len())
                && !pinned.contains(&RaftGroupId(*group as u32))
        };
        match groups.find(is_crowded) {
            Some((group, nodes)) => Err(format!("racks: group {group} is on {nodes:?}")),
            None => Ok(()),
        }
    }

    /// The nodes of a rack whose loss would stop nothing, as the layout tells an operator.
    pub fn dispensable_rack(&mut self) -> Option<Vec<usize>> {
        let stopped = self.layout().stopped_by_rack();
        let is_safe = |rack: &&str| stopped.get(rack).is_some_and(Vec::is_empty);
        let safe = Vec::from_iter(RACKS.into_iter().filter(is_safe));
        let rack = (!safe.is_empty()).then(|| self.random.pick(&safe))?;
        self.report.racks.audits += 1;
        Some(self.nodes_in(rack))
    }

    /// The partitions that a shard has a replica of.
    pub fn held_at(&self, ShardAddress { node, shard }: ShardAddress) -> Vec<PartitionId> {
        let host = &self.hosts[node];
        let is_here =
            |group| host.held(group).is_some() && shard_of_group(group, host.shards).0 == shard;
        let group = |partition: &_| self.checks.consensus.group_of(partition).map(RaftGroupId);
        self.topics.partitions().filter(|partition| group(partition).is_some_and(is_here)).collect()
    }

    /// Whether a node's replica of a partition is a follower.
    pub fn follows(&self, node: usize, partition: &PartitionId) -> bool {
        let group = self.checks.consensus.group_of(partition).map(RaftGroupId);
        group
            .and_then(|group| self.hosts[node].held(group))
            .is_some_and(|replica| !replica.log.is_serving())
    }

    /// Whether a node has led a partition without a break since the time `since`. A deposed leader
    /// may still serve on one shard while another of its shards already names the new leader.
    pub fn has_led_since(&self, node: usize, partition: &PartitionId, since: u64) -> bool {
        let Some(group) = self.checks.consensus.group_of(partition) else { return false };
        self.hosts[node].held(RaftGroupId(group)).is_some_and(|replica| {
            replica.log.is_serving()
                && self.checks.consensus.is_newest(group, replica.log.replica.term().0)
        }) && self.checks.serves_since.get(&(node, group)).is_some_and(|at| *at < since)
    }
}
