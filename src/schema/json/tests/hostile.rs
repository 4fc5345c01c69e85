//! Schemas and records that are made to use up the stack, the time or the memory.

use serde_json::{Map, json};

use super::*;
use crate::json::limits::{CHAIN_MAX, PATTERN_BYTES_MAX, VALUES_MAX};
use crate::limits::{DIFFERENCES_MAX, SCHEMA_DEPTH_MAX, SCHEMA_PARTS_MAX};

/// Runs a test with less stack than the 2 MiB that threads have.
fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(1280 << 10).spawn(test).unwrap().join().unwrap();
}

fn link(level: usize) -> Value {
    json!({"$ref": format!("#/$defs/{level}")})
}

/// A schema in which each of `levels` definitions is made of a link to the next.
fn chain(levels: usize, wrap: impl Fn(Value) -> Value, last: Value) -> Value {
    let mut definitions: Map<_, _> =
        (0..levels).map(|level| (level.to_string(), wrap(link(level + 1)))).collect();
    definitions.insert(levels.to_string(), last);
    json!({"$schema": DRAFT_2020, "$ref": "#/$defs/0", "$defs": definitions})
}

fn nested(depth: usize, innermost: &str) -> String {
    format!("{}{innermost}{}", "[".repeat(depth), "]".repeat(depth))
}

#[test]
fn circles_that_read_no_input_are_refused() {
    let root = json!({"$ref": "#"});
    for schema in [
        root.clone(),
        json!({"allOf": [root]}),
        json!({"anyOf": [{"type": "null"}, {"not": root}]}),
        json!({"if": {}, "else": root}),
        json!({"dependencies": {"a": root}}),
        json!({"$schema": DRAFT_2020, "$dynamicAnchor": "a", "$dynamicRef": "#a"}),
        chain(3, |next| next, link(1)),
    ] {
        assert_says(&refusal(&schema), "a check would never end");
    }
}

#[test]
fn the_size_of_a_schema_is_limited() {
    on_small_stack(|| {
        assert!(fits(&parse(&chain(CHAIN_MAX - 2, |next| next, json!({}))), &json!(1)));
        for levels in [CHAIN_MAX - 1, 5000] {
            assert_says(&refusal(&chain(levels, |next| next, json!({}))), "make the chain shorter");
        }
        parse(&json!({"items": vec![true; SCHEMA_PARTS_MAX - 1]}));
        assert_says(&refusal(&json!({"items": vec![true; SCHEMA_PARTS_MAX]})), "split it");
        assert_says(&refusal(&json!({"$id": "a".repeat(2000)})), "shorten its $id");

        let text = |depth| format!("{}true{}", r#"{"items":"#.repeat(depth), "}".repeat(depth));
        let deepest = JsonSchema::parse(&text(SCHEMA_DEPTH_MAX), &[]).unwrap();
        assert_eq!(deepest.stored_text(true), text(SCHEMA_DEPTH_MAX));
        assert!(deepest.readable_text().len() < 5000);
        let too_deep = JsonSchema::parse(&text(SCHEMA_DEPTH_MAX + 1), &[]).err().unwrap();
        assert_says(&too_deep.0, "nested more than 127 levels");
    });
}

#[test]
fn the_size_of_patterns_is_limited() {
    let long = "a".repeat(PATTERN_BYTES_MAX + 1);
    assert_says(&refusal(&json!({"pattern": long})), "shorten it");
    let folded = format!("(?i){}", r"[\s\S]".repeat(500));
    for pattern in ["((a{1000}){1000}){1000}", r"x\p{L}{1000}", &folded] {
        assert_says(&refusal(&json!({"pattern": pattern})), "patterns too large");
    }
    let many: Vec<_> = (0..3000).map(|at| json!({"pattern": format!("a+{at}")})).collect();
    assert_says(&refusal(&json!({"allOf": many})), "patterns too large");
    let slow = parse(&json!({"pattern": "[ab]*a[ab]{5000}c"}));
    assert_says(&mismatch(&slow, &json!("ab".repeat(10_000))), "too many steps");
}

#[test]
fn the_size_of_a_record_is_limited() {
    on_small_stack(|| {
        let any = parse(&json!({"anyOf": [{"type": "null"}, {"type": "array", "items": link(0)}],
            "$defs": {"0": {"$ref": "#"}}}));
        assert_eq!(any.check(nested(SCHEMA_DEPTH_MAX, "null").as_bytes()), Ok(()));
        let bad = any.check(nested(60, "1").as_bytes()).unwrap_err();
        assert_eq!(bad.path, "[0]".repeat(60));
        assert!(any.check(nested(SCHEMA_DEPTH_MAX, "1").as_bytes()).is_err());
        for depth in [SCHEMA_DEPTH_MAX + 1, 100_000] {
            assert_says(&any.check(nested(depth, "").as_bytes()).unwrap_err().why, "nested more");
        }
        let wide = format!("[{}0]", "0,".repeat(VALUES_MAX));
        assert_says(&any.check(wide.as_bytes()).unwrap_err().why, "more than 500000 values");
    });
}

#[test]
fn a_string_is_never_parsed_as_json() {
    let disguised = br#"{"$serde_json::private::RawValue": "1"}"#;
    assert!(parse(&json!({"type": "integer"})).check(disguised).is_err());
    assert_eq!(parse(&json!({"type": "object"})).check(disguised), Ok(()));
}

#[test]
fn long_chains_at_each_level_of_a_record_do_not_overflow_the_stack() {
    on_small_stack(|| {
        for (keyword, levels) in [("allOf", 30), ("anyOf", 30), ("oneOf", 30)] {
            let wrap = |next| json!({keyword: [next], "minItems": 0, "maxItems": 9});
            let mut schema = chain(levels, wrap, json!({"items": link(0)}));
            schema["$defs"]["0"]["unevaluatedItems"] = false.into();
            let error = parse(&schema).check(nested(SCHEMA_DEPTH_MAX, "").as_bytes()).unwrap_err();
            assert_says(&error.why, "nest it less deeply");
        }
    });
}

#[test]
fn subschemas_that_double_at_each_level_end() {
    on_small_stack(|| {
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let doubling = |last| chain(30, |next| json!({keyword: [next, next]}), last);
            let integer = json!({"type": "integer"});
            let number = json!({"type": "number"});
            let schema = parse(&doubling(integer.clone()));
            assert!(!fits(&schema, &json!("a")));
            assert_eq!(fits(&schema, &json!(1)), keyword != "oneOf");
            assert!(!rules(&doubling(integer.clone()), &doubling(number), STRICT).is_empty());
            let mut unevaluated = doubling(integer);
            unevaluated["unevaluatedProperties"] = false.into();
            assert_says(&refusal(&unevaluated), "depends on too many subschemas");
        }
        let twice = json!({"items": {"$ref": "#"}, "type": "array"});
        let schema = parse(&json!({"anyOf": [twice, twice]}));
        assert!(schema.check(nested(100, "1").as_bytes()).is_err());
    });
}

#[test]
fn wide_schemas_on_wide_records_use_up_the_steps() {
    let parts: Vec<_> = (1..1000).map(|at| json!({"maximum": at})).collect();
    let schema = parse(&json!({"items": {"allOf": parts}}));
    assert_says(&mismatch(&schema, &json!(vec![0; 1000])), "too many steps");
    assert!(fits(&schema, &json!([0, 1])), "the next record has a budget of its own");
}

#[test]
fn unique_items_are_told_apart_by_their_shape() {
    let shape =
        |bits: usize| (0..13).map(|bit| nested(1 + (bits >> bit & 1), "")).collect::<Vec<_>>();
    let items: Vec<_> = (0..1 << 13).map(|bits| format!("[{}]", shape(bits).join(","))).collect();
    let schema = parse(&json!({"uniqueItems": true}));
    assert_eq!(schema.check(format!("[{}]", items.join(",")).as_bytes()), Ok(()));
    assert!(fits(&schema, &json!([u64::MAX, u64::MAX - 1, "1", 1, [1], {"a": 1}, {"a": "1"}])));
    assert!(!fits(&schema, &json!([{"a": [0]}, {"a": [-0.0]}])));
}

#[test]
fn a_comparison_is_limited_in_depth() {
    on_small_stack(|| {
        let wraps: [fn(Value) -> Value; 3] = [
            |next| json!({"additionalProperties": next}),
            |next| json!({"properties": {"a": next}}),
            |next| json!({"items": {"anyOf": [next, {"type": "null"}]}}),
        ];
        for wrap in wraps {
            let deep = |levels, kind: &str| chain(levels, wrap, json!({"type": kind}));
            let complex = ["COMPARISON_TOO_COMPLEX"];
            assert!(rules(&deep(40, "number"), &deep(40, "integer"), STRICT).is_empty());
            assert_eq!(rules(&deep(500, "number"), &deep(500, "integer"), STRICT), complex);
            assert!(rules(&deep(500, "number"), &deep(500, "number"), STRICT).is_empty());
        }
        let deep = parse(&chain(1000, wraps[1], json!({"type": "null"})));
        assert!(fits(&deep, &json!({"a": {"a": 1}})));
    });
}

#[test]
fn a_comparison_is_limited_in_steps_and_differences() {
    let either = |at: usize| json!({"anyOf": [{"minimum": at}, {"maximum": at}]});
    let mut unions: Vec<_> = (0..40).map(either).collect();
    unions.push(json!({"anyOf": [{"type": "integer"}, {"multipleOf": 1}]}));
    let writer = json!({"allOf": unions});
    let reader = json!({"anyOf": [{"type": "integer"}, {"multipleOf": 1}, {"type": "null"}]});
    assert_eq!(rules(&reader, &writer, LENIENT), ["COMPARISON_TOO_COMPLEX"]);

    let names: Vec<_> = (0..2 * DIFFERENCES_MAX).map(|at| at.to_string()).collect();
    assert_eq!(rules(&json!({"required": names}), &json!({}), STRICT).len(), DIFFERENCES_MAX);
}
