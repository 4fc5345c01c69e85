//! Tests records whose schemas are in a registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::browser::column;
use super::start;
use crate::raw::now_ms;
use crate::web_server::WebServer;
use hutong::kafka::record_batch::{Producer, build_batch};

fn registry(head: &[String]) -> Result<String, u16> {
    if !head.iter().any(|line| line.ends_with(": Basic a2V5OmEvYg==")) {
        return Err(401);
    }
    let record = |name: &str, field: &str, of: &str| {
        let fields = json!([{ "name": field, "type": of }]);
        json!({ "type": "record", "name": name, "fields": fields }).to_string()
    };
    let to = |subject: &str| json!([{ "name": "it", "subject": subject, "version": 2 }]);
    let document = match head[0].split([' ', '?']).nth(1).unwrap() {
        "/schemas/ids/1" => json!({ "schema": r#"["null", "Order"]"#, "references": to("a b/c") }),
        "/subjects/a%20b%2Fc/versions/2" => {
            json!({ "schema": record("Order", "price", "Money"), "references": to("money") })
        }
        "/subjects/money/versions/2" => {
            json!({ "schema": record("Money", "cents", "long"), "references": to("a b/c") })
        }
        "/schemas/ids/2" => json!({ "schema": "{}", "schemaType": "JSON" }),
        "/schemas/ids/3" => json!({ "schema": "syntax", "schemaType": "PROTOBUF" }),
        "/schemas/ids/4" => json!(["something", "else"]),
        _ => return Err(404),
    };
    Ok(document.to_string())
}

/// The JSON of a field, or why it has none.
fn told(field: &Value) -> String {
    let json = field["schema"]["json"]["base64"].as_str();
    let json = json.map(|it| String::from_utf8(BASE64_STANDARD.decode(it).unwrap()).unwrap());
    json.unwrap_or_else(|| field["schema"]["problem"].as_str().unwrap_or("plain").into())
}

#[test]
fn records_are_decoded_and_searched_and_the_others_say_why_not() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let server = WebServer::start(move |head| {
        counted.fetch_add(usize::from(head[0].contains("/ids/1 ")), Ordering::Relaxed);
        registry(head)
    });
    let url = format!("http://key:a/b@{}/", server.address);
    let (_broker, browser, mut client) = start(&["--page-schema-registry", &url]);
    client.create_topic("t", 1, &[]);
    let cases: [(&[u8], &str); 9] = [
        (b"\0\0\0\0\x01\x02\xa4\x13", r#"{"price":{"cents":1234}}"#),
        (b"\0\0\0\0\x01\x02", "doesn't fit the schema"),
        (b"\0\0\0\0\x02{\"a\": 1}", r#"{"a": 1}"#),
        (b"\0\0\0\0\x02{", "isn't JSON"),
        (b"\0\0\0\0\x03\0", "doesn't decode PROTOBUF"),
        (b"\0\0\0\0\x04", "not as a registry"),
        (b"\0\0\0\0\x05", "answers 404"),
        (b"\0\0\0\0\0\0\0\x07", "plain"),
        (b"text", "plain"),
    ];
    for (offset, (field, expected)) in cases.into_iter().enumerate() {
        let batch = build_batch(&[(Some(field), field)], now_ms(), Producer::NONE);
        assert_eq!(client.produce("t", 0, batch).0, 0);
        let record = browser.get(&format!("record?topic=t&partition=0&offset={offset}"));
        for name in ["key", "value"] {
            assert!(told(&record[name]).contains(expected), "{expected}: {record}");
            assert_eq!(record[name]["base64"], BASE64_STANDARD.encode(field));
        }
        assert!(!record.to_string().contains("a/b"), "{record}");
    }
    // The digits 1234, and the bytes that stand for them.
    for query in ["value=31323334", "key=31323334", "value=a413"] {
        let found = browser.get(&format!("records?topic=t&limit=9&ranges=[[0,0,9]]&{query}"));
        assert_eq!(column(&found[0]["records"], "offset"), json!([0]), "{query}");
    }
    assert_eq!(requests.load(Ordering::Relaxed), 1);

    drop(server);
    let batch = build_batch(&[(None, b"\0\0\0\0\x06")], now_ms(), Producer::NONE);
    assert_eq!(client.produce("t", 0, batch).0, 0);
    let value =
        |at| told(&browser.get(&format!("record?topic=t&partition=0&offset={at}"))["value"]);
    assert_eq!(value(0), cases[0].1);
    assert!(value(9).contains("doesn't give the schema"));
}
