//! Validates the defaults of a new schema's fields, as Java's Avro does. Like Java, it takes any
//! string for an enum and for bytes, and a value of any branch for a union.

use std::borrow::Cow;

use super::limits::EXTRA_STEPS_MAX;
use super::syntax::{Json, quote};
use super::types::{Field, Kind, Type, TypeId, some_of};
use crate::limits::CONTENT_DEPTH_MAX;
use crate::terms::Invalid;

pub fn validate(types: &[Type]) -> Result<(), Invalid> {
    let mut validator = Validator { types, steps_left: EXTRA_STEPS_MAX };
    for owner in types {
        let (Kind::Record(record), Some(named)) = (&owner.kind, &owner.named) else { continue };
        for (name, field) in record.fields.iter().filter(|_| !named.is_referenced) {
            let Some(default) = default_of(types, field) else { continue };
            let why = match validator.fits(field.of_type, default, 0) {
                Some(true) => continue,
                Some(false) => {
                    let of_type = type_words(types, field.of_type);
                    let cure = match default {
                        Json::Null => "make the type a union with \"null\", or change the default",
                        _ => "change one of them",
                    };
                    format!("is {}, which doesn't fit its {of_type}: {cure}", default.describe())
                }
                None => "contains itself, or takes too long to validate: simplify it".into(),
            };
            return Err(Invalid(format!(
                "the default of the field {} of {owner} {why}",
                quote(name)
            )));
        }
    }
    Ok(())
}

/// A field's default. NaN and infinity are strings in JSON, but count as numbers here.
fn default_of<'a>(types: &[Type], field: &'a Field) -> Option<&'a Json<'a>> {
    static ANY_NUMBER: Json<'static> = Json::Number(Cow::Borrowed("0"));
    let default = field.default.as_ref()?;
    match (&types[field.of_type].kind, default.as_str()) {
        (Kind::Float | Kind::Double, Some("NaN" | "Infinity" | "-Infinity")) => Some(&ANY_NUMBER),
        _ => Some(default),
    }
}

fn type_words(types: &[Type], id: TypeId) -> String {
    match &types[id].kind {
        Kind::Union(branches) => {
            format!("union of {}", some_of(branches.iter().map(|branch| types[*branch].tag())))
        }
        _ => format!("type {}", types[id]),
    }
}

struct Validator<'a> {
    types: &'a [Type],
    steps_left: usize,
}

impl Validator<'_> {
    /// Returns `None` if a limit is reached.
    fn fits(&mut self, id: TypeId, value: &Json<'_>, depth: usize) -> Option<bool> {
        self.steps_left = self.steps_left.checked_sub(1).filter(|_| depth < CONTENT_DEPTH_MAX)?;
        let types = self.types;
        let depth = depth + 1;
        Some(match (&types[id].kind, value) {
            (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => true,
            (Kind::Int, _) => value.as_i32().is_some(),
            (Kind::Long, _) => value.as_i64().is_some(),
            (Kind::Float | Kind::Double, Json::Number(_)) => true,
            (Kind::String | Kind::Bytes(_) | Kind::Fixed(..) | Kind::Enum(_), Json::String(_)) => {
                true
            }
            (Kind::Array(inner), Json::Array(items)) => {
                self.all_fit(items.iter().map(|item| Some((*inner, item))), depth)?
            }
            (Kind::Map(inner), Json::Object(members)) => {
                self.all_fit(members.iter().map(|(_, value)| Some((*inner, value))), depth)?
            }
            (Kind::Record(record), Json::Object(members)) => {
                let key_steps: usize = members.iter().map(|(key, _)| 1 + key.len() / 64).sum();
                self.steps_left = self.steps_left.checked_sub(key_steps + record.fields.len())?;
                let defaults = record.fields.values().map(|field| default_of(types, field));
                let mut values: Vec<_> = defaults.collect();
                for (key, value) in members {
                    if let Some(position) = record.fields.get_index_of(&**key) {
                        values[position] = Some(value);
                    }
                }
                let fields = record.fields.values().zip(values);
                self.all_fit(fields.map(|(field, value)| Some((field.of_type, value?))), depth)?
            }
            (Kind::Union(branches), _) => {
                for branch in branches {
                    if self.fits(*branch, value, depth)? {
                        return Some(true);
                    }
                }
                false
            }
            _ => false,
        })
    }

    /// Whether each value is there, and fits its type.
    fn all_fit<'b>(
        &mut self,
        values: impl Iterator<Item = Option<(TypeId, &'b Json<'b>)>>,
        depth: usize,
    ) -> Option<bool> {
        for typed in values {
            let Some((id, value)) = typed else { return Some(false) };
            if !self.fits(id, value, depth)? {
                return Some(false);
            }
        }
        Some(true)
    }
}
