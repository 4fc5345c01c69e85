//! Reads JSON into values within limits, and compares values as JSON Schema does.

use std::cmp::Ordering;
use std::fmt::{self, Write};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

use super::limits::VALUES_MAX;
use super::words::quoted;
use crate::limits::SCHEMA_DEPTH_MAX;

/// What happens if an object has a key twice.
#[derive(Clone, Copy, PartialEq)]
pub enum EqualKeys {
    LastCounts,
    /// Readers disagree on which one counts, so a check of one would promise nothing.
    Refused,
}

/// Reads a JSON text, and takes its values off `values_left`.
///
/// `Value`'s own parser won't do. It takes the key `$serde_json::private::RawValue` as an order to
/// parse a string as JSON, each time with a new limit on the depth.
pub fn read(text: &[u8], keys: EqualKeys, values_left: &mut usize) -> Result<Value, String> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let value = ValueReader { keys, values_left }.deserialize(&mut parser);
    value.and_then(|value| parser.end().map(|()| value)).map_err(|error| {
        let too_deep = format!("it is nested more than {SCHEMA_DEPTH_MAX} levels deep");
        error.to_string().replace("recursion limit exceeded", &too_deep)
    })
}

struct ValueReader<'a> {
    keys: EqualKeys,
    values_left: &'a mut usize,
}

impl ValueReader<'_> {
    fn inner(&mut self) -> ValueReader<'_> {
        ValueReader { keys: self.keys, values_left: self.values_left }
    }
}

impl<'de> DeserializeSeed<'de> for ValueReader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        let too_many = || D::Error::custom(format!("it has more than {VALUES_MAX} values"));
        *self.values_left = self.values_left.checked_sub(1).ok_or_else(too_many)?;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueReader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(flag.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element_seed(self.inner())? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(name) = object.next_key::<String>()? {
            if self.keys == EqualKeys::Refused && members.contains_key(&name) {
                let name = quoted(&name);
                return Err(A::Error::custom(format!("an object has the key {name} twice")));
            }
            members.insert(name, object.next_value_seed(self.inner())?);
        }
        Ok(members.into())
    }
}

/// A JSON text that is the same for equal values, such as 1 and 1.0.
pub fn key(value: &Value) -> String {
    ValueKey(value).to_string()
}

struct ValueKey<'a>(&'a Value);

impl fmt::Display for ValueKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |at: usize| if at == 0 { "" } else { "," };
        match self.0 {
            Value::Number(number) => match whole(number) {
                Some(whole) => write!(f, "{whole}"),
                None => write!(f, "{number}"),
            },
            Value::Array(items) => {
                f.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{}", comma(at), ValueKey(item))?;
                }
                f.write_char(']')
            }
            Value::Object(members) => {
                f.write_char('{')?;
                for (at, (name, member)) in members.iter().enumerate() {
                    write!(f, "{}{}:{}", comma(at), Value::from(name.as_str()), ValueKey(member))?;
                }
                f.write_char('}')
            }
            plain => write!(f, "{plain}"),
        }
    }
}

/// The exact value of a number without a fraction, unless it is far outside of 64 bits.
pub fn whole(number: &Number) -> Option<i128> {
    let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() < 1e30;
    number.as_i128().or_else(|| number.as_f64().filter(is_whole).map(|float| float as i128))
}

/// The order of two numbers. It is exact also for integers that a float can't tell apart.
pub fn order(left: &Number, right: &Number) -> Ordering {
    match (whole(left), whole(right)) {
        (Some(left), Some(right)) => left.cmp(&right),
        _ => left.as_f64().partial_cmp(&right.as_f64()).unwrap_or(Ordering::Equal),
    }
}
