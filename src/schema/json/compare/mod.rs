//! Decides whether a reader's schema allows all that a writer's does. What can't be shown is
//! refused. Three rules of Confluent's allow more than that:
//!
//! - A property may become required if it has a default.
//! - A `oneOf` may grow, although a value could then fit two alternatives.
//! - With the lenient policy, optional properties may come and go.
//!
//! `goal` has the question and its budget, and `equal` finds what hasn't changed. The rules are in
//! `scalars`, `objects`, `arrays` and `logic`.

mod arrays;
mod equal;
mod goal;
mod logic;
mod objects;
mod scalars;

use std::collections::{BTreeSet, HashMap};

use indexmap::IndexSet;
use regex::Regex;

use super::graph::{Id, ROOT};
use super::kinds::Kinds;
use super::limits::{COMPARE_DEPTH_MAX, COMPARE_STEPS, PAIR_STEPS};
use super::validator::Validator;
use crate::terms::{Difference, Policy};
use equal::Equality;
use goal::{Findings, GaveUp, Goal, GoalPair, GoalResult, Mode, StepBudget};

pub fn differences(reader: &Validator, writer: &Validator, policy: Policy) -> Vec<Difference> {
    let found = differences_by(reader, writer, policy);
    // The lenient policy goes through each branch of a union, even one that no value can take. It
    // must not refuse for that what the strict policy allows.
    let strictly = || differences_by(reader, writer, Policy { is_lenient: false });
    if policy.is_lenient && !found.is_empty() && strictly().is_empty() { Vec::new() } else { found }
}

fn differences_by(reader: &Validator, writer: &Validator, policy: Policy) -> Vec<Difference> {
    let mut comparison = Comparison {
        reader,
        writer,
        budget: StepBudget(COMPARE_STEPS),
        depth: 0,
        equality: Equality::new(&reader.graph, &writer.graph),
        assumed: IndexSet::new(),
        failed: HashMap::new(),
        regexes: HashMap::new(),
    };
    let mode = Mode { is_lenient: policy.is_lenient, is_exact: false, is_swapped: false };
    match comparison.covers(mode, ROOT, &[ROOT], Kinds::ALL) {
        Ok(found) => found.into_differences(),
        Err(GaveUp) => vec![Difference {
            path: "#".into(),
            rule: "COMPARISON_TOO_COMPLEX",
            words: "the schemas differ in too many or too deeply nested subschemas to be \
                    compared: change less in one version, or set the compatibility to NONE for it"
                .into(),
        }],
    }
}

struct Comparison<'a> {
    reader: &'a Validator,
    writer: &'a Validator,
    budget: StepBudget,
    depth: usize,
    equality: Equality<'a>,
    /// The goals that hold, if those that are still being compared do. This ends recursion.
    assumed: IndexSet<Goal>,
    failed: HashMap<Goal, Findings>,
    regexes: HashMap<&'a str, Option<Regex>>,
}

impl<'a> Comparison<'a> {
    /// Why the node `reader` doesn't allow each value of these `kinds` that fits all `writers`.
    fn covers(&mut self, mode: Mode, reader: Id, writers: &[Id], kinds: Kinds) -> GoalResult {
        let pair = self.pair(mode, reader, writers, kinds)?;
        if pair.goal.kinds == Kinds::NONE || pair.reader.is_empty() || self.is_unchanged(&pair)? {
            return Ok(Findings::default());
        }
        if let Some(found) = self.failed.get(&pair.goal) {
            self.budget.pay(found.len() * PAIR_STEPS as usize)?;
            return Ok(found.clone());
        }
        let (first_assumption, is_new) = self.assumed.insert_full(pair.goal.clone());
        if !is_new {
            return Ok(Findings::default());
        }
        self.depth += 1;
        if self.depth > COMPARE_DEPTH_MAX {
            return Err(GaveUp);
        }
        let found = self.decide(&pair)?;
        self.depth -= 1;
        if !found.is_empty() {
            // What was shown since then may have relied on this goal.
            self.assumed.truncate(first_assumption);
            self.budget.pay(found.len() * PAIR_STEPS as usize)?;
            self.failed.insert(pair.goal, found.clone());
        }
        Ok(found)
    }

    /// Adds to `writers` all that their `allOf` and `$ref` lead to.
    fn pair(
        &mut self,
        mode: Mode,
        reader: Id,
        writers: &[Id],
        mut kinds: Kinds,
    ) -> Result<GoalPair<'a>, GaveUp> {
        let (reading, writing) =
            if mode.is_swapped { (self.writer, self.reader) } else { (self.reader, self.writer) };
        let mut ids = BTreeSet::new();
        let mut unseen = writers.to_vec();
        self.budget.pay(PAIR_STEPS as usize)?;
        while let Some(id) = unseen.pop() {
            self.budget.pay(4)?;
            let id = writing.graph.target(id);
            let node = &writing.graph.nodes[id];
            if !node.is_empty() && ids.insert(id) {
                kinds = kinds & node.kinds;
                unseen.extend(&node.all_of);
            }
        }
        let reader = reading.graph.target(reader);
        Ok(GoalPair {
            reading,
            writing,
            reader: &reading.graph.nodes[reader],
            writers: ids.iter().map(|id| &writing.graph.nodes[*id]).collect(),
            goal: Goal { mode, reader, writers: ids.into_iter().collect(), kinds },
        })
    }

    fn is_unchanged(&mut self, pair: &GoalPair<'a>) -> Result<bool, GaveUp> {
        for writer in &pair.goal.writers {
            if self.are_equal(pair, pair.goal.reader, *writer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn are_equal(&mut self, pair: &GoalPair<'a>, reader: Id, writer: Id) -> Result<bool, GaveUp> {
        let ids = if pair.goal.mode.is_swapped { (writer, reader) } else { (reader, writer) };
        self.equality.holds(ids, &mut self.budget)
    }

    fn decide(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        if let Some(found) = self.listed_values(pair)? {
            return Ok(found);
        }
        let Some(branches) = self.unchosen_branches(pair)? else {
            return self.keywords(pair);
        };
        // To go through each union's branches multiplies the work, and often isn't needed. But
        // without them, a property that they list would look new, which the lenient policy allows.
        if !pair.goal.mode.is_lenient && self.keywords(pair)?.is_empty() {
            return Ok(Findings::default());
        }
        self.each_branch(pair, branches)
    }

    /// Compares each keyword of the reader with what the writers say.
    fn keywords(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        self.budget.pay(pair.reader.weight() as usize / 8 * pair.writers.len().max(1))?;
        let mut found = self.scalars(pair)?;
        if pair.has(Kinds::OBJECT) {
            found.add(self.objects(pair)?);
        }
        if pair.has(Kinds::ARRAY) {
            found.add(self.arrays(pair)?);
        }
        found.add(self.logic(pair)?);
        Ok(found)
    }
}
