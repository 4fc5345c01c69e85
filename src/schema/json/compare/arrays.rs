//! The rules for arrays. The items of a tuple follow the rules for the properties of an object.

use super::Comparison;
use super::goal::{Findings, GaveUp, GoalPair, GoalResult};
use crate::json::graph::{Graph, Id, Node};
use crate::json::kinds::Kinds;
use crate::json::words::below;

/// The index of `minItems` and `maxItems` among a node's sizes.
const ITEMS: usize = 1;

/// What one node says about the items of an array.
struct Tuple<'a> {
    prefix: &'a [Id],
    /// What applies to the items from `rest_start` on.
    rest: Option<Id>,
    rest_start: usize,
}

impl Tuple<'_> {
    fn at(&self, index: usize) -> Option<Id> {
        self.prefix.get(index).copied().or(self.rest.filter(|_| index >= self.rest_start))
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn arrays(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let read = self.tuple(&pair.reading.graph, pair.reader, true)?;
        let mut written = Vec::new();
        for writer in &pair.writers {
            written.push(self.tuple(&pair.writing.graph, writer, false)?);
        }
        // The item at this index stands for all later ones.
        let last = written.iter().map(|tuple| tuple.rest_start).fold(read.rest_start, usize::max);
        let length_max = pair.writers.iter().filter_map(|node| node.asserts.sizes[ITEMS].max).min();
        let mut found = Findings::default();
        for index in (0..=last).take_while(|index| length_max.is_none_or(|max| max > *index as u64))
        {
            self.budget.pay(1 + written.len())?;
            let Some(reader) = read.at(index) else { continue };
            let writers: Vec<Id> = written.iter().filter_map(|tuple| tuple.at(index)).collect();
            let differences = self.covers(pair.goal.mode, reader, &writers, Kinds::ALL)?;
            if !differences.is_empty() {
                let is_in_writer = written.iter().any(|tuple| index < tuple.prefix.len());
                let is_listed = (index < read.prefix.len(), is_in_writer);
                found.add(item(pair, reader, is_listed, writers.is_empty()).unwrap_or(differences));
            }
        }
        let is_unique = |node: &Node| node.asserts.has_unique_items;
        if is_unique(pair.reader) && !pair.writers.iter().any(|writer| is_unique(writer)) {
            found.add(Findings::one(
                &below(&pair.reader.path, "uniqueItems"),
                "UNIQUE_ITEMS_ADDED",
                "the writer's schema allows equal items, but the reader's doesn't: remove \
                 uniqueItems",
            ));
        }
        found.add(self.contains(pair)?);
        Ok(found)
    }

    fn tuple(
        &mut self,
        graph: &'a Graph,
        node: &'a Node,
        is_reader: bool,
    ) -> Result<Tuple<'a>, GaveUp> {
        let prefix = &node.prefix_items[..];
        let mut tuple = Tuple { prefix, rest: node.items, rest_start: prefix.len() };
        if tuple.rest.is_some() || node.unevaluated_items.is_none() {
            return Ok(tuple);
        }
        let parts = self.evaluating_parts(graph, node, is_reader)?;
        let takes_all = |part: &&Node| part.items.or(part.unevaluated_items).is_some();
        let may_take_any = |part: &&Node| !is_reader && part.contains.is_some();
        if !parts.iter().any(takes_all) && !parts.iter().chain([&node]).any(may_take_any) {
            tuple.rest = node.unevaluated_items;
            let lengths = parts.iter().map(|part| part.prefix_items.len());
            tuple.rest_start = lengths.fold(prefix.len(), usize::max);
        }
        Ok(tuple)
    }

    fn contains(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let Some(read) = pair.reader.contains else { return Ok(Findings::default()) };
        let mode = pair.goal.mode;
        let wanted = pair.reader.asserts.contained;
        let mut has_enough = wanted.min == 0;
        let mut has_few_enough = wanted.max.is_none();
        for writer in &pair.writers {
            let (Some(written), count) = (writer.contains, writer.asserts.contained) else {
                continue;
            };
            has_enough = has_enough
                || count.min >= wanted.min
                    && self.covers(mode, read, &[written], Kinds::ALL)?.is_empty();
            has_few_enough = has_few_enough
                || count.max.is_some_and(|max| Some(max) <= wanted.max)
                    && self.covers(mode.negated(), written, &[read], Kinds::ALL)?.is_empty();
        }
        if has_enough && has_few_enough {
            return Ok(Findings::default());
        }
        Ok(Findings::one(
            &below(&pair.reader.path, "contains"),
            "CONTAINS_NARROWED",
            "the writer's arrays may not have the items that the reader's \"contains\" asks for: \
             keep it as the writer has it, or remove it",
        ))
    }
}

/// The difference for an item that doesn't fit, unless its subschemas' differences say it better.
/// `is_listed` says whether the reader's tuple and the writer's have the item.
fn item(
    pair: &GoalPair<'_>,
    reader: Id,
    is_listed: (bool, bool),
    is_open: bool,
) -> Option<Findings> {
    let reader = &pair.reading.graph.nodes[reader];
    let is_closed = reader.kinds == Kinds::NONE;
    let (rule, words) = match is_listed {
        (true, false) if is_open => (
            "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            "the writer's schema doesn't list this item but allows additional ones, so its arrays \
             may have any value there: remove the item, or forbid additional items from the first \
             version on",
        ),
        (false, true) if is_closed => (
            "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            "the writer's tuple has more items than the reader's, which allows no additional \
             ones: list them there too",
        ),
        (false, false) if is_closed => (
            "ADDITIONAL_ITEMS_REMOVED",
            "the writer's schema allows additional items, but the reader's doesn't: allow them",
        ),
        _ => return None,
    };
    Some(Findings::one(&reader.path, rule, words))
}
