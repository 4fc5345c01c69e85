//! Tests that a single node can continue after all other nodes are lost for good.

use crate::cluster::add;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::{Cluster, Outcome};

/// Three nodes with records and a committed offset. Each also holds a group that no other node has.
/// All of them are dead, and the first one died last.
fn dead() -> Cluster {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    cluster.fill(leader, -1, 0..20);
    cluster.commit_offset(leader, "t", 7);
    cluster.delete_records(leader, "t", 5);
    cluster.change(leader, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    cluster.run_ms(1000);
    assert_eq!([0, 1, 2].map(|node| cluster.groups_of(node)), [2, 2, 2]);
    (0..3).rev().for_each(|node| cluster.kill(node));
    cluster
}

#[test]
fn the_last_node_goes_on_with_all_it_has_and_others_join_it() {
    let mut cluster = dead();
    let alone = cluster.leave_alone(0).expect("it has the catalog");
    assert_eq!(alone.gone, [NodeId(1), NodeId(2)]);
    assert_eq!(alone.groups.len(), 4);
    cluster.restart(0);
    cluster.run_ms(1000);
    assert!(cluster.leads(0), "those groups as well that only the others had");
    assert_eq!(cluster.members(), (vec![0], vec![]));
    assert_eq!(cluster.fetch(0, "t", 5), Outcome::At(20));
    assert_eq!(cluster.committed_offset(0, "t"), 7);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(20));
    cluster.create_topic("more", 4);

    let refused = cluster.change(0, add(2)).unwrap_err();
    assert!(refused.contains("never used"), "{refused}");
    cluster.change(0, add(3)).expect("it is added");
    cluster.join(3);
    cluster.run_ms(6000);
    assert_eq!(cluster.members(), (vec![0, 3], vec![]));
    // The node is a full member, so the node that replaces it has all data.
    cluster.stop(0);
    cluster.kill(3);
    let alone = cluster.leave_alone(3).expect("it has the catalog");
    assert_eq!((alone.gone, alone.topics), (vec![NodeId(0)], 2));
    cluster.restart(3);
    cluster.run_ms(1000);
    assert_eq!(cluster.fetch(3, "t", 5), Outcome::At(21));
}

#[test]
fn a_new_node_takes_over_groups_that_began_again_on_the_last_node() {
    let mut cluster = dead();
    cluster.leave_alone(0).expect("it has the catalog");
    cluster.restart(0);
    cluster.run_ms(1000);
    cluster.change(0, add(3)).expect("it is added");
    cluster.join(3);
    cluster.run_ms(3000);
    cluster.change(0, Change::Remove { node: NodeId(0) }).expect("it is removed");
    cluster.run_ms(6000);
    assert!(cluster.leads(3) && cluster.groups_of(3) == 4);
}

#[test]
fn a_node_that_is_alone_has_nobody_to_give_up() {
    let mut cluster = dead();
    cluster.leave_alone(0).expect("it has the catalog");
    let refused = cluster.leave_alone(0).unwrap_err();
    assert!(refused.contains("a cluster of its own already"), "{refused}");
}
