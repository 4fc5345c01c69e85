//! Turns Avro into JSON: `schema` reads a schema, and `json` a record.
//!
//! Clients write both the schemas and the records, and they are decoded in the node's process. So
//! time, memory and depth are bounded. Parts of a schema that don't affect a record's bytes aren't
//! validated.

mod json;
mod schema;

pub use json::to_json;
pub use schema::{Schema, TOO_LARGE, parse};

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::page::limits::PAGE_SCHEMA_PARTS_MAX;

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
    /// The bytes that fastavro 1.14.0 writes for the JSON in `all_types_become_json`.
    const ORDER: &[u8] = b"\x82\x80\x80\x80\x80\x80\x80\x20\x02\x0e\xe8\x83\xa1\xe5\x90\x8c\x0a\
        \x02\x04\xfb\x1e\x80\xa0\xab\xfe\xf9\x62\x02\x02\x61\x02\0\0\0\0\0\0\xf8\x3f\0\0\0\xff\0";

    fn decoded(schema: &str, content: &[u8]) -> Result<String, String> {
        Ok(String::from_utf8(to_json(&parse(&[schema.into()])?, content)?).unwrap())
    }

    /// Builds an Avro schema with a chain of `records` record types. Each has `fields` fields, all
    /// of the next type in the chain.
    fn chain(records: usize, fields: usize, wrap: fn(String) -> Value) -> String {
        let record = |number: usize| {
            let next =
                wrap(if number == records { "null".into() } else { format!("R{}", number + 1) });
            let fields =
                (0..fields).map(|field| json!({ "name": format!("f{field}"), "type": next }));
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
            (&chain(60, 2, Value::from), b"\0", "as JSON it is too large"),
            (itself, b"", "nested too deeply"),
            (&chain(1000, 1, in_union), &[0; 1001], "nested too deeply"),
            (&chain(PAGE_SCHEMA_PARTS_MAX / 2, 1, in_union), b"\0", TOO_LARGE),
            (r#""string""#, b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f", "doesn't fit"),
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
