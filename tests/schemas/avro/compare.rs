//! Compares Hutong's answers with those in a file that `Oracle.java` has written.
//! `tests/schemas/avro-oracle` runs both.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::ExitCode;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hutong_schema::{Format, Policy, Referenced, Schema};
use serde::Deserialize;

/// So many differing cases of each kind are printed, the shortest first.
const PRINTED_MAX: usize = 10;

#[derive(Deserialize)]
struct Case {
    schema: String,
    references: Vec<String>,
    #[serde(flatten)]
    question: Question,
}

/// A question about a schema, with Java's answer. Bytes are in Base64.
#[derive(Deserialize)]
#[serde(tag = "kind")]
enum Question {
    Validity { is_valid: bool },
    Text { normalize: bool, text: String },
    Pair { writer: String, can_read: bool },
    Record { content: String, in_blocks: String, json: Option<String> },
    Damaged { content: String, is_good: bool },
}

#[derive(Default)]
struct Tally {
    count: usize,
    differing: Vec<String>,
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    let path = std::env::args().nth(1).expect("run tests/schemas/avro-oracle");
    let mut tallies = BTreeMap::<_, Tally>::new();
    for line in BufReader::new(File::open(path).expect("the cases are there")).lines() {
        let line = line.expect("the cases can be read");
        let case: Case = serde_json::from_str(&line).expect("a line is a case");
        let tally = tallies.entry(case.question.title()).or_default();
        tally.count += 1;
        tally.differing.extend(case.compare().err().map(|ours| format!("{line}\nHutong: {ours}")));
    }
    for (title, Tally { count, differing }) in &mut tallies {
        println!("{count:8} {title}, of which {} differ", differing.len());
        differing.sort_by_key(String::len);
        differing.iter().take(PRINTED_MAX).for_each(|case| println!("{case}"));
    }
    let agree = !tallies.is_empty() && tallies.values().all(|tally| tally.differing.is_empty());
    if agree { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Question {
    fn title(&self) -> &'static str {
        match self {
            Question::Validity { is_valid: true } => "schemas that are valid",
            Question::Validity { is_valid: false } => "schemas that are invalid",
            Question::Text { normalize: false, .. } => "texts as they are stored",
            Question::Text { normalize: true, .. } => "texts that are normalized",
            Question::Pair { can_read: true, .. } => "pairs that are compatible",
            Question::Pair { can_read: false, .. } => "pairs that are incompatible",
            Question::Record { json: None, .. } => "records to JSON and back",
            Question::Record { json: Some(_), .. } => "records to JSON and back, and from Java's",
            Question::Damaged { is_good: true, .. } => "damaged records that are still good",
            Question::Damaged { is_good: false, .. } => "damaged records that are bad",
        }
    }
}

impl Case {
    fn parse(&self, text: &str) -> Result<Schema, hutong_schema::Invalid> {
        let references = self.references.iter().map(|text| Referenced { name: "other", text });
        Schema::parse(Format::Avro, text, &references.collect::<Vec<_>>())
    }

    /// Fails with Hutong's answer if it differs.
    fn compare(&self) -> Outcome {
        let schema = self.parse(&self.schema);
        match &self.question {
            Question::Validity { is_valid } => {
                let ours = schema.and_then(|schema| schema.validate());
                agree(ours.is_ok() == *is_valid, ours)
            }
            Question::Text { normalize, text } => {
                let ours = schema?.stored_text(*normalize);
                agree(ours == *text, ours)
            }
            Question::Pair { writer, can_read } => {
                let ours = schema?.can_read(&self.parse(writer)?, Policy::default());
                agree(ours.is_empty() == *can_read, ours)
            }
            Question::Record { content, in_blocks, json } => {
                let schema = schema?;
                let content = BASE64_STANDARD.decode(content)?;
                for written in [&content, &BASE64_STANDARD.decode(in_blocks)?] {
                    schema.check(written)?;
                    let ours = String::from_utf8(schema.to_json(written)?)?;
                    agree(schema.from_json(ours.as_bytes(), None)? == content, ours)?;
                }
                let Some(json) = json else { return Ok(()) };
                let ours = schema.from_json(json.as_bytes(), None)?;
                agree(ours == content, ours)
            }
            Question::Damaged { content, is_good } => {
                let schema = schema?;
                let content = BASE64_STANDARD.decode(content)?;
                let ours = [schema.check(&content), schema.to_json(&content).map(drop)];
                agree(ours.iter().all(|verdict| verdict.is_ok() == *is_good), ours)
            }
        }
    }
}

fn agree(is_equal: bool, ours: impl std::fmt::Debug) -> Outcome {
    if is_equal { Ok(()) } else { Err(format!("{ours:?}").into()) }
}
