//! Keeps the replicas of each group in different racks, and says what the loss of a rack would
//! stop.
//!
//! A node without a rack counts as alone in one of its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Layout;
use super::spread::MayMove;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId, ShardId, shard_of_group};

impl Layout {
    /// Whether any node that stays has a rack.
    pub fn has_racks(&self) -> bool {
        self.staying().any(|node| !self.rack_of(node).is_empty())
    }

    /// A node's rack. It is empty if the node has none.
    pub fn rack_of(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |node| &node.rack)
    }

    /// How many of `others` are in the rack of `node`, besides itself.
    pub(super) fn beside(&self, node: NodeId, others: &[NodeId]) -> usize {
        let rack = self.rack_of(node);
        let is_beside = |other: &&NodeId| **other != node && self.rack_of(**other) == rack;
        if rack.is_empty() { 0 } else { others.iter().filter(is_beside).count() }
    }

    /// The change in the number of pairs of a group's replicas that share a rack, if one replica
    /// moves between these nodes. A negative result is an improvement.
    pub(super) fn crowding(&self, group: RaftGroupId, from: NodeId, to: NodeId) -> isize {
        let holders = self.holders(group);
        let joined = self.beside(to, holders) - self.beside(to, &[from]);
        joined as isize - self.beside(from, holders) as isize
    }

    /// Moves replicas to other racks, until no move brings those of a group further apart. That
    /// also leaves as few as possible in any one rack.
    pub(super) fn separate(&mut self, may_move: MayMove<'_>) {
        let mut held = BTreeMap::<(NodeId, ShardId), isize>::new();
        let at =
            |layout: &Layout, group, node| (node, shard_of_group(group, layout.shards_of(node)));
        for group in self.group_ids() {
            for node in self.holders(group) {
                *held.entry(at(self, group, *node)).or_default() += 1;
            }
        }
        for group in self.group_ids() {
            loop {
                let load = |node| held.get(&at(self, group, node)).copied().unwrap_or(0);
                let holders = self.holders(group);
                let takers = || self.staying().filter(|node| !holders.contains(node));
                let givers = holders.iter().filter(|node| self.beside(**node, holders) > 0);
                let moves = givers.flat_map(|from| takers().map(|to| (*from, to)));
                let best = moves
                    .filter(|&(from, to)| self.crowding(group, from, to) < 0)
                    .filter(|&(from, to)| may_move(group, from, to))
                    .min_by_key(|&(from, to)| {
                        let leads = self.first(group) == Some(from);
                        (self.crowding(group, from, to), load(to), Reverse(load(from)), leads)
                    });
                let Some((from, to)) = best else { break };
                *held.entry(at(self, group, from)).or_default() -= 1;
                *held.entry(at(self, group, to)).or_default() += 1;
                let nodes = &mut self.groups[group.0 as usize].nodes;
                nodes.retain(|node| *node != from);
                nodes.push(to);
            }
        }
    }

    /// Each rack, with the groups that have no majority without it.
    pub fn stopped_by_rack(&self) -> BTreeMap<&str, Vec<RaftGroupId>> {
        let racks = self.staying().map(|node| self.rack_of(node)).filter(|rack| !rack.is_empty());
        let mut stopped = BTreeMap::from_iter(racks.map(|rack| (rack, Vec::new())));
        for group in self.group_ids() {
            let holders = self.holders(group);
            for node in holders
                .iter()
                .filter(|node| 2 * (self.beside(**node, holders) + 1) >= holders.len())
            {
                let groups = stopped.get_mut(self.rack_of(*node));
                if let Some(groups) = groups.filter(|groups| groups.last() != Some(&group)) {
                    groups.push(group);
                }
            }
        }
        stopped
    }

    /// A warning that says how many groups the loss of the worst rack would stop, and what to do.
    /// `None` if no rack's loss stops any. `pinned` returns the groups that no balance moves.
    pub fn rack_warning(&self, pinned: impl FnOnce() -> BTreeSet<RaftGroupId>) -> Option<String> {
        let stopped = self.stopped_by_rack();
        let worst = stopped.iter().rev().max_by_key(|(_, groups)| groups.len());
        let (rack, groups) = worst.filter(|(_, groups)| !groups.is_empty())?;
        let mut apart = self.clone();
        let pinned = pinned();
        apart.separate(&|group, _, _| !pinned.contains(&group));
        let mut unpinned = apart.clone();
        unpinned.separate(&|_, _, _| true);
        let cure = if apart.stopped_by_rack()[rack].len() < groups.len() {
            "'hutong cluster balance' moves their replicas apart"
        } else if apart.groups != self.groups {
            "'hutong cluster balance' can't prevent that, but puts more replicas into other racks"
        } else if unpinned.groups != self.groups {
            "they have pinned partitions, so move these to nodes in other racks, or unpin them"
        } else if stopped.len() < 3 {
            "add nodes in other racks, until there are three racks"
        } else if groups.contains(&CATALOG_GROUP) {
            "Raft group 0 is on all nodes, so add nodes to other racks until none has half of them"
        } else {
            "they have too few replicas, or too many for the nodes of the other racks"
        };
        let count = groups.len();
        let all = self.groups.len();
        Some(format!("the loss of rack {rack} would stop {count} of the {all} Raft groups: {cure}"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::balance::tests::{add, by_node, formed, held, is_even, remove};
    use super::super::loads::Loads;
    use super::*;

    /// Records the racks of these nodes in the layout. All have two shards.
    fn seen(layout: &Layout, racks: &[(u32, &'static str)]) -> Layout {
        let told =
            |node: NodeId| racks.iter().find(|(id, _)| *id == node.0).map(|(_, rack)| (2, *rack));
        layout.with_facts(told, true, Loads::default).unwrap()
    }

    fn cluster(racks: &[&'static str]) -> Layout {
        let nodes = racks.len() as u32;
        seen(&formed(2 * nodes + 1, nodes), &Vec::from_iter((1..).zip(racks.iter().copied())))
    }

    fn join(layout: &Layout, node: u32, rack: &'static str) -> Layout {
        seen(&add(layout, node), &[(node, rack)])
    }

    #[test]
    fn a_cluster_that_grows_keeps_its_replicas_apart_and_each_node_leads_records() {
        let three = cluster(&["a", "b", "c"]);
        assert_eq!(add(&three, 4).groups[1..], three.groups[1..], "its rack isn't known yet");
        let four = join(&three, 4, "a");
        assert!(
            four.rack_warning(BTreeSet::new)
                .unwrap()
                .contains("rack a would stop 1 of the 7 Raft groups: Raft group 0")
        );
        let six = join(&join(&four, 5, "b"), 6, "c");
        assert_eq!((six.rack_warning(BTreeSet::new), by_node(&held(&six))), (None, vec![3; 6]));
        let mut leaders =
            Vec::from_iter(six.group_ids().skip(1).flat_map(|group| six.first(group)));
        leaders.sort_unstable();
        assert!(leaders.into_iter().eq((1..=6).map(NodeId)));
        let mut bytes = Vec::new();
        six.encode(&mut bytes);
        assert_eq!(Layout::from_bytes(&bytes), Ok(six));
    }

    #[test]
    fn a_rack_that_comes_back_gets_its_replicas_back() {
        let two = remove(&remove(&cluster(&["a", "a", "b", "b", "c", "c"]), 5), 6);
        assert!(two.rack_warning(BTreeSet::new).unwrap().ends_with("until there are three racks"));
        assert_eq!(join(&join(&two, 7, "c"), 8, "c").rack_warning(BTreeSet::new), None);
    }

    #[test]
    fn a_group_within_one_of_two_racks_is_told_to_be_balanced() {
        let added = cluster(&["a", "a", "a", "b"]).with_groups(1, 3, |node| node.0 < 4).unwrap();
        assert!(added.rack_warning(BTreeSet::new).unwrap().contains("'hutong cluster balance'"));
        let balanced = added.balanced(|_| true, Loads::NONE).unwrap();
        assert!(balanced.groups.iter().all(|place| place.nodes.contains(&NodeId(4))));
        assert!(
            balanced.rack_warning(BTreeSet::new).unwrap().ends_with("until there are three racks")
        );
    }

    #[test]
    fn racks_that_are_named_later_move_nothing_until_a_balance() {
        let plain = cluster(&[""; 6]);
        let named = seen(&plain, &[(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")]);
        assert_eq!((&named.groups, plain.rack_warning(BTreeSet::new)), (&plain.groups, None));
        assert!(named.rack_warning(BTreeSet::new).unwrap().contains("'hutong cluster balance'"));
        assert_eq!(
            named.balanced(|_| true, Loads::NONE).unwrap().rack_warning(BTreeSet::new),
            None
        );
    }

    #[test]
    fn the_groups_of_a_topic_lie_in_different_racks() {
        let layout = cluster(&["a", "a", "b", "b", "c", "c"]);
        let more = layout.with_groups_of(2, &[], true).unwrap().unwrap();
        assert_eq!(more.groups.len(), layout.groups.len() + 6);
        let mut new = more.groups[layout.groups.len()..].iter();
        assert!(new.all(|place| more.beside(place.nodes[0], &place.nodes) == 0));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_changes_keep_replicas_in_as_many_racks_as_there_are(
            racks in prop::collection::vec(0..4_usize, 3..=30),
            changes in prop::collection::vec((0..3, 0..100_usize), 0..8),
        ) {
            let name = |rack: usize| ["a", "b", "c", "d"][rack % 4];
            let mut layout = cluster(&Vec::from_iter(racks.into_iter().map(name)));
            for (id, (change, number)) in (100..).zip(changes) {
                let node = layout.staying().nth(number % layout.count_members()).unwrap();
                layout = match change {
                    0 => Some(join(&layout, id, name(number))),
                    1 => layout
                        .without_node(node, |_| true, |_| Default::default(), Loads::NONE)
                        .ok(),
                    _ => layout.draining(node, layout.is_member(node), Loads::NONE).ok(),
                }.unwrap_or(layout);
                let mut apart = layout.clone();
                apart.separate(&|_, _, _| true);
                prop_assert_eq!(&apart, &layout);
            }
            let once = layout.balanced(|_| true, Loads::NONE).unwrap();
            prop_assert_eq!(&once.balanced(|_| true, Loads::NONE).unwrap().groups, &once.groups);
            let racks = once.stopped_by_rack();
            let counts = by_node(&held(&once));
            for (rack, stopped) in &racks {
                prop_assert!(racks.len() < 3 || stopped.iter().all(|group| group.0 == 0));
                let nodes = once.staying().zip(&counts);
                let nodes = nodes.filter(|(node, _)| once.rack_of(*node) == *rack);
                let of_rack = Vec::from_iter(nodes.map(|(_, count)| *count));
                prop_assert!(is_even(&of_rack), "{:?}", counts);
            }
        }
    }
}
