//! Tests at which addresses a broker is reached, and what happens when too many clients connect.

use std::net::{Ipv6Addr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::Command;

use kafka_protocol::messages::MetadataRequest;
use nix::sys::resource::{Resource, setrlimit};

use crate::broker::{PORT_TRIES, Scratch, free_ports, serve};
use crate::console::{Tool, run};
use crate::program::{HUTONG, ask};
use crate::raw::{RawClient, one_record};
use crate::waiting::{PATIENCE, wait_for, wait_until};
use hutong_testkit::or_skip;
use hutong_testkit::server::{self, Log, Server};

const METADATA: i16 = 12;

/// Starts a broker on free ports. `command` is given the first of them.
fn start(shards: u16, command: impl Fn(u16) -> Command) -> (Server, u16) {
    for _ in 0..PORT_TRIES {
        let port = free_ports(shards);
        let served = Server::spawn(&mut command(port), &Log::default());
        match served.ready() {
            Ok(_) => return (served, port),
            Err(said) => assert!(said.contains("the port is in use"), "{said}"),
        }
    }
    panic!("it doesn't start");
}

/// The command for a broker with two shards, whose addresses are in these flags.
fn two_shards(scratch: &Scratch, flags: &str) -> Command {
    let mut command = server::serve(HUTONG, &scratch.path.join("data"));
    command.args(["--shards", "2", "--no-pin", "--no-page", "--segment-bytes", "32MiB"]);
    command.args(flags.split(' '));
    command
}

#[test]
fn both_loopback_addresses_lead_to_it_and_clients_are_told_what_is_advertised() {
    let scratch = Scratch::new();
    let (_served, port) = start(2, |port| {
        two_shards(&scratch, &format!("--peers 0@127.0.0.1:{port} --advertise outside:19092"))
    });
    let mut addresses = vec![format!("127.0.0.1:{port}")];
    if or_skip("IPv6", TcpListener::bind((Ipv6Addr::LOCALHOST, 0))).is_some() {
        addresses.push(format!("[::1]:{port}"));
    }
    for address in addresses {
        let answer = RawClient::connect(&address).call(METADATA, &MetadataRequest::default());
        let brokers = answer.brokers.iter().map(|broker| (broker.host.to_string(), broker.port));
        let told = [19092, 19093].map(|port| ("outside".to_string(), port));
        assert_eq!(brokers.collect::<Vec<_>>(), told, "{address}");
    }
}

#[test]
fn a_listener_at_all_addresses_takes_both_families_and_knows_clients_by_their_own() {
    let scratch = Scratch::new();
    let (_served, port) = start(2, |port| {
        two_shards(&scratch, &format!("--listen [::]:{port} --advertise 127.0.0.1 --insecure"))
    });
    if or_skip("IPv6", TcpListener::bind((Ipv6Addr::LOCALHOST, 0))).is_some() {
        RawClient::connect(&format!("[::1]:{port}")).call(METADATA, &MetadataRequest::default());
    }
    let at = &format!("127.0.0.1:{port}");
    run(at, "topic create t");
    let _member = Tool::start(at, "consume t --group g");
    let described = wait_for("the group has a member", PATIENCE, || {
        Some(ask(at, "group describe g --json").out).filter(|told| told.contains("127.0.0.1"))
    });
    assert!(!described.contains("::ffff:"), "{described}");
}

#[test]
fn clients_are_told_the_addresses_of_the_listener_that_they_came_by() {
    let scratch = Scratch::new();
    // Two ports for each of the listeners.
    let (_served, port) = start(4, |port| {
        let listeners = format!("--listeners inside://127.0.0.1:{port},OUTSIDE://:{}", port + 2);
        let map = "--listener-security-protocol-map INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT";
        let told = "--advertised-listeners OUTSIDE://b1:443";
        two_shards(&scratch, &format!("{listeners} {told} {map} --insecure"))
    });
    let inside =
        [(String::from("127.0.0.1"), i32::from(port)), ("127.0.0.1".into(), i32::from(port) + 1)];
    let outside = [(String::from("b1"), 443), ("b1".into(), 444)];
    for (first, told) in [(port, inside), (port + 2, outside)] {
        for shard in 0..2 {
            let mut client = RawClient::connect(&format!("127.0.0.1:{}", first + shard));
            let answer = client.call(METADATA, &MetadataRequest::default());
            let brokers = answer.brokers.iter().map(|it| (it.host.to_string(), it.port));
            assert_eq!(brokers.collect::<Vec<_>>(), told);
        }
    }
    let mut client = RawClient::connect(&format!("127.0.0.1:{}", port + 2));
    client.create_topic("t", 2, &[]);
    let led = (0..2).filter(|partition| client.produce("t", *partition, one_record(9)).0 == 0);
    assert_eq!(led.count(), 1, "each listener leads to the same shards");
}

#[test]
fn clients_leave_it_the_files_that_it_needs() {
    const FILES: u64 = 400;
    let scratch = Scratch::new();
    let (mut served, port) = start(1, |port| {
        let mut command = serve(&scratch.path.join("data"), port, 1);
        command.args(["--no-pin", "--segment-bytes", "32MiB"]);
        // SAFETY: between fork and exec only one system call is made.
        unsafe {
            command.pre_exec(|| Ok(setrlimit(Resource::RLIMIT_NOFILE, FILES, FILES)?));
        }
        command
    });
    let address = format!("127.0.0.1:{port}");
    let mut client = RawClient::connect(&address);
    client.create_topic("t", 1, &[]);
    let crowd: Vec<TcpStream> = (0..FILES).map(|_| TcpStream::connect(&address).unwrap()).collect();
    // The records fill several segments. The broker must open a file for each, although the crowd
    // wants all descriptors.
    client.append("t", 0..200, 512 << 10);
    assert!(served.child.try_wait().unwrap().is_none(), "it runs");
    drop(crowd);
    wait_until("there is room again", PATIENCE, || {
        RawClient::connect(&address).try_call(METADATA, &MetadataRequest::default()).is_ok()
    });
}
