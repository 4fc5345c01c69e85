//! Tests the web UI at its HTTP boundary. `tests/browser` tests what a browser makes of it.

mod access;
pub mod browser;
mod changes;
mod clients;
mod external_registry;
mod jobs;
pub mod lag;
mod schemas;

use std::io::Write;
use std::net::{TcpListener, TcpStream};

use bytes::Bytes;
use kafka_protocol::messages::SyncGroupRequest;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use serde_json::json;

use crate::broker::{Broker, free_ports};
use crate::raw::{RawClient, join, now_ms, one_record};
use crate::scrape::exchange;
use crate::waiting::{PATIENCE, wait_until};
use browser::{Browser, column, hutong};
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

const PAGE: [&str; 2] = ["--page", "127.0.0.1:0"];

fn start(flags: &[&str]) -> (Broker, Browser, RawClient) {
    let broker = Broker::start(1, &[&PAGE, flags].concat());
    let browser = Browser::at(&broker);
    let client = broker.client();
    (broker, browser, client)
}

#[test]
fn records_are_found_though_the_advertised_address_leads_nowhere() {
    let nowhere = format!("127.0.0.1:{}", free_ports(1));
    let (_broker, browser, mut client) = start(&["--advertise", &nowhere]);
    client.create_topic("t", 2, &[("max.message.bytes", "16000000")]);
    let began = now_ms();
    for number in 0..10 {
        let key = [0xff, number % 3, b'.'];
        let batch =
            build_batch(&[(Some(&key), b"v")], began + i64::from(number), BatchProducer::NONE);
        assert_eq!(client.produce("t", 0, batch).0, 0);
    }
    assert_eq!(client.produce("t", 1, one_record(10_000_000)).0, 0);

    wait_until("the cache is shown", PATIENCE, || {
        let cache = &browser.get("nodes?disks=true")["ownCache"];
        cache["seconds"].is_u64() && cache["readers"][0]["topic"] == "(others)"
    });
    let topic = &browser.get("topics")["rows"][0];
    assert_eq!(topic["records"], 11);
    assert!(topic["bytes"].as_u64() > Some(10_000_000), "{topic}");
    assert_eq!(browser.get("topics?filter=other")["rows"], json!([]));
    assert_eq!(column(&browser.get("partitions?topic=t")["rows"], "latest"), json!([10, 1]));
    let since = browser.get(&format!("ranges?topic=t&partition=0&time={}", began + 4));
    assert_eq!(since["ranges"], json!([[0, 4, 10]]));
    for (query, offsets, next) in [
        ("[[0,3,10]]", json!([3, 4]), 5),
        ("[[0,0,10]]&key=ff01", json!([1, 4]), 5),
        ("[[0,0,9]]&key=002e&keep=last", json!([3, 6]), 9),
        ("[[0,0,10]]&key=ff2e", json!([]), 10),
        ("[[0,0,10]]&value=76&key=ff02", json!([2, 5]), 6),
        ("[[0,0,10]]&value=77", json!([]), 10),
        ("[[0,0,10]]&header=3d", json!([]), 10),
        (&format!("[[0,0,10]]&time={}&until={}", began + 4, began + 5), json!([4]), 10),
        ("[[0,50,60]]", json!([]), 60),
    ] {
        let part = &browser.get(&format!("records?topic=t&limit=2&ranges={query}"))[0];
        assert_eq!((column(&part["records"], "offset"), &part["next"]), (offsets, &json!(next)));
    }
    let listed = browser.get("records?topic=t&limit=1&ranges=[[1,0,1]]").to_string();
    assert!(listed.contains("10000000") && listed.len() < 1000, "{listed}");
    let opened = browser.get("record?topic=t&partition=1&offset=0");
    assert!(opened["value"]["size"] == 10_000_000 && opened.to_string().len() < 100_000);

    for (path, status) in [
        ("partitions?topic=new", 404),
        ("partitions?topic=%3Cb%3E%ff%00", 404),
        ("record?topic=t&partition=-1&offset=0", 404),
        ("record?topic=t&partition=0&offset=9223372036854775807", 404),
        ("record?topic=t&partition=0&offset=-9223372036854775808", 404),
        ("record?topic=t&partition=0&offset=x", 400),
        ("records?topic=t&ranges=[[0,0,1]]&limit=0", 400),
        ("records?topic=t&ranges=[[0,0,1]]&limit=100000", 400),
        ("records?topic=t&ranges=[[0,0,1]]&limit=1&key=f", 400),
    ] {
        assert_eq!(browser.status(path), status, "{path}");
    }
    assert_eq!(column(&browser.get("topics")["rows"], "name"), json!(["t"]), "looking makes none");
}

#[test]
fn a_text_is_found_however_json_escapes_it() {
    let (broker, browser, _) = start(&[]);
    let values = [
        "Müller/😀",
        r#"{"name":"M\u00fcller/\ud83d\ude00"}"#,
        r#"["M\u00FCller\/😀"]"#,
        r#"{"json":"{\"name\":\"M\\u00fcller/😀\"}"}"#,
        r"M\u00f6ller/😀 \ud83d \u00 \",
    ];
    crate::console::produce(&broker.address(), "t -p 0", values.join("\n"));
    for (text, offsets) in [("Müller/😀", json!([0, 1, 2, 3])), (r"\u00f6", json!([4]))] {
        let hex = String::from_iter(text.bytes().map(|byte| format!("{byte:02x}")));
        let found = browser.get(&format!("records?topic=t&limit=9&ranges=[[0,0,5]]&value={hex}"));
        assert_eq!(column(&found[0]["records"], "offset"), offsets, "{text}");
    }
}

#[test]
fn groups_have_their_lag_and_an_assignment_that_lies_does_no_harm() {
    let (broker, browser, mut client) = start(&[]);
    client.create_topic("t", 1, &[]);
    (0..5).for_each(|_| assert_eq!(client.produce("t", 0, one_record(1)).0, 0));
    hutong(&broker, "consume t --group g --count 2");
    assert_eq!(column(&browser.get("groups")["rows"], "lag"), json!([3]));

    let join = join("g", 120_000, 120_000);
    let joined = client.call(3, &join);
    let billions_of_topics = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from_static(b"\0\0\x7f\xff\xff\xff"));
    let sync = SyncGroupRequest::default()
        .with_group_id(join.group_id)
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
        .with_assignments(vec![billions_of_topics]);
    assert_eq!(client.call(2, &sync).error_code, 0);
    let group = browser.get("group?group=g");
    assert_eq!(column(&group["members"]["rows"], "partitions"), json!([0]));
    assert_eq!(column(&group["rows"], "committed"), json!([2]));
}

#[test]
fn foreign_sites_are_refused_and_slow_browsers_hold_nobody_up() {
    let (broker, browser, _) = start(&["--page-hosts", "Kafka.example"]);
    let expect = |line: &str, host: &str, status: &str| {
        let request = format!("{line} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        let answer = exchange(&browser.address, request.as_bytes());
        assert_eq!(&answer[9..12], status, "{request}");
        assert!(answer.contains("Content-Security-Policy: default-src 'none'"));
    };
    for own in ["localhost:1", "LOCALHOST", "127.0.0.1:80", "[::1]", "[::1]:9", "kafka.example:443"]
    {
        expect("GET /", own, "200");
    }
    for foreign in ["", "a.example", "localhost.a.example", "192.0.2.1", "localhost\r\nHost: a"] {
        expect("GET /", foreign, "403");
        expect("GET /api/topics", &format!("{foreign}\r\nHutong-Session: none"), "403");
    }
    expect("GET /api/topics", "localhost", "403");
    expect("POST /api/session", "localhost", "403");
    expect("POST /api/change/create-topic", "localhost", "403");
    expect("OPTIONS /api/change/create-topic", "localhost", "405");
    expect("GET /snapshot.json", "localhost", "403");
    expect("DELETE /api/topics", "localhost", "405");
    expect("GET /../mod.rs", "localhost", "404");
    expect("GET /metrics", "localhost", "404");
    expect("POST /api/session", "localhost\r\nContent-Length: 9223372036854775807", "413");

    // A third of them never finish their requests, a third never read, and a third are gone.
    let request = b"GET /api/nodes HTTP/1.1\r\nHost: localhost\r\nHutong-Session: none\r\n\r\n";
    let before = broker.open_files();
    let visit = |number: usize| {
        let mut stream = TcpStream::connect(&browser.address).unwrap();
        let _ = stream.write_all(&request[..[20, request.len(), request.len()][number % 3]]);
        (number % 3 < 2).then_some(stream)
    };
    let _crowd: Vec<_> = (0..300).map(visit).collect();
    assert_eq!(column(&browser.get("nodes")["rows"], "up"), json!([true]));
    assert!(broker.open_files() < before + 64, "connections are bounded");
}

#[test]
fn a_port_that_is_taken_is_a_warning() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let broker = Broker::start(1, &["--page", &address]);
    assert!(broker.said().contains(&format!("no web UI at {address}")), "{}", broker.said());
}

#[test]
#[ignore = "it waits for half a minute"]
fn nothing_stays_open_when_the_browsers_have_left() {
    let (broker, browser, mut client) = start(&[]);
    client.create_topic("t", 1, &[]);
    let sockets = || {
        let all = std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap().flatten();
        let targets = all.filter_map(|entry| std::fs::read_link(entry.path()).ok());
        targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count()
    };
    let before = sockets();
    let _silent = TcpStream::connect(&browser.address).unwrap();
    browser.get("topics");
    assert!(sockets() > before);
    wait_until("the sockets are closed", PATIENCE, || sockets() <= before);
}
