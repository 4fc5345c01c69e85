//! Tests the routes and the options on one node. `hutong_schema::registry` tests the decisions.

use std::fs;
use std::net::TcpListener;

use serde_json::{Value, json};

use super::caller::{Caller, Reply};
use super::{record, with_registry};
use crate::broker::Broker;
use crate::console::run;
use crate::scrape::exchange;
use crate::tls::assert_no_start;
use crate::waiting::{PATIENCE, wait_until};
use hutong_http::registry::limits::REGISTRY_BODY_BYTES_MAX;

fn start() -> (Broker, Caller) {
    let broker = Broker::small(2, &with_registry(""));
    let caller = Caller::at(&broker);
    (broker, caller)
}

#[test]
fn schemas_are_registered_read_and_deleted_and_survive_a_kill() {
    let (mut broker, caller) = start();
    assert_eq!(caller.get("/subjects").ok(), json!([]));
    caller.get("/schemas/ids/1").expect(40403, "not found");
    caller.post("s", json!({ "schema": "{" })).expect(42201, "Invalid schema");
    assert!(!run(&broker.address(), "topic list").contains("_schemas"));

    let first = record("R", &["a", "b"]);
    let second = record("R", &["a"]);
    assert_eq!([&first, &second].map(|schema| caller.register("a%2Fb%20c", schema)), [1, 2]);
    assert_eq!(caller.register("other", &second), 2);
    let incompatible = json!({ "schema": record("R", &["a", "total"]) });
    caller.post("other", incompatible.clone()).expect(409, "total");
    let compare = |path: &str| {
        caller.send(&format!("POST /compatibility/subjects/{path}"), incompatible.clone())
    };
    assert_eq!(compare("other/versions/latest").ok(), json!({ "is_compatible": false }));
    assert!(
        compare("other/versions?verbose=True").ok()["messages"][0]
            .as_str()
            .unwrap()
            .contains("total")
    );
    assert_eq!(compare("new/versions/latest").ok()["is_compatible"], true);
    compare("other/versions/2").expect(40402, "Version 2");

    broker.kill_and_restart();
    let caller = Caller::at(&broker);
    let latest = caller.get("/subjects/a%2Fb%20c/versions/latest").ok();
    let guid = latest["guid"].as_str().unwrap();
    let expected = json!({
        "subject": "a/b c", "version": 2, "id": 2, "guid": guid, "schemaType": "AVRO",
        "schema": second,
    });
    assert_eq!(latest, expected);
    assert_eq!(caller.send("POST /subjects/a%2Fb%20c", json!({ "schema": second })).ok(), expected);
    assert_eq!(caller.get(&format!("/schemas/guids/{guid}")).ok()["schema"], second);
    assert_eq!(
        caller.get(&format!("/schemas/guids/{guid}/ids")).ok(),
        json!([{ "context": ".", "id": 2 }])
    );
    assert_eq!(
        caller.get("/schemas/ids/1/schema").ok(),
        serde_json::from_str::<Value>(&first).unwrap()
    );
    assert_eq!(caller.get("/schemas/ids/2/subjects").ok(), json!(["a/b c", "other"]));
    assert_eq!(
        caller.get("/schemas/ids/2/versions?offset=1").ok(),
        json!([{ "subject": "other", "version": 1 }])
    );
    assert_eq!(caller.get("/subjects?limit=1").ok(), json!(["a/b c"]));
    assert_eq!(caller.get("/subjects/?subjectPrefix=o&limit=-1").ok(), json!(["other"]));
    assert_eq!(caller.get("/schemas?latestOnly=true").ok()[0], expected);
    caller.get("/subjects/other/versions/0").expect(42202, "not a valid version");

    caller.delete("/subjects/other?permanent=true").expect(40405, "first");
    assert_eq!(caller.delete("/subjects/other").ok(), json!([1]));
    assert_eq!(caller.delete("/subjects/a%2Fb%20c/versions/latest").ok(), 2);
    assert_eq!(caller.get("/subjects?deletedOnly=true").ok(), json!(["other"]));
    assert_eq!(caller.get("/subjects/a%2Fb%20c/versions?deleted=true").ok(), json!([1, 2]));
    caller.get("/subjects/other/versions").expect(40401, "not found");
    assert_eq!(caller.text(2), second);
    caller.delete("/subjects/other?permanent=true").ok();
    caller.delete("/subjects/a%2Fb%20c/versions/2?permanent=true").ok();
    caller.get("/schemas/ids/2").expect(40403, "not found");
}

#[test]
fn settings_contexts_and_references_have_their_routes() {
    let (_broker, caller) = start();
    assert_eq!(caller.get("/config").ok(), json!({ "compatibilityLevel": "BACKWARD" }));
    let full = json!({ "compatibility": "FULL" });
    assert_eq!(caller.send("PUT /config", full.clone()).ok(), full);
    caller.get("/config/s").expect(40408, "of its own");
    assert_eq!(caller.get("/config/s?defaultToGlobal=true").ok()["compatibilityLevel"], "FULL");
    caller.send("PUT /config/s", json!({ "compatibility": "SOME" })).expect(42203, "BACKWARD");
    assert_eq!(caller.delete("/config").ok()["compatibilityLevel"], "FULL");
    caller.get("/mode/s").expect(40409, "of its own");
    caller.send("PUT /mode/s", json!({ "mode": "IMPORT" })).ok();
    let metadata = json!({ "properties": { "k": "v" } });
    let import = json!({ "schema": "\"int\"", "id": 7, "version": 3, "metadata": metadata });
    assert_eq!(caller.post("s", import).ok()["id"], 7);
    assert_eq!(caller.delete("/mode/s").ok(), json!({ "mode": "IMPORT" }));
    assert_eq!(caller.get("/subjects/s/metadata?key=k&value=v").ok()["version"], 3);
    caller.get("/subjects/s/metadata?key=k&value=w").expect(40403, "not found");

    let proto = |text: &str| {
        let text = format!("syntax = 'proto3'; {text}");
        json!({ "schemaType": "PROTOBUF", "schema": text })
    };
    caller.post(":.team:money", proto("message Money { int64 cents = 1; }")).ok();
    let mut order = proto("import 'money.proto'; message Order { Money total = 1; }");
    order["references"] = json!([{ "name": "money.proto", "subject": "money", "version": 1 }]);
    assert_eq!(
        caller.send("POST /contexts/team/subjects/order/versions", order.clone()).ok()["id"],
        2
    );
    assert_eq!(caller.get("/contexts").ok(), json!([".", ".team"]));
    assert_eq!(
        caller.get("/contexts/.team/subjects/money/versions/1/referencedby").ok(),
        json!([2])
    );
    caller.delete("/subjects/:.team:money").expect(42206, "referenced");
    // Python sends a descriptor where others send text, and both are the same schema.
    order["schema"] =
        caller.get("/schemas/ids/2?subject=order&format=serialized").ok()["schema"].take();
    assert!(!order["schema"].as_str().unwrap().contains("message"));
    assert_eq!(caller.post(":.team:order", order).ok()["version"], 1);

    assert_eq!(caller.get("/associations/resources/-/orders?resourceType=topic").ok(), json!([]));
    assert_eq!(caller.get("/schemas/types").ok().as_array().unwrap().len(), 3);
    assert!(caller.get("/v1/metadata/id").ok()["scope"]["clusters"]["kafka-cluster"].is_string());
    assert_eq!(caller.get("/").ok(), json!({}));
}

#[test]
fn bad_requests_are_refused_with_their_cure() {
    let (_broker, caller) = start();
    caller.get("/exporters").expect(404, "/subjects");
    caller.send("PUT /subjects/s", json!({})).expect(405, "POST, DELETE");
    caller.get("/subjects/%FF/versions").expect(400, "UTF-8");
    caller.get("/subjects?limit=x").expect(400, "limit");
    caller.get("/schemas/ids/99999999999").expect(40403, "not found");
    caller.post("s", json!({ "schema": { "type": "int" } })).expect(422, "a schema is a string");
    caller.post("s", Value::Null).expect(400, "JSON");
    caller.post(&"s".repeat(400), json!({ "schema": "\"int\"" })).expect(42208, "bytes");
    for format in ["AVRO", "JSON", "PROTOBUF"] {
        let deep = if format == "PROTOBUF" { "message M {" } else { "[" }.repeat(50_000);
        caller.post("s", json!({ "schema": deep, "schemaType": format })).expect(42201, "Invalid");
    }
    let reserved = json!({ "$serde_json::private::Number": "1" });
    for line in ["PUT /mode", "PUT /config", "POST /subjects/s/versions"] {
        caller.send(line, json!({ "schema": "1", "ruleSet": reserved })).expect(422, "no key may");
    }
    let head = format!(
        "POST /subjects/s HTTP/1.1\r\nContent-Length: {}\r\n\r\n",
        REGISTRY_BODY_BYTES_MAX + 1
    );
    Reply::of(&exchange(&caller.address, head.as_bytes())).unwrap().expect(413, "smaller");

    // Each of these characters takes two bytes in the topic.
    let large =
        format!(r#"{{"type":"fixed","name":"F","size":1,"doc":"{}"}}"#, r"\\".repeat(500_000));
    assert_eq!(caller.register("s", &large), 1);
}

#[test]
fn dev_opens_the_port_and_starts_no_thread_for_it() {
    let threads = |broker: &Broker| {
        let all = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
        String::from_iter(all.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok()))
    };
    // Whoever has the port, this node doesn't get it.
    let taken = TcpListener::bind("127.0.0.1:8081");
    let dev = Broker::start(1, &["--dev"]);
    if taken.is_ok() {
        assert!(dev.said().contains("no schema registry at 127.0.0.1:8081"), "{}", dev.said());
    }
    dev.with_topic("t", 1, &[]).append("t", 0..1, 10);
    assert!(!threads(&dev).contains("schema") && !threads(&dev).contains("registry"));

    let (broker, caller) = start();
    caller.register("s", "\"int\"");
    wait_until("it follows the topic", PATIENCE, || threads(&broker).contains("schema"));
    assert_no_start(&["--registry", "192.0.2.1:8081"], "without a login");
}
