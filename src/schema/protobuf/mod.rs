//! Protobuf schemas, in proto2 and proto3, and their records.
//!
//! Reading a schema, in this order:
//! - `scan`: bounds the text before a library sees it
//! - `source`: one file, from text or from a descriptor in Base64, as the structs of `descriptor`
//! - `validate`: the faults that the linker doesn't survive
//! - `link`: the imports, among them those of `builtin`, and the full names of types
//! - `options`: encodes the options of text
//! - `types`: the tables that records and comparisons use
//!
//! Using it:
//! - `print`, with `layout` and `print_options`: a descriptor as text
//! - `normalize`: the order for `normalize=true`
//! - `compatibility`: whether one schema can read another's records
//!
//! Records:
//! - `indexes`: which message a record has
//! - `encoding` and `values`: the binary encoding, without and with a type
//! - `check`, `to_json` and `from_json`, with `json_scalars`, `well_known` and `mismatch`
//!
//! The code for records is our own. The JSON of the crate `prost-reflect` follows `Any` to any
//! depth, and its errors name no field.

mod builtin;
mod check;
mod compatibility;
mod descriptor;
mod encoding;
mod from_json;
mod indexes;
mod json_scalars;
mod layout;
pub mod limits;
mod link;
mod mismatch;
mod normalize;
mod options;
mod print;
mod print_options;
mod scan;
mod source;
#[cfg(test)]
mod tests;
mod to_json;
mod types;
mod validate;
mod values;
mod well_known;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;

use self::compatibility::Side;
use self::descriptor::File;
use self::link::{Linked, link};
use self::normalize::normalized;
use self::options::MAP_ENTRY;
use self::source::FileOrigin;
use self::types::Types;
use crate::limits::SCHEMA_BYTES_MAX;
use crate::terms::{Difference, Invalid, Mismatch, Policy, Referenced};

/// The file's name in the descriptor that clients get. They need one, and replace it for imports.
const SERVED_NAME: &str = "default";

pub struct ProtobufSchema {
    /// The text as it was sent, or as it was printed from a descriptor.
    text: String,
    /// Whether `text` has comments on lines that its author has laid out.
    is_commented: bool,
    file: File,
    types: Types,
}

impl ProtobufSchema {
    /// Reads `.proto` text, or a `FileDescriptorProto` in Base64, which Python and .NET send.
    pub fn parse(text: &str, references: &[Referenced<'_>]) -> Result<ProtobufSchema, Invalid> {
        let linked = link(text, references)?;
        match linked.source.origin {
            FileOrigin::Text { has_comments, .. } => {
                Ok(ProtobufSchema::new(text.into(), has_comments, linked))
            }
            FileOrigin::Descriptor => ProtobufSchema::from_descriptor(&linked, references),
        }
    }

    fn new(text: String, has_comments: bool, linked: Linked) -> ProtobufSchema {
        let is_commented = has_comments && text.trim().contains('\n');
        ProtobufSchema { text, is_commented, file: linked.source.file, types: linked.types }
    }

    /// Other clients expect text, so text is what a registry stores. The schema is made from that
    /// text, and is thus the same one that all nodes make later.
    fn from_descriptor(
        sent: &Linked,
        references: &[Referenced<'_>],
    ) -> Result<ProtobufSchema, Invalid> {
        let text = print::print(&sent.source.file, &sent.types);
        let bytes = text.len() + references.iter().map(|other| other.text.len()).sum::<usize>();
        if bytes > SCHEMA_BYTES_MAX {
            return Err(Invalid(format!(
                "as text, the schema and its references have {bytes} bytes, and the limit is \
                 {SCHEMA_BYTES_MAX}: remove unused types"
            )));
        }
        let linked = link(&text, references)
            .map_err(|why| Invalid(format!("in the descriptor, printed as text, {why}")))?;
        if declarations(&linked.source.file) != declarations(&sent.source.file) {
            let why = "no .proto text has this descriptor: send what protoc has made, or the text";
            return Err(Invalid(why.into()));
        }
        Ok(ProtobufSchema::new(text, false, linked))
    }

    /// Text is stored with its comments. `normalize` only decides which schemas count as equal.
    pub fn stored_text(&self, _normalize: bool) -> String {
        self.text.clone()
    }

    /// The descriptor, which has neither comments nor the file's name.
    pub fn canonical(&self, normalize: bool) -> Vec<u8> {
        if normalize { normalized(&self.file).encode_to_vec() } else { self.file.encode_to_vec() }
    }

    pub fn readable_text(&self) -> String {
        if self.is_commented { self.text.clone() } else { print::print(&self.file, &self.types) }
    }

    pub fn serialized(&self) -> Option<String> {
        let mut bytes = File { name: SERVED_NAME.into(), ..File::default() }.encode_to_vec();
        bytes.extend(self.file.encode_to_vec());
        Some(BASE64_STANDARD.encode(bytes))
    }

    pub fn can_read(&self, writer: &ProtobufSchema, _policy: Policy) -> Vec<Difference> {
        compatibility::differences(self.side(), writer.side())
    }

    fn side(&self) -> Side<'_> {
        Side { package: &self.file.package, types: &self.types }
    }

    pub fn check(&self, content: &[u8]) -> Result<(), Mismatch> {
        let (message, bytes) = indexes::split(&self.types, content)?;
        check::message(&self.types, message, bytes, 0)
    }

    pub fn to_json(&self, content: &[u8]) -> Result<Vec<u8>, Mismatch> {
        let (message, bytes) = indexes::split(&self.types, content)?;
        to_json::to_json(&self.types, message, bytes)
    }

    /// `message` is a message's name, with or without the package. The default is the first one.
    pub fn from_json(&self, json: &[u8], message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        let (message, mut content) = indexes::find(&self.types, &self.file.package, message)?;
        content.extend(from_json::from_json(&self.types, message, json)?);
        Ok(content)
    }

    pub fn bytes(&self) -> usize {
        size_of::<ProtobufSchema>() + self.text.len() + self.file.encoded_len() + self.types.bytes()
    }
}

/// What a descriptor and its text must agree in. The text lacks options that no file declares.
fn declarations(file: &File) -> File {
    let mut file = normalized(file);
    options::keep_only(&mut file, MAP_ENTRY);
    file
}
