//! Tests the planner by the layouts that changes of a cluster lead to.

use proptest::prelude::*;

use super::*;
use hutong_protocol::model::ids::{RaftGroupId, shard_of_group};

impl Layout {
    /// Records the nodes' shard counts, without racks.
    pub(in crate::metadata) fn with_shards(
        &self,
        seen: impl Fn(NodeId) -> Option<u16>,
        is_formed_so: bool,
    ) -> Option<Layout> {
        self.with_facts(|node| Some((seen(node)?, "")), is_formed_so, Loads::default)
    }
}

/// A layout without numbers of shards. Its nodes are numbered from 1.
pub fn formed(groups: u32, nodes: u32) -> Layout {
    Layout::formed(groups, &(1..=nodes).map(NodeId).collect::<Vec<_>>())
}

/// A cluster with a group for each shard, once its nodes were seen.
pub fn seen(shards: &[u16], is_formed_so: bool) -> Layout {
    let layout = formed(shards.iter().copied().map(u32::from).sum(), shards.len() as u32);
    layout.with_shards(|node| Some(shards[node.0 as usize - 1]), is_formed_so).unwrap()
}

pub fn add(layout: &Layout, node: u32) -> Layout {
    layout.with_node(NodeId(node), "h", 9092, Loads::NONE).unwrap()
}

pub fn remove(layout: &Layout, node: u32) -> Layout {
    layout.without_node(NodeId(node), |_| true, |_| Default::default(), Loads::NONE).unwrap()
}

fn balanced(layout: &Layout) -> Layout {
    layout.balanced(|_| true, Loads::NONE).unwrap()
}

/// For each node, how many groups name it on each of its shards.
fn count(layout: &Layout, nodes_of: impl Fn(RaftGroupId) -> Vec<NodeId>) -> Vec<Vec<usize>> {
    let ids: Vec<NodeId> = layout.staying().collect();
    let mut counts: Vec<_> = ids.iter().map(|id| vec![0; layout.shards_of(*id).into()]).collect();
    for group in layout.group_ids() {
        for node in nodes_of(group) {
            let shards = &mut counts[ids.binary_search(&node).unwrap()];
            let shard = shard_of_group(group, shards.len() as u16);
            shards[usize::from(shard.0)] += 1;
        }
    }
    counts
}

fn led(layout: &Layout) -> Vec<Vec<usize>> {
    count(layout, |group| layout.first(group).into_iter().collect())
}

/// For each node, how many groups each of its shards holds. Group 0 isn't counted.
pub fn held(layout: &Layout) -> Vec<Vec<usize>> {
    count(layout, |group| if group.0 == 0 { vec![] } else { layout.holders(group).to_vec() })
}

pub fn by_node(counts: &[Vec<usize>]) -> Vec<usize> {
    counts.iter().map(|shards| shards.iter().sum()).collect()
}

pub fn is_even(counts: &[usize]) -> bool {
    counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
}

/// The number of groups with another leader.
fn new_leaders(from: &Layout, to: &Layout) -> usize {
    from.group_ids().filter(|group| from.first(*group) != to.first(*group)).count()
}

/// The nodes that get a replica of an existing group, once for each replica.
pub fn takers(from: &Layout, to: &Layout) -> Vec<u32> {
    let new =
        |group| to.holders(group).iter().filter(move |node| !from.holders(group).contains(node));
    from.group_ids().flat_map(new).map(|node| node.0).collect()
}

#[test]
fn each_shard_of_a_new_cluster_leads_one_group() {
    for nodes in 1..=16 {
        for shards in 1..=64 {
            let layout = seen(&vec![shards; nodes], true);
            let led = led(&layout).concat();
            let held = held(&layout);
            assert!(led.iter().all(|count| *count == 1), "{nodes} x {shards}: {led:?}");
            assert!(is_even(&held.concat()) && is_even(&by_node(&held)), "{nodes} x {shards}");
            assert_eq!(balanced(&layout).groups, layout.groups, "{nodes} x {shards}");
            layout.check().unwrap();
        }
    }
}

#[test]
fn an_older_cluster_moves_nothing_until_it_is_balanced() {
    for (nodes, shards, leading) in [(3, 6, 6), (8, 32, 32), (3, 4, 12)] {
        let older = seen(&vec![shards; nodes], false);
        assert_eq!(led(&older).concat().iter().filter(|count| **count > 0).count(), leading);
        let next = balanced(&older);
        assert!(led(&next).concat().iter().all(|count| *count == 1));
        // Each shard that led a group keeps one.
        assert_eq!(new_leaders(&older, &next), older.groups.len() - leading);
        assert_eq!(takers(&older, &next).is_empty(), nodes == 3);
    }
}

#[test]
fn a_balance_needs_all_nodes_and_their_shards() {
    let layout = seen(&[2, 2, 2], true);
    let refused = layout.balanced(|node| node != NodeId(2), Loads::NONE).unwrap_err().why;
    assert!(refused.starts_with("node 2 can't be reached"), "{refused}");
    remove(&layout, 2).balanced(|node| node != NodeId(2), Loads::NONE).unwrap();
    let refused = add(&layout, 4).balanced(|_| true, Loads::NONE).unwrap_err();
    assert_eq!(refused.code, RefusalCode::ShardsUnknown);
    assert_eq!(balanced(&formed(4, 1)).groups, formed(4, 1).groups);
    assert_eq!(formed(3, 3).with_shards(|node| (node.0 < 3).then_some(2), true), None);
}

#[test]
fn a_node_with_more_shards_leads_more() {
    for shards in [&[8, 8, 2][..], &[1, 2, 3], &[4, 4, 8, 8, 16], &[6, 6, 6, 12]] {
        let led = led(&seen(shards, true)).concat();
        assert!(led.iter().all(|count| *count <= 2), "{shards:?}: {led:?}");
        let idle = led.iter().filter(|count| **count == 0).count();
        assert!(idle <= 1, "{shards:?}: {led:?}");
    }
}

#[test]
fn a_node_that_restarts_with_other_shards_is_noted_and_nothing_moves() {
    let layout = seen(&[4, 4, 4], true);
    assert_eq!(layout.with_shards(|node| (node.0 < 3).then_some(4), true), None);
    let fewer = layout.with_shards(|_| Some(3), true).unwrap();
    assert_eq!((fewer.shards_of(NodeId(2)), &fewer.groups), (3, &layout.groups));
    assert!(!is_even(&led(&fewer).concat()));
    assert!(is_even(&led(&balanced(&fewer)).concat()));
}

#[test]
fn an_added_node_gets_its_share_of_each_shard_and_no_other_node_copies() {
    let three = seen(&[6, 6, 6], true).with_groups(6, 3, |_| true).unwrap();
    let four = add(&three, 4);
    assert!(takers(&three, &four).iter().all(|node| *node == 4));
    assert_eq!(led(&four), [[1; 6]; 4]);
    assert!(is_even(&held(&four).concat()) && is_even(&by_node(&held(&four))));
    // The planner has assumed 6 shards.
    let as_assumed = four.with_shards(|_| Some(6), false).unwrap();
    assert_eq!(as_assumed.groups, four.groups);
    let smaller = four.with_shards(|node| Some(if node.0 == 4 { 2 } else { 6 }), false).unwrap();
    assert!(is_even(&led(&smaller).concat()), "{:?}", led(&smaller));
    assert!(by_node(&held(&smaller))[3] <= 8, "{:?}", held(&smaller));
}

#[test]
fn only_the_replicas_of_a_removed_node_move() {
    let six = seen(&[4; 6], true);
    let five = remove(&six, 2);
    assert_eq!(takers(&six, &five).len(), by_node(&held(&six))[1]);
    assert!(is_even(&held(&five).concat()) && is_even(&led(&five).concat()));
}

#[test]
fn a_topic_with_other_replicas_gets_one_group_for_each_node() {
    for (nodes, shards, copies) in [(3, 6, 1), (3, 6, 2), (8, 4, 1), (8, 4, 2), (4, 8, 4)] {
        let layout = seen(&vec![shards; nodes], true);
        let more = layout.with_groups_of(copies, &[], true).unwrap().unwrap();
        assert_eq!(more.groups[..layout.groups.len()], layout.groups);
        assert_eq!(by_node(&led(&more)), vec![usize::from(shards) + 1; nodes]);
    }
}

#[test]
fn with_the_default_groups_each_shard_leads_records_and_each_node_of_twice_as_many() {
    for (nodes, shards) in [(3, 1), (3, 2), (3, 6), (4, 4), (5, 2), (12, 16)] {
        let layout = formed(1 + nodes * u32::from(shards.max(2)), nodes);
        let layout = layout.with_shards(|_| Some(shards), true).unwrap();
        let records = |layout: &Layout| {
            count(layout, |group| layout.first(group).filter(|_| group.0 > 0).into_iter().collect())
        };
        assert!(!records(&layout).concat().contains(&0), "{nodes} x {shards}");
        let grown = (1..=nodes).fold(layout, |layout, node| add(&layout, nodes + node));
        assert!(!by_node(&records(&grown)).contains(&0), "{nodes} x {shards}");
    }
}

/// The catalog is replayed, so these results must never change.
#[test]
fn the_groups_of_a_topic_are_where_they_always_were() {
    let made = |layout: Layout| {
        let more = layout.with_groups_of(2, &[], false).unwrap().unwrap();
        let ids = |group| more.holders(RaftGroupId(group)).iter().map(|node| node.0).collect();
        (9..18).map(ids).collect::<Vec<Vec<u32>>>()
    };
    let by_node = [[1, 2], [3, 1], [2, 3], [1, 2], [3, 1], [2, 3], [1, 2], [3, 1], [2, 3]];
    assert_eq!(made(formed(9, 3)), by_node);
    // In a layout without the nodes' shard counts, adding Raft groups for a new replica count also
    // spreads the leaders of the existing groups.
    let uneven = formed(3, 3).preferring(RaftGroupId(1), NodeId(1)).unwrap();
    let more = uneven.with_groups_of(1, &[], false).unwrap().unwrap();
    assert_eq!(more.first(RaftGroupId(1)), Some(NodeId(2)));
    let by_shard = [[1, 2], [2, 3], [3, 1], [3, 1], [1, 2], [2, 3], [2, 3], [3, 1], [1, 2]];
    assert_eq!(made(seen(&[3, 3, 3], true)), by_shard);
}

#[test]
fn without_numbers_of_shards_a_new_node_leads_its_share() {
    let three = formed(12, 3);
    let four = add(&three, 4);
    assert_eq!((by_node(&led(&four)), new_leaders(&three, &four)), (vec![3; 4], 3));
    assert_eq!(by_node(&led(&add(&add(&four, 5), 6))), [2; 6]);
}

#[test]
fn what_a_drained_node_led_is_shared_and_comes_back() {
    for three in [formed(12, 3), seen(&[4, 4, 4], true)] {
        let drained = three.draining(NodeId(1), true, Loads::NONE).unwrap();
        assert_eq!((by_node(&led(&drained)), new_leaders(&three, &drained)), (vec![0, 6, 6], 4));
        let back = drained.draining(NodeId(1), false, Loads::NONE).unwrap();
        assert_eq!(new_leaders(&three, &back), 0);
    }
}

#[test]
fn what_a_removed_node_led_is_shared() {
    let four = formed(12, 4);
    let three = remove(&four, 2);
    assert_eq!((by_node(&led(&three)), new_leaders(&four, &three)), (vec![4, 4, 4], 3));
    assert_eq!(by_node(&led(&remove(&formed(12, 3), 1))), [6, 6]);
}

#[test]
fn a_third_node_helps_where_two_hold_nothing_together() {
    // Node 1 leads two groups, and node 3 none.
    let mut layout = formed(3, 3);
    for (place, nodes) in layout.groups.iter_mut().zip([[1, 2], [1, 2], [2, 3]]) {
        place.nodes = nodes.map(NodeId).to_vec();
        place.copies = 2;
    }
    let mut spread = layout.clone();
    spread.plan_leaders(&layout, Loads::NONE);
    assert_eq!((by_node(&led(&spread)), new_leaders(&layout, &spread)), (vec![1, 1, 1], 2));
}

proptest! {
    #[test]
    fn after_any_changes_a_second_balance_moves_nothing(
        shards in prop::collection::vec(1..9_u16, 1..8),
        changes in prop::collection::vec((0..5, 1..9_u16), 0..10),
    ) {
        let mut layout = seen(&shards, true);
        for (id, (change, number)) in (100..).zip(changes) {
            let node = layout.staying().nth(usize::from(number) % layout.count_members()).unwrap();
            let noted = |layout: &Layout, node| {
                layout.with_shards(|id| (id == node).then_some(number), true)
            };
            let next = match change {
                0 => noted(&add(&layout, id), NodeId(id)),
                1 => layout.without_node(node, |_| true, |_| Default::default(), Loads::NONE).ok(),
                2 => layout.draining(node, layout.is_member(node), Loads::NONE).ok(),
                3 => layout.with_groups(number.into(), usize::from(number % 4), |_| true).ok(),
                _ => noted(&layout, node),
            };
            layout = next.unwrap_or(layout);
            prop_assert_eq!(layout.check(), Ok(()));
        }
        let once = balanced(&layout);
        prop_assert_eq!(once.check(), Ok(()));
        for group in layout.group_ids() {
            prop_assert_eq!(once.holders(group).len(), layout.holders(group).len());
        }
        prop_assert_eq!(balanced(&once).groups, once.groups);
    }

    #[test]
    fn equal_nodes_and_their_shards_are_even_with_any_number_of_groups(
        (nodes, shards, groups) in (1..12_u32, 1..12_u16, 1..150_u32),
    ) {
        let layout = formed(groups, nodes).with_shards(|_| Some(shards), true).unwrap();
        let led = led(&layout);
        let held = held(&layout);
        prop_assert!(is_even(&led.concat()) && is_even(&by_node(&led)), "{:?}", led);
        prop_assert!(is_even(&by_node(&held)), "{:?}", held);
    }
}
