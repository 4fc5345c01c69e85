//! Tests topics whose records are checked against schemas, with real producers and over HTTP.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::caller::Caller;
use super::with_registry;
use crate::broker::Broker;
use crate::nodes::Nodes;
use crate::program::ask;
use crate::raw::{PRODUCE, batch_of, frame_of, now_ms, produce};
use crate::records::{IDEMPOTENT, Ledger, producer, read_partition, send};
use crate::rest;
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{LONG_PATIENCE, PATIENCE, wait_for, wait_until};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{
    BatchProducer, CODEC_NONE, CODEC_ZSTD, NewHeader, NewRecord, build_full_batch,
};

const CONTENT: (&str, &str) = ("hutong.schema.value", "content");
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"id","type":"long"},{"name":"paid","type":"boolean"}]}"#;
/// An order with the id 1 that is paid, and one whose `paid` is no boolean.
const GOOD: &[u8] = &[2, 1];
const BAD: &[u8] = &[2, 7];

fn framed(id: u32, content: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), content].concat()
}

fn batch(values: &[Option<&[u8]>], headers: &[NewHeader], codec: u8) -> Vec<u8> {
    let record = |value| (NewRecord { value, ..NewRecord::default() }, headers);
    build_full_batch(values.iter().copied().map(record), now_ms(), BatchProducer::NONE, codec)
        .unwrap()
}

/// Sends a batch. Returns its offset, or the index of the record that is blamed, with the reason.
fn offer(node: &Broker, topic: &str, batch: Vec<u8>) -> Result<i64, (i32, String)> {
    let answer = node.client().call(PRODUCE, &produce(topic, 0, -1, batch));
    let told = &answer.responses[0].partition_responses[0];
    let Some(blamed) = told.record_errors.first() else {
        assert_eq!(told.error_code, 0, "{told:?}");
        return Ok(told.base_offset);
    };
    assert_eq!(ErrorCode(told.error_code), ErrorCode::INVALID_RECORD);
    Err((blamed.batch_index, blamed.batch_index_error_message.as_ref().unwrap().to_string()))
}

#[track_caller]
fn assert_refused(outcome: Result<i64, (i32, String)>, index: i32, words: &str) {
    assert!(
        matches!(&outcome, Err((at, why)) if *at == index && why.contains(words)),
        "{outcome:?}"
    );
}

fn schema_threads(node: &Broker) -> usize {
    let tasks = fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap().flatten();
    let names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| name.starts_with("schema")).count()
}

#[test]
fn a_bad_record_is_named_with_its_field_and_nothing_of_its_batch_is_written() {
    let node = Broker::small(1, &with_registry(&METRICS.join(" ")));
    node.with_topic("orders", 1, &[CONTENT]);
    let id = Caller::at(&node).register("orders-value", ORDER);
    let other = Caller::at(&node).register("other-value", r#""string""#);
    let good = framed(id, GOOD);
    let bad = framed(id, BAD);
    let one = |value: &[u8]| offer(&node, "orders", batch_of(value));
    for (codec, offset) in [(CODEC_NONE, 0), (CODEC_ZSTD, 2)] {
        let mixed = batch(&[Some(&good), None, Some(&bad)], &[], codec);
        let words = format!("record 2 doesn't fit schema {id} of subject orders-value: field paid");
        assert_refused(offer(&node, "orders", mixed), 2, &words);
        assert_eq!(offer(&node, "orders", batch(&[Some(&good), None], &[], codec)), Ok(offset));
    }
    assert_refused(one(br#"{"id":1}"#), 0, "names no schema");
    assert_refused(one(&framed(99, GOOD)), 0, "schema 99, which this cluster's registry doesn't");
    assert_refused(one(&framed(other, &[0])), 0, "no version of the topic's subject");

    let guid = Caller::at(&node).get("/subjects/orders-value/versions/1").ok()["guid"].clone();
    let guid = guid.as_str().unwrap().replace('-', "");
    let named = [&[1][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes()].concat();
    let headers = [(b"__value_schema_id".to_vec(), Some(named))];
    assert_refused(offer(&node, "orders", batch(&[Some(BAD)], &headers, CODEC_NONE)), 0, "paid");
    assert_eq!(offer(&node, "orders", batch(&[Some(GOOD)], &headers, CODEC_NONE)), Ok(4));

    ask(&node.address(), "topic alter orders --config hutong.schema.value=id").ok();
    assert_eq!(one(&bad), Ok(5));
    Caller::at(&node).delete("/subjects/orders-value").ok();
    assert_refused(one(&good), 0, "was deleted");
    let count = |result| Scrape::of(&node).sum("hutong_schema_checks_total", &[("result", result)]);
    assert_eq!([count("passed"), count("refused")], [4.0, 7.0]);
}

#[test]
fn a_node_starts_no_thread_before_a_batch_is_checked_and_then_knows_all_schemas() {
    let mut node = Broker::small(2, &with_registry(""));
    let id = Caller::at(&node).register("orders-value", ORDER);
    node.stop_cleanly();
    node.restart_with_flags(&[]);
    node.with_topic("orders", 1, &[CONTENT]);
    assert_eq!(schema_threads(&node), 0);
    let ledger = Ledger::default();
    let client = producer(&node.address(), &IDEMPOTENT, &ledger);
    send(&client, "orders", 0, str::from_utf8(&framed(id, GOOD)).unwrap());
    wait_until("it is acknowledged", PATIENCE, || ledger.count() == 1);
    assert_eq!(schema_threads(&node), 3);
}

#[test]
fn a_producer_without_acks_may_hang_up_at_once() {
    let node = Broker::small(1, &with_registry(""));
    let mut client = node.with_topic("orders", 1, &[CONTENT]);
    let good = batch_of(&framed(Caller::at(&node).register("orders-value", ORDER), GOOD));
    let frame = frame_of(PRODUCE, 1, &produce("orders", 0, 0, good));
    client.send(&frame.repeat(200));
    drop(client);
    wait_until("all are written", PATIENCE, || node.client().offset("orders", 0, -1) == 200);
}

#[test]
fn records_keep_their_order_while_each_schema_is_new_to_their_leader() {
    let nodes = Nodes::start(3, &with_registry(""));
    let settings = "--partitions 3 --config hutong.schema.value=content";
    ask(&nodes.bootstrap(), &format!("topic create words {settings}")).ok();
    let ledger = Ledger::default();
    let mut sent = Vec::new();
    let client = producer(&nodes.bootstrap(), &IDEMPOTENT, &ledger);
    for round in 0..12 {
        let schema = json!({ "type": "string", "round": round }).to_string();
        let id = Caller::at(&nodes.all[round % 3]).register("words-value", &schema);
        for number in 0..20 {
            let text = format!("\x04{number:02}");
            sent.push(String::from_utf8(framed(id, text.as_bytes())).unwrap());
            (0..3).for_each(|partition| send(&client, "words", partition, sent.last().unwrap()));
        }
    }
    wait_until("all are acknowledged", LONG_PATIENCE, || {
        ledger.assert_no_failure();
        ledger.count() == 3 * sent.len()
    });
    for partition in 0..3 {
        let found = read_partition(&nodes.bootstrap(), "words", partition);
        assert_eq!(Vec::from_iter(found.into_iter().map(|(_, value)| value)), sent);
    }
}

#[test]
#[ignore = "it waits until a node gives up its attempt to read"]
fn without_the_registry_known_ids_pass_and_unknown_ones_must_be_sent_again() {
    let mut nodes = Nodes::start(3, &with_registry(""));
    let lone = |name: &str, settings: &str| {
        let line = format!("topic create {name} --replication-factor 1 {settings}");
        ask(&nodes.bootstrap(), &line).ok();
        let leads = |node: &Broker| node.client().fetch(name, 0, 0).0 == 0;
        wait_for("a leader", PATIENCE, || nodes.all.iter().position(leads))
    };
    let holder = lone("_schemas", "-c cleanup.policy=compact -c hutong.registry=true");
    let settings = "-c hutong.schema.value=id -c hutong.schema.value.subject=shared";
    let mut topics =
        (0..3).map(|number| format!("t{number}")).map(|name| (lone(&name, settings), name));
    let (leader, topic) = topics.find(|(leader, _)| *leader != holder).unwrap();
    let id = Caller::at(&nodes.all[leader]).register("shared", ORDER);
    nodes.all[holder].kill();
    let mut client = nodes.all[leader].client();
    assert_eq!(client.produce(&topic, 0, batch_of(&framed(id, GOOD))), (0, 0));
    let (code, _) = client.produce(&topic, 0, batch_of(&framed(id + 1, GOOD)));
    assert_eq!(ErrorCode(code), ErrorCode::NOT_ENOUGH_REPLICAS);
}

#[test]
fn a_request_over_http_gets_its_bad_field_and_writes_nothing() {
    let node = Broker::small(1, &with_registry("--http 127.0.0.1:0"));
    node.with_topic("orders", 2, &[CONTENT]);
    let id = Caller::at(&node).register("orders-value", ORDER);
    let caller = rest::caller::Caller::at(&node);
    let words = format!("the value doesn't fit schema {id} of subject orders-value: field paid");
    caller.post("orders/records", framed(id, BAD)).expect(422, &words);
    let caller = caller.with("Content-Type: application/vnd.kafka.binary.v2+json");
    let text = |content| STANDARD.encode(framed(id, content));
    let record = |partition, content| json!({ "partition": partition, "value": text(content) });
    let body = |second| json!({ "records": [record(0, GOOD), record(1, second)] }).to_string();
    caller.post("orders", body(BAD)).expect(422, &format!("record 2: {words}"));
    let written = caller.post("orders", body(GOOD)).ok();
    assert_eq!([0, 1].map(|at| written["offsets"][at]["offset"].as_i64()), [Some(0); 2]);
}
