//! Reads one file, from `.proto` text or from a descriptor in Base64. Its names stay unresolved.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_types::SourceCodeInfo;
use prost_types::field_descriptor_proto::Type;

use super::descriptor::{Enum, Field, File, Message, camel_case};
use super::encoding::raw_fields;
use super::limits::NESTING_MAX;
use super::scan::{BEFORE_RESERVED_NAME, PartCounter, scan};
use super::{options, validate};
use hutong_protocol::model::text::line_at;

/// The cure for a fault that a library has found and described.
pub const CURE: &str = "correct it, so that protoc compiles the file";
const NO_EDITIONS: &str = "editions aren't supported: write the file in proto3 or proto2";
const NO_DESCRIPTOR: &str =
    "this is neither .proto text nor a FileDescriptorProto in Base64: send one of these";

pub struct ProtoSource {
    pub file: File,
    pub origin: FileOrigin,
}

pub enum FileOrigin {
    Text { has_comments: bool, positions: SourceCodeInfo },
    Descriptor,
}

impl ProtoSource {
    /// Reads and validates a file. The error is a cause and a cure.
    pub fn read(text: &str, parts: &mut PartCounter) -> Result<ProtoSource, String> {
        // Each statement of the text has a semicolon or a brace, and so it can't pass for Base64.
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte);
        let mut source = if text.trim().bytes().all(is_base64) {
            ProtoSource { file: from_base64(text, parts)?, origin: FileOrigin::Descriptor }
        } else {
            from_text(text, parts)?
        };
        validate::file(&source.file)?;
        source.interpret_options(&DescriptorPool::global());
        unify(&mut source.file);
        Ok(source)
    }

    /// Encodes the options that `pool` declares. A descriptor has them encoded already, and any
    /// text of options in it hasn't passed the scanner.
    pub fn interpret_options(&mut self, pool: &DescriptorPool) {
        if matches!(self.origin, FileOrigin::Text { .. }) {
            options::interpret(&mut self.file, pool);
        }
    }

    /// The line of the element that has this path in the descriptor.
    pub fn line_of(&self, path: &[i32]) -> Option<i32> {
        let FileOrigin::Text { positions, .. } = &self.origin else { return None };
        let around = positions.location.iter().filter(|place| path.starts_with(&place.path));
        let nearest = around.max_by_key(|place| place.path.len())?;
        nearest.span.first().map(|line| line + 1)
    }
}

fn from_text(text: &str, parts: &mut PartCounter) -> Result<ProtoSource, String> {
    let scanned = scan(text, parts)?;
    if scanned.text.trim_start().starts_with("edition") {
        return Err(NO_EDITIONS.into());
    }
    let mut parsed = protox_parse::parse("", &scanned.text).map_err(|error| {
        let line =
            error.span().map(|span| format!("line {}: ", line_at(&scanned.text, span.start)));
        format!("{}{:.200}: {CURE}", line.unwrap_or_default(), error.to_string())
    })?;
    let positions = parsed.source_code_info.take().unwrap_or_default();
    let mut file = File::decode(&parsed.encode_to_vec()[..]).map_err(|error| error.to_string())?;
    restore_reserved_names(&mut file.messages, &mut file.enums);
    Ok(ProtoSource {
        file,
        origin: FileOrigin::Text { has_comments: scanned.has_comments, positions },
    })
}

/// Removes the letter that the scanner has put before each reserved name.
fn restore_reserved_names(messages: &mut [Message], enums: &mut [Enum]) {
    let restore = |name: &mut String| {
        *name = name.strip_prefix(BEFORE_RESERVED_NAME).unwrap_or(name).into();
    };
    enums.iter_mut().flat_map(|declared| &mut declared.reserved_names).for_each(restore);
    for message in messages {
        message.reserved_names.iter_mut().for_each(restore);
        restore_reserved_names(&mut message.messages, &mut message.enums);
    }
}

fn from_base64(text: &str, parts: &mut PartCounter) -> Result<File, String> {
    let joined: String = text.split_whitespace().collect();
    let bytes = BASE64_STANDARD.decode(joined).map_err(|_| NO_DESCRIPTOR)?;
    count_parts(&bytes, Level::File, parts)?;
    let file = File::decode(&bytes[..]).map_err(|_| NO_DESCRIPTOR)?;
    match file.syntax.as_str() {
        "editions" => Err(NO_EDITIONS.into()),
        "" if file == File::default() => Err(NO_DESCRIPTOR.into()),
        "" | "proto2" | "proto3" => Ok(file),
        other => Err(format!("the syntax {other:.40} is unknown: use proto3 or proto2")),
    }
}

#[derive(Clone, Copy)]
enum Level {
    File,
    Message { depth: usize },
    EnumOrService,
}

/// Counts before decoding, since two bytes of a descriptor can become hundreds in memory.
fn count_parts(bytes: &[u8], level: Level, parts: &mut PartCounter) -> Result<(), String> {
    const NAME: u32 = 1;
    for field in raw_fields(bytes).filter(|field| field.number != NAME) {
        parts.add(1)?;
        let inner = match (level, field.number) {
            (Level::File, 4) => Level::Message { depth: 1 },
            (Level::Message { depth: NESTING_MAX }, 3) => {
                return Err(format!("more than {NESTING_MAX} messages are nested: move some out"));
            }
            (Level::Message { depth }, 3) => Level::Message { depth: depth + 1 },
            (Level::File, 5 | 6) | (Level::Message { .. }, 4) => Level::EnumOrService,
            _ => continue,
        };
        count_parts(field.bytes, inner, parts)?;
    }
    Ok(())
}

/// Chooses one spelling for what compilers spell differently.
fn unify(file: &mut File) {
    file.name.clear();
    let is_proto3 = file.is_proto3();
    if !is_proto3 {
        file.syntax.clear();
    }
    file.each_field(|_, field| {
        field.set_label(field.label());
        if field.json_name == camel_case(&field.name) {
            field.json_name.clear();
        }
        field.default_value = unified_default(field).filter(|_| !is_proto3);
    });
}

fn unified_default(field: &Field) -> Option<String> {
    let value = field.default_value.as_ref()?;
    match (field.kind(), value.parse::<f64>()) {
        _ if !field.type_name.is_empty() => Some(value.clone()).filter(|name| !name.is_empty()),
        (Type::Double, Ok(number)) => Some(format!("{number:?}").to_lowercase()),
        (Type::Float, Ok(number)) => Some(format!("{:?}", number as f32).to_lowercase()),
        (Type::String | Type::Bytes, _) => Some(value.clone()),
        _ => Some(value.clone()).filter(|number| !number.is_empty()),
    }
}
