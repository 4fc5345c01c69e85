//! Reads the keywords of a subschema that have no subschemas, as its draft defines them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use jsonschema::Draft;
use serde_json::Value;

use super::graph::{Asserts, Bound, CountRange, SIZES};
use super::kinds::Kinds;
use super::resolve::Spot;
use super::value::key;
use crate::terms::Invalid;

/// The keywords of one subschema.
pub struct Keywords<'s, 'a> {
    pub spot: &'s Spot<'a>,
    pub draft: Draft,
}

impl<'a> Keywords<'_, 'a> {
    /// A keyword's value. A keyword that the draft doesn't know is an annotation, and has none.
    pub fn get(&self, keyword: &str) -> Option<&'a Value> {
        let value = self.spot.value.get(keyword)?;
        let is_known = match keyword {
            "const" | "contains" | "propertyNames" => self.draft >= Draft::Draft6,
            "if" | "then" | "else" => self.draft >= Draft::Draft7,
            "dependencies" => self.draft <= Draft::Draft7,
            "$recursiveRef" => self.draft == Draft::Draft201909,
            "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => self.draft >= Draft::Draft201909,
            "$dynamicRef" | "prefixItems" => self.draft >= Draft::Draft202012,
            _ => true,
        };
        is_known.then_some(value)
    }

    /// A keyword's value as `convert` reads it, or an error that says what it `must_be`.
    pub fn read<T>(
        &self,
        keyword: &str,
        must_be: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Invalid> {
        let wrong = || Invalid(format!("\"{keyword}\" at {} must be {must_be}", self.spot.path));
        self.get(keyword).map(|value| convert(value).ok_or_else(wrong)).transpose()
    }

    pub fn asserts(&self) -> Result<Asserts, Invalid> {
        let mut sizes = [CountRange::default(); 3];
        for (size, (min, max, _)) in sizes.iter_mut().zip(SIZES) {
            *size = CountRange { min: self.count(min)?.unwrap_or(0), max: self.count(max)? };
        }
        let mut contained = CountRange::default();
        if self.get("contains").is_some() {
            contained.min = self.count("minContains")?.unwrap_or(1);
            contained.max = self.count("maxContains")?;
        }
        let positive =
            |value: &Value| value.as_number().filter(|_| value.as_f64() > Some(0.0)).cloned();
        Ok(Asserts {
            types: self.types()?,
            values: self.values()?,
            minimum: self.bound("minimum", "exclusiveMinimum", Ordering::Greater)?,
            maximum: self.bound("maximum", "exclusiveMaximum", Ordering::Less)?,
            multiple_of: self.read("multipleOf", "a number above 0", positive)?,
            pattern: self.read("pattern", "a string", Value::as_str)?.map(String::from),
            sizes,
            contained,
            has_unique_items: self.read("uniqueItems", "true or false", Value::as_bool)?
                == Some(true),
            required: self.read("required", "an array of names", names)?.unwrap_or_default(),
        })
    }

    fn types(&self) -> Result<Kinds, Invalid> {
        let named = |name: &Value| Kinds::named(name.as_str()?);
        let types = |value: &Value| match value {
            Value::Array(names) if !names.is_empty() => names.iter().map(named).collect(),
            name => named(name),
        };
        let must_be = "null, boolean, integer, number, string, array or object, in quotes, or an \
                       array of these";
        Ok(self.read("type", must_be, types)?.unwrap_or(Kinds::ALL))
    }

    fn values(&self) -> Result<Option<BTreeMap<String, Value>>, Invalid> {
        let entry = |value: &Value| (key(value), value.clone());
        let listed = self.read("enum", "an array", Value::as_array)?;
        let listed: Option<BTreeMap<_, _>> = listed.map(|all| all.iter().map(entry).collect());
        let Some((key, only)) = self.get("const").map(entry) else { return Ok(listed) };
        let is_listed = listed.is_none_or(|listed| listed.contains_key(&key));
        Ok(Some(is_listed.then_some((key, only)).into_iter().collect()))
    }

    /// The stricter of a bound and its exclusive form.
    fn bound(
        &self,
        keyword: &str,
        exclusive: &str,
        inward: Ordering,
    ) -> Result<Option<Bound>, Invalid> {
        let limit = self.read(keyword, "a number", Value::as_number)?.cloned();
        if self.draft == Draft::Draft4 {
            let flag = self.read(exclusive, "true or false in draft 4", Value::as_bool)?;
            return Ok(limit.map(|limit| Bound { limit, is_exclusive: flag == Some(true) }));
        }
        let must_be = "a number, unless \"$schema\" names draft 4";
        let open = self.read(exclusive, must_be, Value::as_number)?.cloned();
        let open = open.map(|limit| Bound { limit, is_exclusive: true });
        Ok(match (limit.map(|limit| Bound { limit, is_exclusive: false }), open) {
            (Some(closed), Some(open)) if open.is_within(&closed, inward) => Some(open),
            (closed, open) => closed.or(open),
        })
    }

    fn count(&self, keyword: &str) -> Result<Option<u64>, Invalid> {
        self.read(keyword, "a whole number that isn't negative", |value| {
            let float = value.as_f64().filter(|float| *float >= 0.0 && float.fract() == 0.0)?;
            Some(value.as_u64().unwrap_or(float as u64))
        })
    }
}

/// The strings of an array that has nothing else.
pub fn names(value: &Value) -> Option<BTreeSet<String>> {
    value.as_array()?.iter().map(|name| name.as_str().map(String::from)).collect()
}
