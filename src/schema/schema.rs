//! A schema of any format. It checks the limits that all formats share, and passes each call on.

use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_REFERENCES_MAX};
use crate::terms::{Difference, Format, Invalid, Mismatch, Policy, Referenced};
use crate::{avro, json, protobuf};

/// A parsed schema, with all that it refers to.
pub struct Schema(OfFormat);

enum OfFormat {
    Avro(Box<avro::AvroSchema>),
    Protobuf(Box<protobuf::ProtobufSchema>),
    Json(Box<json::JsonSchema>),
}

/// Evaluates an expression with the schema of whichever format it is.
macro_rules! in_its_format {
    ($any:expr, $schema:ident => $expression:expr) => {
        match &$any.0 {
            OfFormat::Avro($schema) => $expression,
            OfFormat::Protobuf($schema) => $expression,
            OfFormat::Json($schema) => $expression,
        }
    };
}

impl Schema {
    /// Parses a schema. `references` has all direct and indirect references, each before the
    /// schemas that use it.
    pub fn parse(
        format: Format,
        text: &str,
        references: &[Referenced<'_>],
    ) -> Result<Schema, Invalid> {
        check_size(text, references)?;
        Ok(Schema(match format {
            Format::Avro => OfFormat::Avro(avro::AvroSchema::parse(text, references)?.into()),
            Format::Protobuf => {
                OfFormat::Protobuf(protobuf::ProtobufSchema::parse(text, references)?.into())
            }
            Format::Json => OfFormat::Json(json::JsonSchema::parse(text, references)?.into()),
        }))
    }

    /// Applies the further rules for a schema that is new to a registry. `parse` leaves them out
    /// for Avro, because other registries hold schemas that break them, such as invalid defaults.
    pub fn validate(&self) -> Result<(), Invalid> {
        match &self.0 {
            OfFormat::Avro(schema) => schema.validate(),
            OfFormat::Protobuf(_) | OfFormat::Json(_) => Ok(()),
        }
    }

    pub fn format(&self) -> Format {
        match self.0 {
            OfFormat::Avro(_) => Format::Avro,
            OfFormat::Protobuf(_) => Format::Protobuf,
            OfFormat::Json(_) => Format::Json,
        }
    }

    /// The text that a registry stores and serves for a new schema.
    pub fn stored_text(&self, normalize: bool) -> String {
        in_its_format!(self, schema => schema.stored_text(normalize))
    }

    /// Bytes that are equal for schemas that get one id.
    pub fn canonical(&self, normalize: bool) -> Vec<u8> {
        in_its_format!(self, schema => schema.canonical(normalize))
    }

    /// The text with indents, for people and for the differences between versions.
    pub fn readable_text(&self) -> String {
        in_its_format!(self, schema => schema.readable_text())
    }

    /// The answer to `format=serialized`, which only Protobuf has: its descriptor in Base64.
    pub fn serialized(&self) -> Option<String> {
        in_its_format!(self, schema => schema.serialized())
    }

    /// Returns the reasons why this schema can't read all that `writer` can write, and so nothing
    /// if it can. A comparison that uses up its steps ends with a difference.
    pub fn can_read(&self, writer: &Schema, policy: Policy) -> Vec<Difference> {
        match (&self.0, &writer.0) {
            (OfFormat::Avro(reader), OfFormat::Avro(writer)) => reader.can_read(writer, policy),
            (OfFormat::Protobuf(reader), OfFormat::Protobuf(writer)) => {
                reader.can_read(writer, policy)
            }
            (OfFormat::Json(reader), OfFormat::Json(writer)) => reader.can_read(writer, policy),
            _ => vec![Difference {
                path: String::new(),
                rule: "SCHEMA_TYPE_CHANGED",
                words: format!(
                    "{} can't read what was written in {}: keep the format, or use another subject",
                    self.format(),
                    writer.format()
                ),
            }],
        }
    }

    /// Checks the content of a key or a value, as `wire::split` returns it. For Protobuf, it begins
    /// with the message's indexes.
    pub fn check(&self, content: &[u8]) -> Result<(), Mismatch> {
        in_its_format!(self, schema => schema.check(content))
    }

    /// Decodes the content of a key or a value into JSON.
    pub fn to_json(&self, content: &[u8]) -> Result<Vec<u8>, Mismatch> {
        in_its_format!(self, schema => schema.to_json(content))
    }

    /// Encodes JSON, such as `to_json` writes it, into content. For Protobuf, `message` names the
    /// type if it isn't the first one.
    pub fn from_json(&self, json: &[u8], message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        in_its_format!(self, schema => schema.from_json(json, message))
    }

    /// About the memory that the schema takes, for caches.
    pub fn bytes(&self) -> usize {
        in_its_format!(self, schema => schema.bytes())
    }
}

fn check_size(text: &str, references: &[Referenced<'_>]) -> Result<(), Invalid> {
    if references.len() > SCHEMA_REFERENCES_MAX {
        return Err(Invalid(format!(
            "the schema refers to more than {SCHEMA_REFERENCES_MAX} others, directly or \
             indirectly: put several types into one schema"
        )));
    }
    let bytes = text.len() + references.iter().map(|other| other.text.len()).sum::<usize>();
    if bytes > SCHEMA_BYTES_MAX {
        return Err(Invalid(format!(
            "the schema and its references have {bytes} bytes, and the limit is \
             {SCHEMA_BYTES_MAX}: remove unused types or long comments"
        )));
    }
    Ok(())
}
