//! Reads the records of a request. Its path says what the body is, and nothing is guessed.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use encoding_rs::Encoding;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::answers::bad;
use super::limits::REST_RECORDS_MAX;
use super::query::{Query, pairs};
use hutong_client::json::Entry;
use hutong_client::json::objects::Objects;
use hutong_client::json::parse::{self, CURE, QUOTED_CHARS_MAX};
use hutong_node::http::{Refusal, Request};
use hutong_protocol::model::words::plain;
use hutong_schema::json::without_spaces;

/// The parameters of a request whose body is one value.
pub const OF_VALUE: &[&str] = &["key", "headers", "partition", "timestamp", "tombstone"];

const BATCH_CURE: &str =
    "a batch has objects such as {\"key\":\"a\",\"value\":\"b\"}, one in a line";
const VERSION_2_CURE: &str = "send {\"records\":[{\"key\":\"a\",\"value\":\"b\"}]}, or use \
                              /topics/NAME/batch for headers and timestamps";

/// The record whose value is the body, byte for byte.
pub fn value(query: &mut Query, body: Vec<u8>) -> Result<Vec<Entry>, Refusal> {
    let is_true = |text: &str| text.parse().map_err(|_| "write true or false".to_owned());
    let is_tombstone = query.parsed("tombstone", is_true)? == Some(true);
    if is_tombstone && !body.is_empty() {
        return Err(bad("a tombstone has no value: send an empty body"));
    }
    let timestamp = |text: &str| parse::timestamp_in(text).map_err(|why| why.to_string());
    let entry = Entry {
        key: query.bytes("key"),
        value: (!is_tombstone).then_some(body),
        headers: query.bytes("headers").map(|all| pairs(&all).collect()).unwrap_or_default(),
        timestamp: query.parsed("timestamp", timestamp)?.flatten(),
        partition: query.partition()?,
        origin: (),
    };
    check_header_names(&entry).map_err(bad)?;
    Ok(vec![entry])
}

/// The records of JSON objects, as `hutong produce --json` reads them.
pub fn batch(body: &[u8]) -> Result<Vec<Entry>, Refusal> {
    let text = in_utf8(body);
    let mut body = &text[..];
    let mut objects = Objects::default();
    let mut entries = Vec::new();
    loop {
        let taken = objects.take(&mut body, usize::MAX);
        let wrong =
            |why: &str| bad(format!("line {}: {}", objects.line(), why.replace(CURE, BATCH_CURE)));
        let Some(entry) = taken.map_err(|why| wrong(&format!("{why:#}")))? else { break };
        check_header_names(&entry).map_err(wrong)?;
        entries.push(entry);
        if entries.len() > REST_RECORDS_MAX {
            break;
        }
    }
    counted(entries, BATCH_CURE)
}

/// How version 2 of Confluent's API writes keys and values.
#[derive(Clone, Copy)]
pub enum Embedded {
    Json,
    Binary,
}

impl Embedded {
    /// The format that a request's content type names.
    pub fn of(request: &Request) -> Result<Embedded, Refusal> {
        let named = request.header("content-type").and_then(|all| all.split(';').next());
        match named.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
            "application/vnd.kafka.json.v2+json" => Ok(Embedded::Json),
            "application/vnd.kafka.binary.v2+json" => Ok(Embedded::Binary),
            _ => Err(Refusal::new(
                415,
                "this path takes the content types application/vnd.kafka.json.v2+json and \
                 application/vnd.kafka.binary.v2+json: post any other body to /topics/NAME/records",
            )),
        }
    }

    fn bytes(self, field: Option<&RawValue>) -> Result<Option<Vec<u8>>, &'static str> {
        let Some(text) = field.map(RawValue::get) else { return Ok(None) };
        match self {
            // A string keeps its quotes, as in other proxies. That decides a key's partition.
            Embedded::Json => Ok(Some(without_spaces(text.as_bytes()))),
            Embedded::Binary => {
                let text = serde_json::from_str::<String>(text).ok();
                let bytes = text.and_then(|text| STANDARD.decode(text).ok());
                bytes
                    .map(Some)
                    .ok_or("a key or value of the binary type must be a string in base64")
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(expecting = "an object with records")]
struct Version2<'a> {
    #[serde(borrow)]
    records: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with key and value")]
struct PostedRecord<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

/// The records of a request in version 2. `partition` is the one that the path names.
pub fn version_2(
    embedded: Embedded,
    partition: Option<i32>,
    body: &[u8],
) -> Result<Vec<Entry>, Refusal> {
    let unreadable = |error: serde_json::Error| {
        let said = plain(&error.to_string());
        let cause = said.rsplit_once(" at line ").map_or(&*said, |(cause, _)| cause);
        format!("{cause:.QUOTED_CHARS_MAX$}: {VERSION_2_CURE}")
    };
    let entry = |record: &RawValue| -> Result<Entry, String> {
        let record: PostedRecord<'_> = serde_json::from_str(record.get()).map_err(unreadable)?;
        let key = embedded.bytes(record.key)?;
        let value = embedded.bytes(record.value)?;
        if partition.zip(record.partition).is_some_and(|(of_path, own)| of_path != own) {
            return Err("it names another partition than the path: leave one out".into());
        }
        Ok(Entry { key, value, partition: partition.or(record.partition), ..Entry::default() })
    };
    let text = in_utf8(body);
    let all: Version2<'_> = serde_json::from_slice(&text).map_err(|why| bad(unreadable(why)))?;
    let numbered = counted(all.records, VERSION_2_CURE)?.into_iter().zip(1_usize..);
    let wrong = |number, why| Refusal::new(422, format!("record {number}: {why}"));
    numbered.map(|(record, number)| entry(record).map_err(|why| wrong(number, why))).collect()
}

/// A JSON text without its byte-order mark. PowerShell saves UTF-16, for example. A text with a
/// mistake in its encoding stays as it is, so that its parser refuses it.
fn in_utf8(body: &[u8]) -> Cow<'_, [u8]> {
    let decode = |(encoding, mark_bytes): (&'static Encoding, usize)| {
        encoding.decode_without_bom_handling_and_without_replacement(&body[mark_bytes..])
    };
    let text = Encoding::for_bom(body).and_then(decode);
    text.map_or(Cow::Borrowed(body), |text| Cow::Owned(text.into_owned().into_bytes()))
}

/// Refuses a compressed body. Stored as it is, it would lose what tells a reader its encoding.
pub fn check_encoding(request: &Request) -> Result<(), Refusal> {
    match request.header("content-encoding") {
        Some(encoding) if !encoding.eq_ignore_ascii_case("identity") => {
            Err(Refusal::new(415, "the body has a Content-Encoding: send it uncompressed"))
        }
        _ => Ok(()),
    }
}

/// The memory that records take beyond the bytes of their body.
pub fn overhead(entries: &[Entry]) -> usize {
    let headers: usize = entries.iter().map(|entry| size_of_val(&entry.headers[..])).sum();
    size_of_val(entries) + headers
}

/// Java's consumer reads the name of a header as text, and would garble any other.
fn check_header_names(entry: &Entry) -> Result<(), &'static str> {
    match entry.headers.iter().all(|(name, _)| str::from_utf8(name).is_ok()) {
        true => Ok(()),
        false => Err("the name of a header isn't UTF-8: put such bytes into its value"),
    }
}

fn counted<T>(records: Vec<T>, cure: &str) -> Result<Vec<T>, Refusal> {
    match records.len() {
        0 => Err(bad(format!("the body has no records: {cure}"))),
        1..=REST_RECORDS_MAX => Ok(records),
        _ => Err(Refusal::new(
            413,
            format!(
                "the body has more than {REST_RECORDS_MAX} records: send them in several requests"
            ),
        )),
    }
}
