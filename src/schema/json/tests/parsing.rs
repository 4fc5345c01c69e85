//! Drafts, references, mistakes in a schema, and its text.

use serde_json::json;

use super::*;
use crate::terms::Referenced;

fn with_references(schema: Value, references: &[(&str, Value)]) -> JsonSchema {
    let texts: Vec<_> = references.iter().map(|(name, text)| (*name, text.to_string())).collect();
    let references: Vec<_> = texts.iter().map(|(name, text)| Referenced { name, text }).collect();
    JsonSchema::parse(&schema.to_string(), &references).expect("the schema is valid")
}

#[test]
fn the_text_keeps_digits_and_the_order_of_keys() {
    let text = r#" { "title": "\u00e9\/ \"", "maximum": 1.10, "default": {"b": 1E3, "a": []},
        "const": 123456789012345678901234567890 } "#;
    let schema = JsonSchema::parse(text, &[]).unwrap();
    let title = r#""title":"é/ \"""#;
    let large = r#""const":123456789012345678901234567890"#;
    let stored = format!(r#"{{{title},"maximum":1.10,"default":{{"b":1E3,"a":[]}},{large}}}"#);
    let sorted = format!(r#"{{{large},"default":{{"a":[],"b":1E3}},"maximum":1.10,{title}}}"#);
    assert_eq!(schema.stored_text(false), stored);
    assert_eq!(schema.stored_text(true), sorted);
    assert_eq!(schema.canonical(false), stored.as_bytes());
    assert_eq!(schema.canonical(true), sorted.as_bytes());
    assert_says(
        &schema.readable_text(),
        "\n  \"maximum\": 1.10,\n  \"default\": {\n    \"b\": 1E3",
    );
}

#[test]
fn serde_json_behaves_as_the_rest_of_the_program_expects() {
    let value: Value = serde_json::from_str(r#"{"b":1.10,"a":0}"#).unwrap();
    assert_eq!(value.to_string(), r#"{"a":0,"b":1.1}"#);
}

#[test]
fn a_mistake_is_named_with_its_place() {
    for (schema, words) in [
        (json!("string"), "the schema at # must be an object"),
        (json!({"properties": {"a": {"type": "int"}}}), "\"type\" at #/properties/a must be null,"),
        (json!({"properties": {"a/b": 1}}), "#/properties/a~1b must be an object"),
        (json!({"required": true}), "must be an array of names"),
        (json!({"minLength": -1}), "a whole number"),
        (json!({"multipleOf": 0}), "above 0"),
        (json!({"anyOf": []}), "at least one"),
        (json!({"exclusiveMinimum": true}), "unless \"$schema\" names draft 4"),
        (json!({"$schema": DRAFT_2020, "items": [{}]}), "write a tuple as \"prefixItems\""),
        (json!({"pattern": "(a"}), "unclosed group"),
        (json!({"patternProperties": {"[a": {}}}), "unclosed character class"),
        (json!({"$ref": "#/definitions/a"}), "points to nothing"),
    ] {
        assert_says(&refusal(&schema), words);
    }
    assert_says(&JsonSchema::parse("{} x", &[]).err().unwrap().0, "line 1 column 4");
}

#[test]
fn each_draft_has_its_own_keywords() {
    let drafts = [DRAFT_4, DRAFT_6, DRAFT_7, DRAFT_2019, DRAFT_2020];
    for (schema, bad, known_in) in [
        (json!({"const": 1}), json!(2), 1..5),
        (json!({"if": {}, "then": false}), json!(2), 2..5),
        (json!({"dependencies": {"a": ["b"]}}), json!({"a": 1}), 0..3),
        (json!({"dependentRequired": {"a": ["b"]}}), json!({"a": 1}), 3..5),
        (json!({"unevaluatedProperties": false}), json!({"a": 1}), 3..5),
        (json!({"$ref": "#/x", "x": {}, "type": "null"}), json!(2), 3..5),
        (json!({"prefixItems": [false]}), json!([1]), 4..5),
    ] {
        assert_eq!(fits(&parse(&schema), &bad), !known_in.contains(&2), "draft 7 is the default");
        for (at, draft) in drafts.iter().enumerate() {
            let mut schema = schema.clone();
            schema["$schema"] = json!(draft);
            assert_eq!(fits(&parse(&schema), &bad), !known_in.contains(&at), "{schema}");
        }
    }
    let old = parse(&json!({"$schema": DRAFT_4, "minimum": 1, "exclusiveMinimum": true}));
    assert!(!fits(&old, &json!(1)) && fits(&old, &json!(2)));
}

#[test]
fn a_ref_reads_no_file_and_no_url() {
    let file = format!("file://{}/../../docs/grafana-dashboard.json", env!("CARGO_MANIFEST_DIR"));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/a.json", listener.local_addr().unwrap());
    for target in [file.as_str(), &url, "Cargo.toml"] {
        assert_says(&refusal(&json!({"$ref": target})), "files and URLs aren't read");
        assert!(fits(&parse(&json!({"$schema": target, "$id": target})), &json!(1)));
    }
    assert!(listener.accept().is_err());
}

#[test]
fn a_reference_is_found_by_its_name_or_its_id() {
    let age = json!({"$id": "urn:age", "type": "integer", "definitions": {"a b": {"minimum": 1}}});
    for (name, target) in [
        ("age.json", "age.json"),
        ("age.json", "./age.json#"),
        ("age.json", "age.json#/definitions/a%20b"),
        ("age.json", "https://example.com/v1/age.json"),
        ("https://example.com/v1/age.json", "age.json"),
        ("The Age", "The Age#/definitions/a b"),
        ("anything", "urn:age"),
    ] {
        let root = json!({"$id": "https://example.com/v1/user.json", "items": {"$ref": target}});
        let schema = with_references(root, &[(name, age.clone())]);
        assert!(fits(&schema, &json!([1])) && !fits(&schema, &json!([0.5])), "{name} {target}");
    }
}

#[test]
fn two_references_may_have_one_name() {
    let references = [
        ("id.json", json!({"type": "integer"})),
        ("old.json", json!({"$ref": "id.json"})),
        ("id.json", json!({"type": "string"})),
    ];
    let root = json!({"items": [{"$ref": "old.json"}, {"$ref": "id.json"}]});
    let schema = with_references(root, &references);
    assert!(fits(&schema, &json!([1, "a"])));
    assert!(!fits(&schema, &json!(["a"])) && !fits(&schema, &json!([1, 1])));
}

#[test]
fn a_change_in_a_reference_is_found_there() {
    let version = |kind: &str| {
        with_references(
            json!({"items": {"$ref": "id.json"}}),
            &[("id.json", json!({"type": kind}))],
        )
    };
    assert_eq!(version("string").can_read(&version("integer"), STRICT)[0].path, "id.json#");
    assert_eq!(version("number").can_read(&version("integer"), STRICT), []);
}

#[test]
fn ids_and_anchors_name_subschemas() {
    let named = |keyword: &str, name: &str| json!({"a": {keyword: name, "type": "null"}});
    for schema in [
        json!({"$schema": DRAFT_4, "items": {"$ref": "#a"}, "definitions": named("id", "#a")}),
        json!({"items": {"$ref": "a.json"}, "definitions": named("$id", "a.json")}),
        json!({"$schema": DRAFT_2019, "items": {"$ref": "#a"}, "$defs": named("$anchor", "a")}),
        json!({"items": {"$id": "b/", "allOf": [{"$ref": "#/x/a"}], "x": named("title", "")}}),
    ] {
        let parsed = parse(&schema);
        assert!(fits(&parsed, &json!([null])) && !fits(&parsed, &json!([1])), "{schema}");
    }
}

#[test]
fn a_dynamic_reference_leads_to_the_outermost_anchor() {
    for (draft, anchor, name, reference, target) in [
        (DRAFT_2020, "$dynamicAnchor", json!("node"), "$dynamicRef", "#node"),
        (DRAFT_2019, "$recursiveAnchor", json!(true), "$recursiveRef", "#"),
    ] {
        let tree = json!({anchor: name, "items": {reference: target}});
        let thin = json!({anchor: name, "$ref": "tree", "maxItems": 1});
        let both = json!({"thin": {"$ref": "thin"}, "any": {"$ref": "tree"}});
        let root = json!({"$schema": draft, "properties": both});
        let schema = with_references(root, &[("tree", tree), ("thin", thin)]);
        assert!(fits(&schema, &json!({"thin": [[[]]], "any": [[1, 2]]})));
        assert!(!fits(&schema, &json!({"thin": [[1, 2]]})));
    }
}
