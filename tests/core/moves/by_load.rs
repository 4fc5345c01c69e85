//! Tests when the balancer moves partitions, and when it leaves them alone.

use super::*;
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;

const CROWDED: RaftGroupId = RaftGroupId(1);
const MOVES: &str = " of topic t moves from Raft group ";

/// A cluster with `hutong.balance=all` whose three partitions lie in one group.
fn crowded(layout: Layout) -> Cluster {
    let mut cluster = layout.start();
    (0..3).for_each(|number| relocate(&mut cluster, ("t", number), CROWDED));
    cluster.set(None, "hutong.balance.busy.bytes.per.second", "20000").unwrap();
    cluster.set(None, "hutong.balance", "all").unwrap();
    cluster
}

/// Writes so many thousand bytes to each partition in each second. A move may drop a record.
fn load(cluster: &mut Cluster, seconds: u64, thousands: [usize; 3]) {
    for _ in 0..seconds {
        let until = cluster.now_ms() + 1000;
        for (number, thousands) in (0..).zip(thousands).filter(|(_, thousands)| *thousands > 0) {
            let to = ("t", number);
            let value = "x".repeat(1000 * thousands);
            let node = cluster.leader_of(to);
            _ = send(cluster, node, to, BatchProducer::NONE, &value);
        }
        cluster.run_coarsely_ms(until.saturating_sub(cluster.now_ms()));
    }
}

fn groups(cluster: &Cluster) -> [u32; 3] {
    [0, 1, 2].map(|number| cluster.group_of(("t", number)).0)
}

fn moves(cluster: &Cluster) -> usize {
    (0..cluster.node_count()).map(|node| cluster.said(node, MOVES)).sum()
}

#[test]
fn a_single_node_spreads_busy_partitions_within_a_minute_and_leaves_them_for_ten_more() {
    let cluster = &mut crowded(Layout::Shards);
    load(cluster, 25, [20; 3]);
    assert_eq!(moves(cluster), 0);
    load(cluster, 35, [20; 3]);
    let mut spread = groups(cluster);
    spread.sort_unstable();
    assert_eq!((spread, moves(cluster)), ([0, 1, 2], 2));
    let decider = cluster.shard(0).unwrap();
    assert_eq!((decider.numbers().partition_moves, decider.stats().balancer_moves.len()), (2, 2));
    load(cluster, 600, [30, 20, 10]);
    assert_eq!(moves(cluster), 2);
}

#[test]
fn a_cluster_separates_partitions_that_no_other_leader_would_and_keeps_them_out_of_group_0() {
    let cluster = &mut crowded(Layout::Nodes);
    load(cluster, 90, [30, 30, 0]);
    assert!(matches!(groups(cluster), [1, 2, 1] | [2, 1, 1]), "{:?}", groups(cluster));
    assert_eq!(moves(cluster), 1);
}

#[test]
fn a_partition_that_alone_fills_a_shard_is_not_moved_around() {
    let cluster = &mut crowded(Layout::Shards);
    load(cluster, 200, [60, 0, 0]);
    assert_eq!(moves(cluster), 0);
}

#[test]
fn pinned_partitions_stay_until_they_are_unpinned_and_all_stay_without_the_setting() {
    let cluster = &mut crowded(Layout::Shards);
    (0..3).for_each(|number| {
        _ = reassign(cluster, "t", MoveGoal::Group(CROWDED).for_partition(number))
    });
    load(cluster, 70, [20; 3]);
    cluster.set(None, "hutong.balance", "leaders").unwrap();
    reassign(cluster, "t", MoveGoal::Unpinned.for_partition(2));
    load(cluster, 70, [20; 3]);
    assert_eq!(moves(cluster), 0);
    cluster.set(None, "hutong.balance", "all").unwrap();
    load(cluster, 70, [20; 3]);
    assert!(matches!(groups(cluster), [1, 1, 0 | 2]), "{:?}", groups(cluster));
}

#[test]
fn nothing_moves_by_reports_that_have_stopped_coming() {
    let cluster = &mut crowded(Layout::Shards);
    load(cluster, 25, [20; 3]);
    let is_report = |output: &Output| {
        matches!(output, Output::SendShard { message: ShardMessage::Report(_), .. })
    };
    cluster.hang(2, is_report);
    load(cluster, 70, [20; 3]);
    assert_eq!(moves(cluster), 0);
    cluster.assert_said(0, "nothing is moved by load while node 0 doesn't report on Raft group 2");
}

#[test]
fn the_copy_of_a_move_is_no_traffic_that_would_move_partitions_back() {
    let cluster = &mut crowded(Layout::Shards);
    cluster.set(Some("t"), "retention.ms", "-1").unwrap();
    cluster.set(None, "hutong.balance", "off").unwrap();
    load(cluster, 20, [60; 3]);
    cluster.set(None, "hutong.balance.delay.ms", "3000").unwrap();
    cluster.set(None, "hutong.balance", "all").unwrap();
    cluster.run_ms(10_000);
    (0..3).for_each(|number| begin(cluster, ("t", number), SOURCE));
    cluster.run_ms(30_000);
    assert_eq!((groups(cluster), moves(cluster)), ([SOURCE.0; 3], 0));
}
