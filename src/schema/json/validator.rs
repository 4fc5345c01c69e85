//! Has the library check values against the nodes of a graph.
//!
//! The library never sees a user's text. It gets the graph, written as a flat schema of draft
//! 2020-12. So it follows exactly the references that were measured, and each subschema is metered.

use std::mem;
use std::sync::OnceLock;

use jsonschema::{Draft, Keyword, PatternOptions, ValidationError};
use serde_json::{Map, Value, json};

use super::graph::{Edge, Graph, Id, KeywordPlace, Node, SIZES};
use super::kinds::Kinds;
use super::limits::PATTERN_CACHE_BYTES;
use super::meter::{Cost, Stop, UniqueItems, metered};
use super::pattern::COMPILED_BYTES_MAX;

/// The name of the keyword `Cost`. A schema that overrides `const` also turns off the library's
/// search for properties that tell alternatives apart, which takes cubic time.
const COST: &str = "const";

/// Where a node's `anyOf` and `oneOf` stand among the parts of its definition.
const ANY_OF_PART: &str = "2";
const ONE_OF_PART: &str = "3";

pub struct Validator {
    pub graph: Graph,
    /// It is made on first use, since most schemas of a registry check no record.
    compiled: OnceLock<Option<jsonschema::Validator>>,
}

/// An `anyOf` or a `oneOf` that a value doesn't fit.
pub struct Union<'g> {
    pub keyword: &'static str,
    pub branches: &'g [Id],
}

impl Validator {
    pub fn new(graph: Graph) -> Validator {
        Validator { graph, compiled: OnceLock::new() }
    }

    fn compiled(&self) -> Result<&jsonschema::Validator, Stop> {
        self.compiled.get_or_init(|| compile(&self.graph)).as_ref().ok_or(Stop::Uncompiled)
    }

    /// Whether a value fits a node. The value is only borrowed mutably to move it without a copy.
    pub fn allows(&self, id: Id, value: &mut Value, steps_left: &mut u64) -> Result<bool, Stop> {
        let compiled = self.compiled()?;
        as_entry(id, value, |entry| metered(steps_left, || compiled.is_valid(entry)))
    }

    /// Hands the first error of a value to `describe`. Its path has one segment too many in front.
    pub fn first_error<T>(
        &self,
        id: Id,
        value: &mut Value,
        steps_left: &mut u64,
        describe: impl FnOnce(&ValidationError<'_>) -> T,
    ) -> Result<Option<T>, Stop> {
        let compiled = self.compiled()?;
        as_entry(id, value, |entry| {
            Ok(metered(steps_left, || compiled.validate(entry))?.err().as_ref().map(describe))
        })
    }
}

/// The alternatives that an error is about, if it is about any.
pub fn failed_union<'g>(graph: &'g Graph, error: &ValidationError<'_>) -> Option<Union<'g>> {
    let path = error.schema_path().as_str().strip_prefix("/$defs/")?.strip_suffix("/else")?;
    let (id, part) = path.split_once("/allOf/")?;
    let node = graph.nodes.get(id.parse::<Id>().ok()?)?;
    match part {
        ANY_OF_PART => Some(Union { keyword: "anyOf", branches: &node.any_of }),
        ONE_OF_PART => Some(Union { keyword: "oneOf", branches: &node.one_of }),
        _ => None,
    }
}

fn compile(graph: &Graph) -> Option<jsonschema::Validator> {
    let ids = 0..graph.nodes.len();
    let definitions: Map<_, _> =
        ids.clone().map(|id| (id.to_string(), definition(graph, id))).collect();
    // The root takes `{"ID": value}`, so that one validator serves all nodes.
    let entries: Map<_, _> = ids.clone().map(|id| (id.to_string(), link(graph, id))).collect();
    let schema = object([("$defs", definitions.into()), ("properties", entries.into())]);
    let costs: Vec<Cost> = ids.map(|id| Cost::of(graph, id)).collect();
    let patterns = PatternOptions::regex().size_limit(COMPILED_BYTES_MAX);
    let options = jsonschema::options()
        .offline()
        .with_draft(Draft::Draft202012)
        .should_validate_formats(false)
        .with_pattern_options(patterns.dfa_size_limit(PATTERN_CACHE_BYTES))
        .with_keyword("uniqueItems", |_, _, _| Ok(boxed(UniqueItems)))
        .with_keyword(COST, move |_, id, _| {
            let cost = id.as_u64().and_then(|id| costs.get(id as usize));
            cost.map(|cost| boxed(*cost)).ok_or_else(|| ValidationError::schema("no node"))
        });
    options.build(&schema).ok()
}

fn boxed(keyword: impl for<'i> Keyword<'i> + 'static) -> Box<dyn for<'i> Keyword<'i>> {
    Box::new(keyword)
}

fn as_entry<T>(id: Id, value: &mut Value, call: impl FnOnce(&Value) -> T) -> T {
    let name = id.to_string();
    let mut entry = object([(name.as_str(), mem::take(value))]);
    let result = call(&entry);
    *value = entry[&name].take();
    result
}

/// Unlike `json!`, this moves the members.
fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    members.into_iter().collect()
}

/// What stands for a node where it is used.
fn link(graph: &Graph, id: Id) -> Value {
    let id = graph.target(id);
    match &graph.nodes[id] {
        node if node.is_empty() => true.into(),
        node if node.asserts.types == Kinds::NONE => false.into(),
        _ => object([("$ref", format!("#/$defs/{id}").into())]),
    }
}

fn definition(graph: &Graph, id: Id) -> Value {
    let node = &graph.nodes[id];
    if graph.target(id) != id || node.asserts.types == Kinds::NONE {
        return link(graph, id);
    }
    let mut own = asserts(graph, node);
    for Edge { keyword, place, to } in node.edges() {
        let slot = &mut own[keyword];
        match (place, slot.as_array_mut()) {
            (KeywordPlace::Alone, _) => *slot = link(graph, to),
            (KeywordPlace::InArray, Some(array)) => array.push(link(graph, to)),
            (KeywordPlace::InArray, None) => *slot = vec![link(graph, to)].into(),
            (KeywordPlace::Named(text), _)
                if keyword == "patternProperties" && !graph.patterns[text].is_supported() =>
            {
                // `Cost` stops at any object with members, so nothing needs the pattern.
                slot["^$"] = true.into();
            }
            (KeywordPlace::Named(name), _) => slot[name] = link(graph, to),
        }
    }
    let mut take = |keyword: &str| own.as_object_mut().and_then(|own| own.remove(keyword));
    // The error of an `anyOf` has the errors of all alternatives, each with a copy of the value.
    // Below `if`, the library collects none.
    let unions = ["anyOf", "oneOf"].map(|keyword| match take(keyword) {
        Some(branches) => object([("if", object([(keyword, branches)])), ("else", false.into())]),
        None => true.into(),
    });
    // These must see what all parts have evaluated.
    let mut definition: Map<_, _> = ["unevaluatedProperties", "unevaluatedItems"]
        .into_iter()
        .filter_map(|keyword| Some((keyword.into(), take(keyword)?)))
        .collect();
    // The library runs a keyword of ours after its siblings, but the parts of `allOf` in order.
    let mut parts = vec![object([(COST, id.into())]), own];
    if !node.any_of.is_empty() || !node.one_of.is_empty() {
        parts.extend(unions);
    }
    definition.insert("allOf".into(), parts.into());
    definition.into()
}

fn asserts(graph: &Graph, node: &Node) -> Value {
    let asserts = &node.asserts;
    let mut own = json!({});
    if asserts.types != Kinds::ALL {
        own["type"] = asserts.types.names().into();
    }
    if let Some(values) = &asserts.values {
        own["enum"] = values.values().cloned().collect();
    }
    let bounds = [
        (&asserts.minimum, "minimum", "exclusiveMinimum"),
        (&asserts.maximum, "maximum", "exclusiveMaximum"),
    ];
    for (bound, inclusive, exclusive) in bounds {
        if let Some(bound) = bound {
            let keyword = if bound.is_exclusive { exclusive } else { inclusive };
            own[keyword] = bound.limit.clone().into();
        }
    }
    if let Some(factor) = &asserts.multiple_of {
        own["multipleOf"] = factor.clone().into();
    }
    if let Some(text) = asserts.pattern.as_ref().filter(|text| graph.patterns[*text].is_supported())
    {
        own["pattern"] = text.as_str().into();
    }
    for (size, (min, max, _)) in asserts.sizes.iter().zip(SIZES) {
        if size.min > 0 {
            own[min] = size.min.into();
        }
        if let Some(limit) = size.max {
            own[max] = limit.into();
        }
    }
    if node.contains.is_some() {
        own["minContains"] = asserts.contained.min.into();
    }
    if let Some(limit) = asserts.contained.max {
        own["maxContains"] = limit.into();
    }
    if asserts.has_unique_items {
        own["uniqueItems"] = true.into();
    }
    if !asserts.required.is_empty() {
        own["required"] = asserts.required.iter().cloned().collect();
    }
    own
}
