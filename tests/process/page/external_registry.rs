//! Tests records whose schemas are in the registry of `--page-schema-registry`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::browser::column;
use super::start;
use crate::raw::{batch_of, now_ms};
use crate::web_server::WebServer;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

fn registry(head: &[String]) -> Result<String, u16> {
    if !head.iter().any(|line| line.ends_with(": Basic a2V5OmEvYg==")) {
        return Err(401);
    }
    let record = |name: &str, field: &str, of: &str| {
        let fields = json!([{ "name": field, "type": of }]);
        json!({ "type": "record", "name": name, "fields": fields }).to_string()
    };
    let to = |subject: &str| json!([{ "name": subject, "subject": subject, "version": 2 }]);
    let document = match head[0].split([' ', '?']).nth(1).unwrap() {
        "/schemas/ids/1" => json!({ "schema": r#"["null", "Order"]"#, "references": to("a b/c") }),
        "/subjects/a%20b%2Fc/versions/2" => {
            json!({ "schema": record("Order", "price", "Money"), "references": to("money") })
        }
        "/subjects/money/versions/2" => {
            json!({ "schema": record("Money", "cents", "long"), "references": to("a b/c") })
        }
        "/schemas/ids/2" => json!({ "schema": r#"{"$ref": "absent.json"}"#, "schemaType": "JSON" }),
        "/schemas/ids/3" => json!({ "schema": "message 1 {}", "schemaType": "PROTOBUF" }),
        "/schemas/ids/4" => json!(["something", "else"]),
        _ => return Err(404),
    };
    Ok(document.to_string())
}

/// The JSON of a field, or why it has none.
pub fn told(field: &Value) -> String {
    let json = field["schema"]["json"]["base64"].as_str();
    let json = json.map(|text| String::from_utf8(BASE64_STANDARD.decode(text).unwrap()).unwrap());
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
        (b"\0\0\0\0\x01\x02", "field price.cents"),
        (b"\0\0\0\0\x02{\"a\": 1}", r#"{"a":1}"#),
        (b"\0\0\0\0\x02{", "can't be read as JSON"),
        (b"\0\0\0\0\x03\0", "line 1"),
        (b"\0\0\0\0\x04", "isn't a schema registry's"),
        (b"\0\0\0\0\x05", "404"),
        (b"\0\0\0\0\0\0\0\x07", "plain"),
        (b"text", "plain"),
    ];
    for (offset, (field, expected)) in cases.into_iter().enumerate() {
        let batch = build_batch(&[(Some(field), field)], now_ms(), BatchProducer::NONE);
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
    let batch = build_batch(&[(None, b"\0\0\0\0\x06")], now_ms(), BatchProducer::NONE);
    assert_eq!(client.produce("t", 0, batch).0, 0);
    let value =
        |at| told(&browser.get(&format!("record?topic=t&partition=0&offset={at}"))["value"]);
    assert_eq!(value(0), cases[0].1);
    assert!(value(9).contains("no answer from the registry"));
}

/// Schemas, records, and their JSON.
fn valid_avro() -> Vec<(Value, Vec<u8>, &'static str)> {
    let decimal = |precision: Value, scale| {
        json!([{
            "type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale,
        }])
    };
    let fixed = |size, means| {
        json!({
            "type": "fixed", "name": "F", "size": size, "logicalType": means, "precision": 38,
        })
    };
    let list = json!({ "type": "array", "name": "list", "size": "any", "items": "int" });
    let fields = json!([{ "name": "a", "type": list }, { "name": "b", "type": list }]);
    let enums = json!([
        { "type": "enum", "name": "E", "symbols": ["OUTER"] },
        { "type": "record", "name": "n.R", "fields": [{ "name": "e", "type": { "type": "E" } }] },
    ]);
    let large = (1 - 10i128.pow(38)).to_be_bytes();
    vec![
        (fixed(16, "decimal"), large.into(), r#""-99999999999999999999999999999999999999""#),
        (decimal(json!(38), 30), vec![0, 2, 0xf9], r#""-0.000000000000000000000000000007""#),
        (decimal(json!("9"), 2), vec![0, 2, 7], r#""07""#),
        (
            json!([{ "type": "bytes", "logicalType": "big-decimal" }]),
            vec![0, 6, 2, 7, 3],
            r#""7E2""#,
        ),
        (fixed(16, "uuid"), (0..16).collect(), r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#),
        (
            fixed(12, "duration"),
            [1, 0, 0, 0].repeat(3),
            r#"{"months":1,"days":1,"milliseconds":1}"#,
        ),
        (
            json!({ "type": "error", "name": "R", "fields": fields }),
            vec![1, 2, 2, 2, 4, 0, 0],
            r#"{"a":[1,2],"b":[]}"#,
        ),
        (enums, vec![2, 0], r#"{"e":"OUTER"}"#),
        (json!("float"), f32::NAN.to_le_bytes().into(), r#""NaN""#),
        (json!("bytes"), b"hello".into(), r#""68656c6c6f""#),
    ]
}

#[test]
fn valid_avro_is_decoded_and_numbers_cost_few_requests() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let server = WebServer::start(move |head| {
        counted.fetch_add(1, Ordering::Relaxed);
        let id: usize = head[0].split(['/', ' ']).nth(4).unwrap().parse().unwrap();
        let schema = valid_avro().get(id - 1).ok_or(404u16)?.0.to_string();
        Ok(json!({ "schema": schema }).to_string())
    });
    let url = format!("http://{}", server.address);
    let (_broker, browser, mut client) = start(&["--page-schema-registry", &url]);
    client.create_topic("t", 2, &[]);
    for (offset, (schema, content, json)) in (0u8..).zip(valid_avro()) {
        let value = [&[0, 0, 0, 0, offset + 1], &content[..]].concat();
        assert_eq!(client.produce("t", 0, batch_of(&value)).0, 0);
        let record = browser.get(&format!("record?topic=t&partition=0&offset={offset}"));
        assert_eq!(told(&record["value"]), json, "{schema}");
    }

    let keys = Vec::from_iter((1..=200i64).map(|id| (id << 32).to_be_bytes()));
    let records = Vec::from_iter(keys.iter().map(|key| (Some(&key[..]), &b"hay"[..])));
    assert_eq!(client.produce("t", 1, build_batch(&records, now_ms(), BatchProducer::NONE)).0, 0);
    for (query, most) in [("value=6e", 0), ("key=6e6e", 3), ("", 3)] {
        requests.store(0, Ordering::Relaxed);
        browser.get(&format!("records?topic=t&limit=200&ranges=[[1,0,200]]&{query}"));
        assert!(requests.load(Ordering::Relaxed) <= most, "{query}: {requests:?}");
    }
}
