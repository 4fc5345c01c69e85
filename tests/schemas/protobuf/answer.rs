//! Hutong's side of `tests/schemas/protobuf-oracle`. It answers a list of questions in JSON, from
//! standard input to standard output, and leaves all verdicts to `oracle.py`.

use std::collections::BTreeMap;
use std::io;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hutong_schema::{Format, Mismatch, Referenced, Schema};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
struct Question {
    text: String,
    references: BTreeMap<String, String>,
    records: Vec<Record>,
}

/// One message in both of its forms.
#[derive(Deserialize)]
struct Record {
    message: String,
    /// The indexes and the message, in Base64.
    content: String,
    json: String,
}

fn main() {
    let questions: Vec<Question> = serde_json::from_reader(io::stdin().lock()).expect("questions");
    println!("{}", Value::from_iter(questions.iter().map(answer)));
}

fn answer(question: &Question) -> Value {
    let references = question.references.iter().map(|(name, text)| Referenced { name, text });
    match Schema::parse(Format::Protobuf, &question.text, &Vec::from_iter(references)) {
        Err(why) => json!({ "error": why.0 }),
        Ok(schema) => json!({
            "stored": schema.stored_text(false),
            "canonical": BASE64_STANDARD.encode(schema.canonical(false)),
            "serialized": schema.serialized(),
            "records": Value::from_iter(question.records.iter().map(|record| {
                convert(&schema, record).unwrap_or_else(|why| json!({ "error": why.to_string() }))
            })),
        }),
    }
}

fn convert(schema: &Schema, record: &Record) -> Result<Value, Mismatch> {
    let content = BASE64_STANDARD.decode(&record.content).expect("Base64");
    schema.check(&content)?;
    let decoded = schema.to_json(&content)?;
    let encode = |json: &[u8]| schema.from_json(json, Some(&record.message));
    Ok(json!({
        "json": String::from_utf8_lossy(&decoded),
        "from_own_json": BASE64_STANDARD.encode(encode(&decoded)?),
        "from_given_json": BASE64_STANDARD.encode(encode(record.json.as_bytes())?),
    }))
}
