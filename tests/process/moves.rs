//! Tests that partitions move between Raft groups while clients go on.

use std::collections::BTreeSet;
use std::io::Read;
use std::process::{Command, Stdio};

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DescribeClusterRequest,
};
use nix::sys::signal::Signal;

use crate::broker::{Broker, free_ports};
use crate::console::{Tool, consume, produce};
use crate::membership::{changed, newcomer};
use crate::nodes::Nodes;
use crate::program::{HUTONG, ask};
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::waiting::{LONG_PATIENCE, wait_until};
use hutong_client::cluster::topic;

/// Creates a topic whose only replica is on this node.
fn create_on(bootstrap: &str, topic: &str, node: u32) {
    ask(bootstrap, &format!("topic create {topic} --partitions 1 --replication-factor 1")).ok();
    ask(bootstrap, &format!("topic move {topic} --to-nodes {node}")).ok();
}

#[test]
fn partitions_move_under_load_and_through_a_kill_and_no_record_is_lost_or_doubled() {
    let mut nodes = Nodes::start(3, &["--groups", "4"]);
    let all = nodes.bootstrap();
    let load = start_load(&all, &format!("{PERSISTENT} --partitions 3 --rate 3000"));
    wait_for_records(&load, 3000);
    ask(&all, "topic move verify --to-group 1").expect(0, "done: 3 partitions of topic verify");
    wait_for_records(&load, 300);

    ask(&all, "topic move verify --to-group 2 --wait 0").expect(0, "of topic verify");
    nodes.all[1].kill();
    nodes.all[1].restart();
    let are_over = || ask(&all, "topic moves").out == "no partition is moving\n";
    wait_until("the moves end", LONG_PATIENCE, are_over);
    ask(&all, "cluster balance --dry-run").expect(0, "an operator has chosen the place");
    ask(&all, "topic move verify --unpin").expect(0, "unpinned 3 partitions of topic verify");
    ask(&all, "cluster balance --dry-run").expect(0, "other shards lead less of the topic");

    ask(&all, "topic move verify -p 0 --to-nodes 3,1").expect(0, "done: 1 partition of");
    let shows = |command: &str, words: &str| ask(&all, command).out.contains(words);
    wait_until("the topic shows both numbers of replicas", LONG_PATIENCE, || {
        shows("topic list", " 2-3 ") && shows("topic describe verify", "of 2 to 3 replicas")
    });
    wait_for_records(&load, 300);
    ask(&all, "topic move verify --replication-factor 3").expect(0, "done: 3 partitions of");
    ask(&all, "topic move verify --cancel").expect(1, "none of its partitions is moving");
    ask(&all, "topic move verify --to-group 99").expect(1, "There is no Raft group 99");
    wait_for_records(&load, 300);
    finish_whole(load);
}

#[test]
fn a_move_to_a_lost_node_costs_no_topic_and_is_no_success() {
    let mut nodes = Nodes::start(3, &["--groups", "4"]);
    let all = nodes.bootstrap();
    let says = |command: &str, words: &str| {
        wait_until(words, LONG_PATIENCE, || ask(&all, command).said().contains(words));
    };
    create_on(&all, "verify", 1);
    create_on(&all, "lost", 3);
    let load = start_load(&all, &format!("{PERSISTENT} --partitions 1 --rate 200"));
    wait_for_records(&load, 100);
    nodes.all[2].stop_cleanly();
    says("topic move lost --to-nodes 1 --wait 1", "the leader of lost-0 hasn't reported");
    says("topic moves", "unknown, because its leader hasn't reported");
    ask(&all, "topic move verify --to-nodes 3 --wait 0").ok();
    says("cluster remove 3", "delete these (lost)");
    ask(&all, "topic delete lost --purge").ok();
    says("cluster remove 3", "run 'hutong topic move verify --cancel'");
    ask(&all, "topic move verify --cancel").ok();

    let mut command = Command::new(HUTONG);
    command.args(["topic", "move", "verify", "--replication-factor", "3", "--bootstrap", &all]);
    let mut mover = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // Its first output shows that it watches the move.
    mover.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let removed = ask(&all, "cluster remove 3");
    let ended = mover.wait_with_output().unwrap();
    removed.ok();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success() && said.contains("it has 2 replicas"), "{said}");
    finish_whole(load);
}

#[test]
fn a_move_and_a_trim_wait_for_a_node_and_mistake_no_new_topic_for_theirs() {
    let mut nodes = Nodes::start(3, &["--groups", "4"]);
    let all = nodes.bootstrap();
    for (topic, node) in [("moved", 1), ("trimmed", 3), ("kept", 3)] {
        create_on(&all, topic, node);
        produce(&all, topic, "a\nb\n");
    }
    nodes.all[2].stop_cleanly();
    let trim = |topic| format!("topic trim {topic} --before 1 --execute --timeout 600");
    let mut stale =
        ["topic move moved --to-nodes 3", &trim("trimmed")].map(|line| Tool::start(&all, line));
    let mut patient = Tool::start(&all, &trim("kept"));
    stale[0].wait_for_lines(1);
    stale[1].wait_for_words("trying again");
    patient.wait_for_words("trying again");

    // These commands don't see that their topics are missing for a moment.
    stale.iter().for_each(|tool| tool.signal(Signal::SIGSTOP));
    ask(&all, "topic delete moved trimmed").ok();
    nodes.all[2].restart();
    for topic in ["moved", "trimmed"] {
        create_on(&all, topic, 3);
        produce(&all, topic, "c\nd\n");
    }
    for tool in &mut stale {
        tool.signal(Signal::SIGCONT);
        tool.ends_with(1);
        assert!(tool.said().contains("was deleted"), "{}", tool.said());
    }
    patient.ends_with(0);
    assert_eq!([consume(&all, "kept"), consume(&all, "trimmed")], ["b\n", "c\nd\n"]);
}

#[test]
fn a_partition_is_not_in_place_before_its_planned_replicas_vote() {
    let nodes = Nodes::start(1, &["--groups", "2"]);
    let first = nodes.bootstrap();
    ask(&first, "topic create t --partitions 1").ok();
    ask(&first, "topic move t --to-group 1").ok();
    let mut second = newcomer(&nodes);
    changed(&first, &["add", &format!("2@{}", second.address()), "--wait", "0"]);
    for goal in ["--replication-factor 2", "--to-group 1"] {
        ask(&first, &format!("topic move t {goal} --wait 1")).expect(1, "still changing its nodes");
    }
    ask(&first, "topic describe t").expect(0, "1 partition of 1 replica");
    second.spawn();
    ask(&first, "topic move t --replication-factor 2").expect(0, "in place");
    ask(&first, "topic describe t").expect(0, "1 partition of 2 replicas");
}

#[test]
fn kafkas_tools_see_which_brokers_share_a_disk_and_get_their_lists_of_shards_back() {
    let ports = [(); 3].map(|()| free_ports(2));
    let mut nodes =
        Nodes { all: (0..3).map(|at| Broker::member(at, &ports).with_shards(2)).collect() };
    nodes.all.iter_mut().for_each(Broker::spawn);
    nodes.all.iter().for_each(|node| node.wait_for_line("hutong ready:", LONG_PATIENCE));
    let all = nodes.bootstrap();
    // A balance needs the numbers of shards in the layout, and so does the choice of a shard.
    wait_until("the shards are known", LONG_PATIENCE, || ask(&all, "cluster balance").is_ok());
    ask(&all, "topic create t --partitions 2").ok();
    let brokers = nodes.all[0].client().call(1, &DescribeClusterRequest::default()).brokers;
    let racks = BTreeSet::from_iter(
        brokers.iter().map(|broker| (*broker.broker_id / 1000, broker.rack.clone())),
    );
    assert_eq!(
        (racks.len(), BTreeSet::from_iter(racks.iter().map(|(_, rack)| rack)).len()),
        (3, 3)
    );
    assert!(!ask(&all, "cluster status").said().contains("RACK"));

    let plan = [[2001, 1000, 3001], [3000, 2001, 1001]];
    let partitions = (0..).zip(plan).map(|(number, list)| {
        let replicas = Some(list.map(BrokerId).into());
        ReassignablePartition::default().with_partition_index(number).with_replicas(replicas)
    });
    let asked =
        ReassignableTopic::default().with_name(topic("t")).with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![asked]);
    let answer = nodes.all[0].client().call(0, &request);
    assert!(answer.responses[0].partitions.iter().all(|partition| partition.error_code == 0));
    wait_until("the partitions have the brokers of the plan", LONG_PATIENCE, || {
        let told = ask(&all, "topic describe t --json").out;
        let told: serde_json::Value = serde_json::from_str(&told).unwrap_or_default();
        plan.iter().enumerate().all(|(number, list)| {
            let partition = &told[0]["partitions"][number];
            let brokers = serde_json::json!(list);
            partition["leader"] == list[0]
                && partition["replicas"] == brokers
                && partition["isr"] == brokers
        })
    });
}
