//! Properties of generated schemas and values. Few names and numbers occur, so that they meet.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};
use proptest::test_runner::RngSeed;
use serde_json::{Map, json};

use super::*;

const NAMES: &[&str] = &["a", "ab", "b"];
const PATTERNS: &[&str] = &["^a", "b$", "^b"];
const TYPES: &[&str] = &["null", "boolean", "integer", "number", "string", "array", "object"];

fn values() -> BoxedStrategy<Value> {
    let plain = json!([null, true, false, 0, 1, 2, 3, 1.5, "", "a", "ab", "b"]);
    let nest = |inner: BoxedStrategy<Value>| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map(select(NAMES), inner, 0..4).prop_map(Value::from_iter),
        ]
    };
    select(plain.as_array().unwrap().clone()).prop_recursive(2, 8, 3, nest).boxed()
}

fn keyword<T: Into<Value>>(
    names: &'static [&'static str],
    value: impl Strategy<Value = T> + 'static,
) -> BoxedStrategy<(String, Value)> {
    (select(names), value).prop_map(|(name, value)| (name.into(), value.into())).boxed()
}

fn plain_keywords() -> BoxedStrategy<(String, Value)> {
    let bounds = &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"];
    let sizes = &["minLength", "maxLength", "minItems", "maxItems", "minProperties"];
    prop_oneof![
        3 => keyword(&["type"], subsequence(TYPES, 1..4)),
        1 => keyword(&["enum"], vec(values(), 1..4)),
        1 => keyword(&["const"], values()),
        2 => keyword(bounds, 1..4),
        2 => keyword(sizes, 0..3),
        1 => keyword(&["maxProperties", "minContains", "maxContains"], 0..3),
        1 => keyword(&["pattern"], select(PATTERNS)),
        1 => keyword(&["uniqueItems"], any::<bool>()),
        1 => keyword(&["required"], subsequence(NAMES, 1..3)),
    ]
    .boxed()
}

/// Schemas without defaults. Their references go to the root, from below a property or an item.
fn schemas(unions: &'static [&'static str]) -> BoxedStrategy<Value> {
    let object = |keywords| vec(keywords, 1..4).prop_map(|all| Value::from(Map::from_iter(all)));
    let leaf = prop_oneof![1 => any::<bool>().prop_map(Value::from), 3 => object(plain_keywords())];
    let nest = move |inner: BoxedStrategy<Value>| {
        let below = prop_oneof![8 => inner.clone(), 1 => Just(json!({"$ref": "#"}))].boxed();
        let named = |names, inner| btree_map(select(names), inner, 1..3).prop_map(Value::from_iter);
        let rests = &["additionalProperties", "unevaluatedProperties", "items", "unevaluatedItems"];
        let keywords = prop_oneof![
            3 => plain_keywords(),
            3 => keyword(&["properties"], named(NAMES, below.clone())),
            1 => keyword(&["patternProperties"], named(PATTERNS, below.clone())),
            3 => keyword(rests, below.clone()),
            1 => keyword(&["prefixItems"], vec(below.clone(), 1..3)),
            1 => keyword(&["contains", "propertyNames"], below),
            3 => keyword(unions, vec(inner.clone(), 1..3)),
            2 => keyword(&["not", "if", "then", "else"], inner.clone()),
            1 => keyword(&["dependentSchemas"], named(NAMES, inner)),
        ];
        object(keywords.boxed())
    };
    leaf.prop_recursive(3, 24, 3, nest).boxed()
}

fn in_draft(mut schema: Value, draft: &str) -> Value {
    if let Some(object) = schema.as_object_mut() {
        object.insert("$schema".into(), draft.into());
    }
    schema
}

/// Replaces one of the subschemas that are objects, or drops one of its keywords.
fn changed(schema: &Value, which: Index, other: Option<Value>) -> Value {
    fn subschemas(schema: &Value, pointer: String, found: &mut Vec<String>) {
        let Some(object) = schema.as_object() else { return };
        for (keyword, value) in object.iter().filter(|(keyword, _)| *keyword != "enum") {
            let mut visit = |inner, end| subschemas(inner, format!("{pointer}/{end}"), found);
            match (keyword.as_str(), value) {
                ("const", _) => {}
                (_, Value::Array(all)) => {
                    all.iter().zip(0..).for_each(|(one, at)| visit(one, format!("{keyword}/{at}")));
                }
                ("properties" | "patternProperties" | "dependentSchemas", Value::Object(all)) => {
                    all.iter().for_each(|(name, one)| visit(one, format!("{keyword}/{name}")));
                }
                _ => visit(value, keyword.clone()),
            }
        }
        found.extend(object.keys().map(|keyword| format!("{pointer}/{keyword}")));
    }
    let mut schema = schema.clone();
    let mut found = Vec::new();
    subschemas(&schema, String::new(), &mut found);
    if let Some((pointer, keyword)) =
        found.get(which.index(found.len().max(1))).and_then(|path| path.rsplit_once('/'))
    {
        let part = schema.pointer_mut(pointer).unwrap();
        match other {
            Some(other) => *part = other,
            None => drop(part.as_object_mut().unwrap().remove(keyword)),
        }
    }
    schema
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(123),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_graph_allows_what_the_library_allows_for_the_text(
        schema in schemas(&["allOf", "anyOf", "oneOf"]),
        draft in select(&[DRAFT_6, DRAFT_7, DRAFT_2019, DRAFT_2020]),
        values in vec(values(), 20),
    ) {
        let schema = in_draft(schema, draft);
        let ours = parse(&schema);
        // Older drafts ask for an enum without repeats, which the graph doesn't.
        let Ok(theirs) = jsonschema::options().offline().build(&schema) else { return Ok(()) };
        for value in values {
            let verdict = ours.check(value.to_string().as_bytes());
            prop_assert_eq!(verdict.is_ok(), theirs.is_valid(&value), "{} {}", schema, value);
        }
    }

    #[test]
    fn a_compatible_reader_allows_what_the_writer_allows(
        schema in schemas(&["allOf", "anyOf"]),
        which in any::<Index>(),
        other in proptest::option::of(schemas(&["allOf", "anyOf"])),
        values in vec(values(), 40),
    ) {
        let texts = [changed(&schema, which, other), schema].map(|text| in_draft(text, DRAFT_2020));
        let parsed = texts.each_ref().map(parse);
        for (reader, writer) in [(0, 1), (1, 0)] {
            if parsed[reader].can_read(&parsed[writer], STRICT).is_empty() {
                for value in values.iter().filter(|value| fits(&parsed[writer], value)) {
                    let read = &texts[reader];
                    let written = &texts[writer];
                    prop_assert!(fits(&parsed[reader], value), "{} {} {}", read, written, value);
                }
            }
        }
    }

    #[test]
    fn each_text_of_a_schema_is_the_same_schema(schema in schemas(&["allOf", "anyOf", "oneOf"])) {
        let schema = parse(&in_draft(schema, DRAFT_2020));
        for text in [schema.stored_text(false), schema.stored_text(true), schema.readable_text()] {
            let again = JsonSchema::parse(&text, &[]).unwrap();
            prop_assert_eq!(again.canonical(true), schema.canonical(true));
            prop_assert_eq!(again.can_read(&schema, STRICT), []);
        }
    }
}
