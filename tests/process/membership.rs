//! Tests nodes that are added and removed while records are produced and read.

use crate::broker::{Broker, Scratch, free_ports};
use crate::nodes::Nodes;
use crate::program::{Ran, ask, hutong};
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::raw::{RawClient, batch_of};
use crate::records::read_partition;
use crate::waiting::{LONG_PATIENCE, wait_for, wait_until};

fn cluster(bootstrap: &str, arguments: &[&str]) -> Ran {
    hutong(&[&["cluster"], arguments, &["--bootstrap", bootstrap]].concat())
}

/// Makes a change that must succeed, and returns the command's output. It tries again, as the
/// command may fail while leadership moves.
pub fn changed(bootstrap: &str, arguments: &[&str]) -> String {
    wait_for("the cluster is changed", LONG_PATIENCE, || {
        let ran = cluster(bootstrap, arguments);
        let passes = ["has no leader yet", "has no controller at the moment"];
        let again = !ran.is_ok() && passes.iter().any(|passes| ran.err.contains(passes));
        (!again).then(|| ran.ok())
    })
}

fn refused(bootstrap: &str, arguments: &[&str]) -> String {
    let ran = cluster(bootstrap, arguments);
    assert_eq!(ran.code, 1, "{arguments:?}");
    ran.err
}

/// A new, empty node that is to join the cluster. It is given the addresses of all nodes that there
/// ever were.
pub fn newcomer(nodes: &Nodes) -> Broker {
    let mut ports: Vec<u16> = nodes.all.iter().map(Broker::port).collect();
    ports.push(free_ports(1));
    Broker::member(nodes.all.len(), &ports).with_flags(&["--join"])
}

#[test]
fn a_balance_shows_what_it_moves() {
    let nodes = Nodes::start(3, &["--groups", "3"]);
    let all = nodes.all[0].address();
    // This waits for the new cluster's own first plan, which would undo the transfer.
    changed(&all, &["balance"]);
    changed(&all, &["transfer", "1", "1", "--wait", "0"]);
    let moves = "RAFT GROUP  LEADING NODE  NODES WITH A REPLICA\n\
                 1           1 -> 2        1, 2, 3\n\n1 leader and 0 replicas";
    let shown = changed(&all, &["balance", "--dry-run"]);
    assert_eq!(shown, format!("{moves} would move; nothing was changed\n"));
    let told = changed(&all, &["balance"]);
    assert!(told.ends_with(&format!("{moves} will move\ndone: all shards have their share\n")));
    let even = "nothing to move: the Raft groups are spread as evenly as they can be\n";
    assert_eq!(changed(&all, &["balance"]), even);
}

#[test]
fn nodes_come_and_go_under_load_and_no_record_is_lost() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    let flags = "--partitions 6 --producers 2 --consumers 1 --rate 1000 --acks all";
    let running = start_load(&all, &format!("{flags} {PERSISTENT}"));
    wait_for_records(&running, 500);

    let mut node = newcomer(&nodes);
    node.spawn();
    node.wait_for_line("node 4 is not of this cluster yet", LONG_PATIENCE);
    // A node that waits to be added can be stopped like any other.
    node.stop();
    node.spawn();
    let named = format!("4@{}", node.address());
    let told = changed(&all, &["add", &named]);
    assert!(told.ends_with("done: it has its Raft groups\n"), "{told}");
    node.wait_for_line("hutong ready: node 4", LONG_PATIENCE);
    assert!(refused(&all, &["add", &named]).contains("node 4 is in the cluster already"));
    wait_for_records(&running, 500);

    let told = changed(&all, &["remove", "2"]);
    assert!(told.contains("node 2 removed"), "{told}");
    wait_until("it lets go of its groups", LONG_PATIENCE, || {
        (0..3).all(|group| nodes.all[1].data_dir().join(format!("group-{group}/gone")).exists())
    });
    nodes.all[1].stop();
    wait_for_records(&running, 500);

    // With the new node there is a majority even when one of the old ones is down. A node that
    // comes back finds the others by the addresses that it has kept.
    nodes.all[0].kill();
    wait_for_records(&running, 500);
    nodes.all[0].spawn();
    wait_for_records(&running, 500);
    finish_whole(running);
}

#[test]
fn nodes_are_replaced_until_none_of_the_first_is_left_and_one_more_joins() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    nodes.all[0].with_topic("t", 1, &[]);
    nodes.at_leader(LONG_PATIENCE, |client| client.produce("t", 0, batch_of(b"kept")).0 == 0);
    assert_eq!(read_partition(&all, "t", 0), [(0, "kept".to_string())]);
    for number in 4..=7 {
        let mut node = newcomer(&nodes);
        node.spawn();
        let named = format!("{number}@{}", node.address());
        changed(&nodes.bootstrap(), &["add", &named]);
        let ready = format!("hutong ready: node {number}");
        node.wait_for_line(&ready, LONG_PATIENCE);
        nodes.all.push(node);
        if number < 7 {
            let gone = number - 3;
            // The command connects to the very node that is to go. This must work, as that node may
            // well have the default address.
            let own = nodes.all[gone - 1].address();
            changed(&own, &["remove", &gone.to_string()]);
            nodes.all[gone - 1].stop();
        }
    }
    // The last node's flags name nodes that are gone. It must start with the same flags all the
    // same.
    let last = &mut nodes.all[6];
    last.stop();
    last.restart();
    assert_eq!(read_partition(&nodes.bootstrap(), "t", 0), [(0, "kept".to_string())]);
}

#[test]
fn the_last_node_becomes_a_cluster_of_its_own_and_another_one_joins_it() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.all[0].with_topic("t", 1, &[]);
    nodes.all[1].kill();
    // With this node down, an acknowledged record is on both others.
    nodes.at_leader(LONG_PATIENCE, |client| client.produce("t", 0, batch_of(b"kept")).0 == 0);
    nodes.all[2].kill();
    let dir = nodes.all[0].data_dir();
    let address = nodes.all[0].address();
    let recover = ["recover", dir.to_str().unwrap(), "--give-up-other-nodes"];
    assert!(refused(&address, &recover).contains("stop that node first"));
    nodes.all[0].stop();
    let why = refused(&address, &recover[..2]);
    assert!(why.contains("what only nodes 2, 3 had would be lost for good"), "{why}");
    let told = changed(&address, &recover);
    assert!(told.starts_with("node 1 is a cluster of its own now, with 1 topic in 3 Raft groups"));
    assert!(refused(&address, &recover).contains("node 1 is a cluster of its own already"));
    nodes.all[0].restart();
    assert_eq!(read_partition(&address, "t", 0), [(0, "kept".to_string())]);

    let mut node = newcomer(&nodes);
    node.spawn();
    let told = changed(&address, &["add", &format!("4@{}", node.address())]);
    assert!(told.ends_with("done: it has its Raft groups\n"), "{told}");
}

/// Release 0.1.0 leaves the file that marks a new backup in its place. A later release finds the
/// file when the copy has long been a cluster with more nodes.
#[test]
fn a_backup_that_has_got_more_nodes_since_its_first_start_is_not_new() {
    let mut nodes = Nodes::start(1, &[]);
    let mut other = newcomer(&nodes);
    other.spawn();
    let node = &mut nodes.all[0];
    let first = node.address();
    let second = other.address();
    changed(&first, &["add", &format!("2@{second}")]);
    node.stop();
    let mark = node.data_dir().join("copy");
    std::fs::write(&mark, "").unwrap();
    let peers = format!("1@{first},2@{second}");
    let cluster = ["--no-pin", "--cluster-id", "test", "--node-id", "1", "--peers", &peers];
    node.restart_with_flags(&cluster);
    assert!(!mark.exists());
}

#[test]
fn a_node_that_has_moved_is_found_by_those_who_were_started_as_before() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    let of_first = nodes.all[0].address();
    let of_second = nodes.all[1].address();
    let nobody = format!("2@127.0.0.1:{}", free_ports(1));
    let said = refused(&all, &["add", &nobody]);
    assert!(said.contains(&format!("node 2 runs at {of_second}")), "{said}");
    let said = refused(&all, &["add", &format!("2@{of_first}")]);
    assert!(said.contains(&format!("node 1, shard 0 is at {of_first}")), "{said}");
    nodes.all[1].stop();
    nodes.all[1].move_to(free_ports(1));
    nodes.all[1].spawn();
    let address = nodes.all[1].address();
    changed(&nodes.all[0].address(), &["add", &format!("2@{address}")]);
    let port = nodes.all[1].port().to_string();
    wait_until("it is kept where it is", LONG_PATIENCE, || {
        let known = std::fs::read_to_string(nodes.all[0].data_dir().join("nodes.json"));
        known.is_ok_and(|known| known.contains(&port))
    });
    nodes.all[2].kill();
    nodes.all[0].stop();
    nodes.all[0].restart();
    RawClient::connect(&address).create_topic("t", 1, &[]);
}

#[test]
fn a_topic_has_as_many_copies_as_it_asks_for_and_wiped_nodes_are_turned_away() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    let create = "topic create single --partitions 3 --replication-factor 1";
    let told = ask(&nodes.all[0].address(), create).out;
    assert_eq!(told, "topic single created with 3 partitions of 1 replica\n");
    let has = |node: &Broker, group: u32| node.data_dir().join(format!("group-{group}")).exists();
    wait_until("each node has one of the groups made for it", LONG_PATIENCE, || {
        (3..6).all(|group| nodes.all.iter().filter(|node| has(node, group)).count() == 1)
            && nodes.all.iter().all(|node| (3..6).filter(|group| has(node, *group)).count() == 1)
    });
    let told = changed(&all, &["add-groups", "2"]);
    assert_eq!(told, "2 Raft groups more\ndone: each has a leader\n");
    let told = changed(&all, &["drain", "1"]);
    assert!(told.ends_with("done: it leads nothing that another could lead\n"), "{told}");
    changed(&all, &["drain", "1", "--undo"]);
    let told = changed(&all, &["transfer", "1", "3"]);
    assert!(told.ends_with("done: node 3 leads Raft group 1\n"), "{told}");
    assert!(refused(&all, &["transfer", "1", "9"]).contains("node 9 doesn't hold Raft group 1"));

    nodes.all[1].with_topic("t", 1, &[]);
    // The two wiped nodes would be a majority of the three, and would have none of the data.
    for node in &mut nodes.all[1..] {
        node.kill();
        node.lose_disk(Scratch::new());
    }
    nodes.all[1..].iter_mut().for_each(Broker::spawn);
    for (number, node) in (2..).zip(&mut nodes.all[1..]) {
        wait_until("it ends", LONG_PATIENCE, || node.ended().is_some());
        assert_eq!(node.ended().unwrap().code(), Some(1));
        let why = format!("node {number} comes with another data directory");
        node.wait_for_line(&why, LONG_PATIENCE);
        assert_eq!(node.said().matches("hutong ready").count(), 1, "{}", node.said());
    }
}

#[test]
fn changes_that_overtake_each_other_are_all_made() {
    let nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| changed(&all, &["add-groups", "1"]));
        }
    });
    wait_until("each node has six more groups", LONG_PATIENCE, || {
        nodes.all.iter().all(|node| node.data_dir().join("group-8").exists())
    });
}

#[test]
fn a_removal_is_cancelled_and_a_dead_node_costs_only_the_topics_that_are_named() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    for (topic, node) in [("kept", 1), ("lost", 3), ("too", 3)] {
        ask(&all, &format!("topic create {topic} --partitions 1 --replication-factor 1")).ok();
        ask(&all, &format!("topic move {topic} --to-nodes {node}")).ok();
    }
    changed(&all, &["remove", "2", "--wait", "0"]);
    assert!(changed(&all, &["remove", "2", "--cancel"]).starts_with("node 2 stays"));
    assert!(refused(&all, &["remove", "2", "--cancel"]).contains("nothing to cancel"));
    let told = changed(&all, &["balance"]);
    assert!(told.contains("1 partition of topic lost, because an operator has chosen"), "{told}");

    nodes.all[2].kill();
    let remove = |topics: &str| cluster(&all, &["remove", "3", "--delete-topics", topics]);
    wait_until("the node is missed", LONG_PATIENCE, || {
        let status = cluster(&all, &["status"]).said();
        status.contains("without a leader") && status.contains("node 3 is not reachable")
    });
    assert!(refused(&all, &["remove", "3"]).contains("name them with --delete-topics"));
    for topics in ["lost", "kept,lost,too"] {
        remove(topics).expect(1, "use --delete-topics lost,too");
    }
    remove("too,lost").expect(0, "node 3 removed");
    let listed = ask(&all, "topic list").out;
    assert!(
        listed.contains("kept") && !listed.contains("lost") && !listed.contains("too"),
        "{listed}"
    );
}

#[test]
fn the_status_advises_a_balance_only_for_topics_that_it_would_move() {
    let nodes = Nodes::start(3, &["--groups", "4"]);
    let all = nodes.bootstrap();
    ask(&all, "topic create orders --partitions 6").ok();
    ask(&all, "topic move orders --to-group 1").ok();
    let advises = || changed(&all, &["status"]).contains("orders; run 'hutong cluster balance'");
    assert!(!advises());
    ask(&all, "topic move orders --unpin").ok();
    wait_until("the status advises a balance", LONG_PATIENCE, advises);
}
