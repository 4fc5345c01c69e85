//! Tests which shards count as overloaded, and which leaders move off them.

use proptest::prelude::*;

use super::super::balance::tests::formed;
use super::super::loads::GroupLoad;
use super::*;

const MB: u64 = 1_000_000;

/// Nodes with this many shards each. The groups from 1 on are led by these nodes, and have this
/// traffic in MB/s.
fn cluster(nodes: u32, shards: u16, groups: &[(u32, u64)]) -> (Layout, Loads) {
    let layout = formed(groups.len() as u32 + 1, nodes);
    let mut layout = layout.with_shards(|_| Some(shards), false).unwrap();
    let mut loads = vec![GroupLoad::default()];
    for (group, (leader, megabytes)) in (1..).map(RaftGroupId).zip(groups) {
        layout = layout.preferring(group, NodeId(*leader)).unwrap_or(layout);
        loads.push(GroupLoad { partitions: 1, bytes: 0, bytes_per_second: megabytes * MB });
    }
    (layout, Loads::of_groups(loads))
}

fn plan(layout: &Layout, loads: &Loads) -> Option<LeaderPlan> {
    layout.plan_for(&layout.overloads(loads, 4 * MB), loads, &|_, _, _| true)
}

/// The traffic of the shards that lead any, in descending order.
fn traffic(layout: &Layout, loads: &Loads) -> Vec<u64> {
    let led = layout.led_by_shard(loads).into_values().map(|led| led.bytes_per_second / MB);
    let mut led = Vec::from_iter(led.filter(|megabytes| *megabytes > 0));
    led.sort_unstable_by_key(|megabytes| std::cmp::Reverse(*megabytes));
    led
}

#[test]
fn busy_groups_get_different_leaders_and_quiet_ones_stay() {
    let (layout, loads) = cluster(3, 1, &[(1, 30), (1, 30), (1, 30), (1, 1), (1, 0), (2, 0)]);
    let LeaderPlan { next, causes } = plan(&layout, &loads).unwrap();
    assert_eq!(traffic(&next, &loads), [31, 30, 30]);
    assert_eq!(causes.len(), 2);
    assert_eq!(
        causes.values().next().unwrap().to_string(),
        "shard 0 of node 1 wrote 91.0 MB/s as a leader, and the average shard 30.3 MB/s"
    );
    assert!(plan(&next, &loads).is_none());
}

#[test]
fn a_group_that_alone_fills_a_shard_stays() {
    for shards in [1, 4] {
        let (layout, loads) = cluster(3, shards, &[(1, 100), (1, 0), (2, 1), (3, 2), (1, 1)]);
        assert_eq!(layout.overloads(&loads, 4 * MB).len(), 1);
        assert!(plan(&layout, &loads).is_none(), "{shards} shards");
    }
}

#[test]
fn a_shard_that_is_not_busy_or_near_the_average_is_not_overloaded() {
    for groups in [[(1, 1), (1, 2), (2, 0), (3, 0)], [(1, 12), (1, 12), (2, 18), (3, 18)]] {
        let (layout, loads) = cluster(3, 1, &groups);
        assert_eq!(layout.overloads(&loads, 4 * MB), []);
    }
}

#[test]
fn two_leaders_change_places_if_no_single_move_helps() {
    let (layout, loads) = cluster(2, 1, &[(1, 50), (1, 40), (2, 30), (2, 20)]);
    assert_eq!(traffic(&plan(&layout, &loads).unwrap().next, &loads), [70, 70]);
}

#[test]
fn a_node_whose_shards_are_all_busy_gives_leaders_to_idle_nodes() {
    let (layout, loads) = cluster(3, 4, &[(1, 20), (1, 20), (1, 20)]);
    let next = plan(&layout, &loads).unwrap().next;
    let mut leaders = [1, 2, 3].map(|group| next.first(RaftGroupId(group)).unwrap().0);
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3]);
}

#[test]
fn no_leader_goes_to_a_drained_node_or_where_it_may_not() {
    let (layout, loads) = cluster(3, 1, &[(1, 30), (1, 30), (1, 30), (1, 30)]);
    let mut drained = layout.clone();
    drained.nodes.get_mut(&NodeId(3)).unwrap().state = super::super::NodeState::Draining;
    assert_eq!(traffic(&plan(&drained, &loads).unwrap().next, &loads), [60, 60]);
    let overloads = drained.overloads(&loads, 1);
    assert!(drained.plan_for(&overloads, &loads, &|_, _, to| to != NodeId(2)).is_none());
}

proptest! {
    #[test]
    fn plans_come_to_rest_without_a_copy_or_a_return_to_an_earlier_layout(
        nodes in 2..7u32,
        shards in 1..5u16,
        groups in prop::collection::vec((1..7u32, prop_oneof![0..3u64, 0..200u64]), 1..30),
    ) {
        let (mut layout, loads) = cluster(nodes, shards, &groups);
        let leaders = |it: &Layout| Vec::from_iter(it.group_ids().map(|group| it.first(group)));
        let unevenness = |it: &Layout| traffic(it, &loads).iter().map(|led| led * led).sum::<u64>();
        let mut earlier = Vec::new();
        while let Some(LeaderPlan { next, causes }) = plan(&layout, &loads) {
            let moved = layout.group_ids().filter(|it| layout.first(*it) != next.first(*it));
            prop_assert!(moved.eq(causes.into_keys()));
            prop_assert_eq!(layout.taken_by(&next).count() + next.taken_by(&layout).count(), 0);
            prop_assert!(unevenness(&next) <= unevenness(&layout));
            earlier.push(leaders(&layout));
            prop_assert!(!earlier.contains(&leaders(&next)) && earlier.len() < 10);
            layout = next;
        }
    }
}
