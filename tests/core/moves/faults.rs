//! Faults at each step of a move.

use super::*;
use hutong_core::shard::input::DiskSpace;
use hutong_protocol::model::moves::{Cancellation, Obstacle};
use hutong_testkit::transactions::Isolation;

const VALUES: [&str; 3] = ["a", "b", "c"];

/// Runs `fault` on a new cluster for each turn of a move, up to the first turn after its end.
fn at_each_step(layout: Layout, fault: impl Fn(&mut Cluster)) {
    let mut was_sealed = false;
    for turns in 0.. {
        let cluster = &mut layout.start();
        append(cluster, MOVED, &VALUES);
        let node = cluster.leader_of_group(RaftGroupId(0));
        cluster.send(node, 1, &request("t", Goal::Group(TARGET).for_partition(MOVED.1)));
        cluster.run_ms(turns);
        let is_sealed = is_sealed(cluster);
        was_sealed |= is_sealed;
        let is_over = cluster.group_of(MOVED) == TARGET && !is_sealed;
        eprintln!("{layout:?} after {turns} turns");
        fault(cluster);
        if is_over {
            return assert!(was_sealed, "no fault has met a sealed partition");
        }
        assert!(turns < 200, "the move doesn't end");
    }
}

fn is_sealed(cluster: &Cluster) -> bool {
    let mut sources = cluster.shards().filter_map(|(_, shard)| shard.groups().get(SOURCE));
    sources.any(|source| !source.log.stores.moves.seals().is_empty())
}

/// Checks that the partition has its records once, and takes the next one.
#[track_caller]
fn assert_whole(cluster: &mut Cluster) {
    wait_for_end(cluster);
    assert_eq!(cluster.written(MOVED), VALUES);
    assert_eq!(append(cluster, MOVED, &["d"]), 3);
}

#[test]
fn a_crash_of_all_nodes_at_any_step_loses_and_doubles_nothing() {
    for layout in LAYOUTS {
        at_each_step(layout, |cluster| {
            cluster.restart_all();
            assert_whole(cluster);
        });
    }
}

#[test]
fn a_record_is_refused_or_arrives_at_any_step() {
    for layout in [Layout::Shards, Layout::Nodes] {
        at_each_step(layout, |cluster| {
            let outcome = send(cluster, SOURCE.0 as usize, MOVED, Producer::NONE, "late");
            wait_for_end(cluster);
            let values = cluster.read(MOVED, 3, Isolation::Committed);
            match outcome {
                Ok(offset) => assert_eq!((offset, values), (3, vec!["late".to_owned()])),
                Err(code) => {
                    assert_eq!((code, values), (ErrorCode::NOT_LEADER_OR_FOLLOWER, vec![]))
                }
            }
        });
    }
}

#[test]
fn a_cancellation_at_any_step_leaves_the_partition_in_one_group() {
    at_each_step(Layout::Nodes, |cluster| {
        let was_cancelled = cancel(cluster, MOVED) == ErrorCode::NONE;
        assert_whole(cluster);
        assert!(!was_cancelled || cluster.group_of(MOVED) == SOURCE);
    });
}

#[test]
fn a_topic_that_is_deleted_at_any_step_leaves_nothing_behind() {
    at_each_step(Layout::Nodes, |cluster| {
        cluster.delete_topic(0, "t");
        wait_for_end(cluster);
        let mut groups = cluster.shards().flat_map(|(_, shard)| shard.groups().iter());
        assert!(groups.all(|group| group.log.partitions.iter().next().is_none()));
    });
}

#[test]
fn the_last_node_of_a_cluster_has_each_record_once_at_any_step() {
    for last in 0..3 {
        at_each_step(Layout::Nodes, |cluster| {
            (0..3).for_each(|node| cluster.kill(node));
            cluster.leave_alone(last).unwrap();
            cluster.restart(last);
            cluster.elect();
            assert_whole(cluster);
        });
    }
}

#[test]
fn a_move_waits_for_a_replica_of_its_target_and_says_so() {
    let cluster = &mut Layout::Nodes.start();
    cluster.kill(0);
    cluster.run_ms(5000);
    append(cluster, MOVED, &VALUES);
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(3000);
    let Some(Listed::Moving { progress: Some(progress), .. }) = listed(cluster, MOVED) else {
        panic!("the move isn't listed");
    };
    assert_eq!((progress.obstacle, is_sealed(cluster)), (Some(Obstacle::Replicas), false));
    cluster.restart(0);
    assert_whole(cluster);
    assert_eq!(cluster.group_of(MOVED), TARGET);
}

#[test]
fn a_sealed_partition_is_reopened_if_its_target_stops() {
    let cluster = &mut Layout::Shards.start();
    cluster.stall_group(TARGET.0 as usize, Some(TARGET));
    begin(cluster, MOVED, TARGET);
    cluster.until(1000, |cluster| is_sealed(cluster));
    cluster.until(3000, |cluster| !is_sealed(cluster));
    append(cluster, MOVED, &VALUES);
    cluster.stall_group(TARGET.0 as usize, None);
    assert_whole(cluster);
    assert_eq!(cluster.group_of(MOVED), TARGET);
}

#[test]
fn a_move_that_would_fill_the_target_s_disk_is_cancelled_with_the_reason() {
    let cluster = &mut Layout::Nodes.start_with(|config| config.segment_bytes = 4 << 20);
    let large = "x".repeat(400_000);
    append(cluster, MOVED, &[large.as_str(); 6]);
    let target = cluster.leader_of_group(TARGET);
    cluster.disk(target).space = Some(DiskSpace { total: 100 << 20, free: 21 << 20 });
    begin(cluster, MOVED, TARGET);
    wait_for_end(cluster);
    assert_eq!(listed(cluster, MOVED), Some(Listed::Cancelled(Cancellation::NoSpace)));
    assert_eq!((cluster.group_of(MOVED), cluster.written(MOVED).len()), (SOURCE, 6));
}
