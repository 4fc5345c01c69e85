//! Follows the chains of subschemas that apply to the same value. They read no input, so only the
//! schema can end them.

use super::graph::{Graph, Id, Node};
use super::kinds::Kinds;
use super::limits::{CHAIN_MAX, UNEVALUATED_MAX};
use crate::terms::Invalid;

#[derive(Clone, Copy)]
enum VisitState {
    New,
    /// It is on the chain that is being followed.
    Open,
    Measured(Size),
}

#[derive(Clone, Copy)]
struct Size {
    /// The length of the longest chain that starts at a node.
    length: usize,
    /// The subschemas on all of these chains, with each reference written out.
    subschemas: u64,
    /// Like `subschemas`, with the bytes of the properties' names.
    names: u64,
    /// The steps in which their `patternProperties` match one byte of a name.
    steps_per_byte: u64,
}

/// Refuses circles and long chains, and fills in each node's `kinds` and `unevaluated_steps`.
pub fn measure(graph: &mut Graph) -> Result<(), Invalid> {
    let mut states = vec![VisitState::New; graph.nodes.len()];
    let mut unevaluated: u64 = 0;
    for id in 0..graph.nodes.len() {
        let size = follow(graph, &mut states, id, 1)?;
        let node = &mut graph.nodes[id];
        if node.unevaluated_properties.or(node.unevaluated_items).is_some() {
            node.unevaluated_steps = size.subschemas;
            node.unevaluated_steps_per_byte = size.steps_per_byte;
            unevaluated = unevaluated.saturating_add(size.names);
        }
        if unevaluated > UNEVALUATED_MAX {
            return Err(Invalid(format!(
                "unevaluatedProperties or unevaluatedItems at {} depends on too many subschemas: \
                 use additionalProperties or items",
                node.path
            )));
        }
    }
    Ok(())
}

fn follow(
    graph: &mut Graph,
    states: &mut [VisitState],
    id: Id,
    depth: usize,
) -> Result<Size, Invalid> {
    let too_long = |node: &Node| {
        Invalid(format!(
            "more than {CHAIN_MAX} subschemas lead to each other at {}, by $ref, allOf and the \
             like: make the chain shorter",
            node.path
        ))
    };
    let node = &graph.nodes[id];
    match states[id] {
        VisitState::Measured(size) => return Ok(size),
        VisitState::Open => {
            return Err(Invalid(format!(
                "the schema at {} refers to itself for the same value, so a check would never \
                 end: put the $ref below properties or items",
                node.path
            )));
        }
        VisitState::New if depth > CHAIN_MAX => return Err(too_long(node)),
        VisitState::New => states[id] = VisitState::Open,
    }
    let names = node.properties.keys().chain(node.pattern_properties.keys());
    let names = 1 + names.map(|name| 1 + name.len() as u64 / 8).sum::<u64>();
    let patterns = node.pattern_properties.keys().map(|text| &graph.patterns[text]);
    let steps_per_byte = patterns.map(|pattern| pattern.steps_per_byte).sum();
    let mut size = Size { length: 1, subschemas: 1, names, steps_per_byte };
    for next in Vec::from_iter(node.edges_in_place().map(|edge| edge.to)) {
        let next = follow(graph, states, next, depth + 1)?;
        size.length = size.length.max(next.length + 1);
        size.subschemas = size.subschemas.saturating_add(next.subschemas);
        size.names = size.names.saturating_add(next.names);
        size.steps_per_byte = size.steps_per_byte.saturating_add(next.steps_per_byte);
    }
    if size.length > CHAIN_MAX {
        return Err(too_long(&graph.nodes[id]));
    }
    graph.nodes[id].kinds = kinds(&graph.nodes, &graph.nodes[id]);
    states[id] = VisitState::Measured(size);
    Ok(size)
}

/// The types that a node's values can have, given those of its subschemas.
fn kinds(nodes: &[Node], node: &Node) -> Kinds {
    let mut kinds = node.all_of.iter().fold(node.asserts.types, |all, id| all & nodes[*id].kinds);
    if let Some(values) = &node.asserts.values {
        kinds = kinds & values.values().map(Kinds::of).collect();
    }
    for branches in [&node.any_of, &node.one_of].into_iter().filter(|ids| !ids.is_empty()) {
        kinds = kinds & branches.iter().map(|id| nodes[*id].kinds).collect();
    }
    kinds
}
