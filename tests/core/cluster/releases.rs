//! Tests nodes of neighbouring releases. They work together, and a node can return to the older
//! release. Once the level has risen, no node can do that any more.

use hutong_core::shard::ShardConfig;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::{FeatureLevel, Release};
use hutong_testkit::{Cluster, Outcome};

const RAISE: AdminCall = AdminCall::Raise { to: FeatureLevel::NEWEST };

fn at_floor(config: &mut ShardConfig) {
    (config.formed_level, config.marked_level) = (FeatureLevel::FLOOR, FeatureLevel::FLOOR);
}

fn older() -> Release {
    Release { name: "0.6.0".into(), protocol: 12, level: FeatureLevel::FLOOR }
}

/// Starts a node again with another release.
fn restart_as(cluster: &mut Cluster, node: usize, release: Release) {
    cluster.kill(node);
    cluster.reconfigure(node, |config| config.release = release.clone());
    cluster.restart(node);
    cluster.run_ms(4000);
}

#[test]
fn a_cluster_is_upgraded_node_by_node_and_goes_back_as_long_as_its_level_has_not_risen() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        at_floor(config);
        config.release = older();
    });
    let mut records = 0;
    for release in [Release::this(), older(), Release::this()] {
        for node in 0..3 {
            restart_as(&mut cluster, node, release.clone());
            assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(records));
            records += 1;
        }
    }
    cluster.run_ms(200);
    cluster.assert_journals_agree();
    let leader = cluster.leader();
    assert_eq!(cluster.admin_call(leader, &RAISE), Ok(()));
    cluster.run_ms(200);
    for node in 0..3 {
        assert_eq!(cluster.config_of(node).marked_level, FeatureLevel::NEWEST, "node {node}");
    }
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(records));
    // The level is already reached, so asking again does no harm.
    assert_eq!(cluster.admin_call(leader, &RAISE), Ok(()));
}

#[test]
fn an_older_node_and_one_that_is_gone_hold_the_level_up() {
    let mut cluster = Cluster::start_with(3, |_, config| {
        at_floor(config);
        config.release = older();
    });
    for node in [0, 1] {
        restart_as(&mut cluster, node, Release::this());
    }
    let leader = cluster.leader();
    assert!(leader < 2, "the nodes lead in turn, and the last one was not started again");
    let refused = cluster.admin_call(leader, &RAISE).unwrap_err();
    assert!(refused.contains("stays at level 6: node 2 runs release 0.6.0"), "{refused}");
    cluster.kill(2);
    cluster.run_ms(500);
    let refused = cluster.admin_call(leader, &RAISE).unwrap_err();
    assert!(refused.contains("node 2 can't be reached"), "{refused}");
    for node in 0..3 {
        assert_eq!(
            cluster.config_of(node).marked_level,
            FeatureLevel::FLOOR,
            "nobody was asked to mark"
        );
    }
    let other = 1 - leader;
    let refused = cluster.admin_call(other, &RAISE).unwrap_err();
    assert!(refused.contains("no controller"), "only the leader can decide: {refused}");
}

#[test]
fn a_node_that_can_not_follow_is_turned_away_and_told_why() {
    let mut cluster = Cluster::with_topic(3);
    restart_as(&mut cluster, 2, older());
    let why = "the cluster is at level 7, which node 2 can't follow: it runs release 0.6.0. \
               Start it with release 0.7.0 or a later one";
    assert!(cluster.said(2, why) + cluster.said(0, why) > 0, "{:#?}", cluster.log_of(2));
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    restart_as(&mut cluster, 2, Release::this());
    cluster.run_ms(200);
    cluster.assert_journals_agree();
}

#[test]
fn a_node_that_can_not_mark_its_directory_holds_the_level_up_and_goes_on_working() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| at_floor(config));
    let leader = cluster.leader();
    let full = (leader + 1) % 3;
    cluster.fill_disk(full, true);
    let why = format!(
        "stays at level 6: node {full} can't mark its data directory (no space left on the device)"
    );
    let refused = cluster.admin_call(leader, &RAISE).unwrap_err();
    assert!(refused.contains(&why), "{refused}");
    cluster.run_ms(100);
    // The others are marked. They tell that to each node that connects.
    for node in (0..3).filter(|node| *node != full) {
        assert_eq!(cluster.config_of(node).marked_level, FeatureLevel::NEWEST, "node {node}");
        restart_as(&mut cluster, node, Release::this());
    }
    // Without the leader, the other marked node needs the full one for a majority, even after a
    // restart.
    cluster.kill(leader);
    restart_as(&mut cluster, (leader + 2) % 3, Release::this());
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    cluster.restart(leader);
    cluster.run_ms(4000);
    let now = cluster.leader();
    let refused = cluster.admin_call(now, &RAISE).unwrap_err();
    assert!(refused.contains(&why), "{refused}");
    assert_eq!(cluster.said(full, "can't mark the data directory for level 7"), 1);

    cluster.fill_disk(full, false);
    assert_eq!(cluster.admin_call(now, &RAISE), Ok(()));
    assert_eq!(cluster.config_of(full).marked_level, FeatureLevel::NEWEST);
    cluster.run_ms(200);
    cluster.assert_journals_agree();
}

#[test]
fn a_level_does_not_rise_if_the_layout_changes_while_nodes_mark_their_directories() {
    let mut cluster = Cluster::start_with(3, |_, config| at_floor(config));
    let leader = cluster.leader();
    let slow = (leader + 1) % 3;
    cluster.stall_disk(slow, true);
    assert_eq!(cluster.admin_call(leader, &RAISE), Err("no answer".into()));
    let node = NodeId(slow as u32);
    cluster.change(leader, Change::Drain { node, drains: true }).expect("it is drained");
    cluster.stall_disk(slow, false);
    cluster.run_ms(200);
    // Now all directories are marked, but the marks were asked for by an earlier layout.
    assert_eq!(cluster.config_of(slow).marked_level, FeatureLevel::NEWEST);
    assert_eq!(cluster.said(leader, "the cluster is at level 7"), 0);
    assert_eq!(cluster.admin_call(leader, &RAISE), Ok(()));
    cluster.run_ms(100);
    assert_eq!(cluster.said(leader, "the cluster is at level 7"), 1);
}

/// This happens with a copy of a data directory that is older than the rise of the level.
#[test]
fn a_node_with_an_unmarked_directory_marks_it_before_it_takes_part() {
    let mut cluster = Cluster::start_with(3, |_, config| at_floor(config));
    let leader = cluster.leader();
    assert_eq!(cluster.admin_call(leader, &RAISE), Ok(()));
    let node = (leader + 1) % 3;
    cluster.kill(node);
    cluster.reconfigure(node, |config| config.marked_level = FeatureLevel::FLOOR);
    cluster.restart(node);
    cluster.run_ms(4000);
    assert_eq!(cluster.config_of(node).marked_level, FeatureLevel::NEWEST);
    cluster.create_topic("t", 1);
    cluster.run_ms(200);
    cluster.assert_journals_agree();
}

/// A node that is alone has no handshake that would find it unmarked.
#[test]
fn a_node_that_is_alone_marks_its_directory_again() {
    let mut cluster = Cluster::start_with(1, |_, config| at_floor(config));
    assert_eq!(cluster.admin_call(0, &RAISE), Ok(()));
    cluster.kill(0);
    cluster.reconfigure(0, |config| config.marked_level = FeatureLevel::FLOOR);
    cluster.restart(0);
    cluster.run_ms(1000);
    assert_eq!(cluster.config_of(0).marked_level, FeatureLevel::NEWEST);
}

#[test]
fn nodes_that_were_formed_at_different_levels_are_no_cluster() {
    let cluster = Cluster::with_topic_and(3, |node, config| {
        if node == 2 {
            at_floor(config);
        }
    });
    let why = "one that begins at level 6: start all nodes of a new cluster with the same release";
    for node in 0..3 {
        assert!(cluster.said(node, why) > 0, "node {node} said: {:#?}", cluster.log_of(node));
    }
}
