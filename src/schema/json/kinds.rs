//! Sets of the types that a JSON value can have.

use std::ops::{BitAnd, BitOr, Sub};

use serde_json::Value;

/// A set of types. Unlike in JSON Schema, no two overlap: a number is an integer or a fraction.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Kinds(u8);

impl Kinds {
    pub const NONE: Kinds = Kinds(0);
    pub const NULL: Kinds = Kinds(1);
    pub const BOOLEAN: Kinds = Kinds(2);
    pub const INTEGER: Kinds = Kinds(4);
    pub const FRACTION: Kinds = Kinds(8);
    pub const NUMBER: Kinds = Kinds(4 | 8);
    pub const STRING: Kinds = Kinds(16);
    pub const ARRAY: Kinds = Kinds(32);
    pub const OBJECT: Kinds = Kinds(64);
    pub const ALL: Kinds = Kinds(127);

    const NAMES: [(&str, Kinds); 7] = [
        ("null", Kinds::NULL),
        ("boolean", Kinds::BOOLEAN),
        ("integer", Kinds::INTEGER),
        ("number", Kinds::NUMBER),
        ("string", Kinds::STRING),
        ("array", Kinds::ARRAY),
        ("object", Kinds::OBJECT),
    ];

    /// The types that a name in the keyword `type` stands for.
    pub fn named(name: &str) -> Option<Kinds> {
        Kinds::NAMES.iter().find(|(known, _)| *known == name).map(|(_, kinds)| *kinds)
    }

    pub fn of(value: &Value) -> Kinds {
        match value {
            Value::Null => Kinds::NULL,
            Value::Bool(_) => Kinds::BOOLEAN,
            Value::Number(_) if value.as_f64().is_some_and(|float| float.fract() != 0.0) => {
                Kinds::FRACTION
            }
            Value::Number(_) => Kinds::INTEGER,
            Value::String(_) => Kinds::STRING,
            Value::Array(_) => Kinds::ARRAY,
            Value::Object(_) => Kinds::OBJECT,
        }
    }

    /// The names for the keyword `type`. Fractions are called numbers.
    pub fn names(self) -> Vec<&'static str> {
        let has_fractions = self.meets(Kinds::FRACTION);
        let is_named = |kinds: Kinds| match kinds {
            Kinds::NUMBER => has_fractions,
            Kinds::INTEGER => self.meets(kinds) && !has_fractions,
            _ => self.meets(kinds),
        };
        Kinds::NAMES.iter().filter(|(_, kinds)| is_named(*kinds)).map(|(name, _)| *name).collect()
    }

    /// The names for a sentence, as in "null or string".
    pub fn words(self) -> String {
        match self {
            Kinds::NONE => "nothing".into(),
            Kinds::ALL => "any type".into(),
            _ => self.names().join(" or "),
        }
    }

    pub fn meets(self, other: Kinds) -> bool {
        self & other != Kinds::NONE
    }

    /// Each type as a set of its own.
    pub fn each(self) -> impl Iterator<Item = Kinds> {
        (0..7).map(|bit| Kinds(1 << bit)).filter(move |kind| self.meets(*kind))
    }
}

impl Default for Kinds {
    fn default() -> Kinds {
        Kinds::ALL
    }
}

impl BitAnd for Kinds {
    type Output = Kinds;

    fn bitand(self, other: Kinds) -> Kinds {
        Kinds(self.0 & other.0)
    }
}

impl BitOr for Kinds {
    type Output = Kinds;

    fn bitor(self, other: Kinds) -> Kinds {
        Kinds(self.0 | other.0)
    }
}

impl Sub for Kinds {
    type Output = Kinds;

    fn sub(self, other: Kinds) -> Kinds {
        Kinds(self.0 & !other.0)
    }
}

impl FromIterator<Kinds> for Kinds {
    fn from_iter<I: IntoIterator<Item = Kinds>>(sets: I) -> Kinds {
        sets.into_iter().fold(Kinds::NONE, Kinds::bitor)
    }
}
