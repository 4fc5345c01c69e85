//! The rules of compatibility.

use serde_json::json;

use super::*;

/// Asserts that `wide` can read `narrow`, and that the other way breaks this rule first.
#[track_caller]
fn assert_widens(narrow: Value, wide: Value, rule: &str) {
    assert_eq!(rules(&wide, &narrow, STRICT), [""; 0], "{wide} reads {narrow}");
    assert_eq!(rules(&narrow, &wide, STRICT).first(), Some(&rule), "{narrow} reads {wide}");
}

#[test]
fn bounds_may_widen_or_go() {
    for (keyword, narrow, wide, added, changed) in [
        ("minimum", 2, 1, "MINIMUM_ADDED", "MINIMUM_INCREASED"),
        ("exclusiveMaximum", 1, 2, "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
        ("maximum", u64::MAX - 1, u64::MAX, "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
        ("multipleOf", 6, 3, "MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"),
        ("minLength", 2, 1, "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
        ("maxLength", 1, 2, "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
        ("minItems", 2, 1, "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
        ("maxItems", 1, 2, "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
        ("minProperties", 2, 1, "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
        ("maxProperties", 1, 2, "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
    ] {
        assert_widens(json!({keyword: narrow}), json!({keyword: wide}), changed);
        assert_widens(json!({keyword: narrow}), json!({}), added);
    }
    assert_widens(json!({"exclusiveMinimum": 1}), json!({"minimum": 1.0}), "MINIMUM_INCREASED");
    assert_widens(json!({"multipleOf": 0.3}), json!({"multipleOf": 0.1}), "MULTIPLE_OF_CHANGED");
    assert_widens(json!({"uniqueItems": true}), json!({}), "UNIQUE_ITEMS_ADDED");
    assert_widens(json!({"pattern": "a"}), json!({}), "PATTERN_ADDED");
    let reader = json!({"pattern": "a|b"});
    let writer = json!({"pattern": "a"});
    assert_eq!(rules(&reader, &writer, STRICT), ["PATTERN_CHANGED"]);
}

#[test]
fn types_enums_and_unions_may_grow() {
    let of = |kind: &str| json!({"type": kind});
    assert_widens(of("integer"), of("number"), "TYPE_NARROWED");
    assert_widens(json!(false), of("null"), "TYPE_CHANGED");
    assert_widens(json!({"const": 1}), json!({"enum": ["a", 1.0]}), "ENUM_ARRAY_NARROWED");
    assert_widens(json!({"enum": ["a"]}), json!({"type": "string", "maxLength": 1}), "ENUM_ADDED");
    for union in ["anyOf", "oneOf"] {
        let nullable = json!({union: [of("null"), of("string")]});
        assert_widens(of("string"), nullable.clone(), "TYPE_CHANGED");
        let list = json!({"type": ["null", "string", "array"]});
        assert_widens(nullable.clone(), list, "SUM_TYPE_NARROWED");
        let more = json!({union: [of("string"), of("array"), of("null")]});
        assert_widens(nullable, more, "SUM_TYPE_NARROWED");
    }
    let min = json!({"minimum": 1});
    let max = json!({"maximum": 5});
    assert_widens(json!({"allOf": [min, max]}), json!({"allOf": [max]}), "MINIMUM_ADDED");
    let one = json!({"oneOf": [min, max]});
    let any = json!({"anyOf": [min, max]});
    assert_widens(one, any, "COMBINED_TYPE_CHANGED");
}

#[test]
fn a_change_in_one_alternative_is_named() {
    let events = |id: &str| {
        let event = |kind: &str, id: &str| {
            let properties = json!({"kind": {"const": kind}, "id": {"type": id}});
            json!({"type": "object", "properties": properties})
        };
        json!({"oneOf": [event("made", "string"), event("paid", id)]})
    };
    assert_widens(events("integer"), events("number"), "COMBINED_TYPE_SUBSCHEMAS_CHANGED");
    for policy in [STRICT, LENIENT] {
        let differences = parse(&events("integer")).can_read(&parse(&events("number")), policy);
        assert_eq!(differences[1].path, "#/oneOf/1/properties/id");
    }
}

#[test]
fn properties_come_and_go_as_the_content_model_allows() {
    let object = |rest: &Value, how: &str| {
        let mut object = json!({"type": "object", "properties": {}, "additionalProperties": rest});
        if how != "absent" {
            object["properties"]["a"] = json!({"type": "string"});
        }
        if how.starts_with("required") {
            object["required"] = json!(["a"]);
        }
        if how.ends_with("default") {
            object["properties"]["a"]["default"] = json!("");
        }
        object
    };
    let open = json!(true);
    let closed = json!(false);
    let texts = json!({"type": "string"});
    let numbers = json!({"type": "number"});
    let to_open = "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL";
    let required_to_open = "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL";
    let required_to_closed = "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL";
    let from_closed = "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL";
    let to_partial = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    let from_partial = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    let now_required = "REQUIRED_ATTRIBUTE_ADDED";
    for (rest, writer, reader, strict, lenient) in [
        (&open, "absent", "optional", vec![to_open], vec![]),
        (&open, "absent", "required", vec![to_open, required_to_open], vec![required_to_open]),
        (&open, "absent", "required with default", vec![to_open], vec![]),
        (&open, "optional", "absent", vec![], vec![]),
        (&open, "required", "absent", vec![], vec![]),
        (&open, "optional", "required", vec![now_required], vec![now_required]),
        (&open, "optional", "required with default", vec![], vec![]),
        (&closed, "absent", "optional", vec![], vec![]),
        (&closed, "absent", "required", vec![required_to_closed], vec![required_to_closed]),
        (&closed, "absent", "required with default", vec![], vec![]),
        (&closed, "optional", "absent", vec![from_closed], vec![]),
        (&closed, "required", "absent", vec![from_closed], vec![from_closed]),
        (&texts, "absent", "optional", vec![], vec![]),
        (&texts, "optional", "absent", vec![], vec![]),
        (&numbers, "absent", "optional", vec![to_partial], vec![]),
        (&numbers, "optional", "absent", vec![from_partial], vec![]),
    ] {
        let reader = object(rest, reader);
        let writer = object(rest, writer);
        assert_eq!(rules(&reader, &writer, STRICT), strict, "{reader} reads {writer}");
        assert_eq!(rules(&reader, &writer, LENIENT), lenient, "{reader} reads {writer}");
    }
    let removed = "ADDITIONAL_PROPERTIES_REMOVED";
    assert_widens(object(&closed, "optional"), object(&open, "optional"), removed);
    let narrowed = "ADDITIONAL_PROPERTIES_NARROWED";
    assert_widens(object(&texts, "optional"), object(&open, "optional"), narrowed);
}

#[test]
fn the_rule_on_open_content_models_is_explained() {
    let reader = parse(&json!({"properties": {"email": {"type": "string"}}}));
    let [difference] = &reader.can_read(&parse(&json!({})), STRICT)[..] else { panic!() };
    assert_eq!(difference.path, "#/properties/email");
    for part in ["\"email\"", "any value under that name", "LENIENT", "\"additionalProperties\""] {
        assert_says(&difference.words, part);
    }
    assert_eq!(
        rules(&json!({"properties": {"note": {"title": "x"}}}), &json!({}), STRICT),
        [""; 0]
    );
}

#[test]
fn patterns_cover_properties() {
    let closed = |named: Value, patterns: Value| {
        let mut object = json!({"properties": named, "patternProperties": patterns});
        object["additionalProperties"] = false.into();
        object
    };
    let text = json!({"type": "string"});
    let number = json!({"type": "number"});
    let texts = closed(json!({}), json!({"^s_": text}));
    let removed = "ADDITIONAL_PROPERTIES_REMOVED";
    assert_widens(closed(json!({"s_a": text}), json!({})), texts.clone(), removed);
    assert_widens(texts.clone(), closed(json!({}), json!({"^s_": text, "^n_": number})), removed);
    let overlapping = closed(json!({}), json!({"^s_": text, "^s_?n": number}));
    assert_eq!(rules(&overlapping, &texts, STRICT), ["PATTERN_PROPERTY_ADDED"]);
}

#[test]
fn tuples_follow_the_rules_for_properties_in_all_drafts() {
    let text = json!({"type": "string"});
    let open = |length: usize| json!({"items": vec![&text; length]});
    assert_widens(open(2), open(1), "ITEM_ADDED_TO_OPEN_CONTENT_MODEL");
    let old = json!({"items": [text], "additionalItems": false});
    let new = json!({"$schema": DRAFT_2020, "prefixItems": [text, text], "items": false});
    assert_widens(old.clone(), new, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL");
    assert_widens(old, json!({"items": text}), "ADDITIONAL_ITEMS_REMOVED");
}

#[test]
fn a_model_may_be_closed_over_its_parts() {
    let order = |base: Value| {
        json!({"$schema": DRAFT_2020, "$ref": "#/$defs/base", "unevaluatedProperties": false,
            "properties": {"total": {"type": "number"}}, "$defs": {"base": {"properties": base}}})
    };
    let old = order(json!({"id": {}}));
    let new = order(json!({"id": {}, "at": {"type": "null"}}));
    assert_widens(old, new, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL");
}

#[test]
fn conditions_may_loosen() {
    let integer = json!({"type": "integer"});
    let number = json!({"type": "number"});
    assert_widens(json!({"not": number}), json!({"not": integer}), "NOT_TYPE_EXTENDED");
    assert_widens(json!({"contains": integer}), json!({"contains": number}), "CONTAINS_NARROWED");
    let when = |then: &Value| json!({"if": {"minimum": 1}, "then": then});
    assert_widens(when(&integer), when(&number), "TYPE_NARROWED");
    assert_widens(when(&integer), json!({}), "CONDITION_CHANGED");
    let needs = |names: &[&str]| json!({"dependencies": {"a": names}});
    assert_widens(needs(&["b"]), json!({}), "DEPENDENCY_ADDED");
    assert!(rules(&needs(&["b"]), &needs(&["b", "c"]), STRICT).is_empty());
    let names = |length: u8| json!({"propertyNames": {"maxLength": length}});
    assert_widens(names(1), names(2), "MAX_LENGTH_DECREASED");
}

#[test]
fn the_rule_on_defaults_does_not_hold_below_not() {
    let writer = json!({"not": {"required": ["a"], "properties": {"a": {"default": 1}}}});
    assert_eq!(rules(&json!({"not": {}}), &writer, LENIENT), ["NOT_TYPE_EXTENDED"]);
}

#[test]
fn recursive_schemas_are_compared() {
    let list = |kind: &str| json!({"properties": {"next": {"$ref": "#"}, "value": {"type": kind}}});
    assert_widens(list("integer"), list("number"), "TYPE_NARROWED");
    let mut unrolled = list("integer");
    unrolled["properties"]["next"] = list("number");
    assert_widens(list("integer"), unrolled.clone(), "TYPE_NARROWED");
    assert_widens(unrolled, list("number"), "TYPE_NARROWED");
}

/// While `a` is compared with the writer's `a`, `b` seems to fit. That must be forgotten.
#[test]
fn a_failed_alternative_leaves_no_assumption_behind() {
    let definitions = |kind: &str| {
        json!({
            "a": {"properties": {"b": {"$ref": "#/definitions/b"}, "z": {"type": kind}}},
            "b": {"properties": {"a": {"$ref": "#/definitions/a"}}},
        })
    };
    let a = json!({"$ref": "#/definitions/a"});
    let b = json!({"$ref": "#/definitions/b"});
    let writer = json!({"properties": {"x": a, "y": b}, "definitions": definitions("number")});
    let properties = json!({"x": {"anyOf": [a, {}]}, "y": b});
    let reader = json!({"properties": properties, "definitions": definitions("integer")});
    assert_eq!(rules(&reader, &writer, STRICT), ["TYPE_NARROWED"]);
}

#[test]
fn the_lenient_policy_allows_what_the_strict_one_does() {
    let with = |branches: [Value; 2]| {
        let [listed, other] = branches;
        let first = json!({"required": ["c"], "minItems": 1, "maxItems": 0});
        json!({"oneOf": [first, listed, other]})
    };
    let reader = with([json!({"const": [1.5]}), json!({"maximum": 1})]);
    let writer = with([json!({"const": [1.5], "multipleOf": 1}), json!({"type": "null"})]);
    for is_lenient in [false, true] {
        assert_eq!(rules(&reader, &writer, Policy { is_lenient }), [""; 0], "{is_lenient}");
    }
}
