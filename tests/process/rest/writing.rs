//! Tests the three forms in which records are written.

use std::io::{Read, Write};
use std::net::TcpStream;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::caller::reply_to;
use super::start;
use crate::console::consume;
use hutong_protocol::kafka::partitioner::partition_of_key;
use hutong_protocol::kafka::record_batch::batches;

const JSON_2: &str = "Content-Type: application/vnd.kafka.json.v2+json; charset=utf-8";
const BINARY_2: &str = "Content-Type: application/vnd.kafka.binary.v2+json";

#[test]
fn each_form_writes_what_a_kafka_client_reads_at_the_told_offset() {
    let (broker, caller, mut client) = start(2, "");
    client.create_topic("t", 5, &[]);
    let with_all = caller.with("Hutong-Key: a+b%FF").with("Hutong-Headers: to=a%40b+c&none&to=");
    let lines = "{\"key\":\"ann\",\"value\":{\"n\": 1.50}}\n{\"value\":\"x\",\"partition\":4}\n\
                 {\"key\":\"ann\",\"value\":null,\"headers\":{\"h\":\"1\"}}";
    let in_json =
        r#"{"records":[{"key":"ann","value":[1.50, "a b"]},{"value":null,"partition":1}]}"#;
    let told = [
        with_all.with("Hutong-Timestamp: 1700000000000").post("t/records", b"\0\xff\r\n"),
        caller.post("t/records?key=ann&tombstone=true", ""),
        caller.post("t/records?partition=3", ""),
        caller.post("t/batch", lines),
        caller.with(JSON_2).post("t", in_json),
        caller.with(BINARY_2).post("t/partitions/2", r#"{"records":[{"key":"","value":"/w=="}]}"#),
    ];
    let places = told.map(|reply| {
        let body = reply.ok();
        body["offsets"].as_array().cloned().unwrap_or(vec![body])
    });
    let of = |key: &[u8]| partition_of_key(key, 5);
    let headers = json!([
        { "key": "to", "value": "a@b c" }, { "key": "none", "value": null },
        { "key": "to", "value": "" }
    ]);
    let wanted = [
        json!({ "partition": of(b"a+b\xff"), "key_base64": "YSti/w==", "value_base64": "AP8NCg==",
            "headers": headers, "timestamp": 1_700_000_000_000_i64 }),
        json!({ "partition": of(b"ann"), "key": "ann", "value": null }),
        json!({ "partition": 3, "key": null, "value": "", "headers": [] }),
        json!({ "partition": of(b"ann"), "key": "ann", "value": "{\"n\":1.50}" }),
        json!({ "partition": 4, "key": null, "value": "x" }),
        json!({ "key": "ann", "value": null, "headers": [{ "key": "h", "value": "1" }] }),
        json!({ "partition": of(b"\"ann\""), "key": "\"ann\"", "value": "[1.50,\"a b\"]" }),
        json!({ "partition": 1, "key": null, "value": null }),
        json!({ "partition": 2, "key": "", "value_base64": "/w==" }),
    ];
    let printed = consume(&broker.address(), "t --json");
    let stored =
        Vec::from_iter(printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    assert_eq!((stored.len(), places.concat().len()), (wanted.len(), wanted.len()));
    for (place, wanted) in places.concat().iter().zip(wanted) {
        let is_there = |record: &&Value| {
            ["partition", "offset"].iter().all(|name| record[name] == place[name])
        };
        let record = stored.iter().find(is_there).unwrap();
        for (name, value) in wanted.as_object().unwrap() {
            assert_eq!(record.get(name), Some(value), "{name} of {record}");
        }
    }
    let (read, _) = caller.read_all("t", "");
    assert!(read.len() == stored.len() && read.iter().all(|record| stored.contains(record)));
}

#[test]
fn bad_input_gets_its_cause_and_nothing_is_written() {
    let (_broker, caller, mut client) = start(1, "--no-auto-create-topics");
    let settings = [
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "1000"),
        ("message.timestamp.after.max.ms", "1000000"),
    ];
    client.create_topic("t", 4, &settings);
    client.create_topic("jobs", 4, &[("hutong.priorities", "2")]);
    let good = String::from_iter((0..8).map(|key| format!("{{\"key\":{key},\"value\":1}}\n")));
    let large = format!("{{\"key\":1,\"value\":\"{}\"}}", "x".repeat(1000));
    for (last, status, words) in [
        ("{\"key\":1,", 400, "line 9: the object never ends"),
        ("{\"key\":1,\"valeu\":1}", 400, "a batch has objects"),
        ("{\"key\":1}", 400, "it has no value"),
        ("{\"value\":1}", 422, "record 9: the topic is compacted"),
        ("{\"key\":1,\"value\":1,\"timestamp\":99999999999999}", 422, "ahead of"),
        ("{\"key\":1,\"value\":1,\"partition\":4}", 404, "no partition 4"),
        (&large, 413, "max.message.bytes"),
        (&"{\"key\":1,\"value\":1}".repeat(10_000), 413, "more than 10000 records"),
    ] {
        caller.post("t/batch", good.clone() + last).expect(status, words);
    }
    let urgent = "{\"value\":1,\"headers\":{\"hutong.priority\":\"high\"}}";
    caller
        .post("jobs/batch", good.clone() + urgent)
        .expect(422, "9: the record has a wrong header");
    for (header, path, body, status, words) in [
        ("A: b", "t/batch", "", 400, "no records"),
        ("Content-Encoding: gzip", "t/batch", "x", 415, "uncompressed"),
        ("Content-Encoding: gzip", "t/records?key=a", "x", 415, "uncompressed"),
        ("Hutong-Kye: a", "t/records?key=a", "x", 400, "no header hutong-kye"),
        ("Hutong-Key: a", "t/batch", r#"{"key":1,"value":1}"#, 400, "only counts at"),
        ("A: b", "t/records?kye=a", "x", 400, "no parameter 'kye'"),
        ("Hutong-Key: a", "t/records?key=b", "x", 400, "given twice"),
        ("Hutong-Tombstone: true", "t/records?key=b", "x", 400, "empty body"),
        ("Hutong-Partition: -1", "t/records?key=b", "x", 400, "partition can't be read"),
        ("Hutong-Timestamp: soon", "t/records?key=b", "x", 400, "milliseconds"),
        ("A: b", "absent/records", "x", 404, "hutong topic create absent"),
        ("A: b", "a%20b/records", "x", 400, "a topic's name"),
        ("Content-Type: application/vnd.kafka.avro.v2+json", "t", "{}", 415, "content types"),
        (JSON_2, "t", "[]", 400, "records"),
        (JSON_2, "t", r#"{"records":[{"key":1,"value":1},{"vlaue":1}]}"#, 422, "record 2"),
        (BINARY_2, "t", r#"{"records":[{"key":"AA==","value":"?"}]}"#, 422, "base64"),
    ] {
        caller.with(header).post(path, body).expect(status, words);
    }
    assert!(["t", "jobs"].iter().all(|topic| caller.read_all(topic, "").0.is_empty()));
    assert_eq!(caller.send("GET /topics", b"").ok(), json!(["jobs", "t"]));
    // A partition's records that are too many for one batch go into several, in their order.
    let many = (0..100).map(|number| format!("{{\"key\":1,\"value\":\"{number:050}\"}}"));
    let offsets = caller.post("t/batch", String::from_iter(many)).ok()["offsets"].take();
    assert!((0..100).all(|number| offsets[number]["offset"] == number));
}

#[test]
fn json_may_have_a_byte_order_mark_and_be_in_utf_16() {
    let (_broker, caller, mut client) = start(1, "");
    client.create_topic("t", 1, &[]);
    let marked = |json: &str| format!("\u{feff}{json}\r\n");
    let line = marked(r#"{"value":"Zoë"}"#);
    caller.post("t/batch", Vec::from_iter(line.encode_utf16().flat_map(u16::to_le_bytes))).ok();
    caller.with(JSON_2).post("t", marked(r#"{"records":[{"value":7}]}"#)).ok();
    let (records, _) = caller.read_all("t", "");
    assert_eq!(Vec::from_iter(records.iter().map(|record| &record["value"])), ["Zoë", "7"]);
}

#[test]
fn concurrent_requests_share_batches_and_each_gets_its_own_offset() {
    const LINE: &str = "POST /topics/new/records";
    let (broker, caller, mut client) = start(1, "");
    assert_eq!(caller.post("new/records", "first").ok(), json!({ "partition": 0, "offset": 0 }));
    broker.signal(Signal::SIGSTOP);
    let send = |number: usize| {
        let mut stream = TcpStream::connect(&caller.address).unwrap();
        let request = caller.with("Connection: close").request(LINE, number.to_string().as_bytes());
        stream.write_all(&request).map(|()| stream).unwrap()
    };
    let streams = Vec::from_iter((0..50).map(send));
    broker.signal(Signal::SIGCONT);
    let offsets = Vec::from_iter(streams.into_iter().map(|mut stream| {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        reply_to(LINE, &answer).ok()["offset"].as_u64().unwrap() as usize
    }));
    let (records, _) = caller.read_all("new", "");
    assert_eq!(records.len(), 51);
    assert!(
        offsets.iter().enumerate().all(|(sent, at)| records[*at]["value"] == *sent.to_string())
    );
    assert!(batches(&client.fetch("new", 0, 1).3).count() < 25);
}
