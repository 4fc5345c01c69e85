//! The rules for objects. A content model is open if it allows any additional property, closed if
//! it allows none, and partially open if it has a schema for them.

use std::collections::BTreeSet;

use super::Comparison;
use super::goal::{Findings, GaveUp, GoalPair, GoalResult};
use crate::json::graph::{Graph, Id, Node};
use crate::json::kinds::Kinds;
use crate::json::limits::PAIR_STEPS;
use crate::json::pattern::are_disjoint;
use crate::json::words::{below, quoted};
use crate::limits::DIFFERENCES_MAX;

/// What one node says about the properties of an object.
struct PropertyRules<'a> {
    graph: &'a Graph,
    node: &'a Node,
    /// What applies to a property that none of the `listers` has a name or a pattern for.
    rest: Option<Id>,
    /// The node itself. For `unevaluatedProperties`, also its parts.
    listers: Vec<&'a Node>,
    /// Whether it is the reader's. In doubt, a reader's subschema applies, and a writer's doesn't.
    is_reader: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn objects(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let read = self.model(&pair.reading.graph, pair.reader, true)?;
        let mut written = Vec::new();
        for writer in &pair.writers {
            written.push(self.model(&pair.writing.graph, writer, false)?);
        }
        let mut names = BTreeSet::from_iter(pair.reader.properties.keys());
        if read.has_unnamed() {
            for lister in written.iter().flat_map(|model| &model.listers) {
                self.budget.pay(lister.weight() as usize)?;
                names.extend(lister.properties.keys());
            }
        }
        let mut found = Findings::default();
        for name in names {
            found.add(self.property(pair, &read, &written, name)?);
        }
        found.add(self.unnamed_properties(pair, &read, &written)?);
        found.add(required(pair, &written));
        found.add(self.dependencies(pair, &written)?);
        if let Some(read) = pair.reader.property_names {
            let written = pair.writers.iter().filter_map(|writer| writer.property_names);
            let written = Vec::from_iter(written);
            found.add(self.covers(pair.goal.mode, read, &written, Kinds::STRING)?);
        }
        Ok(found)
    }

    fn model(
        &mut self,
        graph: &'a Graph,
        node: &'a Node,
        is_reader: bool,
    ) -> Result<PropertyRules<'a>, GaveUp> {
        let mut model = PropertyRules {
            graph,
            node,
            rest: node.additional_properties,
            listers: vec![node],
            is_reader,
        };
        if model.rest.is_none() && node.unevaluated_properties.is_some() {
            let parts = self.evaluating_parts(graph, node, is_reader)?;
            let takes_all =
                |part: &&Node| part.additional_properties.or(part.unevaluated_properties).is_some();
            if !parts.iter().any(takes_all) {
                model.rest = node.unevaluated_properties;
                model.listers.extend(parts);
            }
        }
        Ok(model)
    }

    /// The nodes below one, whose properties and items count as evaluated: for a reader those that
    /// always do, and for a writer all that may.
    pub(super) fn evaluating_parts(
        &mut self,
        graph: &'a Graph,
        node: &'a Node,
        is_reader: bool,
    ) -> Result<Vec<&'a Node>, GaveUp> {
        let mut seen = BTreeSet::new();
        let mut unseen = vec![node];
        while let Some(node) = unseen.pop() {
            for edge in node.edges_in_place() {
                self.budget.pay(4)?;
                if (!is_reader || edge.keyword == "allOf") && seen.insert(edge.to) {
                    unseen.push(&graph.nodes[edge.to]);
                }
            }
        }
        Ok(seen.into_iter().map(|id| &graph.nodes[id]).collect())
    }

    /// The subschemas that models apply to the property of this name.
    fn applying(&mut self, models: &[PropertyRules<'a>], name: &str) -> Result<Vec<Id>, GaveUp> {
        let mut ids = Vec::new();
        for model in models {
            ids.extend(model.node.properties.get(name));
            let mut is_listed = false;
            for (at, lister) in model.listers.iter().enumerate() {
                self.budget.pay(2 + name.len() / 64)?;
                is_listed |= lister.properties.contains_key(name);
                for (pattern, id) in &lister.pattern_properties {
                    let is_match = self.is_match(model.graph, pattern, name)?;
                    is_listed |= is_match.unwrap_or(!model.is_reader);
                    if at == 0 && is_match.unwrap_or(model.is_reader) {
                        ids.push(*id);
                    }
                }
            }
            ids.extend(model.rest.filter(|_| !is_listed));
        }
        Ok(ids)
    }

    /// Whether a name matches a pattern, if the pattern is supported.
    fn is_match(
        &mut self,
        graph: &Graph,
        text: &'a str,
        name: &str,
    ) -> Result<Option<bool>, GaveUp> {
        let pattern = &graph.patterns[text];
        if !self.regexes.contains_key(text) {
            let states = pattern.states.saturating_add(250);
            self.budget.pay(states.saturating_mul(PAIR_STEPS) as usize)?;
            self.regexes.insert(text, pattern.compile());
        }
        self.budget.pay(4 + text.len() / 16 + name.len() * pattern.steps_per_byte as usize)?;
        Ok(self.regexes[text].as_ref().map(|regex| regex.is_match(name)))
    }

    fn property(
        &mut self,
        pair: &GoalPair<'a>,
        read: &PropertyRules<'a>,
        written: &[PropertyRules<'a>],
        name: &str,
    ) -> GoalResult {
        self.budget.pay(written.iter().map(|model| model.listers.len()).sum())?;
        let is_in_reader = pair.reader.properties.contains_key(name);
        let is_in_writer = is_listed(written, name);
        if pair.goal.mode.is_lenient && is_in_reader != is_in_writer && !pair.is_required(name) {
            return Ok(Findings::default());
        }
        let readers = self.applying(std::slice::from_ref(read), name)?;
        let writers = self.applying(written, name)?;
        let mut found = Findings::default();
        for reader in &readers {
            found.add(self.covers(pair.goal.mode, *reader, &writers, Kinds::ALL)?);
        }
        if found.is_empty() || is_in_reader && is_in_writer {
            return Ok(found);
        }
        Ok(if is_in_reader { added(pair, name, &writers) } else { removed(pair, name, &readers) })
    }

    /// Compares `patternProperties` and `additionalProperties` on the names that nobody lists.
    fn unnamed_properties(
        &mut self,
        pair: &GoalPair<'a>,
        read: &PropertyRules<'a>,
        written: &[PropertyRules<'a>],
    ) -> GoalResult {
        let mut found = Findings::default();
        for (pattern, id) in &pair.reader.pattern_properties {
            let may_match = |model: &PropertyRules<'a>, other: Option<&str>| {
                if model.node.pattern_properties.contains_key(pattern) {
                    return other == Some(pattern.as_str());
                }
                other.is_none_or(|other| !are_disjoint(pattern, other))
            };
            let differences = self.unnamed(pair, *id, written, may_match)?;
            let is_old = |writer: &&Node| writer.pattern_properties.contains_key(pattern);
            if differences.is_empty() || pair.writers.iter().any(is_old) {
                found.add(differences);
                continue;
            }
            found.add(Findings::one(
                &below(&below(&pair.reader.path, "patternProperties"), pattern),
                "PATTERN_PROPERTY_ADDED",
                "the writer's schema allows other values under names that match this pattern \
                 than the reader's does: remove the pattern",
            ));
        }
        let Some(rest) = read.rest else { return Ok(found) };
        let is_rest = |_: &PropertyRules<'a>, pattern: Option<&str>| {
            let has = |text: &str| {
                read.listers.iter().any(|node| node.pattern_properties.contains_key(text))
            };
            !pattern.is_some_and(has)
        };
        let differences = self.unnamed(pair, rest, written, is_rest)?;
        if !differences.is_empty() {
            found.add(narrowed_rest(pair, rest));
            if pair.reading.graph.nodes[rest].kinds != Kinds::NONE {
                found.add(differences);
            }
        }
        Ok(found)
    }

    /// Whether `reader` covers what one of the writers allows under the names that it doesn't list.
    /// `counts` picks among that writer's patterns, where `None` stands for all other names.
    fn unnamed(
        &mut self,
        pair: &GoalPair<'a>,
        reader: Id,
        written: &[PropertyRules<'a>],
        counts: impl Fn(&PropertyRules<'a>, Option<&str>) -> bool,
    ) -> GoalResult {
        let mode = pair.goal.mode;
        let mut found = self.covers(mode, reader, &[], Kinds::ALL)?;
        for model in written.iter().filter(|model| model.has_unnamed()) {
            if found.is_empty() {
                break;
            }
            found = Findings::default();
            for pattern in model.listers.iter().flat_map(|node| node.pattern_properties.keys()) {
                self.budget.pay(PAIR_STEPS as usize + pattern.len())?;
                if counts(model, Some(pattern)) {
                    let ids = pair.writers.iter().map(|node| node.pattern_properties.get(pattern));
                    let ids: Vec<Id> = ids.flatten().copied().collect();
                    self.budget.pay(pair.writers.len())?;
                    found.add(self.covers(mode, reader, &ids, Kinds::ALL)?);
                }
            }
            if counts(model, None) {
                found.add(self.covers(mode, reader, model.rest.as_slice(), Kinds::ALL)?);
            }
        }
        Ok(found)
    }

    fn dependencies(&mut self, pair: &GoalPair<'a>, written: &[PropertyRules<'a>]) -> GoalResult {
        let mut found = Findings::default();
        for (name, read) in &pair.reader.dependent {
            let is_forbidden = |id: &Id| pair.writing.graph.nodes[*id].kinds == Kinds::NONE;
            if self.applying(written, name)?.iter().any(is_forbidden) {
                continue;
            }
            let old = pair.writers.iter().filter_map(|writer| writer.dependent.get(name).copied());
            let is_new = old.clone().next().is_none();
            let differences =
                self.covers(pair.goal.mode, *read, &pair.writers_with(old), Kinds::OBJECT)?;
            if differences.is_empty() || !is_new {
                found.add(differences);
                continue;
            }
            let words = format!(
                "the reader's schema asks for more if {} is there, but the writer's doesn't: \
                 remove the dependency",
                quoted(name)
            );
            found.add(Findings::one(
                &pair.reading.graph.nodes[*read].path,
                "DEPENDENCY_ADDED",
                words,
            ));
        }
        Ok(found)
    }
}

impl PropertyRules<'_> {
    /// Whether it says anything about properties that it has no name for.
    fn has_unnamed(&self) -> bool {
        self.rest.is_some() || !self.node.pattern_properties.is_empty()
    }
}

fn is_listed(models: &[PropertyRules<'_>], name: &str) -> bool {
    models.iter().flat_map(|model| &model.listers).any(|node| node.properties.contains_key(name))
}

fn is_open(graph: &Graph, ids: impl IntoIterator<Item = Id>) -> bool {
    ids.into_iter().all(|id| graph.nodes[graph.target(id)].is_empty())
}

fn path_of(pair: &GoalPair<'_>, name: &str) -> String {
    below(&below(&pair.reader.path, "properties"), name)
}

/// The difference for a property that only the reader lists.
fn added(pair: &GoalPair<'_>, name: &str, writers: &[Id]) -> Findings {
    let path = path_of(pair, name);
    let name = quoted(name);
    if is_open(&pair.writing.graph, writers.iter().copied()) {
        let words = format!(
            "the writer's schema doesn't list the property {name} but allows additional \
             properties, so its records may have any value under that name, which the reader's \
             schema would refuse: set the subject's compatibilityPolicy to LENIENT, which lets \
             optional properties come and go, or have \"additionalProperties\": false from the \
             first version on"
        );
        return Findings::one(&path, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", words);
    }
    let words = format!(
        "the writer's additionalProperties or patternProperties allow values for {name} that the \
         reader's property refuses: allow them, or set the subject's compatibilityPolicy to LENIENT"
    );
    Findings::one(&path, "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", words)
}

/// The difference for a property that only the writer lists.
fn removed(pair: &GoalPair<'_>, name: &str, readers: &[Id]) -> Findings {
    let cure = if pair.is_required(name) {
        "list it there too"
    } else {
        "list it there too, or set the subject's compatibilityPolicy to LENIENT"
    };
    let path = path_of(pair, name);
    let name = quoted(name);
    let (rule, cause) =
        if readers.iter().any(|id| pair.reading.graph.nodes[*id].kinds == Kinds::NONE) {
            ("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", "allows no additional properties")
        } else {
            (
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                "allows other values in additional properties",
            )
        };
    let words = format!(
        "the writer's schema has the property {name}, but the reader's doesn't list it and \
         {cause}: {cure}"
    );
    Findings::one(&path, rule, words)
}

fn narrowed_rest(pair: &GoalPair<'_>, rest: Id) -> Findings {
    let is_closed = pair.reading.graph.nodes[rest].kinds == Kinds::NONE;
    let keyword = match pair.reader.additional_properties {
        Some(_) => "additionalProperties",
        None => "unevaluatedProperties",
    };
    let words = format!(
        "the writer's schema allows properties that it doesn't list, and the reader's {keyword} \
         may refuse them: allow them too, or set the compatibility to NONE for one version if no \
         record has any"
    );
    let rule =
        if is_closed { "ADDITIONAL_PROPERTIES_REMOVED" } else { "ADDITIONAL_PROPERTIES_NARROWED" };
    Findings::one(&below(&pair.reader.path, keyword), rule, words)
}

/// A property may only become required if it has a default.
fn required(pair: &GoalPair<'_>, written: &[PropertyRules<'_>]) -> Findings {
    let mut found = Findings::default();
    for name in &pair.reader.asserts.required {
        if found.len() == DIFFERENCES_MAX {
            break;
        }
        let property = pair.reader.properties.get(name);
        let has_default = property.is_some_and(|id| pair.reading.graph.has_default(*id));
        if pair.is_required(name) || has_default && !pair.goal.mode.is_exact {
            continue;
        }
        let rule = if is_listed(written, name) {
            "REQUIRED_ATTRIBUTE_ADDED"
        } else if is_open(&pair.writing.graph, written.iter().filter_map(|model| model.rest)) {
            "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
        } else {
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
        };
        let words = format!(
            "the reader's schema requires the property {}, which the writer's records may lack: \
             make it optional, or give it a default",
            quoted(name)
        );
        found.add(Findings::one(&path_of(pair, name), rule, words));
    }
    found
}
