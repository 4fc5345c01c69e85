//! Tests which nodes belong to a cluster. Some were started with other settings than the rest, some
//! have lost their disks, and some have unknown addresses.

use crate::cluster::with_roles;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::peers::wire::PROTOCOL_VERSION;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::{Cluster, Outcome};

#[test]
fn a_node_of_another_cluster_is_turned_away() {
    let mut cluster = Cluster::with_topic_and(3, |node, config| {
        if node == 2 {
            config.cluster_id = "another".into();
        }
    });
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    // The nodes try again and again, but each reason is logged once.
    cluster.run_ms(20_000);
    for (node, others) in [(0, 1), (1, 1), (2, 2)] {
        let said = cluster.said(node, "check --cluster-id and --peers");
        assert_eq!(said, others, "node {node} said: {:#?}", cluster.log_of(node));
    }
}

#[test]
fn a_node_that_was_told_of_one_more_brings_it_into_no_cluster() {
    let cluster = Cluster::with_topic_and(3, |node, config| {
        if node == 2 {
            let more = NodeAddress { node: NodeId(3), ..config.nodes[0].clone() };
            config.nodes.push(more);
            config.formed.push(NodeId(3));
        }
    });
    assert_eq!(cluster.members(), (vec![0, 1, 2], vec![]));
    for node in 0..3 {
        let said = cluster.said(node, "formed of nodes 0, 1, 2, and node 2 for one of nodes 0, 1");
        assert!(said > 0, "node {node} said: {:#?}", cluster.log_of(node));
    }
}

/// The other nodes dial the first process, and would never learn about the second one.
#[test]
fn a_second_node_of_one_number_is_told_so_and_so_are_the_others() {
    for (directory, cluster_id, why, ends) in [
        (0, "test", "another process is connected as node 2", false),
        (0, "another", "check --cluster-id and --peers", false),
        (1000, "test", "says that it is node 2 as well", true),
    ] {
        let mut cluster = Cluster::with_topic(3);
        let second = cluster.start_second(2, |config| {
            config.cluster_id = cluster_id.into();
            config.directory += directory;
            if directory != 0 {
                config.nodes.iter_mut().for_each(|address| address.directory = 0);
            }
        });
        cluster.run_ms(10_000);
        for node in [0, 1, second] {
            assert!(cluster.said(node, why) > 0, "{why}: {:#?}", cluster.log_of(node));
        }
        assert_eq!(cluster.runs(second), !ends, "{why}");
        assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    }
}

#[test]
fn a_node_that_says_twice_who_it_is_leaves_nothing_behind() {
    let (mut cluster, leader, [gone, _]) = with_roles(Cluster::with_topic(3));
    cluster.kill(gone);
    cluster.run_ms(100);
    cluster.greet_twice(leader, gone);
    cluster.run_ms(2000);
    cluster.restart(gone);
    cluster.run_ms(4000);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
}

#[test]
fn a_tool_of_another_release_is_told_so() {
    let mut cluster = Cluster::start(1);
    let version = PROTOCOL_VERSION + 1;
    let refused = cluster.admin_call(0, &AdminCall::Foreign { version }).unwrap_err();
    assert!(refused.contains(&format!("speaks version {version}")), "{refused}");
}

#[test]
fn nodes_that_have_all_moved_are_found_where_they_are_said_to_be() {
    let mut cluster = Cluster::with_topic(3);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.move_all();
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(6000);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
}

#[test]
fn a_node_whose_disk_is_lost_is_refused_its_old_place() {
    let (mut cluster, leader, [lost, _]) = with_roles(Cluster::with_topic(3));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(0));
    cluster.kill(lost);
    cluster.wipe(lost);
    cluster.restart(lost);
    cluster.run_ms(2000);
    cluster.assert_said(lost, "comes with another data directory");
    assert!(!cluster.runs(lost), "it ends");
    // So it can't vote for anybody. If the third node is also down, there is no majority.
    let third = 3 - leader - lost;
    cluster.kill(third);
    cluster.restart(lost);
    cluster.run_ms(2000);
    assert!(!cluster.leads(leader) && !cluster.runs(lost));
    cluster.restart(third);
    cluster.run_ms(2000);
    let leader = [leader, third].into_iter().find(|node| cluster.leads(*node)).expect("one leads");
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(1));
}

/// Two nodes that have lost their disks are a majority, but know nothing about the old data.
#[test]
fn nodes_whose_disks_are_lost_form_no_second_cluster_beside_the_one_that_is_left() {
    for left in 0..3 {
        let mut cluster = Cluster::with_topic(3);
        let lost: Vec<usize> = (0..3).filter(|node| *node != left).collect();
        for &node in &lost {
            cluster.kill(node);
            cluster.wipe(node);
        }
        // This must also hold if the remaining node was restarted and has no leader.
        cluster.kill(left);
        cluster.restart(left);
        cluster.run_ms(900);
        lost.iter().for_each(|node| cluster.restart(*node));
        for _ in 0..6000 {
            cluster.run_ms(1);
            assert!(cluster.leader_if_any().is_none(), "beside node {left}");
        }
        assert!(!lost.iter().any(|node| cluster.runs(*node)), "beside node {left}");
    }
}

#[test]
fn a_second_cluster_of_nodes_whose_disks_are_lost_ends_when_the_one_that_was_away_is_back() {
    let mut cluster = Cluster::with_topic(3);
    (0..3).for_each(|node| cluster.kill(node));
    for node in [1, 2] {
        cluster.wipe(node);
        cluster.restart(node);
    }
    cluster.run_ms(6000);
    assert!(cluster.leads(1) || cluster.leads(2), "nobody can tell them");
    cluster.restart(0);
    cluster.run_ms(2000);
    assert!(!cluster.runs(1) && !cluster.runs(2) && cluster.runs(0));
}
