//! One question of a comparison, its answer, and the budget that it is paid from.

use std::rc::Rc;

use crate::json::graph::{Id, Node};
use crate::json::kinds::Kinds;
use crate::json::validator::Validator;
use crate::limits::DIFFERENCES_MAX;
use crate::terms::Difference;

/// The claim that `reader` allows each value of these `kinds` that fits all `writers`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Goal {
    pub mode: Mode,
    pub reader: Id,
    /// In order.
    pub writers: Vec<Id>,
    pub kinds: Kinds,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Mode {
    pub is_lenient: bool,
    /// Whether the rules on defaults and on `oneOf` are off.
    pub is_exact: bool,
    /// Whether the schemas have changed roles.
    pub is_swapped: bool,
}

impl Mode {
    /// The mode below `not`, where the writer must allow all that the reader does.
    pub fn negated(self) -> Mode {
        Mode { is_lenient: false, is_exact: true, is_swapped: !self.is_swapped }
    }
}

/// A goal with its schemas and nodes.
pub struct GoalPair<'a> {
    pub goal: Goal,
    pub reading: &'a Validator,
    pub writing: &'a Validator,
    pub reader: &'a Node,
    pub writers: Vec<&'a Node>,
}

impl GoalPair<'_> {
    /// Whether both sides allow values of such a type.
    pub fn has(&self, kinds: Kinds) -> bool {
        (self.goal.kinds & self.reader.asserts.types).meets(kinds)
    }

    /// The writers, and more nodes that apply to the same value.
    pub fn writers_with(&self, more: impl IntoIterator<Item = Id>) -> Vec<Id> {
        self.goal.writers.iter().copied().chain(more).collect()
    }

    pub fn is_required(&self, name: &str) -> bool {
        self.writers.iter().any(|writer| writer.asserts.required.contains(name))
    }
}

/// The differences that were found. Many goals share them.
#[derive(Clone, Default)]
pub struct Findings(Vec<Rc<Difference>>);

impl Findings {
    pub fn one(path: &str, rule: &'static str, words: impl Into<String>) -> Findings {
        Findings(vec![Rc::new(Difference { path: path.into(), rule, words: words.into() })])
    }

    pub fn add(&mut self, more: Findings) {
        let known = self.0.len();
        for difference in more.0 {
            if self.0.len() < DIFFERENCES_MAX && !self.0[..known].contains(&difference) {
                self.0.push(difference);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn into_differences(self) -> Vec<Difference> {
        self.0.into_iter().map(Rc::unwrap_or_clone).collect()
    }
}

/// The comparison has used up its steps or its depth.
pub struct GaveUp;

pub type GoalResult = Result<Findings, GaveUp>;

/// The steps that are left.
pub struct StepBudget(pub u64);

impl StepBudget {
    pub fn pay(&mut self, steps: usize) -> Result<(), GaveUp> {
        self.0 = self.0.checked_sub(steps as u64).ok_or(GaveUp)?;
        Ok(())
    }
}
