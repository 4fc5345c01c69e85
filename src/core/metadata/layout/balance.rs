//! The planner, which places replicas and leaders for every change of the cluster.
//!
//! It is a local search, with these goals in this order: the replicas of a group are in different
//! racks; all shards hold equal shares, and so do all nodes; all shards lead equal shares, and so
//! do all nodes. So a node with more shards gets more groups. A replica is costly to move, so each
//! change says which replicas may move. Those of a group with a pinned partition stay, and no
//! replica goes to a disk without room for it (`room`). Leaders may always move.
//!
//! Groups with partitions are placed first, by their loads. The empty ones then even out the
//! numbers of groups, so that the next topic is spread, too.
//!
//! The catalog stores the planner's results and never calls it, so a later release may plan in
//! another way.

use std::collections::BTreeSet;

use super::loads::Loads;
use super::spread::{Duty, MayMove};
use super::weigh::{NARROW_GAP, WIDE_GAP};
use super::{Layout, NodeState};
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId, shard_of_group};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};

#[cfg(test)]
pub(super) mod tests;

impl Layout {
    /// The layout in which all shards have their share of replicas and leaders.
    ///
    /// # Errors
    /// If a node is down, because it could neither give nor take a group. If its number of
    /// shards isn't known. Or if the replicas that must go to its rack don't fit on its disk.
    pub fn balanced(
        &self,
        is_up: impl Fn(NodeId) -> bool,
        loads: &Loads,
    ) -> Result<Layout, AdminRefusal> {
        if let Some(id) = self.staying().find(|id| !is_up(*id)) {
            return Err(format!(
                "node {id} can't be reached, and a balance needs all nodes: start it, or remove it"
            )
            .into());
        }
        // A node that is alone doesn't record its shards, and has nothing to move.
        let unknown = self.staying().find(|id| self.nodes[id].shards == 0);
        if let Some(id) = unknown
            && self.count_members() > 1
        {
            return Err(RefusalCode::ShardsUnknown.because(format!(
                "node {id} has not told its number of shards yet: try again when 'hutong cluster \
                 status' shows a leader for each Raft group"
            )));
        }
        let mut next = self.next();
        next.relieve_disks(loads);
        // No replica goes back to the crowded disk that it has just left.
        let relieved = next.clone();
        let may_move = &|group, _, to| {
            !self.holders(group).contains(&to) || relieved.holders(group).contains(&to)
        };
        next.plan_from_gap(self, self, loads, may_move, WIDE_GAP);
        // With racks, the search may stop at a local optimum and miss a chain of moves. So repeat
        // it from its own result until nothing changes.
        let mut before = self.clone();
        while next.has_racks() && next.groups != before.groups {
            before = next.clone();
            next.plan_from_gap(self, &before, loads, may_move, WIDE_GAP);
        }
        next.check_room(self, loads)?;
        Ok(next)
    }

    /// Returns the layout with the shard count and the rack that each node was `seen` to have, or
    /// `None` if none has changed. The first time, they are recorded for all nodes at once.
    ///
    /// Raft groups move in two cases, in which they were placed without knowing shards and racks. A
    /// cluster that was formed at feature level 3 or later (`is_formed_so`) is balanced when they
    /// are first recorded. And an added node gets another share of the groups if racks count, or if
    /// it has another shard count than was assumed. An older cluster, or one whose node has
    /// restarted with other shards or another rack, stays as it is until it is balanced.
    pub fn with_facts<'a>(
        &self,
        seen: impl Fn(NodeId) -> Option<(u16, &'a str)>,
        is_formed_so: bool,
        loads: impl FnOnce() -> Loads,
    ) -> Option<Layout> {
        let is_new =
            |id| seen(id).is_some_and(|facts| facts != (self.nodes[&id].shards, self.rack_of(id)));
        let is_first = !self.knows_shards();
        if !self.staying().any(is_new) || is_first && !self.staying().all(is_new) {
            return None;
        }
        let mut next = self.next();
        for (id, node) in &mut next.nodes {
            if let Some((shards, rack)) = seen(*id) {
                node.shards = shards;
                node.rack = rack.to_owned();
            }
        }
        let was_misjudged = |id: &NodeId| {
            let differs = |(shards, _)| next.has_racks() || shards != self.shards_of(*id);
            self.nodes[id].shards == 0 && seen(*id).is_some_and(differs)
        };
        let misjudged: Vec<NodeId> = self.staying().filter(was_misjudged).collect();
        if is_first && is_formed_so {
            next.plan(self, &loads(), &|_, _, _| true);
        } else if !is_first && !misjudged.is_empty() {
            let up: Vec<NodeId> = self.staying().filter(|id| seen(*id).is_some()).collect();
            next.plan(self, &loads(), &|_, from, to| {
                misjudged.contains(&to) || misjudged.contains(&from) && up.contains(&to)
            });
        }
        Some(next)
    }

    /// Spreads the replicas that may move, and then the leaders.
    pub(super) fn plan(&mut self, before: &Layout, loads: &Loads, may_move: MayMove<'_>) {
        self.plan_from_gap(before, before, loads, may_move, NARROW_GAP);
    }

    /// Like `plan`, but groups with partitions only move if the loads differ by at least `gap` (see
    /// `weigh`). `present` is the layout whose replicas are on the disks now. `before` is the
    /// planner's last result.
    fn plan_from_gap(
        &mut self,
        present: &Layout,
        before: &Layout,
        loads: &Loads,
        may_move: MayMove<'_>,
        gap: f64,
    ) {
        let is_pinned =
            |group, from| loads.pinned.contains(&group) && present.holders(group).contains(&from);
        let may_move = &|group, from, to| !is_pinned(group, from) && may_move(group, from, to);
        self.separate(may_move);
        let has_moved = self.weigh(Duty::Holds, present, loads, may_move, gap);
        let is_free = |group, from, to| !loads.weighs(group) && may_move(group, from, to);
        self.spread(Duty::Holds, before, &is_free);
        self.plan_leaders_from_gap(before, loads, if has_moved { NARROW_GAP } else { gap });
    }

    /// Spreads the leaders, and moves no replica.
    pub(super) fn plan_leaders(&mut self, before: &Layout, loads: &Loads) {
        self.plan_leaders_from_gap(before, loads, NARROW_GAP);
    }

    /// Spreads leaders by their loads, after they were spread by their number, which may have put
    /// busy groups on one shard. The result is only kept if as many shards as before lead a group,
    /// since spreading the next topic matters more.
    pub(super) fn weigh_leaders(&mut self, before: &Layout, loads: &Loads) {
        let mut free = self.clone();
        free.groups[..before.groups.len()].clone_from_slice(&before.groups);
        free.plan_leaders(before, loads);
        if free.count_leading_shards() >= self.count_leading_shards() {
            *self = free;
            return;
        }
        // That left shards without a group to lead, and the empty groups couldn't fill them. So try
        // again, and only move a group to a shard that can give an empty group in return.
        let shard = |group, node| shard_of_group(group, self.shards_of(node));
        let can_swap = |group: RaftGroupId, from, to| {
            self.group_ids().filter(|other| !loads.weighs(*other)).any(|empty| {
                self.first(empty) == Some(to)
                    && self.holders(empty).contains(&from)
                    && [from, to].into_iter().all(|node| shard(empty, node) == shard(group, node))
            })
        };
        let mut swapped = self.clone();
        swapped.weigh(Duty::Leads, before, loads, &can_swap, NARROW_GAP);
        swapped.spread(Duty::Leads, before, &|group, _, _| !loads.weighs(group));
        if swapped.count_leading_shards() >= self.count_leading_shards() {
            *self = swapped;
        }
    }

    /// How many shards lead a group that can take partitions.
    fn count_leading_shards(&self) -> usize {
        let groups = self.group_ids().filter(|group| *group != CATALOG_GROUP);
        BTreeSet::from_iter(groups.filter_map(|group| self.leading_shard(group))).len()
    }

    fn plan_leaders_from_gap(&mut self, before: &Layout, loads: &Loads, gap: f64) {
        self.weigh(Duty::Leads, before, loads, &|_, _, _| true, gap);
        self.spread(Duty::Leads, before, &|group, _, _| !loads.weighs(group));
    }

    pub(super) fn knows_shards(&self) -> bool {
        self.nodes.values().any(|node| node.shards > 0)
    }

    /// A node's number of shards. A node that wasn't seen yet is taken to be like the largest.
    pub(super) fn shards_of(&self, id: NodeId) -> u16 {
        let own = self.nodes.get(&id).map(|node| node.shards).filter(|shards| *shards > 0);
        own.unwrap_or_else(|| self.nodes.values().map(|node| node.shards).fold(1, u16::max))
    }

    /// The nodes that may hold groups.
    pub(crate) fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, node)| node.state != NodeState::Leaving).map(|(id, _)| *id)
    }

    /// The nodes that are being removed.
    pub fn leaving(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, node)| node.state == NodeState::Leaving).map(|(id, _)| *id)
    }
}
