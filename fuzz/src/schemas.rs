//! Any text as a schema of each format, and any bytes as content and as JSON for a schema.

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hutong_schema::{Format, Policy, Referenced, Schema, wire};

/// It separates the pieces of an input. No text contains it, because UTF-8 doesn't.
pub const SEPARATOR: u8 = 0xff;

/// A schema that uses most of what its format has, and the JSON of a record that fits it.
pub struct Example {
    pub format: Format,
    pub text: &'static str,
    pub json: &'static str,
}

pub const EXAMPLES: [Example; 3] = [
    Example {
        format: Format::Avro,
        text: r#"{"type":"record","name":"n.R","aliases":["Q"],"x":[1e9],"fields":[
            {"name":"a","type":["null","int","long","float","double","string","bytes","R",
                {"type":"map","values":["boolean","R"]}],"default":null},
            {"name":"b","type":{"type":"array","items":{"type":"enum","name":"E",
                "symbols":["X","Y"],"default":"X"}},"default":["Y"],"aliases":["e"]},
            {"name":"c","type":{"type":"fixed","name":"F","size":2,"logicalType":"decimal",
                "precision":4,"scale":1},"default":"\u0000a","order":"ignore"},
            {"name":"d","type":["null",{"type":"bytes","logicalType":"big-decimal"}]}]}"#,
        json: r#"{"a":{"k":{"a":{"long":5},"b":[]},"l":true},"b":["X"],"c":-1.5,"d":"12e-3"}"#,
    },
    Example {
        format: Format::Protobuf,
        text: r#"syntax = "proto3"; package n; import "google/protobuf/timestamp.proto";
            option java_package = "n.java";
            message R { int64 a = 1; repeated sint32 b = 2 [packed = false]; map<string, R> c = 3;
                oneof d { E e = 4; bytes f = 5; } optional double g = 6; reserved 8 to 9, 100;
                google.protobuf.Timestamp h = 7; enum E { X = 0; Y = 1; } }
            service S { rpc Get(R) returns (stream R); }"#,
        json: r#"{"a":"5","b":[1,-2],"c":{"k":{"f":"AAE="}},"e":"Y","g":0.5,
            "h":"2020-01-01T00:00:00Z"}"#,
    },
    Example {
        format: Format::Json,
        text: r##"{"type":"object","required":["a"],"additionalProperties":false,
            "definitions":{"s":{"type":"string","pattern":"^[a-z]+\\d?$","maxLength":9}},
            "properties":{"a":{"type":"number","minimum":0,"multipleOf":0.5},
                "b":{"type":"array","items":{"$ref":"#/definitions/s"},"uniqueItems":true},
                "c":{"oneOf":[{"enum":[null,1]},{"$ref":"#"}]}},
            "patternProperties":{"^x":{"not":{"const":1}}}}"##,
        json: r#"{"a":1.5,"b":["ab1","c"],"c":{"a":0,"c":null},"x1":[]}"#,
    },
];

/// Takes `data` as schemas of Avro, and as content. `schemas` says how.
pub fn avro_schema(data: &[u8]) {
    schemas(Format::Avro, data);
}

/// Takes `data` as schemas of Protobuf and as content, and all of it as a descriptor.
pub fn protobuf_schema(data: &[u8]) {
    schemas(Format::Protobuf, data);
    if let Ok(schema) = Schema::parse(Format::Protobuf, &BASE64_STANDARD.encode(data), &[]) {
        use_schema(&schema);
    }
}

/// Takes `data` as schemas of JSON Schema, and as content.
pub fn json_schema(data: &[u8]) {
    schemas(Format::Json, data);
}

/// The first byte chooses one of the `EXAMPLES`, and the rest is its content, or JSON for it.
pub fn schema_content(data: &[u8]) {
    static PARSED: LazyLock<[Schema; 3]> = LazyLock::new(|| {
        EXAMPLES.map(|one| Schema::parse(one.format, one.text, &[]).expect("it is valid"))
    });
    let _ = (wire::split(None, data), wire::split(Some(data), data));
    if let Some((choice, rest)) = data.split_first() {
        use_content(&PARSED[usize::from(*choice) % PARSED.len()], rest);
    }
}

/// The input has up to three pieces: a schema, another schema, and content for the first one. The
/// second one is compared with the first, and is also its reference.
fn schemas(format: Format, data: &[u8]) {
    let mut pieces = data.splitn(3, |byte| *byte == SEPARATOR);
    let mut next_text = || String::from_utf8_lossy(pieces.next().unwrap_or_default());
    let text = next_text();
    let other = next_text();
    let Ok(schema) = Schema::parse(format, &text, &[]) else {
        let references = [Referenced { name: "other", text: &other }];
        if let Ok(schema) = Schema::parse(format, &text, &references) {
            let _ = (schema.validate(), schema.canonical(true), schema.readable_text());
            use_content(&schema, pieces.next().unwrap_or_default());
        }
        return;
    };
    use_schema(&schema);
    use_content(&schema, pieces.next().unwrap_or_default());
    if let Ok(other) = Schema::parse(format, &other, &[]) {
        for policy in [Policy { is_lenient: false }, Policy { is_lenient: true }] {
            let both_ways = [schema.can_read(&other, policy), other.can_read(&schema, policy)];
            assert!(both_ways.concat().iter().all(|difference| !difference.words.is_empty()));
        }
    }
}

/// Each text of a schema that a registry takes must stand for the same schema.
fn use_schema(schema: &Schema) {
    let texts = [schema.stored_text(false), schema.stored_text(true), schema.readable_text()];
    let _ = (schema.serialized(), schema.bytes(), schema.can_read(schema, Policy::default()));
    if schema.validate().is_err() {
        return;
    }
    for (text, normalize) in texts.iter().zip([false, true, false]) {
        let again = Schema::parse(schema.format(), text, &[]);
        let again = again.unwrap_or_else(|why| panic!("{why}: {text}"));
        assert!(again.canonical(normalize) == schema.canonical(normalize), "{text}");
    }
}

/// What was encoded must pass the check, and must be the same after a way to JSON and back.
fn use_content(schema: &Schema, bytes: &[u8]) {
    let _ = schema.check(bytes);
    let decoded = schema.to_json(bytes).unwrap_or_default();
    for json in [bytes, &decoded] {
        let Ok(content) = schema.from_json(json, None) else { continue };
        assert_eq!(schema.check(&content), Ok(()));
        // A default, or a value that fits the limits only just, may not find its way back.
        let Ok(json) = schema.to_json(&content) else { continue };
        let Ok(again) = schema.from_json(&json, None) else { continue };
        assert_eq!(schema.to_json(&again), Ok(json));
    }
}
