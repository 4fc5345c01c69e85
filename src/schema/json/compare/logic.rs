//! The rules for `allOf`, `anyOf`, `oneOf`, `not` and `if`.

use super::Comparison;
use super::goal::{Findings, GaveUp, Goal, GoalPair, GoalResult};
use crate::json::graph::Id;
use crate::json::kinds::Kinds;
use crate::json::words::below;

impl<'a> Comparison<'a> {
    /// The branches of a writer's `anyOf` or `oneOf`, of which none is among the writers yet.
    pub(super) fn unchosen_branches(
        &mut self,
        pair: &GoalPair<'a>,
    ) -> Result<Option<&'a [Id]>, GaveUp> {
        let graph = &pair.writing.graph;
        let is_chosen = |id: &Id| {
            let id = graph.target(*id);
            graph.nodes[id].is_empty() || pair.goal.writers.binary_search(&id).is_ok()
        };
        for branches in pair.writers.iter().flat_map(|writer| [&writer.any_of, &writer.one_of]) {
            self.budget.pay(branches.len())?;
            if !branches.is_empty() && !branches.iter().any(is_chosen) {
                return Ok(Some(branches));
            }
        }
        Ok(None)
    }

    /// The differences of the first of a writer's branches that the reader doesn't cover.
    pub(super) fn each_branch(&mut self, pair: &GoalPair<'a>, branches: &[Id]) -> GoalResult {
        let Goal { mode, reader, kinds, .. } = pair.goal;
        for branch in branches {
            let found = self.covers(mode, reader, &pair.writers_with([*branch]), kinds)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Ok(Findings::default())
    }

    pub(super) fn logic(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let Goal { mode, kinds, ref writers, .. } = pair.goal;
        let mut found = Findings::default();
        for part in &pair.reader.all_of {
            found.add(self.covers(mode, *part, writers, kinds)?);
        }
        for (keyword, branches) in [("anyOf", &pair.reader.any_of), ("oneOf", &pair.reader.one_of)]
        {
            if !branches.is_empty() && !self.is_unchanged_union(pair, keyword, branches)? {
                found.add(self.union(pair, keyword, branches)?);
            }
        }
        found.add(self.not(pair)?);
        found.add(self.condition(pair)?);
        Ok(found)
    }

    fn is_unchanged_union(
        &mut self,
        pair: &GoalPair<'a>,
        keyword: &str,
        branches: &[Id],
    ) -> Result<bool, GaveUp> {
        for writer in &pair.writers {
            let written = if keyword == "oneOf" { &writer.one_of } else { &writer.any_of };
            let mut is_equal = written.len() == branches.len();
            for (read, written) in branches.iter().zip(written) {
                is_equal = is_equal && self.are_equal(pair, *read, *written)?;
            }
            if is_equal {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// For each type that the writer allows, one of the reader's branches must cover it.
    fn union(&mut self, pair: &GoalPair<'a>, keyword: &str, branches: &[Id]) -> GoalResult {
        let path = below(&pair.reader.path, keyword);
        let was_any_of = pair.writers.iter().any(|writer| !writer.any_of.is_empty())
            && pair.writers.iter().all(|writer| writer.one_of.is_empty());
        let forbids_overlap = keyword == "oneOf" && (pair.goal.mode.is_exact || was_any_of);
        let mut found = Findings::default();
        let mut missing = Kinds::NONE;
        for kind in pair.goal.kinds.each().filter(|kind| pair.has(*kind)) {
            let has_kind = |id: &Id| pair.reading.graph.nodes[*id].kinds.meets(kind);
            let candidates: Vec<Id> = branches.iter().copied().filter(has_kind).collect();
            if candidates.is_empty() {
                missing = missing | kind;
            } else if candidates.len() > 1 && forbids_overlap {
                found.add(Findings::one(
                    &path,
                    "COMBINED_TYPE_CHANGED",
                    "the reader's oneOf refuses a value that fits two alternatives, but the \
                     writer's schema may allow one: use anyOf",
                ));
            } else {
                found.add(self.some_branch(pair, &path, &candidates, kind)?);
            }
        }
        if missing != Kinds::NONE {
            let words = format!(
                "the writer's schema allows {}, but no alternative of the reader's does: add one",
                missing.words()
            );
            found.add(Findings::one(&path, "SUM_TYPE_NARROWED", words));
        }
        Ok(found)
    }

    fn some_branch(
        &mut self,
        pair: &GoalPair<'a>,
        path: &str,
        branches: &[Id],
        kind: Kinds,
    ) -> GoalResult {
        // Most branches stay as they are, and that is quicker to see than why the others differ.
        for branch in branches {
            self.budget.pay(pair.writers.len())?;
            for writer in &pair.goal.writers {
                if self.are_equal(pair, *branch, *writer)? {
                    return Ok(Findings::default());
                }
            }
        }
        let mut nearest = Findings::default();
        for branch in branches {
            let found = self.covers(pair.goal.mode, *branch, &pair.goal.writers, kind)?;
            if found.is_empty() || branches.len() == 1 {
                return Ok(found);
            }
            if nearest.is_empty() || found.len() < nearest.len() {
                nearest = found;
            }
        }
        let mut found = Findings::one(
            path,
            "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
            "no alternative of the reader's schema allows all that the writer's does: keep each \
             alternative as it was, and add new ones",
        );
        found.add(nearest);
        Ok(found)
    }

    /// The reader may only forbid what the writer forbids.
    fn not(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let Goal { mode, kinds, .. } = pair.goal;
        let can_apply = |id: &Id| pair.reading.graph.nodes[*id].kinds.meets(kinds);
        let Some(forbidden) = pair.reader.not.filter(can_apply) else {
            return Ok(Findings::default());
        };
        for written in pair.writers.iter().filter_map(|writer| writer.not) {
            if self.covers(mode.negated(), written, &[forbidden], kinds)?.is_empty() {
                return Ok(Findings::default());
            }
        }
        Ok(Findings::one(
            &below(&pair.reader.path, "not"),
            "NOT_TYPE_EXTENDED",
            "the reader's \"not\" may forbid what the writer's schema allows: forbid no more \
             than the writer's \"not\" does",
        ))
    }

    /// The writer's `then` and `else` only count if it has the same `if`.
    fn condition(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let Goal { mode, kinds, .. } = pair.goal;
        let Some(condition) = pair.reader.condition else { return Ok(Findings::default()) };
        let mut thens = Vec::new();
        let mut otherwises = Vec::new();
        let mut is_known = false;
        for writer in &pair.writers {
            if let Some(written) = writer.condition
                && self.are_equal(pair, condition, written)?
            {
                is_known = true;
                thens.extend(writer.then.into_iter().chain([written]));
                otherwises.extend(writer.otherwise);
            }
        }
        let mut found = Findings::default();
        for (read, written) in [(pair.reader.then, thens), (pair.reader.otherwise, otherwises)] {
            if let Some(read) = read {
                found.add(self.covers(mode, read, &pair.writers_with(written), kinds)?);
            }
        }
        if is_known || found.is_empty() {
            return Ok(found);
        }
        Ok(Findings::one(
            &below(&pair.reader.path, "if"),
            "CONDITION_CHANGED",
            "the writer's schema lacks this \"if\", so its records may not fit the reader's \
             \"then\" or \"else\": keep each \"if\" as it was, and add none",
        ))
    }
}
