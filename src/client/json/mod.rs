//! Records as JSON objects, for `hutong produce --json`, `hutong consume --json` and HTTP.
//!
//! - `objects`: finds the objects in a stream
//! - `parse`: reads a record from an object, and explains its mistakes
//! - `one_pass`, `strings`: read the usual objects quickly
//! - `print`: writes a record as an object

pub mod objects;
mod one_pass;
pub mod parse;
pub mod print;
mod strings;

/// A record that an object describes.
pub type Entry = crate::produce::OutgoingRecord<()>;
