//! Decodes keys and values whose schema is in a registry with Confluent's API. Such a field begins
//! with a zero and the schema's id in four bytes.

mod avro;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::limits::{
    PAGE_REGISTRY_BACKOFF, PAGE_REGISTRY_TIMEOUT, PAGE_SCHEMA_BYTES_MAX,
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

/// A registry, and the schemas that it has given.
pub struct Schemas {
    registry: SchemaRegistry,
    known: Mutex<BTreeMap<u32, Arc<Known>>>,
}

impl Schemas {
    /// Nothing is asked before a record names a schema.
    pub fn new(registry: SchemaRegistry) -> Schemas {
        Schemas { registry, known: Mutex::default() }
    }

    /// Returns `None` for a field that names no schema.
    pub fn decode(&self, field: &[u8]) -> Option<Decoded> {
        let (id, content) = field.strip_prefix(&[0])?.split_first_chunk()?;
        // No schema has the id 0, and small numbers in eight bytes look like it.
        let id = Some(u32::from_be_bytes(*id)).filter(|id| *id > 0)?;
        let json = match &self.find(id).schema {
            Ok(Schema::Avro(schema)) => avro::to_json(schema, content).map(|json| ("Avro", json)),
            Ok(Schema::Json) => match serde_json::from_slice(content) {
                Ok(IgnoredAny) => Ok(("JSON Schema", content.to_vec())),
                Err(error) => Err(format!("it isn't JSON: {error}")),
            },
            Err(why) => Err(why.clone()),
        };
        Some(Decoded { id, json })
    }

    fn find(&self, id: u32) -> Arc<Known> {
        let all = || self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let holds = |it: &Arc<Known>| it.schema.is_ok() || it.at.elapsed() < PAGE_REGISTRY_BACKOFF;
        if let Some(known) = all().get(&id).cloned().filter(holds) {
            return known;
        }
        let mut bytes = 0;
        let schema = self.fetch(id, &mut bytes);
        let known = Arc::new(Known { schema, bytes, at: Instant::now() });
        let mut all = all();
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
        let answer = https::get(&format!("{url}/{path}"), login.as_ref(), *is_loopback, timeout)
            .map_err(|why| format!("the registry at {url} doesn't give the schema: {why}"))?;
        serde_json::from_slice(&answer).map_err(|_| {
            format!("{url} answers, but not as a registry: check --page-schema-registry")
        })
    }
}
