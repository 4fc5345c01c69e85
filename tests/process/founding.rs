//! Tests that nodes of one cluster id become one cluster, whoever starts first.

use crate::broker::{Broker, Scratch, free_ports};
use crate::membership::changed;
use crate::nodes::Nodes;
use crate::program::ask;
use crate::waiting::{PATIENCE, wait_until};

const WAITS_FOR_OTHERS: &str = "it serves once a majority";
const DOES_NOT_WAIT: [&str; 1] = ["--wait-for-first-peer=false"];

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
    let flags = ["--groups", "2", "--cluster-level", "5"];
    let mut early = [0, 1].map(|at| Broker::member(at, &ports).with_flags(&flags));
    early.iter_mut().for_each(Broker::spawn);
    early.iter().for_each(|node| node.wait_for_line("hutong ready", PATIENCE));
    Broker::member(2, &ports).restart();
}

#[test]
fn a_node_without_its_disk_takes_a_new_id_though_it_started_first() {
    let Nodes { mut all } = Nodes::start(3, &[]);
    all[0].with_topic("orders", 1, &[]);
    wait_until("the nodes know each other's directories", PATIENCE, || {
        let known = |node: &Broker| std::fs::read_to_string(node.data_dir().join("nodes.json"));
        all.iter().all(|node| known(node).is_ok_and(|it| !it.contains("00000000-0000")))
    });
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
