//! Tests when a node's replicas count, so that a rolling update may stop the next node.

use crate::cluster::damage::{RECORDS, filled};
use hutong_core::shard::output::Output;
use hutong_core::shard::report::readiness::Uncounted;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::requests::metadata;
use hutong_testkit::{Cluster, Outcome};

/// The replicas of a node that don't count.
pub fn uncounted(cluster: &Cluster, node: usize) -> Vec<(u32, Uncounted)> {
    let readiness = cluster.shard(node).expect("it runs").readiness();
    readiness.uncounted.into_iter().map(|(RaftGroupId(group), why)| (group, why)).collect()
}

pub fn is_ready(cluster: &Cluster, node: usize) -> bool {
    cluster.snapshot(node).serving && uncounted(cluster, node).is_empty()
}

/// Lets time pass, and checks all the while that these nodes are ready or not.
pub fn assert_stays(cluster: &mut Cluster, nodes: &[usize], ready: bool, milliseconds: u64) {
    for _ in 0..milliseconds / 10 {
        cluster.run_coarsely_ms(10);
        for node in nodes {
            let why = uncounted(cluster, *node);
            assert_eq!(is_ready(cluster, *node), ready, "{node} at {}: {why:?}", cluster.now_ms());
        }
    }
}

#[test]
fn nodes_that_start_together_or_one_by_one_get_ready_once_they_are_a_majority() {
    let mut cluster = Cluster::boot(3, |_, config| config.groups = 3);
    cluster.run_ms(2000);
    // The preferred leaders take over meanwhile.
    assert_stays(&mut cluster, &[0, 1, 2], true, 5000);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart(0);
    assert_stays(&mut cluster, &[0], false, 3000);
    cluster.restart(1);
    cluster.run_ms(4000);
    assert_stays(&mut cluster, &[0, 1], true, 1000);
    cluster.restart(2);
    cluster.run_ms(2000);
    assert_stays(&mut cluster, &[0, 1, 2], true, 4000);
    cluster.kill(0);
    assert_stays(&mut cluster, &[1, 2], true, 3000);
}

#[test]
fn a_group_without_a_majority_keeps_the_nodes_of_the_others_waiting_for_a_minute_only() {
    let mut cluster = Cluster::start_with(5, |_, config| config.groups = 5);
    (0..5).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_coarsely_ms(10_000);
    let waiting: Vec<_> = (0..3).flat_map(|node| uncounted(&cluster, node)).collect();
    assert!(!waiting.is_empty());
    assert!(waiting.iter().all(|(_, why)| *why == Uncounted::Leaderless), "{waiting:?}");
    cluster.skip_ms(50_000);
    cluster.run_ms(2000);
    assert_stays(&mut cluster, &[0, 1, 2], true, 1000);
}

#[test]
fn a_node_that_comes_back_is_not_ready_while_it_catches_up() {
    // Few entries fit into the cache, so Raft's own messages bring none of the missing ones.
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.journal_cache_bytes = 64 << 10);
    cluster.run_ms(200);
    cluster.stop(2);
    cluster.fill(0, -1, 0..100);
    cluster.stall_disk(2, true);
    cluster.restart(2);
    assert_stays(&mut cluster, &[2], false, 6000);
    assert!(cluster.snapshot(2).serving);
    assert_eq!(uncounted(&cluster, 2), [(0, Uncounted::Behind)]);
    cluster.stall_disk(2, false);
    cluster.run_ms(1500);
    assert!(is_ready(&cluster, 2));
}

#[test]
fn a_follower_whose_disk_hangs_or_that_is_cut_off_is_not_ready() {
    let mut cluster = Cluster::with_topic(5);
    cluster.stall_disk(1, true);
    cluster.cut_off(2, true);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
    assert_stays(&mut cluster, &[1, 2], true, 3000);
    cluster.run_coarsely_ms(7000);
    assert_eq!(uncounted(&cluster, 1), [(0, Uncounted::DiskHangs)]);
    assert_stays(&mut cluster, &[1, 2], false, 22_000);
    assert_eq!(uncounted(&cluster, 1), [(0, Uncounted::Behind)]);
    assert_eq!(uncounted(&cluster, 2), [(0, Uncounted::Leaderless)]);
    cluster.stall_disk(1, false);
    cluster.cut_off(2, false);
    cluster.run_ms(3000);
    assert_stays(&mut cluster, &[0, 1, 2, 3, 4], true, 1000);
}

#[test]
fn a_new_node_is_ready_once_it_votes() {
    let mut cluster = Cluster::start(3);
    cluster.change(0, crate::cluster::add(3)).expect("it is added");
    cluster.run_ms(500);
    cluster.join(3);
    let mut reasons = Vec::new();
    for _ in 0..4000 {
        cluster.run_ms(1);
        reasons.extend(uncounted(&cluster, 3));
        assert!(!is_ready(&cluster, 3) || cluster.members().0.contains(&3));
    }
    assert!(reasons.contains(&(0, Uncounted::Learner)));
    assert!(is_ready(&cluster, 3));
}

#[test]
fn a_single_node_tells_that_its_disk_hangs() {
    let mut cluster = Cluster::with_topic(1);
    cluster.stall_disk(0, true);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::Nothing);
    cluster.pass_until(10_000, |_| false);
    assert_eq!(cluster.said(0, "the disk has finished no write for 6 s"), 1);
    assert_eq!(uncounted(&cluster, 0), [(0, Uncounted::DiskHangs)]);
    cluster.stall_disk(0, false);
    cluster.run_ms(10);
    assert!(is_ready(&cluster, 0));
}

#[test]
fn an_idle_node_whose_disk_hangs_is_not_ready() {
    let mut cluster = Cluster::with_topic(3);
    cluster.run_coarsely_ms(10_000);
    cluster.hang(1, |output| matches!(output, Output::WriteVote { .. }));
    cluster.run_coarsely_ms(10_000);
    assert_eq!(uncounted(&cluster, 1), [(0, Uncounted::DiskHangs)]);
    assert_stays(&mut cluster, &[0, 2], true, 10_000);
    cluster.hang(1, |_| false);
    cluster.run_ms(10);
    assert_stays(&mut cluster, &[0, 1, 2], true, 10_000);
}

#[test]
fn a_leader_whose_reads_hang_is_not_ready_and_lets_another_node_serve_its_consumers() {
    let (mut cluster, leader, _) = filled(0);
    cluster.hang(leader, |output| matches!(output, Output::ReadJournal { .. }));
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::Nothing);
    cluster.run_coarsely_ms(10_000);
    assert_eq!(uncounted(&cluster, leader), [(0, Uncounted::DiskHangs)]);
    cluster.assert_said(leader, "the disk has finished no read for 6 s");
    assert_ne!(cluster.leader(), leader);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(RECORDS));
    cluster.hang(leader, |_| false);
    cluster.run_coarsely_ms(20_000);
    assert!(is_ready(&cluster, leader) && cluster.leader() == leader);
}

#[track_caller]
fn assert_in_sync(cluster: &mut Cluster, expected: &[i32]) {
    for node in 0..3 {
        let answer = cluster.call(node, 12, &metadata(&["t"]));
        assert_eq!(answer.topics[0].partitions[0].isr_nodes, expected, "as node {node} says");
    }
}

#[test]
fn a_replica_is_only_in_sync_once_it_has_caught_up() {
    let mut cluster = Cluster::with_topic(3);
    cluster.run_ms(200);
    assert_in_sync(&mut cluster, &[0, 1000, 2000]);
    cluster.stop(2);
    cluster.fill(0, -1, 0..100);
    cluster.stall_disk(2, true);
    cluster.restart(2);
    cluster.run_ms(3000);
    assert_in_sync(&mut cluster, &[0, 1000]);
    cluster.stall_disk(2, false);
    cluster.run_ms(1000);
    assert_in_sync(&mut cluster, &[0, 1000, 2000]);
    cluster.stall_disk(1, true);
    cluster.fill(0, -1, 100..101);
    cluster.run_coarsely_ms(25_000);
    assert_in_sync(&mut cluster, &[0, 1000, 2000]);
    cluster.run_coarsely_ms(7000);
    assert_in_sync(&mut cluster, &[0, 2000]);
}
