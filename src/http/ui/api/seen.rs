//! Turns a record into the JSON that the web UI shows.

use std::cell::OnceCell;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde_json::{Value, json};

use super::{Problem, Result};
use crate::ui::limits::{
    WEB_UI_FIELD_BYTES_MAX, WEB_UI_HEADERS_MAX, WEB_UI_PREVIEW_BYTES, WEB_UI_RECORD_BYTES_MAX,
};
use crate::ui::schemas::Decoder;
use hutong_client::records::Record;
use hutong_client::registry::{Decoded, Json, field_of, name_in_words};
use hutong_schema::wire::Part;

/// The beginning of a key, a value or a header.
#[derive(Serialize)]
struct FieldPreview {
    base64: String,
    /// The size of the whole field in bytes, of which `base64` may only have the start.
    size: usize,
    /// The field, decoded with its schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Value>,
}

impl FieldPreview {
    fn new(bytes: &[u8], max: usize) -> FieldPreview {
        let base64 = BASE64_STANDARD.encode(&bytes[..max.min(bytes.len())]);
        FieldPreview { base64, size: bytes.len(), schema: None }
    }

    fn decoded(bytes: &[u8], decoded: Option<&Decoded>, max: usize) -> FieldPreview {
        let schema = decoded.map(|Decoded { name, json }| match json {
            Ok(Json { format, text }) => {
                let id = name_in_words(*name);
                let format = format.words();
                json!({ "id": id, "format": format, "json": FieldPreview::new(text, max) })
            }
            Err(why) => json!({ "id": name_in_words(*name), "problem": why.to_string() }),
        });
        FieldPreview { schema, ..FieldPreview::new(bytes, max) }
    }
}

/// A record whose key and value are decoded when they are needed.
pub struct LazyRecord<'a> {
    pub record: &'a Record<'a>,
    decoder: Option<&'a Decoder<'a>>,
    decoded: [OnceCell<Option<Decoded>>; 2],
}

impl<'a> LazyRecord<'a> {
    /// Wraps a record. Its key and value are only decoded when they are first needed.
    pub fn new(record: &'a Record<'a>, decoder: &'a Decoder<'a>) -> LazyRecord<'a> {
        LazyRecord { record, decoder: Some(decoder), decoded: Default::default() }
    }

    /// The key or the value as the record has it.
    pub fn bytes(&self, part: Part) -> Option<&[u8]> {
        field_of(self.record, part)
    }

    /// The key or the value as JSON, if a schema decodes it.
    pub fn json(&self, part: Part) -> Option<&[u8]> {
        Some(&self.decoded(part)?.json.as_ref().ok()?.text)
    }

    fn decoded(&self, part: Part) -> Option<&Decoded> {
        let decode = || self.decoder?.decode(part, self.record);
        self.decoded[part as usize].get_or_init(decode).as_ref()
    }

    /// Whether the key or the value has been examined, and names a schema.
    pub fn names_schema(&self) -> bool {
        self.decoded.iter().any(|decoded| matches!(decoded.get(), Some(Some(_))))
    }

    /// Whether the key or the value names a schema, but couldn't be decoded with it. A field of
    /// eight bytes is ignored, since it is more likely a binary number.
    pub fn is_undecoded(&self) -> bool {
        Part::BOTH.into_iter().any(|part| {
            matches!(self.decoded[part as usize].get(), Some(Some(Decoded { json: Err(_), .. })))
                && self.bytes(part).is_some_and(|bytes| bytes.len() != size_of::<i64>())
        })
    }

    /// The record without its headers, and with `max` bytes of each field.
    pub fn shown(&self, max: usize) -> Value {
        let field = |part| Some(FieldPreview::decoded(self.bytes(part)?, self.decoded(part), max));
        let record = self.record;
        let [key, value] = Part::BOTH.map(field);
        json!({ "offset": record.offset, "time": record.timestamp, "key": key, "value": value })
    }
}

/// Converts a record with its headers to JSON. Long fields are cut, unless `is_whole` is set.
pub fn opened(record: &Record<'_>, decoder: Option<&Decoder<'_>>, is_whole: bool) -> Result<Value> {
    let fields = record.headers.flat_map(|(name, value)| [Some(name), value]);
    let bytes: usize = fields.chain([record.key, record.value]).flatten().map(<[u8]>::len).sum();
    let count = record.headers.count();
    if is_whole && (bytes > WEB_UI_RECORD_BYTES_MAX || count > WEB_UI_HEADERS_MAX) {
        return Err(Problem::Bad(
            "the record is too large for the web UI: use 'hutong consume'".into(),
        ));
    }
    let most = |usual| if is_whole { usize::MAX } else { usual };
    let field = |bytes| FieldPreview::new(bytes, most(WEB_UI_PREVIEW_BYTES));
    let headers = record.headers.map(|(name, value)| json!([field(name), value.map(field)]));
    let seen = LazyRecord { record, decoder, decoded: Default::default() };
    let mut shown = seen.shown(most(WEB_UI_FIELD_BYTES_MAX));
    shown["headers"] = headers.take(WEB_UI_HEADERS_MAX).collect();
    shown["headerCount"] = count.into();
    Ok(shown)
}
