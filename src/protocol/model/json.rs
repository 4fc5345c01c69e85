//! Reads JSON from outside into types that may hold a `serde_json::Value`.
//!
//! `Value` takes the text under a key that `serde_json` reserves for JSON, and parses it with a new
//! limit of depth. Texts within such texts would overflow the stack, which ends the process.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The start of the keys that `serde_json` reserves.
const RESERVED: &str = "$serde_json::private::";

/// Like `serde_json::from_slice`, but refuses the reserved keys.
pub fn from_slice<'a, T: Deserialize<'a>>(json: &'a [u8]) -> serde_json::Result<T> {
    check(json)?;
    serde_json::from_slice(json)
}

/// Fails unless the bytes are JSON without a reserved key.
pub fn check(json: &[u8]) -> serde_json::Result<()> {
    serde_json::from_slice::<PlainValue>(json).map(drop)
}

/// A value in which no key is reserved.
struct PlainValue {
    /// Whether the value itself is a text that would be reserved as a key.
    is_reserved: bool,
}

const OTHER: PlainValue = PlainValue { is_reserved: false };

impl<'a> Deserialize<'a> for PlainValue {
    fn deserialize<D: Deserializer<'a>>(json: D) -> Result<PlainValue, D::Error> {
        json.deserialize_any(JsonWalk)
    }
}

struct JsonWalk;

impl<'a> Visitor<'a> for JsonWalk {
    type Value = PlainValue;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("JSON")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<PlainValue, M::Error> {
        while let Some((key, _)) = map.next_entry::<PlainValue, PlainValue>()? {
            if key.is_reserved {
                return Err(M::Error::custom(format!("no key may begin with {RESERVED}")));
            }
        }
        Ok(OTHER)
    }

    fn visit_seq<S: SeqAccess<'a>>(self, mut items: S) -> Result<PlainValue, S::Error> {
        while items.next_element::<PlainValue>()?.is_some() {}
        Ok(OTHER)
    }

    fn visit_str<E>(self, text: &str) -> Result<PlainValue, E> {
        Ok(PlainValue { is_reserved: text.starts_with(RESERVED) })
    }

    fn visit_bool<E>(self, _: bool) -> Result<PlainValue, E> {
        Ok(OTHER)
    }

    fn visit_i64<E>(self, _: i64) -> Result<PlainValue, E> {
        Ok(OTHER)
    }

    fn visit_u64<E>(self, _: u64) -> Result<PlainValue, E> {
        Ok(OTHER)
    }

    fn visit_f64<E>(self, _: f64) -> Result<PlainValue, E> {
        Ok(OTHER)
    }

    fn visit_unit<E>(self) -> Result<PlainValue, E> {
        Ok(OTHER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_key_is_refused_at_any_depth_and_in_any_spelling() {
        for key in ["$serde_json::private::RawValue", r"\u0024serde_json::private::RawValue"] {
            assert!(check(format!(r#"{{"a":[1,{{"{key}":"2"}}]}}"#).as_bytes()).is_err());
            let harmless = format!(r#"{{"$ref":["{key}",null,true,-1,0.5]}}"#);
            assert!(check(harmless.as_bytes()).is_ok());
        }
    }
}
