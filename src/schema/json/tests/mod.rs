//! Tests of JSON Schema, through the methods of `JsonSchema`.

mod checking;
mod comparing;
mod generated;
mod hostile;
mod parsing;

use serde_json::Value;

use super::JsonSchema;
use crate::terms::Policy;

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_6: &str = "http://json-schema.org/draft-06/schema#";
const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2019: &str = "https://json-schema.org/draft/2019-09/schema";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

const STRICT: Policy = Policy { is_lenient: false };
const LENIENT: Policy = Policy { is_lenient: true };

#[track_caller]
fn parse(schema: &Value) -> JsonSchema {
    JsonSchema::parse(&schema.to_string(), &[]).expect("the schema is valid")
}

#[track_caller]
fn refusal(schema: &Value) -> String {
    JsonSchema::parse(&schema.to_string(), &[]).err().expect("the schema is refused").0
}

fn fits(schema: &JsonSchema, value: &Value) -> bool {
    schema.check(value.to_string().as_bytes()).is_ok()
}

#[track_caller]
fn mismatch(schema: &JsonSchema, value: &Value) -> String {
    schema.check(value.to_string().as_bytes()).expect_err("the value is refused").to_string()
}

/// The rules that keep a reader from reading a writer's records.
#[track_caller]
fn rules(reader: &Value, writer: &Value, policy: Policy) -> Vec<&'static str> {
    let differences = parse(reader).can_read(&parse(writer), policy);
    differences.iter().map(|difference| difference.rule).collect()
}

#[track_caller]
fn assert_says(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}
