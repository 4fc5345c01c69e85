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

/// The result of decoding a key or a value that begins with the id of a schema.
pub struct Decoded {
    pub id: u32,
    /// The content as JSON, or the reason why it can't be decoded.
    pub json: Result<Json, String>,
}

/// A key or a value that was decoded into JSON.
pub struct Json {
    /// The name of the format that the field was written in, such as "Avro".
    pub format: &'static str,
    pub text: Vec<u8>,
}

enum Schema {
    Avro(avro::Schema),
    Json,
}

/// The cached result of asking the registry for a schema id. A schema never changes, so only
/// failures expire.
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

/// The registry's response to a request for a schema.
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
/// Binary numbers begin with a zero byte too, and each seems to name another schema. But all
/// numbers in a topic have the same size. So once a few ids in fields of one size are unknown, the
/// registry isn't asked about that size again.
pub struct Decoder<'a> {
    schemas: Option<&'a Schemas>,
    misses: RefCell<BTreeMap<(Part, usize), usize>>,
}

impl<'a> Decoder<'a> {
    /// Creates a decoder. If no registry is configured, it decodes nothing.
    pub fn new(schemas: Option<&'a Schemas>) -> Decoder<'a> {
        Decoder { schemas, misses: RefCell::default() }
    }

    /// Returns `None` for a field that names no schema.
    pub fn decode(&self, part: Part, field: &[u8]) -> Option<Decoded> {
        let schemas = self.schemas?;
        let (id, content) = field.strip_prefix(&[0])?.split_first_chunk()?;
        // No schema has the id 0, but a small binary number of eight bytes would seem to name it.
        let id = Some(u32::from_be_bytes(*id)).filter(|id| *id > 0)?;
        let known = schemas.remembered(id).or_else(|| {
            let mut misses = self.misses.borrow_mut();
            let misses = misses.entry((part, field.len())).or_default();
            if *misses >= PAGE_REGISTRY_MISSES_MAX {
                return None;
            }
            let known = schemas.learn(id);
            *misses += usize::from(known.schema.is_err());
            Some(known)
        });
        let Some(known) = known else {
            return Some(Decoded { id, json: Err("the registry wasn't asked".into()) });
        };
        let json = match &known.schema {
            Ok(Schema::Avro(schema)) => {
                avro::to_json(schema, content).map(|text| Json { format: "Avro", text })
            }
            Ok(Schema::Json) => match serde_json::from_slice(content) {
                Ok(IgnoredAny) => Ok(Json { format: "JSON Schema", text: content.to_vec() }),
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
    /// Creates an empty cache. The registry is first contacted when a record names a schema.
    pub fn new(registry: SchemaRegistry) -> Schemas {
        Schemas { registry, agent: OnceLock::new(), known: Mutex::default() }
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<Known>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remembered(&self, id: u32) -> Option<Arc<Known>> {
        self.all().get(&id).filter(|known| known.holds()).cloned()
    }

    fn learn(&self, id: u32) -> Arc<Known> {
        let mut bytes = 0;
        let schema = self.fetch(id, &mut bytes);
        let known = Arc::new(Known { schema, bytes, at: Instant::now() });
        let mut all = self.all();
        all.retain(|_, known| known.holds());
        let bytes = bytes + all.values().map(|known| known.bytes).sum::<usize>();
        if all.len() >= PAGE_SCHEMAS_MAX || bytes > PAGE_SCHEMAS_BYTES_MAX {
            all.clear();
        }
        all.insert(id, known.clone());
        known
    }

    /// Fetches a schema and those that it refers to from the registry, and parses it. Adds the size
    /// of their texts to `bytes`.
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
            // Form encoding writes a space as a plus, but in a URL's path it must be `%20`.
            let path = format!("subjects/{}/versions/{version}", subject.replace('+', "%20"));
            // A schema may refer to one that was deleted since.
            document = self.get(&format!("{path}?deleted=true"), until)?;
        }
    }

    fn get(&self, path: &str, until: Instant) -> Result<Document, String> {
        let SchemaRegistry { url, login, is_loopback } = &self.registry;
        let basic = |login: &Secret| {
            Secret::new(format!("Basic {}", BASE64_STANDARD.encode(login.expose())))
        };
        let (login, timeout) = (login.as_ref().map(basic), until - Instant::now());
        let agent = self.agent.get_or_init(|| https::agent_for(url, *is_loopback, timeout));
        let answer = https::get_by(agent, &format!("{url}/{path}"), login.as_ref(), timeout)
            .map_err(|why| format!("the registry at {url} doesn't give the schema: {why}"))?;
        serde_json::from_slice(&answer).map_err(|_| {
            format!("{url} answers, but not as a registry: check --page-schema-registry")
        })
    }
}
