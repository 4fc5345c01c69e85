//! Makes the path of a `Mismatch` on the way out of the recursion, so good records pay nothing.

use std::fmt::Display;

use super::limits::RECORD_DEPTH_MAX;
use super::types::FieldType;
use crate::terms::Mismatch;

/// A mismatch of the value at hand.
pub fn mismatch(why: impl Into<String>) -> Mismatch {
    Mismatch { path: String::new(), why: why.into() }
}

pub fn too_deep() -> Mismatch {
    mismatch(format!("more than {RECORD_DEPTH_MAX} messages are nested"))
}

pub fn missing(field: &FieldType) -> Mismatch {
    in_field(field, mismatch("it is required, but missing"))
}

pub fn in_field(field: &FieldType, inner: Mismatch) -> Mismatch {
    under(&field.name, inner)
}

/// A mismatch in an item of a list or a map.
pub fn in_item(index_or_key: impl Display, inner: Mismatch) -> Mismatch {
    under(&format!("[{index_or_key:.80}]"), inner)
}

pub fn under(name: &str, inner: Mismatch) -> Mismatch {
    let dot = if inner.path.is_empty() || inner.path.starts_with('[') { "" } else { "." };
    Mismatch { path: format!("{name}{dot}{}", inner.path), why: inner.why }
}
