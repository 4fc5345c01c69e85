//! Tests that topics use the shards and the nodes that a cluster has gained, and that
//! leaders follow the load.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataRequest;

use crate::broker::{Broker, free_ports};
use crate::cluster::start_nodes;
use crate::membership::changed;
use crate::nodes::{Nodes, bootstrap_of};
use crate::page::browser::Browser;
use crate::program::ask;
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::records::read_partition;
use crate::scrape::Scrape;
use crate::waiting::{LONG_PATIENCE, PATIENCE, wait_until};

/// The machine's own disk may be slow at the moment, so the nodes are told what theirs does.
const FAST: [&str; 2] = ["--disk-iops", "100000"];

/// The brokers that lead the partitions of a topic.
fn leaders(node: &Broker, topic: &str) -> BTreeSet<i32> {
    told_leaders(node, topic).into_iter().filter(|id| *id >= 0).collect()
}

/// The same with -1 for partitions whose leader the node doesn't know.
fn told_leaders(node: &Broker, topic: &str) -> BTreeSet<i32> {
    let topics = node.client().call(9, &MetadataRequest::default().with_topics(None)).topics;
    let topic = topics.iter().find(|told| told.name.as_ref().unwrap().as_str() == topic).unwrap();
    topic.partitions.iter().map(|partition| partition.leader_id.0).collect()
}

#[test]
fn one_node_of_two_shards_becomes_three_of_four_and_new_and_old_topics_use_all_twelve() {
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
        (2..).zip(&mut others).zip(["5 Raft groups for its 8", "4 Raft groups for its 12"])
    {
        node.spawn();
        let told = changed(&address, &["add", &format!("{id}@{}", node.address())]);
        assert!(told.ends_with(&format!("the cluster has added {added} shards\n")), "{told}");
    }
    ask(&address, "topic create new --partitions 48").expect(0, "48 partitions of 3 replicas");
    assert_eq!(leaders(&first, "new").len(), 12);
    assert_eq!(read_partition(&address, "old", 0).len(), 3);
    ask(&address, "cluster add-groups --dry-run").expect(0, "on each shard");
    wait_until("the status names the old topic", PATIENCE, || {
        ask(&address, "cluster status").out.contains("lead any of their partitions: old; run")
    });
    assert!(changed(&address, &["balance"]).contains("done: the partitions have moved\n"));
    assert_eq!(leaders(&first, "old").len(), 12);
    assert_eq!(read_partition(&address, "old", 0).len(), 3);
    assert!(changed(&address, &["balance"]).starts_with("nothing to move"));
}

#[test]
fn a_balance_only_succeeds_once_each_group_has_its_planned_leader() {
    // The thread moves into another network namespace, so the test gets one of its own.
    std::thread::spawn(balance_across_a_failed_link).join().unwrap();
}

fn balance_across_a_failed_link() {
    let (nodes, Some(mut network)) = start_nodes() else { return };
    let middle = &nodes[1];
    let all = bootstrap_of(&nodes);
    middle.with_topic("t", 6, &[]);
    changed(&all, &["balance"]);
    network.cut(0, 2);
    network.cut(2, 0);
    // A lead may still change hands while the gossip about the failed link spreads.
    let mut since = Instant::now();
    wait_until("node 2 keeps all leads", LONG_PATIENCE, || {
        if told_leaders(middle, "t") != [2000].into() {
            since = Instant::now();
        }
        since.elapsed() > Duration::from_secs(2)
    });
    let waiting = "not led by the planned node yet: Raft group ";
    let shown = changed(&middle.address(), &["balance", "--dry-run"]);
    assert!(shown.starts_with(waiting) && !shown.contains("nothing to move"), "{shown}");
    ask(&middle.address(), "cluster balance --wait 1").expect(1, "while its disk and its links");

    network.mend();
    wait_until("the balance succeeds", LONG_PATIENCE, || ask(&all, "cluster balance").is_ok());
    assert_eq!(leaders(middle, "t").len(), 3);
}

#[test]
fn more_shards_get_no_groups_that_the_disk_or_the_operator_refuses() {
    let mut node = Broker::member(0, &[free_ports(4)]).with_flags(&["--disk-iops", "1500"]);
    node.restart_with(1);
    node.stop_cleanly();
    node.restart_with(4);
    node.with_topic("t", 8, &[]);
    assert_eq!(leaders(&node, "t").len(), 3);
    ask(&node.address(), "cluster status")
        .expect(0, "has operations or space for only 3 busy journals");
    node.stop_cleanly();
    node.set_flag("--disk-iops", FAST[1]);
    node.set_flag("--groups", "1");
    node.restart();
    ask(&node.address(), "cluster add-groups --dry-run").expect(0, "'hutong cluster add-groups 1'");
}

#[test]
fn leaders_leave_an_overloaded_node_by_themselves_and_no_record_is_lost() {
    let any_port = "127.0.0.1:0";
    let nodes = Nodes::start(3, &["--groups", "4", "--page", any_port, "--metrics", any_port]);
    let first = &nodes.all[0];
    let all = nodes.bootstrap();
    let load = start_load(&all, &format!("{PERSISTENT} --partitions 3 --rate 3000"));
    wait_for_records(&load, 100);
    for group in ["1", "2", "3"] {
        changed(&all, &["transfer", group, "1"]);
    }
    wait_until("node 1 leads all", PATIENCE, || leaders(first, "verify") == [1000].into());
    let eager = ["hutong.balance.busy.bytes.per.second=10000", "hutong.balance.delay.ms=3s"];
    changed(&all, &["config", "set", eager[0], eager[1]]);
    wait_until("each node leads one", LONG_PATIENCE, || leaders(first, "verify").len() == 3);
    wait_for_records(&load, 100);
    finish_whole(load);

    let why = "shard 0 of node 1 wrote";
    assert!(nodes.all.iter().any(|node| node.said().contains(why)));
    let counted = |node| Scrape::of(node).sum("hutong_balance_leader_moves_total", &[]);
    let count = nodes.all.iter().map(counted).sum::<f64>() as usize;
    assert!(count >= 2, "{count} moves");
    // Any node shows the moves, whichever has decided them.
    let shown = &Browser::at(&nodes.all[2]).get("nodes?disks=true")["balancerMoves"];
    let oldest = shown.as_array().unwrap().last().unwrap();
    let [way, reason] = ["way", "why"].map(|field| oldest[field].as_str().unwrap());
    assert!(way.starts_with("from node 1 ") && reason.starts_with(why), "{shown}");
}
