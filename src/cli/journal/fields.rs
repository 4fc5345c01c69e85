//! Reads the fields of a JSON report back, to show them as text.

use serde_json::Value;

use crate::output::human_bytes;

/// The items of an array. Null has none.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// A text without its quotes.
pub fn words(value: &Value) -> String {
    value.as_str().unwrap_or("?").to_owned()
}

/// A number, or a dash for null.
pub fn number(value: &Value) -> String {
    if value.is_null() { "-".to_owned() } else { value.to_string() }
}

/// A size, or a dash for null.
pub fn bytes(value: &Value) -> String {
    value.as_u64().map_or("-".to_owned(), human_bytes)
}
