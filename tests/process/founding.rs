//! Tests that nodes of one cluster id become one cluster, whoever starts first.

use crate::broker::{Broker, Scratch, free_ports, serve};
use crate::console::produce;
use crate::membership::{changed, newcomer};
use crate::nodes::Nodes;
use crate::program::{Ran, ask, hutong};
use crate::waiting::{PATIENCE, wait_until};

const WAITS_FOR_OTHERS: &str = "it serves once a majority";
const DOES_NOT_WAIT: [&str; 1] = ["--wait-for-peers=false"];

/// A lone node with the topic `orders`, and two that were not started. They name all three.
fn lone_and_two() -> (Broker, [Broker; 2]) {
    let ports = [(); 3].map(|()| free_ports(1));
    let mut lone = Broker::member(0, &ports[..1]);
    lone.restart();
    lone.with_topic("orders", 1, &[]);
    let peers = [0, 1, 2].map(|at| format!("{}@127.0.0.1:{}", at + 1, ports[at]));
    lone.set_flag("--peers", &peers.join(","));
    (lone, [1, 2].map(|at| Broker::member(at, &ports)))
}

fn add(to: &Broker, id: u32, node: &Broker) {
    changed(&to.address(), &["add", &format!("{id}@{}", node.address())]);
    wait_until("it has the topics of the cluster", PATIENCE, || {
        ask(&node.address(), "topic list").out.contains("orders")
    });
}

fn wait_for_directories(all: &[Broker]) {
    wait_until("the nodes know each other's directories", PATIENCE, || {
        let known = |node: &Broker| std::fs::read_to_string(node.data_dir().join("nodes.json"));
        all.iter().all(|node| known(node).is_ok_and(|text| !text.contains("00000000-0000")))
    });
}

fn wait_for_end(node: &mut Broker, why: &str) {
    wait_until("the node ends", PATIENCE, || node.ended().is_some());
    node.wait_for_line(why, PATIENCE);
    node.kill();
}

#[test]
fn empty_nodes_beside_a_lone_one_wait_to_be_added_even_while_it_is_away() {
    let (mut lone, mut new) = lone_and_two();
    new.iter_mut().for_each(Broker::spawn);
    new.iter().for_each(|node| node.wait_for_line("is not of this cluster yet", PATIENCE));
    lone.kill();
    for node in &mut new {
        node.kill();
        node.spawn();
        node.wait_for_line("an earlier start has found it", PATIENCE);
    }
    lone.restart();
    (2..).zip(&new).for_each(|(id, node)| add(&lone, id, node));
}

#[test]
fn a_node_that_was_quicker_than_its_cluster_ends_and_then_joins() {
    let (mut lone, [new, _]) = lone_and_two();
    let mut new = new.with_flags(&DOES_NOT_WAIT);
    lone.kill();
    new.spawn();
    new.wait_for_line(WAITS_FOR_OTHERS, PATIENCE);
    lone.restart();
    wait_for_end(&mut new, "was started as a founder");
    new.spawn();
    add(&lone, 2, &new);
}

#[test]
fn a_late_node_without_peers_ends_no_cluster_that_serves_and_status_names_it() {
    let (mut lone, new) = lone_and_two();
    let mut new = new.map(|node| node.with_flags(&DOES_NOT_WAIT));
    lone.kill();
    new.iter_mut().for_each(Broker::spawn);
    wait_until("they are a cluster", PATIENCE, || {
        new.iter().all(|node| node.data_dir().join("nodes.json").exists())
    });
    lone.restart();
    new.iter().for_each(|node| node.wait_for_line("was started as a founder", PATIENCE));
    new[0].with_topic("second", 1, &[]);
    let status = ask(&new[0].address(), "cluster status").said();
    assert!(status.contains("another cluster") && !status.contains("no replica lags"), "{status}");
}

#[test]
fn a_late_founder_takes_the_level_and_the_groups_of_its_cluster() {
    let ports = [(); 3].map(|()| free_ports(1));
    let flags = ["--groups", "2", "--cluster-level", "6", DOES_NOT_WAIT[0]];
    let mut early = [0, 1].map(|at| Broker::member(at, &ports).with_flags(&flags));
    early.iter_mut().for_each(Broker::spawn);
    early.iter().for_each(|node| node.wait_for_line("hutong ready", PATIENCE));
    Broker::member(2, &ports).restart();
}

#[test]
fn a_node_without_its_disk_takes_a_new_id_though_it_started_first() {
    let Nodes { mut all } = Nodes::start(3, &[]);
    all[0].with_topic("orders", 1, &[]);
    wait_for_directories(&all);
    all.iter_mut().for_each(Broker::kill);
    let mut pod = all.remove(2).with_flags(&DOES_NOT_WAIT);
    pod.lose_disk(Scratch::new());
    pod.spawn();
    wait_until("it has a directory", PATIENCE, || pod.data_dir().join("hutong.json").exists());
    all.iter_mut().for_each(Broker::spawn);
    wait_for_end(&mut pod, "comes with another data directory");
    wait_until("the others serve", PATIENCE, || ask(&all[0].address(), "cluster status").is_ok());
    changed(&all[0].address(), &["remove", "3"]);
    pod.spawn();
    add(&all[0], 4, &pod);
}

#[test]
fn a_mistake_in_the_first_options_needs_no_new_directory() {
    let ports = [(); 2].map(|()| free_ports(1));
    let mut nodes = [0, 1].map(|at| Broker::member(at, &ports).with_flags(&["--groups", "2"]));
    nodes[1].set_flag("--groups", "3");
    nodes.iter_mut().for_each(Broker::spawn);
    nodes[1].wait_for_line("with the same --groups", PATIENCE);
    nodes[1].stop_cleanly();
    nodes[1].set_flag("--groups", "2");
    nodes[1].restart();
}

#[test]
fn empty_nodes_found_nothing_while_the_first_one_is_away_and_a_list_adds_them_by_address() {
    let (mut lone, mut new) = lone_and_two();
    lone.kill();
    new.iter_mut().for_each(Broker::spawn);
    new.iter().for_each(|node| node.wait_for_line("waits for node 1@", PATIENCE));
    let at = lone.address();
    let two = format!("cluster grow 1@{at},2@{}", new[0].address());
    let three = format!("{two},3@{}", new[1].address());
    ask(&at, &format!("{two} --check")).expect(0, "nothing was checked");
    lone.restart();
    assert!(ask(&at, &two).ok().contains("node 2 added"));
    // Node 2 is replaced, and its successor gets the number that the third one is started with.
    new[1].kill();
    changed(&at, &["remove", "2"]);
    new[0].kill();
    new[0].lose_disk(Scratch::new());
    new[0].spawn();
    assert!(ask(&at, &two).ok().contains("node 3 added"));
    assert!(ask(&at, &format!("{three} --wait 0")).ok().contains("node 4 added"));
    new[1].spawn();
    new[1].wait_for_line("hutong ready: node 4", PATIENCE);
    assert!(!ask(&at, &three).ok().contains("added"));
    for shrinks in [format!("{two} --check"), two] {
        ask(&at, &shrinks).expect(1, "first run 'hutong cluster remove 4'");
    }
}

#[test]
fn empty_nodes_wait_for_all_their_peers_and_name_the_missing_one() {
    let ports = [(); 3].map(|()| free_ports(1));
    let mut nodes = [0, 1, 2].map(|at| Broker::member(at, &ports));
    nodes[..2].iter_mut().for_each(Broker::spawn);
    for node in &nodes[..2] {
        node.wait_for_line(&format!("waits for node 3@{}", nodes[2].address()), PATIENCE);
        assert!(!node.data_dir().exists(), "{}", node.said());
    }
    nodes[0].stop();
    nodes[0].spawn();
    nodes[2].spawn();
    nodes.iter().for_each(|node| node.wait_for_line("hutong ready", PATIENCE));
}

#[test]
fn two_lost_disks_found_no_cluster_while_the_third_node_is_away() {
    let Nodes { mut all } = Nodes::start(3, &[]);
    wait_for_directories(&all);
    all.iter_mut().for_each(Broker::kill);
    let waits = |node: &Broker| node.said().matches("waits for node 3@").count();
    for node in &mut all[..2] {
        let before = waits(node);
        node.lose_disk(Scratch::new());
        node.spawn();
        wait_until("it waits", PATIENCE, || waits(node) > before);
    }
    all[2].spawn();
    // Once one of them has ended, the other may go on waiting for that one.
    wait_until("one ends", PATIENCE, || all[..2].iter_mut().any(|node| node.ended().is_some()));
    for node in &mut all[..2] {
        if node.ended().is_some() {
            wait_for_end(node, "comes with another data directory");
        }
        assert_eq!(node.said().matches("hutong ready").count(), 1, "{}", node.said());
    }
}

#[test]
fn the_former_name_of_the_option_still_founds_a_cluster_without_a_peer() {
    let dir = Scratch::new();
    let file = dir.path.join("hutong.toml");
    std::fs::write(&file, "wait-for-first-peer = false").unwrap();
    let ports = [(); 3].map(|()| free_ports(1));
    let mut nodes = [
        Broker::member(1, &ports).with_flags(&["--wait-for-first-peer=false"]),
        Broker::member(2, &ports).with_flags(&["--config", file.to_str().unwrap()]),
    ];
    nodes.iter_mut().for_each(Broker::spawn);
    nodes.iter().for_each(|node| node.wait_for_line("hutong ready", PATIENCE));
}

/// Gives a node that has no other `--peers` two more nodes.
fn grown_from(first: Broker) -> Nodes {
    let mut nodes = Nodes { all: vec![first] };
    for id in [2, 3] {
        let mut node = newcomer(&nodes);
        node.spawn();
        add(&nodes.all[0], id, &node);
        nodes.all.push(node);
    }
    wait_for_directories(&nodes.all);
    nodes
}

fn first_node() -> Broker {
    let mut first = Broker::member(0, &[free_ports(1)]);
    first.restart();
    first.with_topic("orders", 1, &[]);
    first
}

#[test]
fn a_node_that_would_found_another_cluster_gets_no_more_nodes() {
    let lone = Broker::start(1, &[]);
    let ran = ask(&lone.address(), &format!("cluster add 2@127.0.0.1:{}", free_ports(1)));
    ran.expect(1, "start it with --cluster-id");

    let Nodes { mut all } = grown_from(first_node());
    all[0].stop();
    let ran = Ran::of(serve(&all[0].data_dir(), all[0].port(), 1).args(["--node-id", "1"]));
    ran.expect(1, "start it with --cluster-id");
}

#[test]
fn a_first_node_without_its_disk_founds_no_second_cluster_and_says_how_to_replace_it() {
    let Nodes { mut all } = grown_from(first_node());
    let port = all[0].port();
    all[0].kill();
    all[0].lose_disk(Scratch::new());
    let why = all[0].try_start().unwrap_err();
    assert!(why.contains("founds no second cluster") && why.contains("cluster remove 1"), "{why}");
    assert!(!all[0].data_dir().exists());

    // The new node has the old one's address.
    let mut new = Broker::member(3, &[free_ports(1), all[1].port(), all[2].port(), port])
        .with_flags(&["--join"]);
    new.spawn();
    wait_until("the others have a leader", PATIENCE, || {
        ask(&all[1].address(), "cluster status").is_ok()
    });
    changed(&all[1].address(), &["remove", "1"]);
    add(&all[1], 4, &new);
}

#[test]
fn a_second_cluster_stops_for_good_when_a_node_of_the_first_is_back() {
    let Nodes { mut all } = grown_from(first_node());
    all.iter_mut().for_each(Broker::kill);
    all[0].lose_disk(Scratch::new());
    all[0].restart();
    all[1].spawn();
    wait_for_end(&mut all[0], "has founded a second cluster");
    all[1].kill();

    let why = all[0].try_start().unwrap_err();
    let mark = all[0].data_dir().join("second-cluster");
    assert!(why.contains("cluster remove 1") && why.contains(mark.to_str().unwrap()), "{why}");
    std::fs::remove_file(mark).unwrap();
    all[0].restart();
}

#[test]
fn a_restored_first_node_goes_on_beside_the_nodes_of_its_former_cluster() {
    let first = first_node();
    let restored = Scratch::new();
    let from = first.data_dir();
    let to = restored.path.join("data");
    produce(&first.address(), "orders", "kept\n");
    let paths = [&from, &to].map(|path| path.to_str().unwrap());
    hutong(&["backup", paths[0], paths[1], "--bootstrap", &first.address()]).ok();
    let Nodes { mut all } = grown_from(first);
    all[0].kill();
    all[0].lose_disk(restored);
    all[0].restart();
    for other in ["refused node 2", "refused node 3"] {
        all[0].wait_for_line(other, PATIENCE);
    }
    assert_eq!(
        ask(&all[0].address(), "consume orders --from beginning --until-end").ok(),
        "kept\n"
    );
}

#[test]
fn a_node_is_told_its_address_after_its_start() {
    let dir = Scratch::new();
    let file = dir.path.join("late.toml");
    let flags = ["--wait-for-config", "--config", file.to_str().unwrap()];
    let mut node = Broker::member(0, &[free_ports(1)]).with_flags(&flags);
    std::fs::write(&file, "").unwrap();
    node.spawn();
    node.wait_for_line("waits for", PATIENCE);
    std::fs::write(&file, "advertise = 'localhost'").unwrap();
    node.wait_for_line("hutong ready", PATIENCE);
    let status = ask(&node.address(), "cluster status").ok();
    assert!(status.contains(&format!("localhost:{}", node.port())), "{status}");
}
