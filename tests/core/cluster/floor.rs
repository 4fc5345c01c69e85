//! Tests that a cluster with data from below the floor rises to it by itself, and serves no client
//! until then.

use hutong_core::shard::Shard;
use hutong_core::shard::output::Output;
use hutong_core::shard::report::readiness::Uncounted;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::{Cluster, Outcome};

const LEVELS: [FeatureLevel; 5] =
    [FeatureLevel(1), FeatureLevel(2), FeatureLevel(3), FeatureLevel(4), FeatureLevel(5)];

/// Nodes that have just opened data of this level. Each entry makes a checkpoint due.
fn boot_at(level: FeatureLevel, nodes: usize) -> Cluster {
    Cluster::boot(nodes, |_, config| {
        (config.formed_level, config.marked_level) = (level, level);
        config.checkpoint_bytes = 4096;
    })
}

fn marks(output: &Output) -> bool {
    matches!(output, Output::MarkDirectory { .. })
}

#[track_caller]
fn assert_serves_nobody(cluster: &mut Cluster, level: FeatureLevel) {
    assert_eq!(cluster.ready, 0);
    for node in 0..cluster.node_count() {
        if let Some(shard) = cluster.shard(node) {
            assert_eq!(shard.catalog().level(), level);
            assert_eq!(cluster.try_to_create_topic(node, "early", 1), None, "node {node}");
        }
    }
}

#[track_caller]
fn assert_rises_and_serves(cluster: &mut Cluster) {
    let serves = |shard: &Shard| shard.readiness().serving;
    let until = cluster.now_ms() + 30_000;
    cluster.run_until(|it| it.shards().all(|(_, shard)| serves(shard)) || it.now_ms() > until);
    // After this time, the preferred leader leads, and a rise beyond the floor would show.
    cluster.run_ms(5000);
    for (node, shard) in cluster.shards() {
        let state = (serves(shard), shard.catalog().level(), cluster.config_of(node).marked_level);
        let expected = (true, FeatureLevel::FLOOR, FeatureLevel::FLOOR);
        assert_eq!(state, expected, "node {node}: {:#?}", cluster.log_of(node));
    }
    cluster.create_topic("t", 1);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
}

#[test]
fn one_node_and_three_rise_to_exactly_the_floor_and_then_serve() {
    for level in LEVELS {
        for nodes in [1, 3] {
            let cluster = &mut boot_at(level, nodes);
            assert_rises_and_serves(cluster);
            assert_eq!(cluster.ready, nodes);
        }
    }
}

#[test]
fn the_log_says_what_the_rise_has_changed() {
    for (level, has_older_defaults) in [(4, true), (5, false)] {
        let cluster = &mut boot_at(FeatureLevel(level), 3);
        assert_rises_and_serves(cluster);
        for node in 0..3 {
            cluster.assert_said(node, &format!("has risen from level {level} to level 6"));
            cluster.assert_said(node, "hutong.trash.ms=0 makes deletions final");
            assert_eq!(cluster.said(node, "hutong.balance=leaders") > 0, has_older_defaults);
        }
    }
}

#[test]
fn the_rise_moves_no_partition_out_of_group_0() {
    let cluster = &mut Cluster::with_old_topics(3, &[("t", 3)], |config| config.groups = 3);
    cluster.run_ms(5000);
    let groups = [0, 1, 2].map(|partition| cluster.group_of(("t", partition)));
    assert_eq!(groups, [0, 1, 2].map(RaftGroupId));
    let leader = cluster.leader_of(("t", 0));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(0));
}

/// The previous release must still open the data directories of the nodes that wait.
#[test]
fn a_node_that_is_down_holds_the_rise_up_before_anything_has_changed() {
    let changes_format = |it: &Output| marks(it) || matches!(it, Output::WriteCheckpoint { .. });
    for level in LEVELS {
        let cluster = &mut boot_at(level, 4);
        cluster.kill(3);
        (0..3).for_each(|node| cluster.hang(node, changes_format));
        cluster.run_ms(5000);
        cluster.run_coarsely_ms(60_000);
        assert_serves_nobody(cluster, level);
        let why = cluster.shard(0).unwrap().readiness().uncounted;
        assert_eq!(why, [(RaftGroupId(0), Uncounted::BelowFloor)]);
        // A clean stop usually writes a checkpoint.
        cluster.stop(1);
        for node in 0..3 {
            let outputs = cluster.take_hanging(node);
            assert!(outputs.is_empty(), "node {node} at level {level}: {outputs:?}");
            let log = cluster.log_of(node);
            let names_it = |line: &String| line.contains("node 3") && line.contains("level 6");
            assert!(log.iter().any(names_it), "node {node}: {log:#?}");
            cluster.hang(node, |_| false);
        }
        cluster.restart(1);
        cluster.restart(3);
        assert_rises_and_serves(cluster);
    }
}

#[test]
fn a_node_that_can_not_mark_its_directory_holds_the_rise_up_until_it_can() {
    for (nodes, full) in [(1, 0), (3, 0), (3, 2)] {
        let cluster = &mut boot_at(FeatureLevel::FIRST, nodes);
        // The disk only runs full when the journal has its segments.
        cluster.hang(full, marks);
        cluster.run_ms(3000);
        cluster.fill_disk(full, true);
        cluster.hang(full, |_| false);
        cluster.run_ms(20_000);
        assert_serves_nobody(cluster, FeatureLevel::FIRST);
        assert_eq!(cluster.said(full, "can't mark the data directory for level 6"), 1);
        cluster.fill_disk(full, false);
        assert_rises_and_serves(cluster);
    }
}

#[test]
fn a_crash_at_any_step_of_the_rise_only_delays_it() {
    for (nodes, victims) in [(1, 0..1), (3, 0..1), (3, 2..3), (3, 0..3)] {
        for delay_ms in 0..10 {
            let cluster = &mut boot_at(FeatureLevel::FIRST, nodes);
            let is_marked = |it: &Cluster, node| it.config_of(node).marked_level.0 > 1;
            cluster.run_until(|it| (0..nodes).any(|node| is_marked(it, node)));
            cluster.run_ms(delay_ms);
            victims.clone().for_each(|node| cluster.kill(node));
            cluster.run_ms(100);
            victims.clone().for_each(|node| cluster.restart(node));
            assert_rises_and_serves(cluster);
            assert!((0..nodes).all(|node| cluster.said(node, "has risen from level 1") > 0));
        }
    }
}
