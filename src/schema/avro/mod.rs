//! Avro. Its rules are those of Java's Avro 1.12, which `tests/schemas/avro-oracle` compares with.
//!
//! The parser is our own, because the crate `apache-avro` refuses changes that Java's Avro accepts.
//!
//! - `syntax`, `text`: read and write JSON
//! - `types`, `logical`: what a parsed schema consists of
//! - `parse`, `layout`, `defaults`: read and validate a schema
//! - `print`: the text that a registry stores
//! - `compare`, `explain`: whether a schema can read what another wrote, and why not
//! - `input`, `check`, `decode`: check content, and turn it into JSON
//! - `encode`, `scalars`: turn JSON into content
//! - `limits`: the limits that only Avro has

mod check;
mod compare;
mod decode;
mod defaults;
mod encode;
mod explain;
mod input;
mod layout;
pub mod limits;
mod logical;
mod parse;
mod print;
mod scalars;
mod syntax;
#[cfg(test)]
mod tests;
mod text;
mod types;

use self::compare::TypePair;
use self::parse::Parsed;
use self::types::{Field, FullName, Kind, Named, Type, TypeId};
use crate::terms::{Difference, Invalid, Mismatch, Policy, Referenced};

/// A parsed Avro schema. `crate::Schema` explains the methods.
pub struct AvroSchema {
    types: Vec<Type>,
    root: TypeId,
    flaw: Option<Invalid>,
    text_bytes: usize,
    referenced_bytes: usize,
}

impl AvroSchema {
    pub fn parse(text: &str, references: &[Referenced<'_>]) -> Result<AvroSchema, Invalid> {
        let Parsed { types, root, flaw } = parse::parse(text, references)?;
        let referenced_bytes = references.iter().map(|other| other.text.len()).sum();
        Ok(AvroSchema { types, root, flaw, text_bytes: text.len(), referenced_bytes })
    }

    pub fn validate(&self) -> Result<(), Invalid> {
        self.flaw.clone().map_or(Ok(()), Err)?;
        defaults::validate(&self.types)?;
        // The stored text can be longer and deeper than the one that was sent. It must be readable.
        for stored in [self.stored_text(false), self.stored_text(true)] {
            parse::check_stored(&stored, self.referenced_bytes)?;
        }
        Ok(())
    }

    pub fn stored_text(&self, normalize: bool) -> String {
        text::compact(&print::to_tree(&self.types, self.root, normalize))
    }

    pub fn canonical(&self, normalize: bool) -> Vec<u8> {
        self.stored_text(normalize).into_bytes()
    }

    pub fn readable_text(&self) -> String {
        text::indented(&print::to_tree(&self.types, self.root, false))
    }

    pub fn serialized(&self) -> Option<String> {
        None
    }

    pub fn can_read(&self, writer: &AvroSchema, _: Policy) -> Vec<Difference> {
        let root = TypePair { reader: self.root, writer: writer.root };
        explain::differences(&self.types, &writer.types, root)
    }

    pub fn check(&self, content: &[u8]) -> Result<(), Mismatch> {
        check::check(&self.types, self.root, content).map_err(|mismatch| *mismatch)
    }

    pub fn to_json(&self, content: &[u8]) -> Result<Vec<u8>, Mismatch> {
        decode::to_json(&self.types, self.root, content).map_err(|mismatch| *mismatch)
    }

    pub fn from_json(&self, json: &[u8], message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        if message.is_some() {
            let why = "only Protobuf has messages, and this schema is Avro: name no message".into();
            return Err(Mismatch { path: String::new(), why });
        }
        encode::from_json(&self.types, self.root, json).map_err(|mismatch| *mismatch)
    }

    pub fn bytes(&self) -> usize {
        // Each element of a list or a table also has a hash, an index, and an allocation's header.
        const PER_ELEMENT: usize = 64;
        let of_field = |field: &Field| {
            let values = field.default.as_ref().map_or(0, syntax::Json::count)
                + syntax::count_members(&field.attributes);
            size_of::<Field>() + PER_ELEMENT * (1 + field.aliases.len() + values)
        };
        let of_type = |own: &Type| {
            let named = own.named.as_ref().map_or(0, |named| {
                2 * size_of::<Named>() + named.aliases.len() * (size_of::<FullName>() + PER_ELEMENT)
            });
            let inner = match &own.kind {
                Kind::Record(record) => record.fields.values().map(of_field).sum(),
                Kind::Enum(of_enum) => PER_ELEMENT * of_enum.symbols.len(),
                Kind::Union(branches) => size_of_val(&branches[..]),
                _ => 0,
            };
            size_of::<Type>() + named + inner + PER_ELEMENT * syntax::count_members(&own.attributes)
        };
        self.text_bytes + self.referenced_bytes + self.types.iter().map(of_type).sum::<usize>()
    }
}
