//! What a visitor sees of a record.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde_json::{Value, json};

use super::wanted::Wanted;
use super::{Problem, Result};
use crate::page::limits::{
    PAGE_FIELD_BYTES_MAX, PAGE_HEADERS_MAX, PAGE_PREVIEW_BYTES, PAGE_RECORD_BYTES_MAX,
};
use crate::page::schemas::{Decoded, Schemas};
use hutong_client::records::Record;

/// The beginning of a key, a value or a header.
#[derive(Serialize)]
struct Field {
    base64: String,
    /// The size of the whole.
    size: usize,
    /// What the schema that it names makes of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Value>,
}

impl Field {
    fn new(bytes: &[u8], max: usize) -> Field {
        let base64 = BASE64_STANDARD.encode(&bytes[..max.min(bytes.len())]);
        Field { base64, size: bytes.len(), schema: None }
    }

    fn decoded(bytes: &[u8], decoded: Option<&Decoded>, max: usize) -> Field {
        let schema = decoded.map(|Decoded { id, json }| match json {
            Ok((format, json)) => {
                json!({ "id": id, "format": format, "json": Field::new(json, max) })
            }
            Err(why) => json!({ "id": id, "problem": why }),
        });
        Field { schema, ..Field::new(bytes, max) }
    }
}

/// A record with its decoded key and value.
pub struct Seen<'a> {
    record: &'a Record<'a>,
    decoded: [Option<Decoded>; 2],
}

impl<'a> Seen<'a> {
    /// Asks the registry for schemas that aren't known yet.
    pub fn new(record: &'a Record<'a>, schemas: Option<&Schemas>) -> Seen<'a> {
        Seen { record, decoded: [record.key, record.value].map(|it| schemas?.decode(it?)) }
    }

    /// Whether the key or the value names a schema.
    pub fn names_schema(&self) -> bool {
        self.decoded.iter().any(Option::is_some)
    }

    /// Whether it has all that is wanted.
    pub fn has(&self, wanted: &Wanted) -> bool {
        let json = self.decoded.each_ref().map(|it| Some(&it.as_ref()?.json.as_ref().ok()?.1[..]));
        wanted.is_in(self.record, json)
    }

    /// The record without its headers, and with `max` bytes of each field.
    pub fn shown(&self, max: usize) -> Value {
        let (record, [key, value]) = (self.record, self.decoded.each_ref().map(Option::as_ref));
        let [key, value] = [(record.key, key), (record.value, value)]
            .map(|(bytes, decoded)| Some(Field::decoded(bytes?, decoded, max)));
        json!({ "offset": record.offset, "time": record.timestamp, "key": key, "value": value })
    }
}

/// A record with its headers. If it `is_whole`, nothing of it is cut.
pub fn opened(record: &Record<'_>, schemas: Option<&Schemas>, is_whole: bool) -> Result<Value> {
    let fields = record.headers.flat_map(|(name, value)| [Some(name), value]);
    let bytes: usize = fields.chain([record.key, record.value]).flatten().map(<[u8]>::len).sum();
    let count = record.headers.count();
    if is_whole && (bytes > PAGE_RECORD_BYTES_MAX || count > PAGE_HEADERS_MAX) {
        return Err(Problem::Bad(
            "the record is too large for the page: use 'hutong consume'".into(),
        ));
    }
    let most = |usual| if is_whole { usize::MAX } else { usual };
    let field = |bytes| Field::new(bytes, most(PAGE_PREVIEW_BYTES));
    let headers = record.headers.map(|(name, value)| json!([field(name), value.map(field)]));
    let mut shown = Seen::new(record, schemas).shown(most(PAGE_FIELD_BYTES_MAX));
    (shown["headers"], shown["headerCount"]) =
        (headers.take(PAGE_HEADERS_MAX).collect(), count.into());
    Ok(shown)
}
