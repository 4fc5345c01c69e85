//! The groups that are added for partitions whose brokers an operator has named.
//!
//! Groups can't be removed, so their number is limited. The catalog is replayed from its journal,
//! so neither the rules nor their limits may ever change.

use crate::metadata::layout::{GroupPlace, Layout, NodeState};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId, shard_of_group};

/// How many groups a node may hold for each of its shards, if a new group is needed because none
/// lies on the named nodes.
const NEEDED_PER_SHARD: usize = 64;
/// How many groups a node may hold for each of its shards, if a new group is only wanted for its
/// leader. This limit is lower, so that such groups leave room for those that are needed.
const WISHED_PER_SHARD: usize = 32;
/// The most groups that a cluster may have after adding one only to get the requested leader.
const WISHED_MAX: usize = 512;

impl Layout {
    /// Checks that a group could lie on just these nodes.
    ///
    /// # Errors
    /// A sentence for the client that has named them as brokers.
    pub(in crate::metadata) fn check_holders(&self, nodes: &[NodeId]) -> Result<(), String> {
        for (at, id) in nodes.iter().enumerate() {
            if self.nodes.get(id).is_none_or(|node| node.state == NodeState::Leaving) {
                return Err(format!("The cluster has no node {id}, or is removing it."));
            }
            if nodes[..at].contains(id) {
                return Err(format!(
                    "Two brokers of node {id} would be one copy, since they share a disk: name \
                     each node once, also in the --broker-list of a generated plan."
                ));
            }
        }
        if nodes.is_empty() { Err("Name at least one broker.".to_owned()) } else { Ok(()) }
    }

    /// The groups that lie on just these nodes.
    pub(in crate::metadata) fn groups_on(
        &self,
        nodes: &[NodeId],
    ) -> impl Iterator<Item = RaftGroupId> {
        self.group_ids().filter(|group| {
            let holders = self.holders(*group);
            holders.len() == nodes.len() && holders.iter().all(|node| nodes.contains(node))
        })
    }

    /// Whether a group runs on this shard of a node. If the node has no such shard, any group
    /// matches.
    pub(in crate::metadata) fn runs_on(
        &self,
        group: RaftGroupId,
        node: NodeId,
        shard: ShardId,
    ) -> bool {
        let shards = self.shards_of(node);
        shard.0 >= shards || shard_of_group(group, shards) == shard
    }

    /// The layout with one more group on these nodes, on which no group lies yet.
    pub(in crate::metadata) fn with_needed_group_on(
        &self,
        nodes: &[NodeId],
    ) -> Result<Layout, String> {
        self.with_group_within(nodes, NEEDED_PER_SHARD)
    }

    /// The layout whose last group is a new one on these nodes, led by this shard of the first
    /// node. `None` if there is no room for it.
    ///
    /// A group's number decides its shard, so some numbers may have to be passed until one fits.
    /// These numbers get groups on the same nodes, with leaders for which the nodes have no group
    /// yet. The other partitions of a reassignment are likely to ask for those.
    pub(in crate::metadata) fn with_group_led_on(
        &self,
        nodes: &[NodeId],
        shard: ShardId,
    ) -> Option<Layout> {
        let mut next = self.next();
        while next.groups.len() < WISHED_MAX && next.has_room_on(nodes, WISHED_PER_SHARD) {
            let group = RaftGroupId(next.groups.len() as u32);
            if next.runs_on(group, nodes[0], shard) {
                next.push_group_on(nodes.to_vec());
                return Some(next);
            }
            let count_alike = |leader: NodeId| {
                let shard = shard_of_group(group, next.shards_of(leader));
                let led = next.groups_on(nodes).filter(|other| next.holders(*other)[0] == leader);
                led.filter(|other| next.runs_on(*other, leader, shard)).count()
            };
            let first = (0..nodes.len()).min_by_key(|at| count_alike(nodes[*at]))?;
            next.push_group_on([&nodes[first..], &nodes[..first]].concat());
        }
        None
    }

    /// The layout with one more group on these nodes, which `check_holders` has accepted.
    ///
    /// # Errors
    /// A message for the client, if the cluster or one of the nodes has too many groups.
    pub(in crate::metadata) fn with_group_within(
        &self,
        nodes: &[NodeId],
        per_shard: usize,
    ) -> Result<Layout, String> {
        if !self.has_room_on(nodes, per_shard) {
            let why = "No Raft group lies on these nodes, and they have no room for another: name \
                       the nodes of a group that 'hutong cluster status' shows.";
            return Err(why.to_owned());
        }
        let mut next = self.next();
        next.push_group_on(nodes.to_vec());
        Ok(next)
    }

    /// Whether another group fits, if each node may hold `per_shard` groups for each of its shards.
    fn has_room_on(&self, nodes: &[NodeId], per_shard: usize) -> bool {
        let has_room = |node: &NodeId| {
            let held = self.groups.iter().filter(|place| place.nodes.contains(node)).count();
            held < per_shard * usize::from(self.shards_of(*node))
        };
        self.room() > 0 && nodes.iter().all(has_room)
    }

    fn push_group_on(&mut self, nodes: Vec<NodeId>) {
        let copies = nodes.len() as u16;
        self.groups.push(GroupPlace { born: nodes.clone(), nodes, copies });
    }
}
