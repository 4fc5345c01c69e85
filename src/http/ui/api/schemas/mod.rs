//! What the web UI shows of the schema registry, and how it encodes a record.
//!
//! - `readable`: reads from the registry what the visitor may see
//! - `subjects`: the answers about subjects and their schemas
//! - `differences`: the answer about two versions of a subject
//! - `of_topic`: finds the schemas that a topic's keys and values should have
//! - `encode`: encodes the key and the value of *Send record*

pub mod differences;
pub mod encode;
pub mod of_topic;
mod readable;
pub mod subjects;
