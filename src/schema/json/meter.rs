//! Bounds the time and the stack that the library takes for a record.
//!
//! The library can't be interrupted, but it calls keywords of ours. So each subschema begins with
//! one that pays for it. Once the budget is used up, every subschema fails at once, and the
//! library's verdict is thrown away. Its keywords get no context, so the budget is the thread's.

use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::ptr;

use jsonschema::{Keyword, ValidationError};
use serde_json::Value;

use super::graph::{Graph, Id};
use super::limits::CHECK_STACK_BYTES;
use super::value::key;

/// Why a check has no verdict.
#[derive(Clone, Copy)]
pub enum Stop {
    Steps,
    Stack,
    /// The value needs a pattern of this node that isn't supported.
    Pattern(Id),
    /// The library has refused the schema, although it is within our limits.
    Uncompiled,
}

thread_local! {
    static STEPS_LEFT: Cell<u64> = const { Cell::new(0) };
    static STACK_START: Cell<usize> = const { Cell::new(0) };
    static STOP: Cell<Option<Stop>> = const { Cell::new(None) };
}

/// Runs a call of the library, and takes its steps off `steps_left`.
pub fn metered<T>(steps_left: &mut u64, call: impl FnOnce() -> T) -> Result<T, Stop> {
    STEPS_LEFT.set(*steps_left);
    STACK_START.set(stack_position());
    STOP.set(None);
    let result = call();
    *steps_left = STEPS_LEFT.get();
    STOP.get().map_or(Ok(result), Err)
}

fn stack_position() -> usize {
    let local = 0_u8;
    ptr::from_ref(std::hint::black_box(&local)).addr()
}

/// Takes steps off the budget, and says whether the check goes on.
fn pay(steps: u64) -> bool {
    if STOP.get().is_some() {
        return false;
    }
    if STACK_START.get().abs_diff(stack_position()) > CHECK_STACK_BYTES {
        return stop(Stop::Stack);
    }
    let left = STEPS_LEFT.get().checked_sub(steps);
    STEPS_LEFT.set(left.unwrap_or(0));
    left.is_some() || stop(Stop::Steps)
}

fn stop(why: Stop) -> bool {
    STOP.set(STOP.get().or(Some(why)));
    false
}

fn verdict<'i>(is_valid: bool, why: &str) -> Result<(), ValidationError<'i>> {
    if is_valid { Ok(()) } else { Err(ValidationError::custom(why)) }
}

/// The keyword that pays for the other keywords of one subschema.
#[derive(Clone, Copy)]
pub struct Cost {
    id: Id,
    steps: u64,
    per_member: u64,
    /// The steps for a byte of a string. There are none if the pattern isn't supported.
    per_string_byte: Option<u64>,
    /// Like `per_string_byte`, for the names of properties.
    per_name_byte: Option<u64>,
}

impl Cost {
    pub fn of(graph: &Graph, id: Id) -> Cost {
        let node = &graph.nodes[id];
        let per_byte = |text: &String| {
            let pattern = &graph.patterns[text];
            pattern.is_supported().then_some(pattern.steps_per_byte)
        };
        // The library looks strings up in a set, and compares other values one by one.
        let compared = node.asserts.values.iter().filter(|all| !all.values().all(Value::is_string));
        let compared: usize = compared.flat_map(BTreeMap::keys).map(|key| 1 + key.len()).sum();
        let names = node.asserts.required.iter().chain(node.dependent.keys());
        let names: usize = names.map(|name| 1 + name.len() / 64).sum();
        let in_place = node.edges_in_place().count();
        let has_inner = node.edges().nth(in_place).is_some();
        // To divide by a fraction can take big integers.
        let division = if node.asserts.multiple_of.is_some() { 20 } else { 0 };
        let per_name_byte: Option<u64> = node.pattern_properties.keys().map(per_byte).sum();
        Cost {
            id,
            steps: (2 + in_place + names + compared / 32 + division) as u64
                + node.unevaluated_steps,
            per_member: u64::from(has_inner) + node.unevaluated_steps,
            per_string_byte: node.asserts.pattern.iter().map(per_byte).sum(),
            per_name_byte: per_name_byte.map(|own| own + node.unevaluated_steps_per_byte),
        }
    }

    fn steps_for(&self, value: &Value) -> Option<u64> {
        let of_text = |text: &str, per_byte: u64| {
            let bytes = text.len() as u64;
            (1 + bytes).saturating_mul(per_byte).saturating_add(bytes / 64)
        };
        Some(match value {
            Value::String(text) => of_text(text, self.per_string_byte?),
            Value::Array(items) => items.len() as u64 * self.per_member,
            Value::Object(members) if self.per_member > 0 => {
                members.keys().try_fold(0, |sum: u64, name| {
                    let lookup = self.per_member * (1 + name.len() as u64 / 64);
                    let matching = of_text(name, self.per_name_byte?);
                    Some(sum.saturating_add(lookup).saturating_add(matching))
                })?
            }
            _ => 0,
        })
    }
}

impl<'i> Keyword<'i> for Cost {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        verdict(self.is_valid(value), "the check was stopped")
    }

    fn is_valid(&self, value: &'i Value) -> bool {
        pay(self.steps)
            && match self.steps_for(value) {
                Some(steps) => steps == 0 || pay(steps),
                None => stop(Stop::Pattern(self.id)),
            }
    }
}

/// The keyword `uniqueItems`. The library's takes quadratic time for items that its hash doesn't
/// tell apart, such as `[[],[]]` and `[[[]]]`.
pub struct UniqueItems;

impl<'i> Keyword<'i> for UniqueItems {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        verdict(self.is_valid(value), "it has two equal items, and uniqueItems forbids that")
    }

    fn is_valid(&self, value: &'i Value) -> bool {
        let mut seen = HashSet::new();
        let mut keys = value.as_array().into_iter().flatten().map(key);
        keys.all(|key| pay(8 + key.len() as u64) && seen.insert(key))
    }
}
