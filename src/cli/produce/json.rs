//! Reads a record from a line of JSON, as `hutong consume --json` prints it.

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use super::input::Entry;

const CURE: &str = "--json takes one object a line, such as {\"key\":\"a\",\"value\":\"b\"}, as \
                    'jq -c' writes them; without --json each line is a value";

/// The parser quotes the input, which may be huge.
const QUOTED_CHARS_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: Option<String>,
    key_base64: Option<String>,
    /// A forgotten value must not become a tombstone, so missing and null are told apart.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    value_base64: Option<String>,
    headers: Option<Vec<Header>>,
    timestamp: Option<i64>,
    partition: Option<i32>,
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with key and value")]
struct Header {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// The record that a line describes.
pub fn entry(line: &[u8]) -> Result<Entry> {
    let line = str::from_utf8(line).ok().context("it isn't UTF-8: save the text as UTF-8")?;
    ensure!(line.trim_start().starts_with('{'), "it is no JSON object: {CURE}");
    let line: Line = serde_json::from_str(line).map_err(|error| unreadable(&error))?;
    ensure!(
        line.value.is_some() || line.value_base64.is_some(),
        "it has no value: give one, or \"value\":null for a tombstone"
    );
    let header = |header: Header| {
        let name = bytes("key", header.key, header.key_base64)?.context("a header needs a key")?;
        Ok((name, bytes("value", header.value, header.value_base64)?))
    };
    // Kafka writes -1 for a record without a timestamp.
    let timestamp = line.timestamp.filter(|ms| *ms != -1);
    ensure!(timestamp.is_none_or(|ms| ms >= 0), "the timestamp must be milliseconds since 1970");
    Ok(Entry {
        key: bytes("key", line.key, line.key_base64)?,
        value: bytes("value", line.value.flatten(), line.value_base64)?,
        headers: line.headers.into_iter().flatten().map(header).collect::<Result<_>>()?,
        timestamp,
        partition: line.partition,
        ..Entry::default()
    })
}

fn bytes(field: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>> {
    match (text, base64) {
        (text, None) => Ok(text.map(String::into_bytes)),
        (None, Some(base64)) => STANDARD
            .decode(base64)
            .map(Some)
            .with_context(|| format!("{field}_base64 isn't base64")),
        (Some(_), Some(_)) => bail!("it has both {field} and {field}_base64: leave one out"),
    }
}

fn unreadable(error: &serde_json::Error) -> Error {
    // The parser sees one line, so its line number would mislead.
    let said = error.to_string();
    let cause = said.rsplit_once(" at line ").map_or(&*said, |(cause, _)| cause);
    anyhow!("{cause:.QUOTED_CHARS_MAX$} at column {}: {CURE}", error.column())
}
