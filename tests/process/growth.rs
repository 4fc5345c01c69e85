//! Tests that new topics use the shards and the nodes that a cluster has gained.

use std::collections::BTreeSet;

use kafka_protocol::messages::MetadataRequest;

use crate::broker::{Broker, free_ports};
use crate::membership::changed;
use crate::program::ask;
use crate::records::read_partition;
use crate::waiting::{PATIENCE, wait_until};

/// The machine's own disk may be slow at the moment, so the nodes are told what theirs does.
const FAST: [&str; 2] = ["--disk-iops", "100000"];

/// The brokers that lead the partitions of a topic.
fn leaders(node: &Broker, topic: &str) -> BTreeSet<i32> {
    let topics = node.client().call(9, &MetadataRequest::default().with_topics(None)).topics;
    let topic = topics.iter().find(|told| told.name.as_ref().unwrap().as_str() == topic).unwrap();
    topic.partitions.iter().map(|partition| partition.leader_id.0).filter(|id| *id >= 0).collect()
}

#[test]
fn one_node_of_two_shards_becomes_three_of_four_and_a_new_topic_uses_all_twelve() {
    let ports = [(); 3].map(|()| free_ports(4));
    let mut first = Broker::member(0, &ports[..1]).with_flags(&FAST);
    first.restart_with(2);
    first.with_topic("old", 48, &[]).append("old", 0..3, 10);
    first.stop_cleanly();
    first.restart_with(4);
    first.with_topic("middle", 4, &[]);
    assert_eq!([leaders(&first, "old").len(), leaders(&first, "middle").len()], [2, 4]);
    first.wait_for_line("Raft groups were added for the cluster's 4 shards: 2", PATIENCE);

    let address = first.address();
    let mut others = [1, 2].map(|at| {
        Broker::member(at, &ports).with_flags(&FAST).with_flags(&["--join"]).with_shards(4)
    });
    for ((id, node), added) in
        (2..).zip(&mut others).zip(["5 groups for its 8", "4 groups for its 12"])
    {
        node.spawn();
        let told = changed(&address, &["add", &format!("{id}@{}", node.address())]);
        assert!(told.ends_with(&format!("the cluster has added {added} shards\n")), "{told}");
    }
    ask(&address, "topic create new --partitions 48").expect(0, "48 partitions of 3 replicas");
    wait_until("all shards lead the new topic", PATIENCE, || leaders(&first, "new").len() == 12);
    assert_eq!(read_partition(&address, "old", 0).len(), 3);
    ask(&address, "cluster add-groups --dry-run").expect(0, "on each shard");
    wait_until("the status names the old topic", PATIENCE, || {
        ask(&address, "cluster status").out.contains("lead any of their partitions: old; give")
    });
    changed(&address, &["balance"]);
    assert!(changed(&address, &["balance"]).starts_with("nothing to move"));
}

#[test]
fn more_shards_get_no_groups_that_the_disk_or_the_operator_refuses() {
    let mut node = Broker::member(0, &[free_ports(4)]).with_flags(&["--disk-iops", "1500"]);
    node.restart_with(1);
    node.stop_cleanly();
    node.restart_with(4);
    node.with_topic("t", 8, &[]);
    assert_eq!(leaders(&node, "t").len(), 3);
    ask(&node.address(), "cluster status").expect(0, "has operations for only 3 busy journals");
    node.stop_cleanly();
    node.set_flag("--disk-iops", FAST[1]);
    node.set_flag("--groups", "1");
    node.restart();
    ask(&node.address(), "cluster add-groups --dry-run").expect(0, "'hutong cluster add-groups 1'");
}
