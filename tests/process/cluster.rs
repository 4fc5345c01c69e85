//! Tests a cluster of three nodes whose processes are killed, stopped, paused and cut off at
//! random, while clients produce and read numbered records.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::broker::{Broker, free_ports};
use crate::disk::has_equal_journals;
use crate::network::Network;
use crate::nodes::bootstrap_of;
use crate::progress::{PERSISTENT, finish, finish_whole, start_load, wait_for_records};
use crate::waiting::{LONG_PATIENCE, wait_until};
use hutong_testkit::Dice;

const NODES: usize = 3;
/// How long the nodes are disturbed, unless HUTONG_CHAOS_SECONDS says otherwise.
const CHAOS_SECONDS: u64 = 30;
const LOAD: &str = "--partitions 6 --rate 3000";

/// Starts the nodes. If the system permits it, they get a network that the test can cut.
pub fn start_nodes() -> (Vec<Broker>, Option<Network>) {
    let ports = (free_ports(NODES as u16)..).take(NODES);
    let network = Network::new(NODES);
    let host = |node| match network {
        Some(_) => Network::address(node),
        None => Ipv4Addr::LOCALHOST,
    };
    let addresses: Vec<SocketAddr> = (0..)
        .zip(ports)
        .map(|(node, port)| SocketAddr::new(IpAddr::V4(host(node)), port))
        .collect();
    let mut nodes: Vec<Broker> =
        (0..NODES).map(|node| Broker::member_at(node, &addresses)).collect();
    if let Some(network) = &network {
        nodes = (0..).zip(nodes).map(|(at, it)| it.in_namespace(network.namespace(at))).collect();
    }
    nodes.iter_mut().for_each(Broker::spawn);
    for node in &nodes {
        node.wait_for_line("hutong ready:", LONG_PATIENCE);
    }
    (nodes, network)
}

fn end_of_chaos() -> Instant {
    let seconds = std::env::var("HUTONG_CHAOS_SECONDS").ok().and_then(|it| it.parse().ok());
    Instant::now() + Duration::from_secs(seconds.unwrap_or(CHAOS_SECONDS))
}

/// Does something to a node, and says what.
fn disturb(
    nodes: &mut [Broker],
    node: usize,
    network: &mut Option<Network>,
    dice: &mut Dice,
) -> &'static str {
    let trouble = match (dice.roll(8), network) {
        (0..4, Some(network)) => cut_off(network, node, dice),
        (0 | 4 | 5, _) => {
            nodes[node].kill();
            "killed"
        }
        (1 | 6, _) => {
            nodes[node].stop();
            "stopped"
        }
        _ => {
            nodes[node].signal(Signal::SIGSTOP);
            "paused"
        }
    };
    println!("node {} is {trouble}", node + 1);
    trouble
}

fn heal(node: &mut Broker, network: &mut Option<Network>) {
    if let Some(network) = network {
        network.mend();
    }
    match node.runs() {
        true => node.signal(Signal::SIGCONT),
        false => node.spawn(),
    }
}

/// Cuts a node off in one of several ways. The other two still reach each other, and clients reach
/// at least these two.
fn cut_off(network: &mut Network, node: usize, dice: &mut Dice) -> &'static str {
    let others = [(node + 1) % NODES, (node + 2) % NODES];
    let (others, what) = match dice.roll(5) {
        0 => {
            network.unplug(node);
            return "unplugged";
        }
        1 | 2 => (&others[..], "cut off"),
        _ => (&others[..1], "cut off from one"),
    };
    let ways = dice.roll(3);
    for &other in others {
        if ways != 1 {
            network.cut(node, other);
        }
        if ways != 2 {
            network.cut(other, node);
        }
    }
    match (what, ways) {
        (_, 0) => what,
        ("cut off", _) => "cut off in one direction",
        _ => "cut off from one in one direction",
    }
}

#[test]
fn whatever_happens_to_one_node_at_a_time_each_record_is_there_once_and_in_order() {
    // `Network::new` moves its thread into another network namespace. Other tests may run on this
    // thread later, so the test gets one of its own.
    std::thread::spawn(chaos).join().unwrap();
}

fn chaos() {
    let until = end_of_chaos();
    let mut dice = Dice::of_this_run();
    let (mut nodes, mut network) = start_nodes();
    let running = start_load(&bootstrap_of(&nodes), &format!("{LOAD} {PERSISTENT}"));
    wait_for_records(&running, 1000);
    let mut done: BTreeMap<&str, u32> = BTreeMap::new();
    while Instant::now() < until {
        let node = dice.roll(NODES);
        let trouble = disturb(&mut nodes, node, &mut network, &mut dice);
        *done.entry(trouble).or_default() += 1;
        // The other two go on. Sometimes this takes so long that connections to the third are given
        // up.
        wait_for_records(&running, 1000 + dice.roll(3) as u64 * 10_000);
        heal(&mut nodes[node], &mut network);
        wait_for_records(&running, 500 + dice.roll(3) as u64 * 1000);
    }
    println!("{done:?}");
    finish_whole(running);
    wait_for_equal_journals(&nodes);
}

#[test]
#[ignore = "it takes minutes: tests/transactions_under_faults runs it"]
fn whatever_happens_to_the_nodes_each_transaction_is_there_whole_or_not_at_all() {
    // It needs a thread of its own, like the test above.
    // Some faults outlast these times, so brokers abort transactions and clients give commits up.
    let flags = "--transactions --producers 8 --consumers 2 --batch-records 2 \
                 --transaction-timeout 3s --delivery-timeout 4s";
    std::thread::spawn(|| in_long_chaos(flags)).join().unwrap();
}

#[test]
#[ignore = "it takes minutes: tests/transactions_under_faults --queue runs it"]
fn whatever_happens_to_the_nodes_each_job_is_accepted_or_has_one_letter() {
    std::thread::spawn(|| in_long_chaos("--queue --idempotent")).join().unwrap();
}

#[test]
#[ignore = "it takes minutes: tests/transactions_under_faults --ordered runs it"]
fn whatever_happens_to_the_nodes_the_jobs_of_a_key_come_in_order() {
    std::thread::spawn(|| in_long_chaos("--queue --ordered --idempotent")).join().unwrap();
}

fn in_long_chaos(flags: &str) {
    let mut dice = Dice::of_this_run();
    let (mut nodes, mut network) = start_nodes();
    assert!(network.is_some(), "the network can't be cut: run this as root, with ip installed");
    let running = start_load(&bootstrap_of(&nodes), &format!("{LOAD} {flags}"));
    wait_for_records(&running, 1000);
    let until = end_of_chaos();
    let mut done: BTreeMap<&str, u32> = BTreeMap::new();
    while Instant::now() < until {
        let first = dice.roll(NODES);
        let count = [1, 1, 1, 1, 2, NODES][dice.roll(6)];
        let hit = (first..first + count).map(|node| node % NODES);
        for node in hit.clone() {
            // Only one node is cut off at a time, because two cuts may need the same rule.
            let network = if node == first { &mut network } else { &mut None };
            *done.entry(disturb(&mut nodes, node, network, &mut dice)).or_default() += 1;
        }
        std::thread::sleep(Duration::from_millis([200, 1500, 3000, 6000][dice.roll(4)]));
        // Two nodes go on without the third. But a transaction may have to wait while there is no
        // majority, or while two of its leaders can't reach each other.
        if count == 1 && !nodes[first].runs() {
            wait_for_records(&running, 500);
        }
        hit.for_each(|node| heal(&mut nodes[node], &mut network));
        wait_for_records(&running, 500 + dice.roll(3) as u64 * 1000);
    }
    println!("{done:?}");
    let report = finish(running);
    println!("{report}");
    assert!(report.is_clean(), "{:?}", report.failures);
    assert_eq!(report.read, report.acknowledged + report.unknown_but_there);
    wait_for_equal_journals(&nodes);
}

fn wait_for_equal_journals(nodes: &[Broker]) {
    for group in 0..NODES as u32 {
        let what = format!("the journals of group {group} are equal");
        wait_until(&what, LONG_PATIENCE, || has_equal_journals(nodes, group));
    }
}
