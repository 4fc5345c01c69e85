//! Prints JSON anew. Numbers keep their digits and keys their order, which `serde_json::Value` only
//! does with features that would change it for the whole program.

use std::collections::BTreeMap;

use serde::ser::{Error, Serialize, Serializer};
use serde_json::value::RawValue;

/// What is nested deeper gets no indents of its own, or they would fill the memory.
const INDENTS_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq)]
pub enum Layout {
    Compact,
    /// Compact, with the keys of each object in order.
    Sorted,
    Indented,
}

/// Prints a text that `value::read` has accepted, which bounds its depth. Each string gets one
/// spelling, since clients differ in what they escape.
pub fn print(text: &str, layout: Layout) -> String {
    let printed = serde_json::from_str(text).and_then(|raw| match layout {
        Layout::Indented => serde_json::to_string_pretty(&Printed { raw, layout, depth: 0 }),
        Layout::Compact | Layout::Sorted => {
            serde_json::to_string(&Printed { raw, layout, depth: 0 })
        }
    });
    printed.unwrap_or_else(|_| text.into())
}

struct Printed<'a> {
    raw: &'a RawValue,
    layout: Layout,
    depth: usize,
}

impl Serialize for Printed<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let text = self.raw.get();
        let layout = self.layout;
        let unreadable = |error: serde_json::Error| S::Error::custom(error);
        let inner = |raw| Printed { raw, layout, depth: self.depth + 1 };
        if layout == Layout::Indented && self.depth == INDENTS_MAX {
            self.raw.serialize(out)
        } else if text.starts_with('{') {
            let members: BTreeMap<String, &RawValue> =
                serde_json::from_str(text).map_err(unreadable)?;
            let mut members = Vec::from_iter(members);
            if layout != Layout::Sorted {
                // Each value borrows from the text, so its address tells its place.
                members.sort_unstable_by_key(|(_, raw)| raw.get().as_ptr());
            }
            out.collect_map(members.into_iter().map(|(name, raw)| (name, inner(raw))))
        } else if text.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(text).map_err(unreadable)?;
            out.collect_seq(items.into_iter().map(inner))
        } else if text.starts_with('"') {
            out.serialize_str(&serde_json::from_str::<String>(text).map_err(unreadable)?)
        } else {
            self.raw.serialize(out)
        }
    }
}

/// A JSON text without the white space outside its strings. All else stays as it is.
pub fn without_spaces(json: &[u8]) -> Vec<u8> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut bytes = json.to_vec();
    bytes.retain(|&byte| {
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    });
    bytes
}
