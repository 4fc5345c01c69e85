//! Builds the graph of a schema from its JSON. Only the subschemas that the root leads to are read,
//! so a large file of shared definitions costs what is used of it.

use std::collections::{BTreeMap, HashMap};
use std::ptr;

use jsonschema::Draft;
use serde_json::Value;

use super::graph::{Graph, Id, Node};
use super::keywords::{Keywords, names};
use super::kinds::Kinds;
use super::limits::{PATTERN_STATES_MAX, SCOPES_MAX, VALUES_MAX, WEIGHT_MAX};
use super::pattern::Pattern;
use super::resolve::{Resolver, Spot, split};
use super::words::quoted;
use super::{chains, value};
use crate::limits::SCHEMA_PARTS_MAX;
use crate::terms::{Invalid, Referenced};

pub fn graph(text: &str, references: &[Referenced<'_>]) -> Result<Graph, Invalid> {
    let mut values_left = VALUES_MAX;
    let mut read = |what: &str, text: &str| {
        value::read(text.as_bytes(), value::EqualKeys::LastCounts, &mut values_left)
            .map_err(|error| Invalid(format!("{what} can't be read as JSON: {error}")))
    };
    let schema = read("the schema", text)?;
    let mut documents = Vec::new();
    for Referenced { name, text } in references {
        documents.push((*name, read(&format!("the reference {}", quoted(name)), text)?));
    }
    let (resolver, root) = Resolver::new(&schema, &documents)?;
    let mut builder = Builder {
        resolver: &resolver,
        graph: Graph { nodes: Vec::new(), patterns: BTreeMap::new() },
        ids: HashMap::new(),
        unread: Vec::new(),
        scopes: vec![BTreeMap::new()],
        entered: HashMap::new(),
        pattern_states_left: PATTERN_STATES_MAX,
    };
    builder.id_of(root, 0)?;
    let mut weight = 0;
    while let Some(Unread { id, spot, scope }) = builder.unread.pop() {
        let node = builder.node(&spot, scope)?;
        weight += node.weight();
        if weight > WEIGHT_MAX {
            return Err(Invalid("the schema is too large once it is resolved: split it".into()));
        }
        builder.graph.nodes[id] = node;
    }
    chains::measure(&mut builder.graph)?;
    Ok(builder.graph)
}

/// An index into `Builder::scopes`.
type ScopeIndex = usize;

/// A subschema that has an id, but whose keywords aren't read yet.
struct Unread<'a> {
    id: Id,
    spot: Spot<'a>,
    scope: ScopeIndex,
}

struct Builder<'r, 'a> {
    resolver: &'r Resolver<'a>,
    graph: Graph,
    /// A subschema has a node for each scope, so that dynamic references become plain ones.
    ids: HashMap<(*const Value, ScopeIndex), Id>,
    unread: Vec<Unread<'a>>,
    /// What the dynamic anchors are bound to.
    scopes: Vec<BTreeMap<&'a str, &'r Spot<'a>>>,
    /// The scope within a resource, by the scope from which it is entered.
    entered: HashMap<(ScopeIndex, usize), ScopeIndex>,
    pattern_states_left: u64,
}

impl<'a> Builder<'_, 'a> {
    fn id_of(&mut self, spot: Spot<'a>, outer: ScopeIndex) -> Result<Id, Invalid> {
        let scope = self.enter(outer, spot.resource)?;
        let key = (ptr::from_ref(spot.value), scope);
        if let Some(id) = self.ids.get(&key) {
            return Ok(*id);
        }
        let id = self.add(Node::default())?;
        self.ids.insert(key, id);
        self.unread.push(Unread { id, spot, scope });
        Ok(id)
    }

    fn add(&mut self, node: Node) -> Result<Id, Invalid> {
        if self.graph.nodes.len() == SCHEMA_PARTS_MAX {
            return Err(Invalid(format!(
                "the schema has more than {SCHEMA_PARTS_MAX} subschemas: split it"
            )));
        }
        self.graph.nodes.push(node);
        Ok(self.graph.nodes.len() - 1)
    }

    /// Binds the dynamic anchors of a resource that no outer resource has bound.
    fn enter(&mut self, outer: ScopeIndex, resource: usize) -> Result<ScopeIndex, Invalid> {
        if let Some(scope) = self.entered.get(&(outer, resource)) {
            return Ok(*scope);
        }
        let anchors = &self.resolver.resources[resource].dynamic_anchors;
        let mut scope = outer;
        if anchors.keys().any(|name| !self.scopes[outer].contains_key(name)) {
            if self.scopes.len() > SCOPES_MAX {
                return Err(Invalid(format!(
                    "the schema binds its dynamic anchors in more than {SCOPES_MAX} ways: use \
                     $anchor and $ref"
                )));
            }
            let mut bound: BTreeMap<_, _> = anchors.iter().map(|(name, to)| (*name, to)).collect();
            bound.extend(self.scopes[outer].clone());
            scope = self.scopes.len();
            self.scopes.push(bound);
        }
        self.entered.insert((outer, resource), scope);
        Ok(scope)
    }

    fn node(&mut self, spot: &Spot<'a>, scope: ScopeIndex) -> Result<Node, Invalid> {
        let mut node = Node { path: spot.path.clone(), ..Node::default() };
        match spot.value {
            Value::Bool(true) => return Ok(node),
            Value::Bool(false) => {
                node.asserts.types = Kinds::NONE;
                return Ok(node);
            }
            Value::Object(_) => {}
            _ => {
                let path = &spot.path;
                return Err(Invalid(format!(
                    "the schema at {path} must be an object such as {{\"type\":\"string\"}}, or \
                     true or false"
                )));
            }
        }
        let keywords = &Keywords { spot, draft: self.resolver.resources[spot.resource].draft };
        node.has_default = keywords.get("default").is_some();
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            node.all_of.extend(self.reference(keywords, keyword, scope)?);
        }
        // Up to draft 7, nothing counts beside a `$ref`.
        if keywords.draft <= Draft::Draft7 && !node.all_of.is_empty() {
            return Ok(node);
        }
        node.asserts = keywords.asserts()?;
        self.read_in_place(&mut node, keywords, scope)?;
        self.read_properties(&mut node, keywords, scope)?;
        self.read_items(&mut node, keywords, scope)?;
        for text in node.asserts.pattern.iter().chain(node.pattern_properties.keys()) {
            if !self.graph.patterns.contains_key(text) {
                let pattern =
                    Pattern::measure(text, &mut self.pattern_states_left).map_err(|why| {
                        Invalid(format!("the pattern {} at {} {why}", quoted(text), spot.path))
                    })?;
                self.graph.patterns.insert(text.clone(), pattern);
            }
        }
        Ok(node)
    }

    fn reference(
        &mut self,
        keywords: &Keywords<'_, 'a>,
        keyword: &str,
        scope: ScopeIndex,
    ) -> Result<Option<Id>, Invalid> {
        let Some(text) = keywords.read(keyword, "a string", Value::as_str)? else {
            return Ok(None);
        };
        let mut target = self.resolver.find(keywords.spot, text).map_err(|why| {
            Invalid(format!("the {keyword} {} at {} {why}", quoted(text), keywords.spot.path))
        })?;
        let anchor = split(text).1;
        if keyword != "$ref"
            && self.resolver.resources[target.resource].dynamic_anchors.contains_key(anchor)
            && let Some(outermost) = self.scopes[scope].get(anchor)
        {
            target = Spot::clone(outermost);
        }
        self.id_of(target, scope).map(Some)
    }

    fn read_in_place(
        &mut self,
        node: &mut Node,
        keywords: &Keywords<'_, 'a>,
        scope: ScopeIndex,
    ) -> Result<(), Invalid> {
        node.all_of.extend(self.listed(keywords, "allOf", scope)?);
        for (keyword, branches) in [("anyOf", &mut node.any_of), ("oneOf", &mut node.one_of)] {
            let filled = |value: &Value| value.as_array()?.first().map(drop);
            keywords.read(keyword, "an array of at least one schema", filled)?;
            *branches = self.listed(keywords, keyword, scope)?;
        }
        node.not = self.alone(keywords, "not", scope)?;
        node.condition = self.alone(keywords, "if", scope)?;
        if node.condition.is_some() {
            node.then = self.alone(keywords, "then", scope)?;
            node.otherwise = self.alone(keywords, "else", scope)?;
        }
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, spot) in self.members(keywords, keyword)? {
                let path = spot.path.clone();
                let mut id = match names(spot.value) {
                    Some(required) => {
                        let mut list = Node { path: path.clone(), ..Node::default() };
                        list.asserts.required = required;
                        self.add(list)?
                    }
                    None => self.id_of(spot, scope)?,
                };
                if let Some(&other) = node.dependent.get(name) {
                    id = self.add(Node { path, all_of: vec![other, id], ..Node::default() })?;
                }
                node.dependent.insert(name.into(), id);
            }
        }
        Ok(())
    }

    fn read_properties(
        &mut self,
        node: &mut Node,
        keywords: &Keywords<'_, 'a>,
        scope: ScopeIndex,
    ) -> Result<(), Invalid> {
        let maps = [
            ("properties", &mut node.properties),
            ("patternProperties", &mut node.pattern_properties),
        ];
        for (keyword, ids) in maps {
            for (name, spot) in self.members(keywords, keyword)? {
                ids.insert(name.into(), self.id_of(spot, scope)?);
            }
        }
        node.additional_properties = self.alone(keywords, "additionalProperties", scope)?;
        node.unevaluated_properties = self.alone(keywords, "unevaluatedProperties", scope)?;
        node.property_names = self.alone(keywords, "propertyNames", scope)?;
        Ok(())
    }

    fn read_items(
        &mut self,
        node: &mut Node,
        keywords: &Keywords<'_, 'a>,
        scope: ScopeIndex,
    ) -> Result<(), Invalid> {
        let mut prefix = "prefixItems";
        let mut rest = "items";
        if keywords.draft >= Draft::Draft202012 {
            let must_be = "one schema in draft 2020-12: write a tuple as \"prefixItems\"";
            keywords.read("items", must_be, |items| (!items.is_array()).then_some(()))?;
        } else if keywords.get("items").is_some_and(Value::is_array) {
            (prefix, rest) = ("items", "additionalItems");
        }
        node.prefix_items = self.listed(keywords, prefix, scope)?;
        node.items = self.alone(keywords, rest, scope)?;
        node.unevaluated_items = self.alone(keywords, "unevaluatedItems", scope)?;
        node.contains = self.alone(keywords, "contains", scope)?;
        Ok(())
    }

    /// The subschema that is a keyword's value.
    fn alone(
        &mut self,
        keywords: &Keywords<'_, 'a>,
        keyword: &str,
        scope: ScopeIndex,
    ) -> Result<Option<Id>, Invalid> {
        let Some(value) = keywords.get(keyword) else { return Ok(None) };
        self.id_of(self.resolver.inside(keywords.spot, keyword, value), scope).map(Some)
    }

    /// The subschemas in a keyword's array.
    fn listed(
        &mut self,
        keywords: &Keywords<'_, 'a>,
        keyword: &str,
        scope: ScopeIndex,
    ) -> Result<Vec<Id>, Invalid> {
        let Some(items) = keywords.read(keyword, "an array of schemas", Value::as_array)? else {
            return Ok(Vec::new());
        };
        let array = self.resolver.inside(keywords.spot, keyword, &keywords.spot.value[keyword]);
        let id_of = |(at, item): (usize, _)| {
            self.id_of(self.resolver.inside(&array, &at.to_string(), item), scope)
        };
        items.iter().enumerate().map(id_of).collect()
    }

    /// The members of a keyword's object.
    fn members(
        &self,
        keywords: &Keywords<'_, 'a>,
        keyword: &str,
    ) -> Result<Vec<(&'a str, Spot<'a>)>, Invalid> {
        let Some(members) = keywords.read(keyword, "an object", Value::as_object)? else {
            return Ok(Vec::new());
        };
        let object = self.resolver.inside(keywords.spot, keyword, &keywords.spot.value[keyword]);
        let spot = |(name, member): (&'a String, _)| {
            (name.as_str(), self.resolver.inside(&object, name, member))
        };
        Ok(members.iter().map(spot).collect())
    }
}
