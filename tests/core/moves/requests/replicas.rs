//! The replicas that clients are told while a partition moves, or its Raft group changes its nodes.

use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, BrokerId, DescribeLogDirsRequest, ListPartitionReassignmentsRequest,
};

use super::*;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::replica_fields::{REASSIGNMENT_TAG, factor_while_reassigned};
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::requests::{describe_partitions, metadata};

/// A node's Metadata of the partition `MOVED`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Told {
    leader: i32,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

/// Asks a node in all three ways, and checks that the answers agree.
fn told(cluster: &mut Cluster, node: usize) -> Told {
    let number = MOVED.1 as usize;
    let plain =
        cluster.call(node, 12, &metadata(&["t"])).topics.remove(0).partitions.remove(number);
    let mut described = cluster.call(node, 0, &describe_partitions(&["t"])).topics.remove(0);
    let described = described.partitions.remove(number);
    assert_eq!(
        (&described.replica_nodes, &described.isr_nodes),
        (&plain.replica_nodes, &plain.isr_nodes)
    );
    assert!(plain.unknown_tagged_fields.is_empty());
    let list = ListPartitionReassignmentsRequest::default().with_topics(None);
    let mut listed =
        cluster.call(node, 0, &list).topics.into_iter().flat_map(|topic| topic.partitions);
    let listed = listed.find(|listed| listed.partition_index == MOVED.1);
    assert!(listed.as_ref().is_none_or(|listed| listed.replicas == plain.replica_nodes));
    assert_eq!(listed.is_some(), described.unknown_tagged_fields.contains_key(&REASSIGNMENT_TAG));
    let listed = listed.unwrap_or_default();
    Told {
        leader: plain.leader_id.0,
        replicas: ids(&plain.replica_nodes),
        in_sync: ids(&plain.isr_nodes),
        adding: ids(&listed.adding_replicas),
        removing: ids(&listed.removing_replicas),
    }
}

fn settled_on(brokers: &[i32]) -> Told {
    Told {
        leader: brokers[0],
        replicas: brokers.into(),
        in_sync: brokers.into(),
        ..Told::default()
    }
}

fn place_on(cluster: &mut Cluster, brokers: &[i32]) {
    assert_eq!(reassign(cluster, "t", to_brokers(brokers)).0, ErrorCode::NONE);
    wait_for_end(cluster);
    cluster.run_ms(4000);
}

/// Begins to remove node 2, which has the only replica of `MOVED`. The node that should take it
/// over can't write. Returns the cluster and that node's broker.
fn stuck_removal() -> (Cluster, i32) {
    let mut cluster = Layout::Nodes.start();
    append(&mut cluster, MOVED, &["a"]);
    place_on(&mut cluster, &[2000]);
    let group = cluster.group_of(MOVED);
    [0, 1].into_iter().for_each(|node| cluster.stall_group(node, Some(group)));
    cluster.change(0, Change::Remove { node: NodeId(2) }).expect("it may leave");
    cluster.run_ms(3000);
    let heir = cluster.catalog().layout().holders(group)[0].0 as i32 * 1000;
    (cluster, heir)
}

#[test]
fn a_node_is_listed_until_its_group_has_given_it_up() {
    let (mut cluster, heir) = stuck_removal();
    let cluster = &mut cluster;
    let copying = Told {
        leader: 2000,
        replicas: vec![heir, 2000],
        in_sync: vec![2000],
        adding: vec![heir],
        removing: vec![2000],
    };
    (0..3).for_each(|node| assert_eq!(told(cluster, node), copying, "node {node}"));
    let asked = metadata(&["t"]).with_unknown_tagged_field(REASSIGNMENT_TAG, Default::default());
    let partition =
        cluster.call(0, 12, &asked).topics.remove(0).partitions.remove(MOVED.1 as usize);
    assert_eq!(factor_while_reassigned(&partition.unknown_tagged_fields), Some(1));
    assert_eq!(cancel(cluster, MOVED), ErrorCode::INVALID_REPLICA_ASSIGNMENT);

    [0, 1].into_iter().for_each(|node| cluster.stall_group(node, None));
    cluster.run_ms(10_000);
    (0..2).for_each(|node| assert_eq!(told(cluster, node), settled_on(&[heir]), "node {node}"));
}

#[test]
fn a_group_without_a_leader_lists_its_voters_even_after_restarts() {
    let (mut cluster, heir) = stuck_removal();
    let cluster = &mut cluster;
    cluster.kill(2);
    let waiting = Told {
        leader: -1,
        replicas: vec![heir, 2000],
        in_sync: vec![],
        adding: vec![heir],
        removing: vec![2000],
    };
    for restarted in [&[][..], &[0], &[1], &[0, 1]] {
        restarted.iter().for_each(|node| cluster.kill(*node));
        restarted.iter().for_each(|node| cluster.restart(*node));
        cluster.run_ms(6000);
        for node in 0..2 {
            assert_eq!(told(cluster, node), waiting, "node {node} after {restarted:?}");
        }
    }
}

#[test]
fn a_moving_partition_lists_its_new_brokers_but_not_as_in_sync() {
    let cluster = &mut Layout::Nodes.start();
    append(cluster, MOVED, &["a"]);
    place_on(cluster, &[2000]);
    cluster.stall_everywhere(Some(MOVED));
    assert_eq!(reassign(cluster, "t", to_brokers(&[1000, 0])).0, ErrorCode::NONE);
    cluster.run_ms(500);
    let moving = Told {
        leader: 2000,
        replicas: vec![1000, 0, 2000],
        in_sync: vec![2000],
        adding: vec![1000, 0],
        removing: vec![2000],
    };
    for node in 0..3 {
        assert_eq!(told(cluster, node), moving, "node {node}");
        let all = DescribeLogDirsRequest::default().with_topics(None);
        let held = cluster.call(node, 4, &all).results.remove(0).topics.remove(0).partitions;
        assert!(held.iter().any(|partition| partition.partition_index == MOVED.1), "node {node}");
    }
}

#[test]
fn each_order_of_brokers_is_told_as_it_was_asked_and_outlasts_a_restart() {
    let cluster = &mut Layout::Nodes.start();
    for brokers in [[2000, 1000, 0], [2000, 0, 1000], [0, 2000, 1000], [0, 1000, 2000]] {
        place_on(cluster, &brokers);
        assert_eq!(told(cluster, 1), settled_on(&brokers));
    }
    place_on(cluster, &[0, 2000, 1000]);
    cluster.restart_all();
    cluster.run_ms(6000);
    assert_eq!(told(cluster, 2), settled_on(&[0, 2000, 1000]));
}

#[test]
fn a_move_on_the_same_brokers_adds_a_replica_so_that_kafkas_tool_cancels_it() {
    let cluster = &mut Layout::Nodes.start();
    place_on(cluster, &[2000, 1000, 0]);
    cluster.stall_everywhere(Some(MOVED));
    assert_eq!(reassign(cluster, "t", to_brokers(&[1000, 2000, 0])).0, ErrorCode::NONE);
    assert_eq!(told(cluster, 0).adding, [1000]);
    assert_eq!(cancel(cluster, MOVED), ErrorCode::NONE);
    assert_eq!(told(cluster, 0).replicas, [2000, 1000, 0]);
}

#[test]
fn a_replica_may_be_moved_to_the_directory_that_it_is_in() {
    let cluster = &mut Layout::Nodes.start();
    place_on(cluster, &[2000]);
    for (node, path, code) in [
        (2, "/data", ErrorCode::NONE),
        (2, "/other", ErrorCode::LOG_DIR_NOT_FOUND),
        (1, "/data", ErrorCode::REPLICA_NOT_AVAILABLE),
    ] {
        let topic = AlterReplicaLogDirTopic::default().with_name(text("t"));
        let directory = AlterReplicaLogDir::default().with_path(text(path));
        let directory = directory.with_topics(vec![topic.with_partitions(vec![MOVED.1])]);
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
        let answer = cluster.call(node, 2, &request);
        assert_eq!(ErrorCode(answer.results[0].partitions[0].error_code), code);
    }
}
