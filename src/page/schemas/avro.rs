//! Turns Avro into JSON, within bounds. Clients write both the schemas and the records.

use std::io::{self, Write};
use std::thread;

pub use serde_avro_fast::Schema;
use serde_avro_fast::de::DeserializerState;
use serde_avro_fast::schema::{RegularType, SchemaMut};
use serde_json::ser::Formatter;
use serde_json::{Serializer, Value, json};

use crate::page::limits::{PAGE_RECORD_BYTES_MAX, PAGE_SCHEMA_PARTS_MAX};

/// Why a schema beyond a limit is refused.
pub const TOO_LARGE: &str = "the schema is too large for the page";

/// The library recurses along the types of a schema, which may all be in one chain.
const STACK_BYTES: usize = PAGE_SCHEMA_PARTS_MAX * 8192;
/// The most fields that are visited in the search for a record that contains itself.
const STEPS_MAX: usize = 1 << 20;

/// Reads the first text as a schema. The others define names that it uses.
///
/// The library looks for a record that contains itself, which takes exponential time with some
/// schemas. It doesn't look into arrays. So the type of each field is in one, until that time is
/// known to be short.
pub fn parse(texts: &[String]) -> Result<Schema, String> {
    let wrong = |why: String| format!("the schema isn't valid: {why:.200}");
    let (mut wrapped, mut parts) = (Vec::new(), 0);
    for text in texts {
        let mut schema = serde_json::from_str(text).map_err(|it| wrong(it.to_string()))?;
        parts += wrap_fields(&mut schema);
        wrapped.push(schema.to_string());
    }
    if parts > PAGE_SCHEMA_PARTS_MAX {
        return Err(TOO_LARGE.into());
    }
    let parse = move || {
        let schema = SchemaMut::from_schemata(&wrapped[0], &wrapped[1..]);
        let mut schema = schema.map_err(|it| wrong(it.to_string()))?;
        unwrap_fields(&mut schema);
        if !has_few_paths(&schema) {
            return Err(format!("{TOO_LARGE}, or a record contains itself"));
        }
        schema.freeze().map_err(|it| wrong(it.to_string()))
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(parse);
    let parsed = thread.map_err(|error| format!("no thread can read the schema: {error}"))?.join();
    parsed.map_err(|_| TOO_LARGE)?
}

/// Returns how many objects and arrays the schema had.
fn wrap_fields(schema: &mut Value) -> usize {
    let inner: usize = match schema {
        Value::Array(all) => all.iter_mut().map(wrap_fields).sum(),
        Value::Object(all) => all.values_mut().map(wrap_fields).sum(),
        _ => return 0,
    };
    let fields = schema.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten();
    for it in fields.filter_map(|field| field.get_mut("type")) {
        let items = it.take();
        *it = json!({ "type": "array" });
        it["items"] = items;
    }
    1 + inner
}

fn unwrap_fields(schema: &mut SchemaMut) {
    let items = Vec::from_iter(schema.nodes().iter().map(|node| match &node.type_ {
        RegularType::Array(array) => Some(array.items),
        _ => None,
    }));
    for node in schema.nodes_mut() {
        if let RegularType::Record(record) = &mut node.type_ {
            for field in &mut record.fields {
                field.type_ = items[field.type_.idx()].unwrap_or(field.type_);
            }
        }
    }
}

/// Follows the fields of each record through the records in them, as the library does.
fn has_few_paths(schema: &SchemaMut) -> bool {
    let (mut open, mut steps) = (Vec::from_iter(0..schema.nodes().len()), 0);
    while let Some(node) = open.pop().filter(|_| steps <= STEPS_MAX) {
        if let RegularType::Record(record) = &schema.nodes()[node].type_ {
            open.extend(record.fields.iter().map(|field| field.type_.idx()));
            steps += record.fields.len();
        }
    }
    steps <= STEPS_MAX
}

/// A union is shown as its value, a decimal as text, and bytes in hex.
pub fn to_json(schema: &Schema, content: &[u8]) -> Result<Vec<u8>, String> {
    let (mut state, mut json) =
        (DeserializerState::from_slice(content, schema), Bounded::default());
    let mut serializer = Serializer::with_formatter(&mut json, BytesInHex);
    let outcome = serde_transcode::transcode(state.deserializer(), &mut serializer);
    let has_rest = io::Read::read(&mut state.into_reader(), &mut [0]).is_ok_and(|rest| rest > 0);
    match outcome {
        _ if json.is_full => Err("as JSON it is too large for the page".into()),
        Err(error) => Err(format!("it doesn't fit the schema: {:.200}", error.to_string())),
        Ok(()) if has_rest => Err("it is longer than the schema says".into()),
        Ok(()) => Ok(json.bytes),
    }
}

/// Five bytes of Avro can be a billion nulls. So this also bounds the time for a record.
#[derive(Default)]
struct Bounded {
    bytes: Vec<u8>,
    is_full: bool,
}

impl Write for Bounded {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.is_full |= self.bytes.len() + more.len() > PAGE_RECORD_BYTES_MAX;
        if self.is_full { Ok(0) } else { self.bytes.write(more) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct BytesInHex;

impl Formatter for BytesInHex {
    fn write_byte_array<W: ?Sized + Write>(&mut self, to: &mut W, bytes: &[u8]) -> io::Result<()> {
        to.write_all(b"\"")?;
        bytes.iter().try_for_each(|byte| write!(to, "{byte:02x}"))?;
        to.write_all(b"\"")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALL_TYPES: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
        {"name": "id", "type": "long"},
        {"name": "note", "type": ["null", "string"], "default": null},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
        {"name": "price", "type":
            {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "tags", "type": {"type": "map", "values": {"type": "array", "items": "double"}}},
        {"name": "hash", "type": {"type": "fixed", "name": "Hash", "size": 2}},
        {"name": "parent", "type": ["null", "Order"]}]}"#;
    /// What fastavro 1.14.0 writes for the JSON in the first test.
    const ORDER: &[u8] = b"\x82\x80\x80\x80\x80\x80\x80\x20\x02\x0e\xe8\x83\xa1\xe5\x90\x8c\x0a\
        \x02\x04\xfb\x1e\x80\xa0\xab\xfe\xf9\x62\x02\x02\x61\x02\0\0\0\0\0\0\xf8\x3f\0\0\0\xff\0";

    fn decoded(schema: &str, content: &[u8]) -> Result<String, String> {
        Ok(String::from_utf8(to_json(&parse(&[schema.into()])?, content)?).unwrap())
    }

    /// A schema of records, each of which has the next one in all of its `fields`.
    fn chain(records: usize, fields: usize, wrap: fn(String) -> Value) -> String {
        let record = |number: usize| {
            let next =
                wrap(if number == records { "null".into() } else { format!("R{}", number + 1) });
            let fields = (0..fields).map(|it| json!({ "name": format!("f{it}"), "type": next }));
            let fields = Value::from_iter(fields);
            json!({ "type": "record", "name": format!("R{number}"), "fields": fields })
        };
        Value::from_iter((1..=records).map(record)).to_string()
    }

    #[test]
    fn all_types_become_json() {
        let json = r#"{"id":9007199254740993,"note":"胡同\n","state":"PAID","price":"-12.50","#;
        let rest = r#""at":1700000000000,"tags":{"a":[1.5]},"hash":"00ff","parent":null}"#;
        assert_eq!(decoded(ALL_TYPES, ORDER).unwrap(), [json, rest].concat());
        assert_eq!(decoded(r#""string""#, b"\x02a").unwrap(), r#""a""#);
    }

    #[test]
    fn what_has_no_end_is_refused() {
        let nulls = r#"{"type": "array", "items": "null"}"#;
        let itself = r#"{"type": "record", "name": "R", "fields": [{"name": "r", "type": "R"}]}"#;
        let in_union = |name| json!([name]);
        for (schema, content, why) in [
            (nulls, &b"\x80\x80\x80\x80\x02"[..], "as JSON it is too large"),
            (&chain(60, 2, Value::from), b"\0", TOO_LARGE),
            (itself, b"", "contains itself"),
            (&chain(PAGE_SCHEMA_PARTS_MAX / 5, 1, in_union), &[0; 100], "doesn't fit"),
            (&chain(PAGE_SCHEMA_PARTS_MAX / 4, 1, in_union), b"\0", TOO_LARGE),
            (r#""bytes""#, b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f", "doesn't fit"),
            (r#""int""#, b"\0\0", "longer than the schema"),
            (r#""Unknown""#, b"", "isn't valid"),
        ] {
            let said = decoded(schema, content).unwrap_err();
            assert!(said.contains(why), "{schema:.100}: {said}");
        }
    }

    proptest! {
        #[test]
        fn a_damaged_record_is_json_or_refused(at in 0..ORDER.len(), bytes: [u8; 3]) {
            let mut content = ORDER.to_vec();
            content.splice(at..=at, bytes[..=at % 3].to_vec());
            if let Ok(json) = decoded(ALL_TYPES, &content) {
                prop_assert!(serde_json::from_str::<Value>(&json).is_ok(), "{json}");
            }
        }
    }
}
