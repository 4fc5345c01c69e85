//! Tests the planner with groups that have loads.

use proptest::prelude::*;

use super::super::balance::tests::{formed, seen, takers};
use super::super::loads::GroupLoad;
use super::*;

const MIB: u64 = 1 << 20;

/// Loads in which these groups have this many partitions each, and no bytes or traffic.
fn idle(layout: &Layout, groups: &[RaftGroupId], partitions: u32) -> Loads {
    let load = |group| GroupLoad {
        partitions: if groups.contains(&group) { partitions } else { 0 },
        ..GroupLoad::default()
    };
    Loads::of_groups(layout.group_ids().map(load).collect())
}

/// The sum of a number over the groups of each node, in ascending order.
fn by_node(layout: &Layout, duty: Duty, of: impl Fn(RaftGroupId) -> u64) -> Vec<u64> {
    let sum = |id| {
        let groups = layout.group_ids().filter(|group| layout.on_duty(duty, *group).contains(&id));
        groups.map(&of).sum()
    };
    let mut sums = Vec::from_iter(layout.staying().map(sum));
    sums.sort_unstable();
    sums
}

fn balanced(layout: &Layout, loads: &Loads) -> Layout {
    layout.balanced(|_| true, loads).unwrap()
}

#[test]
fn new_nodes_get_their_share_of_the_few_groups_that_slow_disks_use() {
    let three = formed(49, 3).with_shards(|_| Some(16), true).unwrap();
    let used = three.in_use(three.groups_of(3, &[], true), 3, 6, &[0; 49]);
    let loads = idle(&three, &used, 8);
    let partitions =
        |layout: &Layout, duty| by_node(layout, duty, |group| loads.of(group).partitions.into());
    let four = three.with_node(NodeId(4), "h", 9092, &loads).unwrap();
    assert_eq!(partitions(&four, Duty::Holds), [32, 32, 40, 40]);
    assert_eq!(partitions(&four, Duty::Leads), [8, 8, 16, 16]);
    assert!(takers(&three, &four).iter().all(|node| *node == 4));
    let five = four.with_node(NodeId(5), "h", 9092, &loads).unwrap();
    assert_eq!(partitions(&five, Duty::Holds), [24, 24, 32, 32, 32]);
    let back = five.without_node(NodeId(1), |_| true, |_| Default::default(), &loads).unwrap();
    assert_eq!(partitions(&back, Duty::Holds), [32, 32, 40, 40]);
    let drained = four.draining(NodeId(2), true, &loads).unwrap();
    assert_eq!(partitions(&drained, Duty::Leads), [0, 16, 16, 16]);
    // A balance evens out a cluster that has grown without knowing the loads.
    let counted = three.with_node(NodeId(4), "h", 9092, Loads::NONE).unwrap();
    let counted = counted.with_shards(|_| Some(16), true).unwrap();
    assert_eq!(partitions(&counted, Duty::Holds), [16, 32, 48, 48]);
    assert_eq!(partitions(&balanced(&counted, &loads), Duty::Holds), [32, 32, 40, 40]);
}

#[test]
fn large_groups_get_different_disks_and_busy_groups_different_leaders() {
    let layout = formed(13, 6).with_shards(|_| Some(1), true).unwrap();
    let mut loads = idle(&layout, &Vec::from_iter(layout.group_ids().skip(1)), 4);
    let led = layout.group_ids().skip(1).filter(|group| layout.first(*group) == Some(NodeId(2)));
    let heavy = Vec::from_iter(led);
    let count =
        |layout: &Layout, duty| by_node(layout, duty, |group| heavy.contains(&group).into());
    assert_eq!(count(&layout, Duty::Leads), [0, 0, 0, 0, 0, 2]);
    assert_eq!(balanced(&layout, &loads).groups, layout.groups);
    heavy.iter().for_each(|group| loads.groups[group.0 as usize].bytes = 100_000 * MIB);
    assert_eq!(count(&balanced(&layout, &loads), Duty::Holds), [1; 6]);
    heavy.iter().for_each(|group| loads.groups[group.0 as usize].bytes_per_second = 50 * MIB);
    assert_eq!(count(&balanced(&layout, &loads), Duty::Leads), [0, 0, 0, 0, 1, 1]);
}

#[test]
fn equal_groups_are_led_by_one_shard_each() {
    for (nodes, shards) in [(3, 6), (4, 4), (6, 4), (8, 8), (12, 16)] {
        let layout = formed(1 + nodes * u32::from(shards), nodes);
        let layout = layout.with_shards(|_| Some(shards), false).unwrap();
        let groups = Vec::from_iter(layout.group_ids().skip(1));
        let next = balanced(&layout, &idle(&layout, &groups, 3));
        let leaders =
            groups.iter().map(|group| (next.first(*group), shard_of_group(*group, shards)));
        assert_eq!(BTreeSet::from_iter(leaders).len(), groups.len(), "{nodes} x {shards}");
    }
}

fn any_loads() -> impl Strategy<Value = Loads> {
    let load = (0..6_u32, 0..10_000 * MIB, 0..20 * MIB).prop_map(
        |(partitions, bytes, bytes_per_second)| GroupLoad { partitions, bytes, bytes_per_second },
    );
    prop::collection::vec(load, 0..60).prop_map(Loads::of_groups)
}

proptest! {
    /// The traffic changes by up to 2 % in either direction. Even if all errors add up, that stays
    /// within the distance between `NARROW_GAP` and `WIDE_GAP`, so this test can't fail by chance.
    #[test]
    fn neither_a_second_balance_nor_noise_moves_a_replica(
        shards in prop::collection::vec(1..9_u16, 2..8),
        loads in any_loads(),
        noise in prop::collection::vec(98..=102_u64, 60),
    ) {
        let layout = seen(&shards, true);
        let once = balanced(&layout, &loads);
        prop_assert_eq!(once.check(), Ok(()));
        for group in layout.group_ids() {
            prop_assert_eq!(once.holders(group).len(), layout.holders(group).len());
        }
        prop_assert_eq!(&balanced(&once, &loads).groups, &once.groups);
        let mut noisy = loads.clone();
        for (load, percent) in noisy.groups.iter_mut().zip(noise) {
            load.bytes_per_second = load.bytes_per_second * percent / 100;
        }
        // If the first balance moved nothing, a gap may have been just below `WIDE_GAP`, and noise
        // may push it over. So skip that case.
        if !takers(&layout, &once).is_empty() {
            prop_assert_eq!(takers(&once, &balanced(&once, &noisy)), Vec::<u32>::new());
        }
    }

    #[test]
    fn loads_never_put_replicas_into_one_rack(nodes in 3..10_u32, loads in any_loads()) {
        let facts = |node: NodeId| Some((2, ["a", "b", "c"][node.0 as usize % 3]));
        let layout = formed(1 + 2 * nodes, nodes).with_facts(facts, true, Loads::default).unwrap();
        let added = layout.with_node(NodeId(nodes + 1), "h", 9092, &loads).unwrap();
        let added = added.with_facts(facts, true, || loads.clone()).unwrap();
        let once = balanced(&added, &loads);
        for layout in [&added, &once] {
            let mut stopped = layout.stopped_by_rack().into_values().flatten();
            prop_assert!(stopped.all(|group| group.0 == 0));
        }
        prop_assert_eq!(&balanced(&once, &loads).groups, &once.groups);
    }
}
