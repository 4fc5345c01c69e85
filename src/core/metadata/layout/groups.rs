//! The groups that a topic's partitions may be placed on, and the new groups that are created when
//! there are none.
//!
//! The catalog is replayed from its journal, so each topic must be placed on the same groups again.
//! So a topic's new groups are placed by a fixed rule, and not by the planner. `legacy` keeps the
//! rules of earlier releases. The command and the layout say which rule applies. `assigned` adds
//! the groups for partitions whose brokers an operator has named.

use std::collections::BTreeMap;

use super::loads::Loads;
use super::{GroupPlace, Layout};
use crate::metadata::placement;
use hutong_protocol::limits::GROUPS_MAX;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId, shard_of_group};

mod assigned;

impl Layout {
    /// The usual number of replicas of a group, with which any one of them may be lost.
    pub(crate) fn copies_usual(&self) -> usize {
        self.count_members().min(placement::REPLICAS_DEFAULT)
    }

    /// Whether new partitions stay out of group 0, the catalog's group. That group is on all nodes,
    /// so its records would get a copy on each node that joins. It does take partitions on a node
    /// that has always been alone, and in a cluster whose operator has asked for a single group.
    pub fn spares_catalog(&self) -> bool {
        match self.groups[0].born.len() {
            1 => self.count_members() > 1,
            _ => {
                self.formed_groups > 1 || !self.groups_of(self.copies_usual(), &[], true).is_empty()
            }
        }
    }

    /// The default number of replicas of a topic's partitions. It is the usual number, except in a
    /// cluster that was formed with a single group. There it is the number of that group's
    /// replicas.
    pub(crate) fn copies_default(&self, spares_catalog: bool) -> usize {
        let usual = self.copies_usual();
        match !spares_catalog && self.formed_groups == 1 && self.groups_with(usual).is_empty() {
            true => self.holders(RaftGroupId(0)).len(),
            false => usual,
        }
    }

    /// The groups for partitions with this many replicas. Groups that have no majority without the
    /// `down` nodes are left out, unless there are no others.
    pub fn groups_of(
        &self,
        copies: usize,
        down: &[NodeId],
        spares_catalog: bool,
    ) -> Vec<RaftGroupId> {
        let mut groups = self.groups_with(copies);
        // Group 0, which has the catalog, is on all nodes, so it may have the right number of
        // replicas by chance. It only takes partitions if other groups that the cluster was formed
        // with do, too. Otherwise all partitions would be in one group, led by a single node.
        let formed = 1..self.formed_groups;
        let is_only = !formed.is_empty() && !groups.iter().any(|group| formed.contains(&group.0));
        if spares_catalog || is_only {
            groups.retain(|group| group.0 > 0);
        }
        let has_majority = |group: &RaftGroupId| {
            let lost = self.holders(*group).iter().filter(|node| down.contains(node)).count();
            lost < copies.div_ceil(2)
        };
        if groups.iter().any(has_majority) {
            groups.retain(has_majority);
        }
        groups
    }

    /// How many groups with `copies` replicas are needed so that each node holds about `journals`
    /// of them, and leads at least one. All releases must compute the same result.
    pub(super) fn groups_for(&self, journals: usize, copies: usize) -> usize {
        let nodes = self.count_members();
        (journals * nodes).div_ceil(copies.max(1)).max(nodes)
    }

    /// Chooses the Raft groups that take partitions: just enough of `groups` that each node has
    /// about `journals` of them. They are spread over nodes and shards, and groups that have
    /// partitions according to `loads` come first. Groups that were added to the cluster are always
    /// chosen. All releases must compute the same result.
    pub(crate) fn in_use(
        &self,
        mut groups: Vec<RaftGroupId>,
        copies: usize,
        journals: usize,
        loads: &[u32],
    ) -> Vec<RaftGroupId> {
        let wanted = self.groups_for(journals, copies);
        let formed = groups.partition_point(|group| group.0 < self.formed_groups);
        if formed <= wanted {
            return groups;
        }
        let mut chosen = groups.split_off(formed);
        let mut led = GroupTally::default();
        let mut held = GroupTally::default();
        let shards = |group: RaftGroupId| {
            let at = move |id: &NodeId| (*id, shard_of_group(group, self.shards_of(*id)));
            self.holders(group).iter().map(at)
        };
        for _ in 0..wanted {
            let rank = |nth: &usize| {
                let group = groups[*nth];
                let leader = shards(group).next();
                let (leads, node_leads) = leader.map_or((0, 0), |shard| led.of(shard));
                let mut nodes_hold = 0;
                let mut shards_hold = 0;
                for shard in shards(group) {
                    let (of_shard, of_node) = held.of(shard);
                    shards_hold += of_shard;
                    nodes_hold += of_node;
                }
                let is_unused = loads[group.0 as usize] == 0;
                (node_leads, is_unused, leads, nodes_hold, shards_hold)
            };
            let group = groups.remove((0..groups.len()).min_by_key(rank).expect("more are left"));
            shards(group).take(1).for_each(|shard| led.add(shard));
            shards(group).for_each(|shard| held.add(shard));
            chosen.push(group);
        }
        chosen.sort_unstable();
        chosen
    }

    /// Returns the layout with new groups for partitions with this many replicas, or `None` if
    /// there are such groups already. If partitions stay out of group 0, one group is added for
    /// each node. Otherwise each node gets as many as when the cluster was formed. The `down` nodes
    /// get none if there are enough others.
    ///
    /// # Errors
    /// Says that there are too many groups already, or too few nodes.
    pub(crate) fn with_groups_of(
        &self,
        copies: usize,
        down: &[NodeId],
        spares_catalog: bool,
    ) -> Result<Option<Layout>, String> {
        if !self.groups_of(copies, down, spares_catalog).is_empty() {
            return Ok(None);
        }
        let formed_nodes = self.groups[0].born.len();
        let count = (self.formed_groups as usize * self.count_members()).div_ceil(formed_nodes);
        let count = if spares_catalog { self.count_members() } else { count };
        let count = (count as u32).min(self.room());
        let is_up = |node| !down.contains(&node);
        match self.knows_shards() {
            true => self.with_groups_by_shard(count, copies, is_up).map(Some),
            false => self.second_with_groups(count, copies, is_up).map(Some),
        }
    }

    /// The layout with more groups. They are placed on running nodes if there are enough of them.
    /// They are spread by their number and not by load, since the next topic will use all of them
    /// alike.
    ///
    /// # Errors
    /// Says that there would be too many groups, or that there are too few nodes.
    pub fn with_groups(
        &self,
        count: u32,
        copies: usize,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Result<Layout, String> {
        let mut next = self.with_groups_by_shard(count, copies, &is_up)?;
        let known = self.groups.len();
        next.plan(self, Loads::NONE, &|group, _, to| group.0 as usize >= known && is_up(to));
        next.groups[known..].iter_mut().for_each(|place| place.born.clone_from(&place.nodes));
        Ok(next)
    }

    /// Gives each new group to the nodes whose shards lead and hold the fewest of the new groups,
    /// in different racks. The results must never change.
    fn with_groups_by_shard(
        &self,
        count: u32,
        copies: usize,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Result<Layout, String> {
        self.check_more(count, copies)?;
        let mut next = self.next();
        let mut led = GroupTally::default();
        let mut held = GroupTally::default();
        let mut nodes: Vec<_> = self.staying().map(|id| (id, self.shards_of(id))).collect();
        for group in (self.groups.len() as u32..).take(count as usize).map(RaftGroupId) {
            let at = |(id, shards): (NodeId, u16)| (id, shard_of_group(group, shards));
            nodes.sort_by_cached_key(|&node @ (id, _)| {
                let (leads, node_leads) = led.of(at(node));
                let (holds, _) = held.of(at(node));
                (!is_up(id), !self.is_member(id), leads, holds, node_leads, id)
            });
            let mut born = vec![nodes[0].0];
            for next in 1..copies {
                nodes[next..].sort_by_cached_key(|&node @ (id, _)| {
                    (!is_up(id), self.beside(id, &born), held.of(at(node)), id)
                });
                born.push(nodes[next].0);
            }
            led.add(at(nodes[0]));
            nodes[..copies].iter().for_each(|node| held.add(at(*node)));
            next.groups.push(GroupPlace { nodes: born.clone(), born, copies: copies as u16 });
        }
        Ok(next)
    }

    pub(super) fn check_more(&self, count: u32, copies: usize) -> Result<(), String> {
        let members = self.count_members();
        if copies == 0 || copies > members {
            return Err(format!(
                "Raft groups of {copies} replicas can't be: there are {members} nodes to hold them"
            ));
        }
        let room = self.room();
        if count == 0 || count > room {
            return Err(format!(
                "a cluster has up to {GROUPS_MAX} Raft groups: there are {}, so 1 to {room} can be \
                 added",
                self.groups.len()
            ));
        }
        Ok(())
    }

    pub(super) fn room(&self) -> u32 {
        GROUPS_MAX - self.groups.len() as u32
    }

    /// All groups with this many replicas.
    pub(in crate::metadata) fn groups_with(&self, copies: usize) -> Vec<RaftGroupId> {
        let all = (0..).map(RaftGroupId).zip(&self.groups);
        all.filter(|(_, place)| place.nodes.len() == copies).map(|(group, _)| group).collect()
    }
}

/// Counts groups by shard and by node.
#[derive(Default)]
struct GroupTally {
    shards: BTreeMap<(NodeId, ShardId), u32>,
    nodes: BTreeMap<NodeId, u32>,
}

impl GroupTally {
    fn add(&mut self, shard: (NodeId, ShardId)) {
        *self.shards.entry(shard).or_default() += 1;
        *self.nodes.entry(shard.0).or_default() += 1;
    }

    /// How many groups a shard has, and how many its node has.
    fn of(&self, shard: (NodeId, ShardId)) -> (u32, u32) {
        (*self.shards.get(&shard).unwrap_or(&0), *self.nodes.get(&shard.0).unwrap_or(&0))
    }
}

#[cfg(test)]
mod tests {
    use super::super::balance::tests::{add, formed};
    use super::*;

    /// The leaders of the groups for partitions with this many replicas.
    fn leaders(layout: &Layout, copies: usize) -> Vec<u32> {
        let groups = layout.groups_of(copies, &[], false).into_iter();
        let mut leaders: Vec<u32> = groups.map(|group| layout.first(group).unwrap().0).collect();
        leaders.sort_unstable();
        leaders
    }

    #[test]
    fn groups_are_made_where_none_has_as_many_copies() {
        let layout = formed(3, 3);
        assert_eq!(layout.with_groups_of(3, &[], false), Ok(None));
        assert_eq!(leaders(&layout, 3), [1, 2, 3], "the catalog's is one of them");
        let single = layout.with_groups_of(1, &[], false).unwrap().unwrap();
        assert_eq!(leaders(&single, 1), [1, 2, 3]);
        assert!(layout.with_groups_of(4, &[], false).is_err());
        for count in [0, 1022, 5000, u32::MAX - 2, u32::MAX] {
            let refused = layout.with_groups(count, 3, |_| true).unwrap_err();
            assert!(refused.contains("1 to 1021"), "{count}");
        }
    }

    #[test]
    fn the_groups_in_use_are_spread_over_nodes_and_shards_and_widen_with_the_cluster() {
        let mut three = formed(49, 3);
        three.nodes.values_mut().for_each(|node| node.shards = 16);
        let mut loads = [0; 49];
        let used = |layout: &Layout, journals, loads: &[u32]| {
            layout.in_use(layout.groups_of(3, &[], true), 3, journals, loads)
        };
        assert_eq!(used(&three, 6, &loads), [1, 2, 3, 4, 5, 6].map(RaftGroupId));
        assert_eq!([1, 1000].map(|journals| used(&three, journals, &loads).len()), [3, 48]);
        loads[17] = 1;
        let with_partitions = used(&three, 6, &loads);
        assert!(with_partitions.contains(&RaftGroupId(17)), "{with_partitions:?}");
        assert!(!with_partitions.contains(&RaftGroupId(1)), "it is on the same shard");
        assert_eq!(used(&three.with_groups(2, 3, |_| true).unwrap(), 6, &loads).len(), 8);
        let four = add(&three, 4);
        let groups = used(&four, 6, &loads).into_iter();
        let mut leaders = Vec::from_iter(groups.map(|group| four.first(group).unwrap().0));
        leaders.sort_unstable();
        assert_eq!(leaders, [1, 1, 2, 2, 3, 3, 4, 4]);
    }

    #[test]
    fn topics_on_all_nodes_have_more_than_the_catalog_s_group() {
        let five = formed(5, 5);
        let wide = five.with_groups_of(5, &[], false).unwrap().unwrap();
        assert_eq!(leaders(&wide, 5), [1, 2, 3, 4, 5]);
        assert_eq!(wide.with_groups_of(5, &[], false), Ok(None));
        // A single node with two groups that has grown to three nodes.
        let grown = add(&add(&formed(2, 1), 2), 3);
        assert_eq!(grown.copies_default(false), 3);
        assert_eq!((grown.with_groups_of(3, &[], false), leaders(&grown, 3).len()), (Ok(None), 2));
        let more = grown.with_groups(4, 3, |_| true).unwrap();
        assert_eq!(leaders(&more, 3), [1, 1, 2, 2, 3, 3]);
        // A cluster with one group gets no other groups, unless a topic asks for another number of
        // replicas.
        let one = formed(1, 5);
        assert_eq!((one.copies_default(false), one.copies_usual()), (5, 3));
        assert_eq!((one.with_groups_of(5, &[], false), leaders(&one, 5)), (Ok(None), vec![1]));
        assert_eq!(leaders(&one.with_groups_of(3, &[], false).unwrap().unwrap(), 3).len(), 1);
    }

    #[test]
    fn group_0_is_spared_in_a_cluster_that_may_have_other_groups() {
        let spares = Layout::spares_catalog;
        let three = formed(3, 3);
        let grown = add(&add(&formed(1, 1), 2), 3);
        assert!(spares(&three) && spares(&grown));
        assert!(!spares(&formed(4, 1)) && !spares(&formed(1, 3)));
        assert!(spares(&formed(1, 3).with_groups(1, 3, |_| true).unwrap()));
        assert_eq!(three.groups_of(3, &[], true), [1, 2].map(RaftGroupId));
        let more = grown.with_groups_of(grown.copies_default(true), &[], true).unwrap().unwrap();
        assert_eq!(more.groups_of(3, &[], true), [1, 2, 3].map(RaftGroupId));
    }

    #[test]
    fn who_is_down_gets_no_groups_and_those_it_has_no_partitions() {
        let layout = formed(3, 3);
        let down = [NodeId(3)];
        for copies in [1, 2] {
            let made = layout.with_groups_of(copies, &down, false).unwrap().unwrap();
            assert!(made.groups[3..].iter().all(|place| !place.nodes.contains(&NodeId(3))));
            // Groups that were created before the node died.
            let made = layout.with_groups_of(copies, &[], false).unwrap().unwrap();
            let left = made.groups_of(copies, &down, false);
            assert!(!left.is_empty() && left.len() < 3);
            assert!(left.iter().all(|group| !made.holders(*group).contains(&NodeId(3))));
        }
        assert_eq!(layout.groups_of(3, &down, false).len(), 3, "they have a majority");
        // A node that is down still gets a replica if there are too few others. And if all nodes
        // are down, no group is left out.
        let more = layout.with_groups(1, 3, |node| node != NodeId(3)).unwrap();
        assert_eq!(more.groups[3].nodes.len(), 3);
        let all = [1, 2, 3].map(NodeId);
        assert_eq!(layout.groups_of(3, &all, false).len(), 3);
    }
}
