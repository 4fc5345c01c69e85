//! The rules for types, enums, numbers, patterns and sizes: a bound may widen or go.

use std::cmp::Ordering;

use serde_json::{Number, Value, json};

use super::Comparison;
use super::goal::{Findings, GaveUp, GoalPair, GoalResult};
use crate::json::graph::{Asserts, Bound, Id, SIZES};
use crate::json::kinds::Kinds;
use crate::json::limits::PAIR_STEPS;
use crate::json::meter::Stop;
use crate::json::validator::Validator;
use crate::json::value::key;
use crate::json::words::{below, quoted, short};

/// The rules for a lower bound that is new or higher, and for an upper one that is new or lower. In
/// the order of `SIZES`.
const SIZE_RULES: [[&str; 4]; 3] = [
    ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"],
    ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"],
    [
        "MIN_PROPERTIES_ADDED",
        "MIN_PROPERTIES_INCREASED",
        "MAX_PROPERTIES_ADDED",
        "MAX_PROPERTIES_DECREASED",
    ],
];

/// What it costs to have the library divide two numbers, which takes a validator.
const DIVISION_STEPS: usize = 5000;

impl<'a> Comparison<'a> {
    /// If the writer allows only a list of values, checks each with the reader.
    pub(super) fn listed_values(
        &mut self,
        pair: &GoalPair<'a>,
    ) -> Result<Option<Findings>, GaveUp> {
        let has_few_values = pair.goal.kinds - Kinds::NULL - Kinds::BOOLEAN == Kinds::NONE;
        let values: Vec<Value> =
            match pair.writers.iter().find_map(|writer| writer.asserts.values.as_ref()) {
                Some(values) => values.values().cloned().collect(),
                None if has_few_values && pair.reader.asserts.values.is_some() => {
                    vec![Value::Null, true.into(), false.into()]
                }
                None => return Ok(None),
            };
        let mut found = Findings::default();
        'values: for mut value in values {
            let text = key(&value);
            self.budget.pay(PAIR_STEPS as usize + text.len())?;
            if !pair.goal.kinds.meets(Kinds::of(&value))
                || self.allows(pair.reading, pair.goal.reader, &mut value)? == Some(true)
            {
                continue;
            }
            for writer in &pair.goal.writers {
                if self.allows(pair.writing, *writer, &mut value)? == Some(false) {
                    continue 'values;
                }
            }
            let words = format!(
                "the writer's schema allows the value {}, but the reader's doesn't: allow it there",
                short(&text)
            );
            found.add(Findings::one(&pair.reader.path, "ENUM_ARRAY_NARROWED", words));
        }
        Ok(Some(found))
    }

    /// Whether a node allows a value, if the library can tell.
    fn allows(
        &mut self,
        validator: &Validator,
        id: Id,
        value: &mut Value,
    ) -> Result<Option<bool>, GaveUp> {
        self.budget.pay(PAIR_STEPS as usize)?;
        match validator.allows(id, value, &mut self.budget.0) {
            Ok(is_allowed) => Ok(Some(is_allowed)),
            Err(Stop::Pattern(_) | Stop::Uncompiled) => Ok(None),
            Err(Stop::Steps | Stop::Stack) => Err(GaveUp),
        }
    }

    pub(super) fn scalars(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let mut found = types(pair);
        if pair.reader.asserts.values.is_some() && pair.has(Kinds::ALL) {
            found.add(Findings::one(
                &pair.reader.path,
                "ENUM_ADDED",
                "the reader's schema allows only the values of its enum or const, but the \
                 writer's has no such list: remove it",
            ));
        }
        if pair.has(Kinds::NUMBER) {
            let rules = ["MINIMUM_ADDED", "MINIMUM_INCREASED"];
            found.add(bound(pair, |asserts| &asserts.minimum, Ordering::Greater, rules));
            let rules = ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"];
            found.add(bound(pair, |asserts| &asserts.maximum, Ordering::Less, rules));
            found.add(self.multiple_of(pair)?);
        }
        if pair.has(Kinds::STRING) {
            found.add(pattern(pair));
        }
        found.add(sizes(pair));
        Ok(found)
    }

    fn multiple_of(&mut self, pair: &GoalPair<'a>) -> GoalResult {
        let Some(factor) = &pair.reader.asserts.multiple_of else {
            return Ok(Findings::default());
        };
        let written = pair.writers.iter().filter_map(|writer| writer.asserts.multiple_of.clone());
        let of_integers = (!pair.goal.kinds.meets(Kinds::FRACTION)).then(|| Number::from(1));
        for step in written.clone().chain(of_integers) {
            if step == *factor {
                return Ok(Findings::default());
            }
            self.budget.pay(DIVISION_STEPS)?;
            let multiples = jsonschema::options().offline().build(&json!({"multipleOf": factor}));
            if multiples.is_ok_and(|multiples| multiples.is_valid(&step.into())) {
                return Ok(Findings::default());
            }
        }
        let rules = ["MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"];
        Ok(stricter(pair, "multipleOf", factor, written.clone().next(), rules))
    }
}

fn types(pair: &GoalPair<'_>) -> Findings {
    let written = pair.goal.kinds;
    let read = pair.reader.asserts.types;
    if written - read == Kinds::NONE {
        return Findings::default();
    }
    let words = format!(
        "the writer's schema allows {}, but the reader's allows {}: keep the type or add to it, or \
         use a property with a new name",
        written.words(),
        read.words()
    );
    let rule = if written.meets(read) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
    Findings::one(&pair.reader.path, rule, words)
}

fn bound(
    pair: &GoalPair<'_>,
    of: fn(&Asserts) -> &Option<Bound>,
    inward: Ordering,
    rules: [&'static str; 2],
) -> Findings {
    let Some(read) = of(&pair.reader.asserts) else { return Findings::default() };
    let mut written = pair.writers.iter().filter_map(|writer| of(&writer.asserts).as_ref());
    if written.clone().any(|written| written.is_within(read, inward)) {
        return Findings::default();
    }
    let words = |bound: &Bound| {
        format!("{}{}", bound.limit, if bound.is_exclusive { " (exclusive)" } else { "" })
    };
    let keyword = if inward.is_gt() { "minimum" } else { "maximum" };
    stricter(pair, keyword, words(read), written.next().map(words), rules)
}

fn pattern(pair: &GoalPair<'_>) -> Findings {
    let Some(read) = &pair.reader.asserts.pattern else { return Findings::default() };
    let mut written = pair.writers.iter().filter_map(|writer| writer.asserts.pattern.as_deref());
    if written.clone().any(|written| written == read) {
        return Findings::default();
    }
    let rules = ["PATTERN_ADDED", "PATTERN_CHANGED"];
    stricter(pair, "pattern", quoted(read), written.next().map(quoted), rules)
}

fn sizes(pair: &GoalPair<'_>) -> Findings {
    let mut found = Findings::default();
    for (at, (min_keyword, max_keyword, kind)) in SIZES.into_iter().enumerate() {
        if !pair.has(kind) {
            continue;
        }
        let read = pair.reader.asserts.sizes[at];
        let written = pair.writers.iter().map(|writer| writer.asserts.sizes[at]);
        let [min_added, min_changed, max_added, max_changed] = SIZE_RULES[at];
        let min = written.clone().map(|size| size.min).filter(|min| *min > 0).max();
        if read.min > min.unwrap_or(0) {
            found.add(stricter(pair, min_keyword, read.min, min, [min_added, min_changed]));
        }
        let max = written.filter_map(|size| size.max).min();
        if let Some(read) = read.max.filter(|read| max.is_none_or(|max| max > *read)) {
            found.add(stricter(pair, max_keyword, read, max, [max_added, max_changed]));
        }
    }
    found
}

/// The difference for a keyword that the writer lacks, or has with another value.
fn stricter(
    pair: &GoalPair<'_>,
    keyword: &str,
    read: impl std::fmt::Display,
    written: Option<impl std::fmt::Display>,
    [added, changed]: [&'static str; 2],
) -> Findings {
    let (rule, rest) = match written {
        Some(written) => (changed, format!("{written}: keep the writer's value, or remove it")),
        None => (added, "none: remove it".into()),
    };
    let words = format!(
        "the reader's {keyword} of {read} may refuse what was written, since the writer's schema \
         has {rest}"
    );
    Findings::one(&below(&pair.reader.path, keyword), rule, words)
}
