//! Schemas of records, and the state of the schema registry. Nothing here does I/O.
//!
//! - `schema`: a schema of any format. Each format has the same methods in a folder of its own:
//!   `avro`, `protobuf` and `json`
//! - `terms`: the values that these methods take and return
//! - `wire`: how a record names its schema
//! - `registry`: the records of the topic `_schemas`, the state that they make, and its decisions
//! - `limits`: the limits that all formats share

#![forbid(unsafe_code)]

pub mod avro;
pub mod json;
pub mod limits;
pub mod protobuf;
pub mod registry;
mod schema;
mod terms;
pub mod wire;

pub use schema::Schema;
pub use terms::{Difference, Format, Invalid, Mismatch, Policy, Referenced};
