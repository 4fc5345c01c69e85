//! Turns keys and values into JSON, with the schemas that they name.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::cache::{Cache, CachedAnswer};
use super::limits::REGISTRY_MISSES_MAX;
use super::reads::Registry;
use super::source::Failure;
use crate::records::Record;
use hutong_protocol::model::text::printable;
use hutong_schema::Format;
use hutong_schema::wire::{self, Name, Part};

/// The result of decoding a key or a value that names a schema.
pub struct Decoded {
    pub name: Name,
    /// The content as JSON, or the reason why it can't be decoded.
    pub json: Result<Json, Failure>,
}

/// A key or a value that was decoded.
pub struct Json {
    /// The format that the field was written in.
    pub format: Format,
    pub text: Vec<u8>,
}

/// Decodes the records of one search.
///
/// Binary numbers begin with a zero byte too, and each seems to name another schema. But all
/// numbers in a topic have the same size. So once a few ids in fields of one size are unknown, this
/// decoder doesn't ask the registry about that size again.
pub struct Decoder<'a> {
    registry: Registry<'a>,
    cache: &'a Cache,
    misses: RefCell<BTreeMap<(Part, usize), usize>>,
}

/// The key or the value of a record.
pub fn field_of<'a>(record: &Record<'a>, part: Part) -> Option<&'a [u8]> {
    match part {
        Part::Key => record.key,
        Part::Value => record.value,
    }
}

/// The name of the schema of a key or a value, and its content. Returns `None` for a field that is
/// null, or names no schema.
pub fn named_in<'a>(record: &Record<'a>, part: Part) -> Option<(Name, Cow<'a, [u8]>)> {
    let field = field_of(record, part)?;
    let header = record.headers.filter(|(name, _)| *name == part.header().as_bytes()).last();
    // No schema has the id 0, but a small binary number of eight bytes would seem to name it.
    wire::split(header.and_then(|(_, value)| value), field).filter(|(name, _)| *name != Name::Id(0))
}

impl<'a> Decoder<'a> {
    /// The registry is first asked when a record names a schema that the cache lacks.
    pub fn new(registry: Registry<'a>, cache: &'a Cache) -> Decoder<'a> {
        Decoder { registry, cache, misses: RefCell::default() }
    }

    /// Returns `None` for a field that is null, or names no schema. Each context has ids of its
    /// own, so the same id means another schema in another one.
    pub fn decode(&self, context: &str, part: Part, record: &Record<'_>) -> Option<Decoded> {
        let (name, content) = named_in(record, part)?;
        let kind_of_field = (part, field_of(record, part)?.len());
        let schema =
            self.cache.get(context, name).unwrap_or_else(|| self.ask(context, name, kind_of_field));
        let json = schema.and_then(|schema| match schema.to_json(&content) {
            Ok(text) => Ok(Json { format: schema.format(), text }),
            Err(mismatch) => Err(Failure::Unusable(printable(&mismatch.to_string()))),
        });
        Some(Decoded { name, json })
    }

    fn ask(&self, context: &str, name: Name, kind_of_field: (Part, usize)) -> CachedAnswer {
        let mut misses = self.misses.borrow_mut();
        let misses = misses.entry(kind_of_field).or_default();
        if *misses >= REGISTRY_MISSES_MAX {
            return Err(Failure::Unusable("the registry wasn't asked".into()));
        }
        let answer = self.registry.schema(context, name).map(Arc::new);
        *misses += usize::from(answer.is_err());
        self.cache.insert(context, name, answer.clone());
        answer
    }
}
