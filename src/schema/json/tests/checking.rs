//! The check of records, and their conversion.

use serde_json::json;

use super::*;

#[test]
fn a_mismatch_names_the_field() {
    let address = json!({"type": "object", "properties": {"zip": {"pattern": "^\\d{5}$"}}});
    let method = |kind: &str| json!({"properties": {"kind": {"const": kind}}, "required": [kind]});
    let schema = parse(&json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "items": {"items": {"required": ["id"], "properties": {"price": {"minimum": 0}}}},
            "to": {"oneOf": [{"type": "null"}, {"$ref": "#/definitions/address"}]},
            "pay": {"anyOf": [method("card"), method("cash")]},
            "both": {"oneOf": [{"minimum": 1}, {"maximum": 9}]},
            "a/b": {"type": "string", "not": {"const": "secret"}},
            "7": {"uniqueItems": true, "propertyNames": {"maxLength": 1}},
        },
        "definitions": {"address": address},
    }));
    for (value, words) in [
        (json!(1), "it is not of type \"object\""),
        (json!({"x\n": 1}), "field x\u{fffd}: the schema doesn't allow this property"),
        (json!({"items": [{"id": 1}, {}]}), "field items[1].id: it is required, but missing"),
        (
            json!({"items": [{"id": 1, "price": -1}]}),
            "field items[0].price: it is less than the minimum of 0",
        ),
        (json!({"to": {"zip": "secret"}}), "field to.zip: it does not match \"^\\d{5}$\""),
        (json!({"to": 1}), "field to: its type is integer, but the schema allows null or object"),
        (json!({"pay": {"kind": "cash"}}), "field pay.cash: it is required, but missing"),
        (json!({"pay": {"kind": 1}}), "field pay: it fits none of the 2 alternatives of anyOf"),
        (json!({"both": 5}), "field both: it fits more than one alternative of oneOf"),
        (json!({"a/b": "secret"}), "field a/b: it fits what \"not\" forbids"),
        (json!({"7": {"ab": 1}}), "field 7.ab: propertyNames forbids this name"),
        (json!({"7": [1, 1.0]}), "field 7: it has two equal items, and uniqueItems forbids that"),
    ] {
        assert_eq!(mismatch(&schema, &value), words);
    }
}

#[test]
fn content_must_be_one_json_value() {
    let schema = parse(&json!({}));
    for content in [&b""[..], b"{", b"1 2", b"\"\xff\"", b"NaN"] {
        assert_says(&schema.check(content).unwrap_err().why, "can't be read as JSON");
        assert_says(&schema.to_json(content).unwrap_err().why, "can't be read as JSON");
    }
}

#[test]
fn conversion_only_drops_white_space() {
    let schema = parse(&json!({"required": ["b"]}));
    let json = br#" { "b" : 1.10, "a": [ "x \" \\", "\u00e9 " ] } "#;
    let content = schema.from_json(json, None).unwrap();
    assert_eq!(content, br#"{"b":1.10,"a":["x \" \\","\u00e9 "]}"#);
    assert_eq!(schema.to_json(json).unwrap(), content);
    assert_eq!(schema.from_json(b"{}", None).unwrap_err().path, "b");
    assert_eq!(schema.to_json(b"{ }").unwrap(), b"{}", "a bad record can still be shown");
}

#[test]
fn format_is_an_annotation() {
    assert!(fits(&parse(&json!({"format": "date-time"})), &json!("yesterday")));
}

#[test]
fn only_a_record_that_needs_an_unsupported_pattern_is_refused_for_it() {
    let schema = parse(&json!({"properties": {
        "a": {"not": {"pattern": "^(?!x)"}},
        "b": {"patternProperties": {"(.)\\1": {}}},
    }}));
    assert!(fits(&schema, &json!({"b": {}, "c": "x"})));
    assert_says(&mismatch(&schema, &json!({"a": "x"})), "the pattern at #/properties/a/not has");
    assert_says(&mismatch(&schema, &json!({"b": {"x": 1}})), "the pattern at #/properties/b has");
}

#[test]
fn usual_patterns_are_supported() {
    for (pattern, text) in [
        (r"^.{1,10000}$", "é".repeat(10_000)),
        (r"^\p{L}[\p{L} '-]{0,60}$", "Zoë O'Neil".into()),
        (r"^([a-z0-9]{1,63}\.){1,127}[a-z]{2,63}$", "mail.eu-west.example.com".replace('-', "")),
        (r"(?i)^[a-f\d]{8}-[A-F\d]{4}$", "0123ABCD-abcd".into()),
        (r"^(a+)+$", "a".repeat(100_000)),
    ] {
        let schema = parse(&json!({"pattern": pattern}));
        assert_eq!(schema.check(json!(text).to_string().as_bytes()), Ok(()), "{pattern}");
        assert_says(&mismatch(&schema, &json!(text + "!")), "does not match");
    }
}

#[test]
fn a_record_may_try_many_alternatives_for_each_item() {
    let codes: Vec<_> = (100..400).map(|code| json!({"const": code, "title": "x"})).collect();
    let schema = parse(&json!({"items": {"anyOf": codes}}));
    assert!(fits(&schema, &json!(vec![399; 500])));
}

#[test]
fn a_record_may_not_have_a_key_twice() {
    let schema = parse(&json!({"properties": {"a": {"type": "integer"}}}));
    assert_says(&schema.check(br#"{"a":"x","a":1}"#).unwrap_err().why, "twice");
}
