//! Checks a record, and names the field that doesn't fit. A message never has the field's value,
//! since it ends up in logs.

use std::fmt::Display;

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind;
use serde_json::Value;

use super::graph::{Graph, Id, ROOT};
use super::kinds::Kinds;
use super::limits::{CHECK_STEPS, CHECK_STEPS_PER_BYTE, VALUES_MAX};
use super::meter::Stop;
use super::validator::{Union, Validator, failed_union};
use super::value::{self, EqualKeys};
use super::words::short;
use crate::terms::Mismatch;

/// The properties of an alternative among which a tag is looked for. That search has no budget.
const TAGS_MAX: usize = 100;

pub fn record(validator: &Validator, content: &[u8]) -> Result<(), Mismatch> {
    let mut value =
        value::read(content, EqualKeys::Refused, &mut { VALUES_MAX }).map_err(unreadable)?;
    let steps = CHECK_STEPS + CHECK_STEPS_PER_BYTE * content.len() as u64;
    match validator.allows(ROOT, &mut value, &mut { steps }) {
        Ok(true) => Ok(()),
        Ok(false) => Err(explain(validator, value, steps)),
        Err(stop) => {
            Err(Mismatch { path: String::new(), why: why_stopped(&validator.graph, stop) })
        }
    }
}

pub fn unreadable(error: impl Display) -> Mismatch {
    Mismatch { path: String::new(), why: format!("it can't be read as JSON: {error}") }
}

fn why_stopped(graph: &Graph, stop: Stop) -> String {
    match stop {
        Stop::Steps => "its check takes too many steps: simplify the schema's alternatives and \
                        patterns, or use smaller records"
            .into(),
        Stop::Stack => "its check leads through too many subschemas: nest it less deeply".into(),
        Stop::Pattern(id) => format!(
            "it can't be checked, since the pattern at {} has a lookaround, a backreference or \
             other syntax that isn't supported: rewrite the pattern, or check only the id",
            graph.nodes[id].path
        ),
        Stop::Uncompiled => {
            "it can't be checked, since the schema can't be compiled: simplify its patterns".into()
        }
    }
}

/// What the library says about a value.
struct ValidationFailure<'g> {
    /// The way to the field, from the value that was checked.
    segments: Vec<String>,
    /// The property of that field which is missing or forbidden.
    property: Option<String>,
    why: String,
    union: Option<Union<'g>>,
}

/// Finds the bad field. The library stops at alternatives, so the search goes on in the one that
/// the record must have meant, as in the object of "null or an address".
fn explain(validator: &Validator, mut value: Value, mut steps_left: u64) -> Mismatch {
    let graph = &validator.graph;
    let mut mismatch = Mismatch { path: String::new(), why: "it doesn't fit the schema".into() };
    let mut id = ROOT;
    while let Ok(Some(ValidationFailure { segments, property, why, union })) =
        validator.first_error(id, &mut value, &mut steps_left, |error| failure(graph, error))
    {
        for segment in segments {
            value = step_into(value, &segment, &mut mismatch.path);
        }
        if let Some(name) = property {
            push_name(&mut mismatch.path, &name);
        }
        mismatch.why = why;
        let Some(Union { keyword, branches }) = union else { break };
        let mut fits =
            |id: &Id| matches!(validator.allows(*id, &mut value, &mut steps_left), Ok(true));
        if branches.iter().any(&mut fits) {
            mismatch.why = "it fits more than one alternative of oneOf".into();
            break;
        }
        mismatch.why = format!("it fits none of the {} alternatives of {keyword}", branches.len());
        let kinds: Kinds = branches.iter().map(|id| graph.nodes[*id].kinds).collect();
        if !kinds.meets(Kinds::of(&value)) {
            mismatch.why = wrong_type(&value, kinds);
        }
        let mut meant = branches.iter().filter(|id| may_be_meant(graph, **id, &value));
        let (Some(only), None) = (meant.next(), meant.next()) else { break };
        id = *only;
    }
    mismatch.path = short(&mismatch.path);
    mismatch
}

fn failure<'g>(graph: &'g Graph, error: &ValidationError<'_>) -> ValidationFailure<'g> {
    let (property, why) = match error.kind() {
        ValidationErrorKind::Required { property } => {
            (property.as_str().map(String::from), "it is required, but missing".into())
        }
        ValidationErrorKind::AdditionalProperties { unexpected }
        | ValidationErrorKind::UnevaluatedProperties { unexpected } => {
            (unexpected.first().cloned(), "the schema doesn't allow this property".into())
        }
        ValidationErrorKind::PropertyNames { error } => {
            (error.instance().as_str().map(String::from), "propertyNames forbids this name".into())
        }
        // The library's words would quote the schema that it was given.
        ValidationErrorKind::Not { .. } => (None, "it fits what \"not\" forbids".into()),
        ValidationErrorKind::FalseSchema => (None, "the schema allows no value here".into()),
        _ => (None, short(&error.masked_with("it").to_string())),
    };
    let segments = error.instance_path().as_str().split('/').skip(2);
    let segments = segments.map(|name| name.replace("~1", "/").replace("~0", "~")).collect();
    ValidationFailure { segments, property, why, union: failed_union(graph, error) }
}

fn wrong_type(value: &Value, allowed: Kinds) -> String {
    format!("its type is {}, but the schema allows {}", Kinds::of(value).words(), allowed.words())
}

/// Takes an item or a member out of a value, and adds it to the path.
fn step_into(mut value: Value, segment: &str, path: &mut String) -> Value {
    let inner = match &mut value {
        Value::Array(items) => {
            *path += &format!("[{segment}]");
            segment.parse().ok().and_then(|at: usize| items.get_mut(at))
        }
        other => {
            push_name(path, segment);
            other.get_mut(segment)
        }
    };
    inner.map(Value::take).unwrap_or_default()
}

fn push_name(path: &mut String, name: &str) {
    *path += if path.is_empty() { "" } else { "." };
    *path += name;
}

/// Whether a value has an alternative's type, and its tags, as in `"kind": {"const": "card"}`.
fn may_be_meant(graph: &Graph, id: Id, value: &Value) -> bool {
    let node = &graph.nodes[graph.target(id)];
    let has_other_tag = |(name, id): (&String, &Id)| {
        let tags = graph.nodes[graph.target(*id)].asserts.values.as_ref();
        let only = tags.filter(|tags| tags.len() == 1).and_then(|tags| tags.values().next());
        only.zip(value.get(name)).is_some_and(|(tag, found)| tag != found)
    };
    node.kinds.meets(Kinds::of(value)) && !node.properties.iter().take(TAGS_MAX).any(has_other_tag)
}
