//! Tests the removal of dead nodes whose groups should move to others.

use hutong_core::shard::peers::visit::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::Cluster;
use hutong_testkit::requests::create_topic;

/// Creates a topic with a single replica.
fn create_single(cluster: &mut Cluster, node: usize, name: &str, partitions: i32) {
    let answer = cluster.call_within(node, 7, &create_topic(name, partitions, 1, &[]), 1000);
    assert_eq!(ErrorCode(answer.topics[0].error_code), ErrorCode::NONE);
}

#[test]
fn what_only_a_dead_node_has_is_not_taken_for_moved() {
    let mut cluster = Cluster::start(3);
    cluster.change(0, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    create_single(&mut cluster, 0, "single", 3);
    cluster.run_ms(2000);
    let dead = 2;
    let node = NodeId(dead as u32);
    cluster.kill(dead);
    cluster.run_ms(1500);
    let refused = cluster.change(0, Change::Remove { node }).unwrap_err();
    assert!(refused.contains("lies on node 2, of which 0 can be reached"), "{refused}");
    assert!(refused.contains("delete these (single)"), "{refused}");

    cluster.delete_topic(0, "single");
    cluster.change(0, Change::Remove { node }).expect("nothing is lost by it any more");
    cluster.run_ms(3000);
    assert_eq!([0, 1].map(|node| cluster.groups_of(node)), [2, 2]);
    // When the node is back, it drops all its groups, including those that no other node has.
    cluster.restart(dead);
    cluster.run_ms(6000);
    assert_eq!(cluster.groups_of(dead), 0);
    cluster.change(0, Change::Forget { node }).expect("it is forgotten");
    create_single(&mut cluster, 0, "another", 2);
    // A start doesn't wait for a group that was given up.
    cluster.kill(0);
    cluster.restart(0);
    cluster.run_ms(4000);
    assert_eq!(cluster.led_partitions(0), 2);
}
