//! Schemas, versions and settings, as a registry describes them.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use uuid::Uuid;

use hutong_schema::registry::subject;
pub use hutong_schema::registry::{Reference, Which};
use hutong_schema::wire::{self, Name};
use hutong_schema::{Format, Mismatch, Policy, Schema};

/// The text of a schema, and where the schemas are that it uses.
#[derive(Clone, Debug, Deserialize)]
pub struct Document {
    #[serde(rename = "schemaType", default = "avro", deserialize_with = "format")]
    pub format: Format,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, deserialize_with = "references")]
    pub references: Vec<Reference>,
}

/// One version of a subject.
#[derive(Clone, Debug, Deserialize)]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: u32,
    #[serde(flatten)]
    pub document: Document,
}

/// What a new version of a subject must be compatible with.
#[derive(Clone, Debug)]
pub struct Compatibility {
    /// Such as `BACKWARD`.
    pub level: String,
    pub policy: Policy,
    /// Whether the subject has a level of its own, and doesn't follow the registry's.
    pub is_own: bool,
}

/// Registries leave the format out if it is Avro.
fn avro() -> Format {
    Format::Avro
}

fn format<'de, D: Deserializer<'de>>(field: D) -> Result<Format, D::Error> {
    let Some(name) = Option::<String>::deserialize(field)? else { return Ok(avro()) };
    name.parse().map_err(|_| D::Error::custom(format!("the format {name:.20} is unknown")))
}

fn references<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<Reference>, D::Error> {
    Option::deserialize(field).map(Option::unwrap_or_default)
}

impl Document {
    /// Gives this context to the references that name none.
    pub(super) fn in_context(mut self, context: &str) -> Document {
        for reference in &mut self.references {
            reference.subject = subject::resolve(context, &reference.subject).into_owned();
        }
        self
    }

    /// The form in which registries take and give a schema.
    pub fn to_json(&self) -> Value {
        json!({
            "schemaType": self.format.name(),
            "schema": self.text,
            "references": self.references,
        })
    }
}

impl Version {
    /// Turns JSON into a key or a value that begins with this version's id. `schema` is the parsed
    /// document, and `message` names one of a Protobuf schema's messages.
    ///
    /// # Errors
    /// Where and why the JSON doesn't fit the schema.
    pub fn encode(
        &self,
        schema: &Schema,
        json: &[u8],
        message: Option<&str>,
    ) -> Result<Vec<u8>, Mismatch> {
        Ok(wire::frame(self.id, &schema.from_json(json, message)?))
    }

    /// Makes the references of a subject such as `:.team:orders` name their context, too.
    pub(super) fn with_contexts(self) -> Version {
        Version { document: self.document.in_context(subject::split(&self.subject).0), ..self }
    }
}

/// A schema's id as a number, or its GUID with dashes.
pub fn name_in_words(name: Name) -> String {
    match name {
        Name::Id(id) => id.to_string(),
        Name::Guid(bytes) => Uuid::from_bytes(bytes).to_string(),
    }
}
