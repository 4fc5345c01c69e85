//! JSON Schema, drafts 4 to 2020-12. A schema without a known `$schema` is of draft 7, as in
//! Confluent's registry.
//!
//! - `parse`: builds the `graph` of a schema, with `resolve` for references, `keywords` for their
//!   values, and `chains` and `pattern` for what could make a check too costly
//! - `validator`: hands the graph to the library, which `meter` keeps within a budget
//! - `check`: checks a record, and names the field that doesn't fit
//! - `compare`: decides whether one schema can read what another one wrote
//! - `text`: prints JSON with its digits and the order of its keys
//! - `value`, `kinds`, `words`, `limits`: what these share

mod chains;
mod check;
mod compare;
mod graph;
mod keywords;
mod kinds;
pub mod limits;
mod meter;
mod parse;
mod pattern;
mod resolve;
#[cfg(test)]
mod tests;
mod text;
mod validator;
mod value;
mod words;

pub use text::without_spaces;

use serde::de::IgnoredAny;

use crate::limits::CONVERTED_BYTES_MAX;
use crate::terms::{Difference, Invalid, Mismatch, Policy, Referenced};
use text::Layout;
use validator::Validator;

pub struct JsonSchema {
    text: Box<str>,
    validator: Validator,
}

impl JsonSchema {
    pub fn parse(text: &str, references: &[Referenced<'_>]) -> Result<JsonSchema, Invalid> {
        let graph = parse::graph(text, references)?;
        Ok(JsonSchema { text: text.into(), validator: Validator::new(graph) })
    }

    pub fn stored_text(&self, normalize: bool) -> String {
        text::print(&self.text, if normalize { Layout::Sorted } else { Layout::Compact })
    }

    pub fn canonical(&self, normalize: bool) -> Vec<u8> {
        self.stored_text(normalize).into_bytes()
    }

    pub fn readable_text(&self) -> String {
        text::print(&self.text, Layout::Indented)
    }

    pub fn serialized(&self) -> Option<String> {
        None
    }

    pub fn can_read(&self, writer: &JsonSchema, policy: Policy) -> Vec<Difference> {
        compare::differences(&self.validator, &writer.validator, policy)
    }

    pub fn check(&self, content: &[u8]) -> Result<(), Mismatch> {
        check::record(&self.validator, content)
    }

    /// Returns the content on one line. It needn't fit the schema, so that people can see why not.
    pub fn to_json(&self, content: &[u8]) -> Result<Vec<u8>, Mismatch> {
        refuse_large(content)?;
        let text = str::from_utf8(content).map_err(check::unreadable)?;
        serde_json::from_str::<IgnoredAny>(text).map_err(check::unreadable)?;
        Ok(without_spaces(content))
    }

    pub fn from_json(&self, json: &[u8], _message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        refuse_large(json)?;
        self.check(json)?;
        Ok(without_spaces(json))
    }

    pub fn bytes(&self) -> usize {
        self.text.len() + self.validator.graph.bytes()
    }
}

fn refuse_large(json: &[u8]) -> Result<(), Mismatch> {
    if json.len() <= CONVERTED_BYTES_MAX {
        return Ok(());
    }
    let why = format!("the JSON has more than {CONVERTED_BYTES_MAX} bytes: use smaller records");
    Err(Mismatch { path: String::new(), why })
}
