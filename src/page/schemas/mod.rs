//! Decodes keys and values whose schema is in a registry with Confluent's API. Such a field begins
//! with a zero and the schema's id in four bytes.

mod avro;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::limits::{
    PAGE_REGISTRY_BACKOFF, PAGE_REGISTRY_MISSES_MAX, PAGE_REGISTRY_TIMEOUT, PAGE_SCHEMA_BYTES_MAX,
    PAGE_SCHEMA_REFERENCES_MAX, PAGE_SCHEMAS_BYTES_MAX, PAGE_SCHEMAS_MAX,
};
use hutong_node::config::SchemaRegistry;
use hutong_protocol::security::secret::Secret;
use hutong_tls::https;

/// A field that names a schema.
pub struct Decoded {
    pub id: u32,
    /// The name of its format and its content, or why it can't be decoded.
    pub json: Result<(&'static str, Vec<u8>), String>,
}

enum Schema {
    Avro(avro::Schema),
    Json,
}

/// What was learned about an id. The schema of an id never changes.
struct Known {
    schema: Result<Schema, String>,
    bytes: usize,
    at: Instant,
}

impl Known {
    fn holds(&self) -> bool {
        self.schema.is_ok() || self.at.elapsed() < PAGE_REGISTRY_BACKOFF
    }
}

/// What a registry answers for a schema.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize, Clone, PartialEq)]
struct Reference {
    subject: String,
    version: i32,
}

/// A part of a record that may have a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// The key and the value.
    pub const BOTH: [Part; 2] = [Part::Key, Part::Value];
}

/// Decodes the records of one request.
///
/// Binary numbers begin with a zero, too, and each seems to name another schema. But they all have
/// one size. So the registry is asked no more about a size once it has failed a few times.
pub struct Decoder<'a> {
    schemas: Option<&'a Schemas>,
    misses: RefCell<BTreeMap<(Part, usize), usize>>,
}

impl<'a> Decoder<'a> {
    /// Without a registry, it decodes nothing.
    pub fn new(schemas: Option<&'a Schemas>) -> Decoder<'a> {
        Decoder { schemas, misses: RefCell::default() }
    }

    /// Returns `None` for a field that names no schema.
    pub fn decode(&self, part: Part, field: &[u8]) -> Option<Decoded> {
        let schemas = self.schemas?;
        let (id, content) = field.strip_prefix(&[0])?.split_first_chunk()?;
        // No schema has the id 0, and small numbers in eight bytes look like it.
        let id = Some(u32::from_be_bytes(*id)).filter(|id| *id > 0)?;
        let known = schemas.remembered(id).or_else(|| {
            let mut misses = self.misses.borrow_mut();
            let misses = misses.entry((part, field.len())).or_default();
            let known = (*misses < PAGE_REGISTRY_MISSES_MAX).then(|| schemas.learn(id))?;
            *misses += usize::from(known.schema.is_err());
            Some(known)
        });
        let Some(known) = known else {
            return Some(Decoded { id, json: Err("the registry wasn't asked".into()) });
        };
        let json = match &known.schema {
            Ok(Schema::Avro(schema)) => avro::to_json(schema, content).map(|json| ("Avro", json)),
            Ok(Schema::Json) => match serde_json::from_slice(content) {
                Ok(IgnoredAny) => Ok(("JSON Schema", content.to_vec())),
                Err(error) => Err(format!("it isn't JSON: {error}")),
            },
            Err(why) => Err(why.clone()),
        };
        Some(Decoded { id, json })
    }
}

/// A registry, and the schemas that it has given.
pub struct Schemas {
    registry: SchemaRegistry,
    agent: OnceLock<ureq::Agent>,
    known: Mutex<BTreeMap<u32, Arc<Known>>>,
}

impl Schemas {
    /// Nothing is asked before a record names a schema.
    pub fn new(registry: SchemaRegistry) -> Schemas {
        Schemas { registry, agent: OnceLock::new(), known: Mutex::default() }
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<Known>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remembered(&self, id: u32) -> Option<Arc<Known>> {
        self.all().get(&id).filter(|it| it.holds()).cloned()
    }

    fn learn(&self, id: u32) -> Arc<Known> {
        let mut bytes = 0;
        let schema = self.fetch(id, &mut bytes);
        let known = Arc::new(Known { schema, bytes, at: Instant::now() });
        let mut all = self.all();
        all.retain(|_, it| it.holds());
        let bytes = bytes + all.values().map(|it| it.bytes).sum::<usize>();
        if all.len() >= PAGE_SCHEMAS_MAX || bytes > PAGE_SCHEMAS_BYTES_MAX {
            all.clear();
        }
        all.insert(id, known.clone());
        known
    }

    /// Adds the size of the text that the schema is made of to `bytes`.
    fn fetch(&self, id: u32, bytes: &mut usize) -> Result<Schema, String> {
        let until = Instant::now() + PAGE_REGISTRY_TIMEOUT;
        let mut document = self.get(&format!("schemas/ids/{id}"), until)?;
        match document.schema_type.as_deref() {
            None | Some("AVRO") => {}
            Some("JSON") => return Ok(Schema::Json),
            Some(other) => return Err(format!("the page doesn't decode {other:.20}")),
        }
        let (mut texts, mut references) = (Vec::new(), Vec::new());
        loop {
            *bytes += document.schema.len();
            texts.push(document.schema);
            for reference in document.references.into_iter().flatten() {
                if references.len() <= PAGE_SCHEMA_REFERENCES_MAX
                    && !references.contains(&reference)
                {
                    references.push(reference);
                }
            }
            if references.len() > PAGE_SCHEMA_REFERENCES_MAX || *bytes > PAGE_SCHEMA_BYTES_MAX {
                return Err(avro::TOO_LARGE.into());
            }
            let Some(Reference { subject, version }) = references.get(texts.len() - 1) else {
                return avro::parse(&texts).map(Schema::Avro);
            };
            let subject = String::from_iter(form_urlencoded::byte_serialize(subject.as_bytes()));
            // In a path, a plus isn't a space.
            let path = format!("subjects/{}/versions/{version}", subject.replace('+', "%20"));
            // A schema may refer to one that was deleted since.
            document = self.get(&format!("{path}?deleted=true"), until)?;
        }
    }

    fn get(&self, path: &str, until: Instant) -> Result<Document, String> {
        let SchemaRegistry { url, login, is_loopback } = &self.registry;
        let basic =
            |it: &Secret| Secret::new(format!("Basic {}", BASE64_STANDARD.encode(it.expose())));
        let (login, timeout) = (login.as_ref().map(basic), until - Instant::now());
        let agent = self.agent.get_or_init(|| https::agent_for(url, *is_loopback, timeout));
        let answer = https::get_by(agent, &format!("{url}/{path}"), login.as_ref(), timeout)
            .map_err(|why| format!("the registry at {url} doesn't give the schema: {why}"))?;
        serde_json::from_slice(&answer).map_err(|_| {
            format!("{url} answers, but not as a registry: check --page-schema-registry")
        })
    }
}
