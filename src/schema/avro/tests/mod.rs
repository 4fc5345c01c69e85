//! Tests of Avro through the methods of its schema. They write JSON with single quotes.

mod compatibility;
mod content;
mod schemas;

use super::AvroSchema;
use crate::terms::{Invalid, Referenced};

fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse_with(text: &str, references: &[&str]) -> Result<AvroSchema, Invalid> {
    let texts: Vec<_> = references.iter().map(|text| json(text)).collect();
    let references: Vec<_> = texts.iter().map(|text| Referenced { name: "other", text }).collect();
    AvroSchema::parse(&json(text), &references)
}

fn schema(text: &str) -> AvroSchema {
    parse_with(text, &[]).unwrap_or_else(|why| panic!("{text:.200}: {why}"))
}

/// A record's schema. Each field is given as `NAME: TYPE`, which further attributes may follow.
fn record(name: &str, fields: &[impl AsRef<str>]) -> String {
    let field = |field: &str| {
        let (name, rest) = field.split_once(':').expect("a field has a name");
        format!("{{'name':'{name}','type':{}}}", rest.trim())
    };
    let fields: Vec<_> = fields.iter().map(|text| field(text.as_ref())).collect();
    format!("{{'type':'record','name':'{name}','fields':[{}]}}", fields.join(","))
}

/// Parses a chain of records. `fields` makes a record's fields from the next one's type. A
/// reference defines them side by side, so that the chain may be longer than a text may be deep.
fn chain(count: usize, last: &str, fields: impl Fn(&str) -> Vec<String>) -> AvroSchema {
    let link = |number: usize| {
        let next = if number == count { last.into() } else { format!("'R{}'", number + 1) };
        record(&format!("R{number}"), &fields(&next))
    };
    let all: Vec<_> = (1..=count).rev().map(link).collect();
    parse_with("'R1'", &[&format!("[{}]", all.join(","))]).expect("the chain is valid")
}

/// Runs a test with half the stack that a thread usually has. Optimized code needs much less.
fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    thread.expect("a thread starts").join().expect("the test passes");
}
