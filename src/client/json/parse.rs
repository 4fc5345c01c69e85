//! Reads a record from a JSON object, as `hutong consume --json`, `kcat -J` or a person writes it.

use std::fmt;

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::Entry;
use crate::moment::calendar;
use hutong_protocol::kafka::record_batch::NewHeader;
use hutong_protocol::model::words::plain;
use hutong_schema::json::without_spaces;

pub const CURE: &str = "--json takes objects such as {\"key\":\"a\",\"value\":\"b\"}; without \
                        --json each line is a value, as 'jq -c' writes them";

/// An error message of the JSON parser is cut to this length, since it quotes the input, which may
/// be huge.
pub const QUOTED_CHARS_MAX: usize = 200;

/// A field as it is written. Large numbers and the order of an object's fields stay as they are.
type Raw<'a> = Option<&'a RawValue>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object<'a> {
    #[serde(borrow)]
    key: Raw<'a>,
    key_base64: Option<String>,
    /// A forgotten value must not become a tombstone, so missing and null are told apart.
    #[serde(borrow, default, deserialize_with = "present", alias = "payload")]
    value: Option<Raw<'a>>,
    value_base64: Option<String>,
    /// The schemas with which `hutong consume --decode` has decoded the key and the value.
    key_schema: Option<IgnoredAny>,
    value_schema: Option<IgnoredAny>,
    #[serde(borrow)]
    headers: Raw<'a>,
    #[serde(borrow, alias = "ts")]
    timestamp: Raw<'a>,
    partition: Option<i32>,
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    #[serde(default, rename = "tstype")]
    _kind_of_timestamp: IgnoredAny,
    #[serde(default, rename = "broker")]
    _broker: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with key and value")]
struct Header<'a> {
    #[serde(borrow)]
    key: Raw<'a>,
    key_base64: Option<String>,
    #[serde(borrow)]
    value: Raw<'a>,
    value_base64: Option<String>,
}

/// Reads an object's fields in their order, also those whose names repeat.
struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Vec<(String, Raw<'de>)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("headers as an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Raw<'de>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// The record that an object describes.
pub fn entry(text: &[u8]) -> Result<Entry> {
    entry_to_encode(text, [false; 2])
}

/// Like [`entry`]. The two flags say whether the key and the value will be encoded with a schema.
/// Such a field stays JSON, so a string keeps its quotes.
pub fn entry_to_encode(text: &[u8], [encodes_key, encodes_value]: [bool; 2]) -> Result<Entry> {
    let text = str::from_utf8(text).ok().context("it isn't UTF-8: save the text as UTF-8")?;
    let object: Object<'_> = serde_json::from_str(text).map_err(unreadable)?;
    ensure!(
        object.value.is_some() || object.value_base64.is_some(),
        "it has no value: give one, or \"value\":null for a tombstone"
    );
    let key = (object.key, object.key_base64, object.key_schema);
    let value = (object.value.flatten(), object.value_base64, object.value_schema);
    Ok(Entry {
        key: field("key", key, encodes_key)?,
        value: field("value", value, encodes_value)?,
        headers: object.headers.map(|raw| headers(raw.get())).transpose()?.unwrap_or_default(),
        timestamp: object.timestamp.map(timestamp).transpose()?.flatten(),
        partition: object.partition,
        origin: (),
    })
}

/// A record's key or value, from the three fields that an object may have for it.
fn field(
    name: &str,
    (raw, base64, schema): (Raw<'_>, Option<String>, Option<IgnoredAny>),
    is_encoded: bool,
) -> Result<Option<Vec<u8>>> {
    ensure!(
        is_encoded || schema.is_none(),
        "its {name} was decoded with a schema: encode it again with 'hutong produce --encode', \
         or remove {name}_schema to send it as JSON"
    );
    if !is_encoded {
        return bytes(name, raw, base64);
    }
    ensure!(base64.is_none(), "{name}_base64 can't be encoded: give the {name} as JSON");
    // A schema may allow null, which then is content, and not a tombstone.
    Ok(raw.map(RawValue::get).or(schema.map(|_| "null")).map(Vec::from))
}

/// Headers are an object, an array of objects, or kcat's array of names and values in turn.
pub fn headers(text: &str) -> Result<Vec<NewHeader>> {
    let named = |name: Option<Vec<u8>>| name.context("a header needs a key");
    if !text.starts_with('[') {
        let fields = serde_json::Deserializer::from_str(text).deserialize_map(FieldsVisitor);
        let header = |(name, value): (String, _)| Ok((name.into(), bytes("value", value, None)?));
        return fields.map_err(unreadable)?.into_iter().map(header).collect();
    }
    if text[1..].trim_start().starts_with('"') {
        let all: Vec<Raw<'_>> = serde_json::from_str(text).map_err(unreadable)?;
        let (pairs, []) = all.as_chunks() else { bail!("the last header has no value") };
        let header = |&[name, value]: &[Raw<'_>; 2]| {
            Ok((named(bytes("key", name, None)?)?, bytes("value", value, None)?))
        };
        return pairs.iter().map(header).collect();
    }
    let header = |object: Header<'_>| {
        Ok((
            named(bytes("key", object.key, object.key_base64)?)?,
            bytes("value", object.value, object.value_base64)?,
        ))
    };
    serde_json::from_str::<Vec<_>>(text).map_err(unreadable)?.into_iter().map(header).collect()
}

/// Reads a record's timestamp. A number is always taken as milliseconds, however small it is, so
/// that a copy of a topic is exact.
pub fn timestamp(field: &RawValue) -> Result<Option<i64>> {
    timestamp_in(field.get().trim_matches('"'))
}

/// Like [`timestamp`], for a text without quotes.
pub fn timestamp_in(text: &str) -> Result<Option<i64>> {
    match text.parse().ok().or_else(|| calendar(text)) {
        // Kafka writes this for a record without a timestamp.
        Some(-1) => Ok(None),
        Some(ms @ 0..) => Ok(Some(ms)),
        _ => {
            bail!("the timestamp must be milliseconds since 1970, or a time like 2026-11-22T08:30Z")
        }
    }
}

fn bytes(name: &str, field: Raw<'_>, base64: Option<String>) -> Result<Option<Vec<u8>>> {
    match (field.map(RawValue::get), base64) {
        (Some(text), None) if text.starts_with('"') => {
            Ok(Some(serde_json::from_str::<String>(text).map_err(unreadable)?.into()))
        }
        (text, None) => Ok(text.map(str::as_bytes).map(without_spaces)),
        (None, Some(base64)) => {
            STANDARD.decode(base64).map(Some).with_context(|| format!("{name}_base64 isn't base64"))
        }
        (Some(_), Some(_)) => bail!("it has both {name} and {name}_base64: leave one out"),
    }
}

fn unreadable(error: serde_json::Error) -> Error {
    // The parser sees a part of the input, so the place that it names would mislead.
    let said = plain(&error.to_string());
    let cause = said.rsplit_once(" at line ").map_or(&*said, |(cause, _)| cause);
    anyhow!("{cause:.QUOTED_CHARS_MAX$}: {CURE}")
}
