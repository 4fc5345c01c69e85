//! Tests the web UI with the built-in registry: decoded records, subjects, and *Send record*.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::access::with_page;
use super::browser::{Browser, column, hutong};
use super::external_registry::told;
use super::start;
use crate::broker::{Broker, Scratch, free_ports};
use crate::raw::batch_of;
use crate::schemas::caller::Caller;
use crate::waiting::{PATIENCE, wait_until};

const NOTES: &str =
    "syntax = \"proto3\"; message First { string note = 1; } message Second { int32 size = 1; }";

/// Returns the schema's id.
fn register(registry: &Caller, subject: &str, document: Value) -> u32 {
    registry.post(subject, document).ok()["id"].as_u64().unwrap() as u32
}

/// An Avro record with these names and types of fields.
fn avro(name: &str, fields: &[(&str, &str)]) -> Value {
    let fields = fields.iter().map(|(name, of)| json!({ "name": name, "type": of }));
    let record = json!({ "type": "record", "name": name, "fields": Value::from_iter(fields) });
    json!({ "schema": record.to_string() })
}

fn protobuf() -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": NOTES })
}

fn json_schema() -> Value {
    let schema = json!({ "type": "object", "properties": { "note": { "type": "string" } } });
    json!({ "schemaType": "JSON", "schema": schema.to_string() })
}

fn framed(id: u32, content: &[u8]) -> Vec<u8> {
    [&[0], &id.to_be_bytes()[..], content].concat()
}

fn with_registry() -> (Broker, Browser, Caller) {
    let (broker, browser, _) = start(&["--page-changes", "--registry", "127.0.0.1:0"]);
    let registry = Caller::at(&broker);
    (broker, browser, registry)
}

fn record(browser: &Browser, topic: &str, offset: usize) -> Value {
    browser.get(&format!("record?topic={topic}&partition=0&offset={offset}"))
}

/// Sends a record. Returns the record as it is stored, or the status and the text of the refusal.
fn send(browser: &Browser, topic: &str, fields: &[(&str, &str)]) -> Result<Value, (u16, String)> {
    let mut form = form_urlencoded::Serializer::new(String::new());
    let form = form.append_pair("topic", topic).extend_pairs(fields).finish();
    let (status, body) = browser.insist("POST", "change/send-record", &form);
    let Ok(answer) = serde_json::from_str::<Value>(&body) else { return Err((status, body)) };
    Ok(record(browser, topic, answer["offset"].as_u64().unwrap() as usize))
}

fn bytes(field: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(field["base64"].as_str().unwrap()).unwrap()
}

#[test]
fn all_formats_are_decoded_and_searched_with_ids_in_fields_or_headers() {
    let (mut broker, browser, registry) = with_registry();
    let mut client = broker.with_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, batch_of(&framed(999, b"?"))).0, 0);
    assert_eq!(told(&record(&browser, "t", 0)["value"]), "plain", "there is no registry yet");
    assert_eq!(browser.get("subjects")["rows"], json!([]));

    // A subject, its schema, the indexes of a Protobuf message, and a content.
    let cases: [(&str, Value, &[u8], &[u8]); 3] = [
        ("Avro", avro("Note", &[("note", "string")]), b"", b"\x04hi"),
        ("Protobuf", protobuf(), b"\0", b"\x0a\x02hi"),
        ("JSON", json_schema(), b"", br#"{"note":"hi"}"#),
    ];
    let mut lines = String::new();
    let mut names = Vec::new();
    for (subject, document, indexes, content) in cases {
        let id = register(&registry, subject, document);
        let latest = registry.get(&format!("/subjects/{subject}/versions/1")).ok();
        let guid: uuid::Uuid = latest["guid"].as_str().unwrap().parse().unwrap();
        let header = [&[1], &guid.as_bytes()[..], indexes].concat();
        let [field, header, content] =
            [framed(id, &[indexes, content].concat()), header, content.to_vec()]
                .map(|bytes| BASE64_STANDARD.encode(bytes));
        let headers = json!([{ "key": "__value_schema_id", "value_base64": header }]);
        lines += &format!("{}\n", json!({ "key_base64": field, "value_base64": field }));
        lines += &format!("{}\n", json!({ "value_base64": content, "headers": headers }));
        names.extend([(subject, id.to_string()), (subject, guid.to_string())]);
    }
    crate::console::produce(&broker.address(), "t --json", lines);

    // The web UI needs no port of the registry.
    broker.stop_cleanly();
    broker.restart_with_flags(&with_page(""));
    let browser = Browser::at(&broker);
    for (offset, (subject, name)) in (1..).zip(names) {
        let value = &record(&browser, "t", offset)["value"];
        assert_eq!(
            (told(value), &value["schema"]["id"]),
            (r#"{"note":"hi"}"#.into(), &json!(name))
        );
        let schema = browser.get(&format!("schema?id={name}"));
        assert_eq!(schema["format"], value["schema"]["format"]);
        assert_eq!(column(&schema["subjects"]["rows"], "subject"), json!([subject]));
    }
    assert!(told(&record(&browser, "t", 0)["value"]).contains("40403"));
    // The text `note":"hi`, which only the JSON has.
    for (part, offsets) in [("value", json!([1, 2, 3, 4, 5, 6])), ("key", json!([1, 3, 5]))] {
        let query = format!("records?topic=t&limit=9&ranges=[[0,0,7]]&{part}=6e6f7465223a226869");
        assert_eq!(column(&browser.get(&query)[0]["records"], "offset"), offsets);
    }
}

#[test]
fn a_subject_has_its_versions_their_references_and_their_differences() {
    let (broker, browser, registry) = with_registry();
    broker.with_topic("orders", 1, &[]);
    let money = register(&registry, "a%20b%2Fc", avro("Money", &[("cents", "long")]));
    registry.send("PUT /config/orders-value", json!({ "compatibility": "NONE" })).ok();
    register(&registry, "orders-value", avro("Order", &[("id", "long")]));
    let mut second = avro("Order", &[("id", "long"), ("price", "Money")]);
    second["references"] = json!([{ "name": "Money", "subject": "a b/c", "version": 1 }]);
    let id = register(&registry, "orders-value", second.clone());

    let listed = json!([
        { "name": "a b/c", "format": "Avro", "version": 1, "id": money },
        { "name": "orders-value", "format": "Avro", "version": 2, "id": id },
    ]);
    assert_eq!(browser.get("subjects")["rows"], listed);
    assert_eq!(browser.get("subjects?filter=ORD")["rows"], json!([listed[1]]));
    let own = json!({ "versions": [1, 2], "level": "NONE", "topic": "orders" });
    assert_eq!(browser.get("subject?subject=orders-value"), own);
    let other = json!({ "versions": [1], "level": "BACKWARD", "topic": null });
    assert_eq!(browser.get("subject?subject=a+b%2Fc"), other);
    let schema = browser.get("schema?subject=orders-value&version=2");
    assert_eq!((&schema["id"], &schema["references"]["rows"]), (&json!(id), &second["references"]));
    assert!(schema["text"].as_str().unwrap().lines().count() > 3, "it is indented: {schema}");

    let changes = browser.get("schema-changes?subject=orders-value&from=1&version=2");
    let lines = changes["lines"]["rows"].as_array().unwrap();
    let added = lines.iter().filter(|line| line["sign"] == "+");
    let added = String::from_iter(added.map(|line| line["text"].as_str().unwrap()));
    assert!(added.contains("price") && added.contains("a b/c, version 1"), "{changes}");
    let rules = |direction: &str| column(&changes[direction]["rows"], "rule");
    assert_eq!(rules("backward"), json!(["READER_FIELD_MISSING_DEFAULT_VALUE"]));
    assert_eq!(rules("forward"), json!([]));

    registry.delete("/subjects/orders-value/versions/2").ok();
    assert_eq!(browser.get("subject?subject=orders-value")["versions"], json!([1]));
    for (path, status) in [
        (&format!("schema?id={id}")[..], 200),
        ("schema?subject=orders-value&version=2", 404),
        ("schema?subject=orders-value&version=x", 400),
        ("schema?id=999999", 404),
        ("schema?id=../config", 400),
        ("subject?subject=none", 404),
        ("subject?subject=", 400),
        ("schema-changes?subject=orders-value&from=1&version=7", 404),
        ("topic-schemas?topic=none", 404),
    ] {
        assert_eq!(browser.status(path), status, "{path}");
    }
}

#[test]
fn a_sent_record_is_encoded_with_the_schemas_of_its_topic() {
    let (broker, browser, registry) = with_registry();
    let mut client = broker.with_topic("orders", 1, &[]);
    client.create_topic("notes", 1, &[]);
    client.create_topic("set", 1, &[("hutong.schema.value.subject", "documents")]);
    let key = register(&registry, "orders-key", json!({ "schema": r#""string""# }));
    let value = register(&registry, "orders-value", avro("Order", &[("amount", "long")]));
    let notes = register(&registry, "notes-value", protobuf());
    let documents = register(&registry, "documents", json_schema());
    let schema = json!({ "subject": "notes-value", "version": 1, "format": "Protobuf" });
    assert_eq!(browser.get("topic-schemas?topic=notes"), json!({ "key": null, "value": schema }));

    let order = ("value", r#"{"amount": 3}"#);
    let sent = send(&browser, "orders", &[("key", r#""k""#), order]).unwrap();
    assert_eq!(bytes(&sent["key"]), framed(key, b"\x02k"));
    assert_eq!(bytes(&sent["value"]), framed(value, b"\x06"));
    let sent = send(&browser, "orders", &[("key", r#""k""#), ("tombstone", "true")]).unwrap();
    assert!(sent["value"].is_null() && bytes(&sent["key"]) == framed(key, b"\x02k"), "{sent}");
    let size = [("value", r#"{"size":5}"#), ("valueMessage", "Second")];
    for (topic, fields, stored) in [
        ("orders", &[order, ("valueSchema", "1:orders-value")][..], framed(value, b"\x06")),
        ("orders", &[order, ("valueSchema", "none")], order.1.into()),
        ("notes", &[("value", r#"{"note":"hi"}"#)], framed(notes, b"\0\x0a\x02hi")),
        ("notes", &size, framed(notes, b"\x02\x02\x08\x05")),
        ("set", &[("value", "{}")], framed(documents, b"{}")),
    ] {
        let sent = send(&browser, topic, fields).unwrap();
        assert!(sent["key"].is_null() && bytes(&sent["value"]) == stored, "{fields:?}: {sent}");
    }

    let ends = || column(&browser.get("topics")["rows"], "latest");
    let before = ends();
    for (topic, fields, status, words) in [
        ("orders", &[("value", r#"{"amount":"3"}"#)][..], 400, "orders-value: field amount"),
        ("orders", &[("value", "text"), ("accepted", "true")], 400, "the value doesn't fit"),
        ("orders", &[("key", "k"), order], 400, "the key doesn't fit"),
        ("orders", &[order, ("headers", "__value_schema_id=1")], 400, "remove it"),
        ("orders", &[order, ("valueSchema", "2:orders-value")], 404, "40402"),
        ("orders", &[order, ("valueSchema", "7")], 400, "reload"),
        ("notes", &[("value", r#"{"size":5}"#)], 400, "size"),
        ("set", &[("value", r#"{"note":5}"#)], 400, "note"),
    ] {
        let refusal = send(&browser, topic, fields).unwrap_err();
        assert!(refusal.0 == status && refusal.1.contains(words), "{fields:?}: {refusal:?}");
    }
    assert_eq!(ends(), before);
}

#[test]
fn the_newest_records_show_a_schema_that_the_topics_name_does_not() {
    let (mut broker, browser, registry) = with_registry();
    let mut client = broker.with_topic("t", 1, &[]);
    client.create_topic("numbers", 1, &[]);
    let order = ("value", r#"{"amount":3}"#);
    let accepted = ("accepted", "true");
    assert_eq!(client.produce("numbers", 0, batch_of(&(1i64 << 40).to_be_bytes())).0, 0);
    assert!(send(&browser, "numbers", &[order]).is_ok());

    assert_eq!(client.produce("t", 0, batch_of(&framed(999, b"\x06"))).0, 0);
    let (status, why) = send(&browser, "t", &[order]).unwrap_err();
    assert!(status == 409 && why.contains("schema 999"), "{status} {why}");
    assert_eq!(told(&send(&browser, "t", &[order, accepted]).unwrap()["value"]), "plain");

    let id = register(&registry, "shop.Order", avro("Order", &[("amount", "long")]));
    assert_eq!(client.produce("t", 0, batch_of(&framed(id, b"\x02"))).0, 0);
    let found = browser.get("topic-schemas?topic=t&thorough=true");
    assert_eq!(found["value"]["subject"], "shop.Order");
    assert_eq!(bytes(&send(&browser, "t", &[order]).unwrap()["value"]), framed(id, b"\x06"));

    let nowhere = format!("--page-changes --page-schema-registry http://{}", registry.address);
    broker.stop_cleanly();
    broker.restart_with_flags(&with_page(&nowhere));
    let browser = Browser::at(&broker);
    let (status, why) = send(&browser, "numbers", &[order]).unwrap_err();
    assert!(status == 409 && why.contains("no answer from the registry"), "{status} {why}");
    assert!(send(&browser, "numbers", &[order, accepted]).is_ok());
    assert_eq!(browser.send("GET", "subjects", "").0, 503);
}

#[test]
fn a_visitor_only_sees_the_subjects_of_topics_that_they_may_describe() {
    let dir = Scratch::new();
    let port = free_ports(1);
    let file = format!("{}/pw", dir.path.display());
    fs::write(&file, "pw").unwrap();
    let flags = format!(
        "--listeners SASL_PLAINTEXT://127.0.0.1:{{port}} --bootstrap-user admin \
         --bootstrap-password-file {file} --registry 127.0.0.1:{port}"
    );
    let mut broker = Broker::start(1, &with_page(&flags));
    let run = |broker: &Broker, line: &str| {
        hutong(broker, &format!("{line} --user admin --password-file {file}"));
    };
    let registry = Caller::at(&broker).as_user("admin:pw");
    run(&broker, "acl enable");
    run(&broker, &format!("user create bob --new-password-file {file}"));
    run(&broker, "acl allow bob read --topic open");
    run(&broker, "topic create open --partitions 1");
    let open = register(&registry, "open-value", avro("Open", &[("plain", "long")]));
    register(&registry, "secret-value", avro("Open", &[("plain", "long")]));
    registry.send("PUT /config/secret-value", json!({ "compatibility": "NONE" })).ok();
    let secret = register(&registry, "secret-value", avro("Secret", &[("hidden", "long")]));
    for id in [open, secret] {
        let record = dir.path.join("record");
        fs::write(&record, framed(id, b"\x02")).unwrap();
        run(&broker, &format!("produce open --whole {}", record.display()));
    }

    let check = |broker: &Broker| {
        let mut admin = Browser::at(broker);
        let mut bob = Browser::at(broker);
        assert_eq!([admin.log_in("admin", "pw"), bob.log_in("bob", "pw")], [200; 2]);
        let names = |browser: &Browser| column(&browser.get("subjects")["rows"], "name");
        assert_eq!(names(&admin), json!(["open-value", "secret-value"]));
        assert_eq!(told(&record(&admin, "open", 1)["value"]), r#"{"hidden":1}"#);
        assert_eq!(names(&bob), json!(["open-value"]));
        assert_eq!(told(&record(&bob, "open", 0)["value"]), r#"{"plain":1}"#);
        assert_eq!(bob.get("topic-schemas?topic=open")["value"]["subject"], "open-value");
        for path in [format!("schema?id={open}"), "schema?subject=open-value&version=1".into()] {
            assert!(admin.get(&path).to_string().contains("secret"), "{path}");
            assert!(!bob.get(&path).to_string().contains("secret"), "{path}");
        }
        for path in [
            "subject?subject=secret-value",
            "subject?subject=absent-value",
            "schema?subject=secret-value&version=2",
            "schema-changes?subject=secret-value&from=1&version=2",
            "topic-schemas?topic=secret",
        ] {
            assert_eq!(bob.status(path), 403, "{path}");
        }
        let (status, why) = bob.insist("GET", &format!("schema?id={secret}"), "");
        assert!([403, 404].contains(&status) && !why.contains("secret"), "{status} {why}");
        let fields = [("value", "{}"), ("valueSchema", "2:secret-value")];
        let (status, why) = send(&bob, "open", &fields).unwrap_err();
        assert!(status == 403 && !why.contains("hidden"), "{status} {why}");
        bob
    };
    let bob = check(&broker);
    let refused = told(&record(&bob, "open", 1)["value"]);
    assert!(!refused.contains("hidden") && !refused.contains("secret"), "{refused}");

    // At an external registry, the web UI has the rights of `admin`.
    let external = format!("{flags} --page-schema-registry http://admin:pw@{}", registry.address);
    broker.stop_cleanly();
    broker.restart_with_flags(&with_page(&external));
    registry.get("/subjects").ok();
    let bob = check(&broker);
    run(&broker, "acl deny bob describe --topic open");
    wait_until("the right is gone", PATIENCE, || bob.get("subjects")["rows"] == json!([]));
}

#[test]
fn a_topic_whose_subject_is_in_a_context_has_the_ids_of_that_context() {
    let (broker, browser, registry) = with_registry();
    assert_eq!(register(&registry, "orders-value", avro("Order", &[("id", "long")])), 1);
    register(&registry, ":.team:money", avro("Money", &[("cents", "long")]));
    let mut pay = avro("Pay", &[("sum", "Money")]);
    pay["references"] = json!([{ "name": "Money", "subject": "money", "version": 1 }]);
    let id = register(&registry, ":.team:pay", pay);
    let mut client = broker.with_topic("t", 1, &[("hutong.schema.value.subject", ":.team:pay")]);
    for (offset, (id, json)) in
        [(1, r#"{"cents":5}"#), (id, r#"{"sum":{"cents":5}}"#)].into_iter().enumerate()
    {
        assert_eq!(client.produce("t", 0, batch_of(&framed(id, b"\x0a"))).0, 0);
        assert_eq!(told(&record(&browser, "t", offset)["value"]), json);
    }
}
