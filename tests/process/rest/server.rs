//! Tests the port's connections, limits and options, and that the OpenAPI file has its routes.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use super::caller::{Caller, OPENAPI, reply_to, resolved, values};
use super::start;
use crate::broker::Broker;
use crate::network::Network;
use crate::scrape::{exchange, get, metrics_address};
use crate::waiting::PATIENCE;
use hutong_http::records::limits::{REST_BODY_BYTES_MAX, REST_READ_BYTES_MAX, REST_RECORDS_MAX};

const POST: &str = "POST /topics/t/records";

#[test]
fn the_openapi_file_has_the_routes_and_parameters_of_the_port() {
    let (_broker, caller, _) = start(1, "");
    assert_eq!(caller.send("GET /openapi.json", b"").ok(), *OPENAPI);
    // A refusal lists what there is.
    let listed = |line: &str, before: &str| {
        let said = caller.send(line, b"").body["message"].as_str().unwrap().to_owned();
        let names = said.split_once(before).unwrap().1.split(", ").filter(|name| *name != "none");
        BTreeSet::from_iter(names.map(String::from))
    };
    let mut routes = BTreeSet::new();
    for (path, methods) in OPENAPI["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let all = operation["parameters"].as_array().into_iter().flatten().map(resolved);
            let names = all
                .filter(|parameter| parameter["in"] == "query")
                .map(|parameter| parameter["name"].as_str().unwrap());
            let line = route.replace(['{', '}'], "") + "?unknown";
            assert_eq!(listed(&line, "takes "), names.map(String::from).collect(), "{route}");
            routes.insert(route);
        }
    }
    assert_eq!(listed("GET /", "has "), routes);
    let read = &OPENAPI["paths"]["/topics/{topic}/records"]["get"]["parameters"];
    assert_eq!(read[5]["schema"]["maximum"], REST_RECORDS_MAX);
    assert_eq!(read[6]["schema"]["maximum"], REST_READ_BYTES_MAX);
    assert_eq!(caller.send("GET /brokers", b"").ok()["brokers"][0], 0);
    assert_eq!(caller.send("PUT /topics", b"").header("Allow"), Some("GET, HEAD"));
    caller.send("POST /consumers/g", b"").expect(404, "read with a cursor");
}

#[test]
fn a_connection_takes_many_requests_and_head_and_chunks() {
    let (broker, caller, mut client) = start(1, "--metrics 127.0.0.1:0");
    client.create_topic("t", 1, &[]);
    let chunked = format!("{POST} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n");
    let requests = format!("{chunked}1\r\nc\r\n0\r\n\r\nHEAD /topics HTTP/1.1\r\n\r\n{chunked}");
    let answers = exchange(&caller.address, requests.as_bytes());
    let statuses = Vec::from_iter(answers.split("HTTP/1.1 ").skip(1).map(|answer| &answer[..3]));
    assert_eq!(statuses, ["200", "200", "400"], "{answers}");
    assert!(answers.contains("Content-Length: 6\r\n") && !answers.contains("[\"t\"]"), "{answers}");
    let cut_off = format!("{POST} HTTP/1.1\r\nContent-Length: 9\r\n\r\nshort");
    reply_to(POST, &exchange(&caller.address, cut_off.as_bytes())).expect(400, "cut off");
    assert_eq!(values(&caller.read_all("t", "").0), ["abc"]);
    let probes = exchange(&metrics_address(&broker), &b"HEAD /healthz HTTP/1.1\r\n\r\n".repeat(2));
    assert!(probes.matches("200 OK").count() == 2 && probes.ends_with("\r\n\r\n"), "{probes}");
}

#[test]
fn a_large_body_is_refused_while_it_arrives_and_holds_nobody_up() {
    let (broker, caller, _) = start(1, "--metrics 127.0.0.1:0");
    let begin = |header: &str, bytes: usize| {
        let mut stream = TcpStream::connect(&caller.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let head = format!("{POST} HTTP/1.1\r\n{header}\r\n");
        let _ = stream.write_all(&[head.as_bytes(), &vec![b'x'; bytes]].concat());
        stream
    };
    let too_many = REST_BODY_BYTES_MAX + 1;
    for mut stream in [
        begin(&format!("Expect: 100-continue\r\nContent-Length: {too_many}\r\n"), 0),
        begin("Transfer-Encoding: chunked\r\n\r\nFFFFFFFF", too_many),
    ] {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        reply_to(POST, &answer).expect(413, "more than 16777216 bytes");
    }
    // These bodies never end, and use up the memory for large ones.
    let nearly_whole = |_| begin(&format!("Content-Length: {}\r\n", too_many - 1), too_many - 2);
    let _stalled = Vec::from_iter((0..6).map(nearly_whole));
    let _silent = Vec::from_iter((0..100).map(|_| TcpStream::connect(&caller.address).unwrap()));
    assert_eq!(caller.post("t/records", "small").ok()["offset"], 0);
    assert_eq!(get(&metrics_address(&broker), "/healthz"), "ok\n");
}

#[test]
fn dev_opens_the_port_without_a_thread_and_only_warns_if_it_is_taken() {
    // The usual port is only this test's in a network namespace, into which the thread moves.
    std::thread::spawn(|| {
        let Some(_network) = Network::new(1) else { return };
        let flags = ["--dev", "--page", "127.0.0.1:0"];
        let first = Broker::start(1, &flags);
        let second = Broker::start(1, &flags);
        assert!(second.said().contains("no records over HTTP at 127.0.0.1:8082"));
        let http_threads = |broker: &Broker| {
            let all = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
            let names = all.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
            names
                .filter(|name| {
                    ["http", "page", "tokio"].iter().any(|prefix| name.starts_with(prefix))
                })
                .count()
        };
        assert!(http_threads(&first) <= 1);
        assert_eq!(Caller::at(&first).address, "127.0.0.1:8082");
        Caller::at(&first).with("Host: localhost:8082").post("orders/records", "paid").ok();
    })
    .join()
    .unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut broker = Broker::member(0, &[crate::broker::free_ports(1)]).with_flags(&[
        "--dev",
        "--http",
        &taken.local_addr().unwrap().to_string(),
    ]);
    assert!(broker.try_start().unwrap_err().contains("Choose another address with --http"));
}
