//! A blocking client of any schema registry with Confluent's API, for the commands and the web UI.
//!
//! - `source`: what carries a request to a registry, and how a request fails
//! - `http`: the source for a registry at a URL
//! - `documents`: schemas and versions, as a registry describes them
//! - `reads`: reads subjects, versions and settings, and parses a schema with its references
//! - `subjects`: the subjects of a topic's keys and values
//! - `cache`: the parsed schemas that records have named
//! - `decoder`: turns keys and values into JSON
//! - `diff`: the lines in which two schemas differ
//! - `limits`: the limits of all these

mod cache;
mod decoder;
pub mod diff;
mod documents;
mod http;
pub mod limits;
mod reads;
mod source;
mod subjects;
#[cfg(test)]
mod tests;

pub use cache::Cache;
pub use decoder::{Decoded, Decoder, Json, field_of, named_in};
pub use documents::{Compatibility, Document, Reference, Version, Which, name_in_words};
pub use http::Http;
pub use reads::Registry;
pub use source::{Failure, RegistrySource, in_path, read_answer};
pub use subjects::Subjects;
