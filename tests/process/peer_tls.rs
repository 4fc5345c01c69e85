//! Tests mutual TLS between nodes: who counts as a node, and how a running cluster turns it on.

use std::fs::{self};
use std::ops::Range;

use nix::sys::signal::Signal;

use crate::broker::{Broker, Scratch};
use crate::disk::FilePosition;
use crate::nodes::Nodes;
use crate::program::ask;
use crate::raw::numbered;
use crate::repair::{RECORDS, lose_checkpoints, value};
use crate::scrape::Scrape;
use crate::tls::{Ca, Issued, assert_no_start, assert_refused, connect, ssl_flags};
use crate::waiting::{PATIENCE, wait_until};
use hutong_core::shard::peers::hello::Hello;
use hutong_node::net::node_connection::{Dialer, NodeConnection};
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::model::ids::NodeId;
use hutong_tls::client::{ClientStream, ClientTls};

fn peer_flags<'a>(ca: &'a Ca, own: &'a Issued) -> [&'a str; 6] {
    ["--peer-ca", ca.path(), "--peer-certificate", &own.certificate, "--peer-key", &own.key]
}

fn dialer(tls: Option<ClientTls>) -> Dialer {
    Dialer::new(move |host, port, patience| {
        ClientStream::connect(host, port, tls.as_ref(), patience)
    })
}

fn connect_as_admin(node: &Broker, tls: Option<ClientTls>) -> anyhow::Result<NodeConnection> {
    NodeConnection::open_by(&dialer(tls), "127.0.0.1", node.port(), "", PATIENCE)
}

fn write(nodes: &Nodes, numbers: Range<i64>) {
    for number in numbers {
        let batch = numbered(value(number).as_bytes(), number);
        nodes.at_leader(PATIENCE, |client| client.produce("t", 0, batch.clone()).0 == 0);
    }
}

fn assert_kept(nodes: &Nodes, count: i64) {
    let mut next = 0;
    nodes.at_leader(PATIENCE, |client| {
        let records = client.fetch("t", 0, next).3;
        for (range, _) in batches(&records) {
            assert!(String::from_utf8_lossy(&records[range]).contains(&value(next)), "{next}");
            next += 1;
        }
        next == count
    });
}

/// Damages a record of a node that is down, so that its next start finds that.
fn damage(node: &Broker, number: i64) {
    FilePosition::find(&node.data_dir(), &value(number)).flip();
    lose_checkpoints(node);
}

#[test]
fn a_running_cluster_turns_tls_on_node_by_node() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "nodes");
    let own = ca.issue("node");
    let mut nodes = Nodes::start(3, &[]);
    nodes.all[0].with_topic("t", 1, &[]);
    let mut written = 0;
    for step in ["accept", "required"] {
        // Lower ids dial higher ones. So the middle node meets the former setting in both roles.
        for number in [1, 0, 2] {
            nodes.all[number].stop_cleanly();
            // This record needs both other nodes, whose settings may differ.
            write(&nodes, written..written + 1);
            written += 1;
            let node = &mut nodes.all[number];
            peer_flags(&ca, &own).chunks(2).for_each(|flag| node.set_flag(flag[0], flag[1]));
            node.set_flag("--peer-security", step);
            node.restart();
            assert_eq!(connect_as_admin(node, None).is_ok(), step == "accept");
            connect_as_admin(node, Some(ca.client(Some(&own)).as_node())).unwrap();
        }
    }
    assert_kept(&nodes, written);
}

#[test]
#[ignore = "writes 70 MB"]
fn a_follower_catches_up_on_more_than_the_leaders_cache_holds() {
    const COUNT: i64 = 24;
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "nodes");
    let own = ca.issue("node");
    let more = ["--journal-cache", "8MiB", "--metrics", "127.0.0.1:0"];
    let mut nodes = Nodes::start(3, &[&peer_flags(&ca, &own)[..], &more].concat());
    nodes.all[0].with_topic("t", 1, &[]);
    nodes.all[2].kill();
    for number in 0..COUNT {
        let batch = numbered(value(number).repeat(1200).as_bytes(), number);
        nodes.at_leader(PATIENCE, |client| client.produce("t", 0, batch.clone()).0 == 0);
    }
    // From now on, a majority needs the node that lags.
    nodes.all[1].kill();
    nodes.all[2].restart();
    write(&nodes, COUNT..COUNT + 1);
    assert!(Scrape::of(&nodes.all[0]).sum("hutong_group_catch_up_bytes_total", &[]) > 0.0);
    // Of the two that run then, only that node has the last record. So it leads.
    nodes.all[0].kill();
    nodes.all[1].restart();
    assert_kept(&nodes, COUNT + 1);
}

#[test]
fn damaged_nodes_repair_each_other_and_answer_no_stranger() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "nodes");
    let other = Ca::new(&dir.path, "other");
    let own = ca.issue("node");
    // Of two nodes, both have each acknowledged record.
    let mut nodes = Nodes::start(2, &peer_flags(&ca, &own));
    nodes.all[0].with_topic("t", 1, &[]);
    write(&nodes, 0..RECORDS);
    nodes.all.iter_mut().for_each(Broker::kill);
    damage(&nodes.all[0], 12);
    damage(&nodes.all[1], 20);

    let waits = &mut nodes.all[0];
    waits.spawn();
    waits.wait_for_line("this node takes part in nothing before", PATIENCE);
    connect_as_admin(waits, Some(ca.client(Some(&own)).as_node())).unwrap();
    assert!(connect_as_admin(waits, None).is_err());
    assert!(connect_as_admin(waits, Some(ca.client(None))).is_err());
    assert!(connect_as_admin(waits, Some(ca.client(None).as_node())).is_err());
    assert!(
        connect_as_admin(waits, Some(ca.client(Some(&other.issue("foreign"))).as_node())).is_err()
    );

    nodes.all[1].restart();
    nodes.all.iter().for_each(|node| node.wait_for_line("are whole again", PATIENCE));
    assert_kept(&nodes, RECORDS);
}

#[test]
fn a_node_that_has_seen_acls_starts_only_if_it_requires_certificates() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "nodes");
    let own = ca.issue("node");
    let flags = [&peer_flags(&ca, &own)[..], &["--super-users", "User:ANONYMOUS"]].concat();
    let mut nodes = Nodes::start(2, &flags);
    let node = &mut nodes.all[1];
    let switch_and_kill = |node: &mut Broker, verb: &str| {
        wait_until(verb, PATIENCE, || ask(&node.address(), &format!("acl {verb}")).is_ok());
        let mark = node.data_dir().join("acls-on");
        wait_until("the node has noted it", PATIENCE, || mark.exists() == (verb == "enable"));
        node.kill();
        node.set_flag("--peer-security", "accept");
    };
    switch_and_kill(node, "enable");
    node.spawn();
    node.wait_for_line("this node's cluster has ACLs", PATIENCE);
    wait_until("it ends", PATIENCE, || node.ended().is_some());
    node.kill();

    node.set_flag("--peer-security", "required");
    node.restart();
    switch_and_kill(node, "disable");
    node.restart();
    connect_as_admin(node, None).unwrap();
}

#[test]
fn the_certificate_of_a_client_never_makes_a_node() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "nodes");
    let between = ca.below("between");
    // The files of the two CAs don't show that this one stands below the other.
    let clients = between.below("clients");
    let own = ca.issue("node");
    let alice = clients.issue("alice");
    let trusting = |clients| {
        let auth = ["--ssl-client-auth", "required", "--ssl-ca", clients];
        [&ssl_flags(&own)[..], &peer_flags(&ca, &own), &auth].concat()
    };
    assert_no_start(&trusting(ca.path()), "a client could act as a node");
    assert_no_start(&trusting(between.path()), "a client could act as a node");
    assert_no_start(&peer_flags(&clients, &own), "node.crt: its certificate isn't signed by");

    let nodes = Nodes::start(2, &trusting(clients.path()));
    let node = &nodes.all[1];
    let client = ca.client(Some(&alice));
    connect(node, &client).unwrap();
    assert_refused(
        connect_as_admin(node, Some(client.as_node())),
        "refuses this side's certificate",
    );
    assert_refused(connect_as_admin(node, None), "it expects TLS");

    // The hello of the other node counts on a node's connection, and not on a client's.
    let as_node = ca.client(Some(&own)).as_node();
    let hello: Hello = connect_as_admin(&nodes.all[0], Some(as_node.clone())).unwrap().hello;
    assert_eq!(hello.node, NodeId(1));
    let greet = |tls| {
        let dialer = dialer(Some(tls));
        NodeConnection::greet_by(&dialer, "127.0.0.1", node.port(), hello.clone(), PATIENCE)
            .unwrap()
    };
    assert!(greet(client).is_err());
    assert!(greet(as_node).is_ok());

    fs::copy(ca.path(), clients.path()).unwrap();
    node.signal(Signal::SIGHUP);
    node.wait_for_line("keeps the old certificates: the nodes' CA", PATIENCE);
}

#[test]
fn neither_a_ticket_nor_a_hello_gets_the_place_of_a_node() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "nodes");
    let own = ca.issue("node");
    let limit = ["--connections-max", "1", "--segment-bytes", "32MiB"];
    let node = Broker::start(1, &[&ssl_flags(&own)[..], &peer_flags(&ca, &own), &limit].concat());
    let with_ticket = ca.client(None);
    let _takes_the_place = connect(&node, &with_ticket).unwrap();
    assert!(connect_as_admin(&node, Some(ca.client(None))).is_err());
    node.wait_for_line("turned a client away", PATIENCE);
    assert_refused(
        connect_as_admin(&node, Some(with_ticket.as_node())),
        "requires a client certificate",
    );
    connect_as_admin(&node, Some(ca.client(Some(&own)).as_node())).unwrap();
}
