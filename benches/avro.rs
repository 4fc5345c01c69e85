//! How quickly one CPU checks records of Avro, and converts them, and what a schema costs.
//!
//! `cargo bench --bench avro`

use std::hint::black_box;
use std::time::{Duration, Instant};

use hutong_schema::{Format, Policy, Schema};

const ORDER: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "note", "type": ["null", "string"], "default": null},
    {"name": "labels", "type": {"type": "map", "values": "string"}, "default": {}},
    {"name": "lines", "type": {"type": "array", "items":
        {"type": "record", "name": "Line", "fields": [
            {"name": "article", "type": "string"},
            {"name": "count", "type": "int"},
            {"name": "price", "type": "double"},
            {"name": "gift", "type": "boolean"},
            {"name": "coupon", "type": ["null", "long"], "default": null}]}}, "default": []},
    {"name": "readings", "type": {"type": "array", "items": ["null", "int"]}, "default": []}]}"#;

const RECORD_BYTES: usize = 1024;
/// The records differ, so that the CPU can't learn the branches of one. `cargo test` only shows
/// that the bench runs.
const RECORDS: usize = if cfg!(debug_assertions) { 10 } else { 1000 };

/// What makes a record large.
struct Filling {
    title: &'static str,
    /// The array or the map that is filled.
    field: &'static str,
    brackets: [char; 2],
    /// The JSON of one element, from a random number.
    piece: fn(u64) -> String,
}

/// The last is the slowest that a usual schema can be, with a union in every second byte.
const FILLINGS: [Filling; 3] = [
    Filling {
        title: "an order of about 35 lines",
        field: "lines",
        brackets: ['[', ']'],
        piece: |random| {
            let coupon = if random & 1 == 0 { "null".into() } else { (random >> 20).to_string() };
            let article = random >> (random % 32);
            let count = random % 100;
            format!(
                r#"{{"article":"a-{article:x}","count":{count},"price":9.5,"gift":false,
                "coupon":{coupon}}}"#
            )
        },
    },
    Filling {
        title: "text that isn't ASCII",
        field: "labels",
        brackets: ['{', '}'],
        piece: |random| {
            format!(r#""k{}":"Grüße aus dem 胡同, Haus {}""#, random % 1000, random >> 50)
        },
    },
    Filling {
        title: "small numbers or nulls",
        field: "readings",
        brackets: ['[', ']'],
        piece: |random| match random % 4 {
            0 => "null".into(),
            _ => (random >> 56).to_string(),
        },
    },
];

fn main() {
    let parse = || Schema::parse(Format::Avro, ORDER, &[]).expect("it is valid");
    let schema = parse();
    println!("{RECORDS} records of 1 KiB, in MB/s of their content:");
    for filling in &FILLINGS {
        let records = records(&schema, filling);
        let texts = Vec::from_iter(records.iter().map(|one| schema.to_json(one).expect("it fits")));
        let bytes: usize = records.iter().map(Vec::len).sum();
        let rate = |inputs: &[Vec<u8>], work: &dyn Fn(&[u8]) -> bool| {
            let took = best_of(|| assert!(inputs.iter().all(|input| work(black_box(input)))));
            bytes as f64 / took.as_secs_f64() / 1e6
        };
        println!(
            "  {:27} check {:5.0}, to JSON {:4.0}, from JSON {:4.0}",
            filling.title,
            rate(&records, &|content| schema.check(content).is_ok()),
            rate(&records, &|content| schema.to_json(content).is_ok()),
            rate(&texts, &|json| schema.from_json(json, None).is_ok()),
        );
    }
    println!(
        "A schema of {} bytes: parsing {:.1?}, its stored text {:.1?}, a comparison {:.1?}",
        schema.stored_text(false).len(),
        best_of(|| drop(black_box(parse()))),
        best_of(|| drop(black_box(schema.stored_text(false)))),
        best_of(|| assert!(schema.can_read(black_box(&schema), Policy::default()).is_empty())),
    );
}

fn records(schema: &Schema, filling: &Filling) -> Vec<Vec<u8>> {
    let Filling { field, brackets: [open, close], piece, .. } = filling;
    let mut seed = 1_u64;
    let mut random = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        seed ^ seed >> 32
    };
    let record = |id: usize| {
        let mut pieces = Vec::new();
        loop {
            pieces.push(piece(random()));
            let json = format!(
                r#"{{"id":{id},"at":1700000000000,"state":"PAID","{field}":{open}{}{close}}}"#,
                pieces.join(",")
            );
            let content = schema.from_json(json.as_bytes(), None).expect("it fits");
            if content.len() >= RECORD_BYTES {
                return content;
            }
            // Most of the way is made in large steps, since each one encodes the whole record.
            let more = pieces.len() * (RECORD_BYTES - content.len()) / content.len() / 2;
            pieces.extend((0..more).map(|_| piece(random())));
        }
    };
    (0..RECORDS).map(record).collect()
}

fn best_of(mut work: impl FnMut()) -> Duration {
    let once = |_| {
        let start = Instant::now();
        work();
        start.elapsed()
    };
    (0..30).map(once).min().expect("some")
}
