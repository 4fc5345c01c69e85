//! A schema as a graph of subschemas, in which all drafts look alike and each `$ref` is resolved.
//!
//! It has what decides whether a value is valid. Annotations are left out, and `format` is one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Number, Value};

use super::kinds::Kinds;
use super::pattern::Pattern;

/// A node's index in its graph.
pub type Id = usize;

pub const ROOT: Id = 0;

/// The keywords that bound a size from below and from above, with the type that they apply to.
pub const SIZES: [(&str, &str, Kinds); 3] = [
    ("minLength", "maxLength", Kinds::STRING),
    ("minItems", "maxItems", Kinds::ARRAY),
    ("minProperties", "maxProperties", Kinds::OBJECT),
];

pub struct Graph {
    pub nodes: Vec<Node>,
    pub patterns: BTreeMap<String, Pattern>,
}

/// A subschema.
#[derive(Default)]
pub struct Node {
    /// Where it is written, for messages.
    pub path: String,
    pub asserts: Asserts,
    pub has_default: bool,
    /// No valid value has another type. Unlike `asserts.types`, it knows of `allOf` and the like.
    pub kinds: Kinds,
    /// The steps in which `unevaluatedProperties` or `unevaluatedItems` look at one member.
    pub unevaluated_steps: u64,
    /// The steps in which `unevaluatedProperties` matches one byte of a name with patterns.
    pub unevaluated_steps_per_byte: u64,

    /// The parts of `allOf`, and the targets of references.
    pub all_of: Vec<Id>,
    pub any_of: Vec<Id>,
    pub one_of: Vec<Id>,
    pub not: Option<Id>,
    /// The subschema of `if`.
    pub condition: Option<Id>,
    pub then: Option<Id>,
    pub otherwise: Option<Id>,
    /// What applies if a property is there. A list of names has become a node that requires them.
    pub dependent: BTreeMap<String, Id>,

    pub properties: BTreeMap<String, Id>,
    pub pattern_properties: BTreeMap<String, Id>,
    pub additional_properties: Option<Id>,
    pub unevaluated_properties: Option<Id>,
    pub property_names: Option<Id>,

    pub prefix_items: Vec<Id>,
    /// What applies to the items after `prefix_items`.
    pub items: Option<Id>,
    pub unevaluated_items: Option<Id>,
    pub contains: Option<Id>,
}

/// The keywords of a subschema that have no subschemas.
#[derive(Default, PartialEq)]
pub struct Asserts {
    pub types: Kinds,
    /// What `enum` and `const` allow, by `value::key`.
    pub values: Option<BTreeMap<String, Value>>,
    pub minimum: Option<Bound>,
    pub maximum: Option<Bound>,
    pub multiple_of: Option<Number>,
    pub pattern: Option<String>,
    /// In the order of `SIZES`.
    pub sizes: [CountRange; 3],
    /// How many items must fit `contains`.
    pub contained: CountRange,
    pub has_unique_items: bool,
    pub required: BTreeSet<String>,
}

#[derive(PartialEq)]
pub struct Bound {
    pub limit: Number,
    pub is_exclusive: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub struct CountRange {
    pub min: u64,
    pub max: Option<u64>,
}

/// The way from a node to one of its subschemas.
pub struct Edge<'a> {
    /// The keyword, as draft 2020-12 spells it.
    pub keyword: &'static str,
    pub place: KeywordPlace<'a>,
    pub to: Id,
}

/// Where a subschema stands in its keyword's value.
#[derive(PartialEq)]
pub enum KeywordPlace<'a> {
    Alone,
    InArray,
    Named(&'a str),
}

impl Graph {
    /// The node that a node stands for, if it is nothing but a reference.
    pub fn target(&self, mut id: Id) -> Id {
        while let node = &self.nodes[id]
            && let [only] = node.all_of[..]
            && node.asserts == Asserts::default()
            && node.edges().nth(1).is_none()
        {
            id = only;
        }
        id
    }

    /// Whether a node, or what it refers to, has a default.
    pub fn has_default(&self, id: Id) -> bool {
        let node = &self.nodes[id];
        node.has_default || matches!(node.all_of[..], [only] if self.has_default(only))
    }

    /// About the memory that the graph takes, with the validator that is made of it.
    pub fn bytes(&self) -> usize {
        let of_node = |node: &Node| 2500 + node.path.len() + 24 * node.weight() as usize;
        let nodes: usize = self.nodes.iter().map(of_node).sum();
        nodes + self.patterns.values().map(Pattern::bytes).sum::<usize>()
    }
}

impl Node {
    /// Whether it allows every value, because it says nothing.
    pub fn is_empty(&self) -> bool {
        self.asserts == Asserts::default() && self.edges().next().is_none()
    }

    /// The subschemas that apply to the same value as this one.
    pub fn edges_in_place(&self) -> impl Iterator<Item = Edge<'_>> {
        listed("allOf", &self.all_of)
            .chain(listed("anyOf", &self.any_of))
            .chain(listed("oneOf", &self.one_of))
            .chain(named("dependentSchemas", &self.dependent))
            .chain(alone([
                ("not", self.not),
                ("if", self.condition),
                ("then", self.then),
                ("else", self.otherwise),
            ]))
    }

    pub fn edges(&self) -> impl Iterator<Item = Edge<'_>> {
        self.edges_in_place()
            .chain(named("properties", &self.properties))
            .chain(named("patternProperties", &self.pattern_properties))
            .chain(listed("prefixItems", &self.prefix_items))
            .chain(alone([
                ("additionalProperties", self.additional_properties),
                ("unevaluatedProperties", self.unevaluated_properties),
                ("propertyNames", self.property_names),
                ("items", self.items),
                ("unevaluatedItems", self.unevaluated_items),
                ("contains", self.contains),
            ]))
    }

    /// About the length of its own text, without that of its subschemas.
    pub fn weight(&self) -> u64 {
        let values = self.asserts.values.iter().flat_map(BTreeMap::keys);
        let texts = values.chain(&self.asserts.required).chain(&self.asserts.pattern);
        let of_edge = |edge: Edge<'_>| match edge.place {
            KeywordPlace::Named(name) => 1 + name.len(),
            _ => 1,
        };
        (1 + texts.map(|text| 1 + text.len()).chain(self.edges().map(of_edge)).sum::<usize>())
            as u64
    }
}

impl Bound {
    /// Whether it allows no number that `other` forbids. `inward` is the order of a stricter limit.
    pub fn is_within(&self, other: &Bound, inward: std::cmp::Ordering) -> bool {
        let order = super::value::order(&self.limit, &other.limit);
        order == inward || order.is_eq() && self.is_exclusive >= other.is_exclusive
    }
}

fn listed<'a>(keyword: &'static str, ids: &'a [Id]) -> impl Iterator<Item = Edge<'a>> {
    ids.iter().map(move |&to| Edge { keyword, place: KeywordPlace::InArray, to })
}

fn named<'a>(
    keyword: &'static str,
    ids: &'a BTreeMap<String, Id>,
) -> impl Iterator<Item = Edge<'a>> {
    ids.iter().map(move |(name, &to)| Edge { keyword, place: KeywordPlace::Named(name), to })
}

fn alone<'a, const N: usize>(
    ids: [(&'static str, Option<Id>); N],
) -> impl Iterator<Item = Edge<'a>> {
    ids.into_iter()
        .filter_map(|(keyword, to)| Some(Edge { keyword, place: KeywordPlace::Alone, to: to? }))
}
