//! Tests a listener with one port for all shards.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use kafka_protocol::messages::ApiVersionsRequest;
use nix::errno::Errno;
use nix::libc;

use super::{Ca, assert_no_start};
use crate::broker::{Broker, Scratch, free_ports};
use crate::raw::RawClient;
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{PATIENCE, wait_until};
use hutong_node::os::host::raise_open_files;
use hutong_protocol::limits::UNAUTHENTICATED_MAX;
use hutong_testkit::or_skip;
use hutong_tls::client::ClientStream;

const NAMES: &str = "--advertised-listeners=SSL://s{shard}.example.org:443";
const PLAIN: &str = "--listener-security-protocol-map=OWN:PLAINTEXT";

/// A broker whose second listener has one port, which is returned too.
fn start(ca: &Ca, shards: u16, more: &[&str]) -> (Broker, u16) {
    let own = ca.issue_for("node", &["*.example.org"], 1);
    let port = free_ports(1);
    let listeners = format!("OWN://127.0.0.1:{{port}},SSL://127.0.0.2:{port}");
    let files = ["--ssl-certificate", &own.certificate, "--ssl-key", &own.key];
    (Broker::small(shards, &[&["--listeners", &listeners, NAMES], &files[..], more].concat()), port)
}

fn hello_to(ca: &Ca, name: &str) -> Vec<u8> {
    let mut hello = Vec::new();
    ca.client(None).begin(name).unwrap().step(&[], &mut hello).unwrap();
    hello
}

/// Connects, and sends these bytes in pieces.
fn send(port: u16, bytes: &[u8], piece: usize) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.2", port)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    bytes.chunks(piece).for_each(|piece| socket.write_all(piece).unwrap());
    socket
}

fn first_byte(mut socket: TcpStream) -> u8 {
    let mut byte = [0];
    socket.read_exact(&mut byte).unwrap();
    byte[0]
}

#[test]
fn a_connection_goes_to_the_shard_that_its_handshake_names() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let (broker, port) = start(&ca, 3, &[&[PLAIN][..], &METRICS].concat());
    let opened = || {
        let scrape = Scrape::of(&broker);
        ["0", "1", "2"].map(|it| scrape.sum("hutong_connections_opened_total", &[("shard", it)]))
    };
    let hello = |name| hello_to(&ca, name);
    let connect = |bytes: &[u8], piece| send(port, bytes, piece);
    let _half = connect(&hello("s1.example.org")[..100], 100);
    for (name, piece) in [("s2.example.org", 1), ("S2.Example.org", 9000), ("s0.example.org", 7)] {
        (0..5).for_each(|_| assert_eq!(first_byte(connect(&hello(name), piece)), 0x16));
    }
    assert_eq!(opened(), [5.0, 0.0, 10.0]);
    for name in ["bootstrap.example.org", "s3.example.org", "127.0.0.2", "127.0.0.2"] {
        assert_eq!(first_byte(connect(&hello(name), 9000)), 0x16, "any shard takes it");
    }
    assert_eq!(first_byte(connect(b"\0\0\0\x0a\0\x12\0\0\0\0\0\0\xff\xff", 99)), 0x15, "an alert");
    wait_until("plain text is logged", PATIENCE, || broker.said().contains("it speaks plain text"));
    assert_eq!(broker.said().matches("sends no server name").count(), 1);
}

#[test]
fn connections_to_a_shard_that_hangs_do_not_pile_up() {
    raise_open_files();
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let (broker, port) = start(&ca, 2, &[PLAIN]);
    let listed =
        |folder| fs::read_dir(format!("/proc/{}/{folder}", broker.pid())).unwrap().flatten();
    let is_second = |it: &fs::DirEntry| {
        fs::read_to_string(it.path().join("comm")).is_ok_and(|name| name == "shard-1\n")
    };
    let thread = listed("task").find(is_second).unwrap().file_name();
    let thread: libc::pid_t = thread.to_str().unwrap().parse().unwrap();
    // SAFETY: these requests take no pointers. Only a tracer can stop a single thread.
    let trace = |request| Errno::result(unsafe { libc::ptrace(request, thread, 0usize, 0usize) });
    let stopped = trace(libc::PTRACE_SEIZE).and_then(|_| trace(libc::PTRACE_INTERRUPT));
    if or_skip("a shard that hangs", stopped.map_err(|why| format!("no ptrace: {why}"))).is_none() {
        return;
    }
    let [to_first, to_second] = ["s0.example.org", "s1.example.org"].map(|it| hello_to(&ca, it));
    let _crowd = Vec::from_iter((0..5000).map(|_| send(port, &to_second, 9000)));
    assert_eq!(first_byte(send(port, &to_first, 9000)), 0x16);
    let open = listed("fd").count();
    trace(libc::PTRACE_DETACH).unwrap();
    assert!(open < UNAUTHENTICATED_MAX + 300, "{open} files are open");
    wait_until("the shard takes clients again", PATIENCE, || {
        send(port, &to_second, 9000).read(&mut [0]).is_ok_and(|read| read == 1)
    });
}

#[test]
fn one_port_needs_tls_and_another_listener() {
    let dir = Scratch::new();
    let own = Ca::new(&dir.path, "ca").issue("node");
    let files = ["--ssl-certificate", &own.certificate, "--ssl-key", &own.key];
    let with = |listeners: &str, more: &[&str], words| {
        assert_no_start(&[&["--listeners", listeners], more].concat(), words);
    };
    let both = "PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.2:0";
    with(
        "SSL://127.0.0.1:{port}",
        &[&[NAMES], &files[..]].concat(),
        "nodes need a port for each shard",
    );
    with(
        both,
        &[NAMES, "--listener-security-protocol-map=SSL:PLAINTEXT"],
        "only TLS tells which shard",
    );
}

#[test]
#[ignore = "a measurement"]
fn measure_one_port_beside_a_port_for_each_shard() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let (broker, port) = start(&ca, 4, &["--listener-security-protocol-map=OWN:SSL"]);
    let tls = ca.client(None);
    let request = ApiVersionsRequest::default();
    let seconds = |is_shared: bool, (connections, requests): (u16, u32)| {
        let began = Instant::now();
        for shard in (0..4).cycle().take(connections.into()) {
            let to =
                if is_shared { ("127.0.0.2", port) } else { ("127.0.0.1", broker.port() + shard) };
            let socket = TcpStream::connect(to).unwrap();
            let name = format!("s{shard}.example.org");
            socket.set_nodelay(true).unwrap();
            let mut client = RawClient::over(ClientStream::secure(socket, &name, &tls).unwrap());
            (0..requests).for_each(|_| assert_eq!(client.call(0, &request).error_code, 0));
        }
        began.elapsed().as_secs_f64()
    };
    for (what, load) in [("handshakes", (200, 1)), ("requests", (4, 1000))] {
        let mut ratios = [(); 21].map(|()| seconds(false, load) / seconds(true, load));
        ratios.sort_by(f64::total_cmp);
        let [_, _, low, .., high, _, _] = ratios;
        println!("{what} a second, one port to many: {:.2} ({low:.2} to {high:.2})", ratios[10]);
    }
}
