//! Prints encoded options as `.proto` text. One that no file declares has no name, and is left out.

use std::collections::HashSet;
use std::fmt::Write;
use std::sync::LazyLock;

use prost_types::field_descriptor_proto::Type;

use super::builtin;
use super::descriptor::Owner;
use super::limits::{BRACKETS_MAX, OPTION_NAME_PARTS_MAX};
use super::options::{self, float_text, written_value};
use super::types::{FieldType, Types};
use super::values::{FieldsByNumber, Value};
use crate::limits::SCHEMA_BYTES_MAX;

/// The standard options, for files that don't import their declarations.
static STANDARD: LazyLock<Types> = LazyLock::new(|| {
    let source = builtin::open("google/protobuf/descriptor.proto").expect("it is built in");
    Types::new(&source.file, &[]).expect("it is valid")
});

/// The field of each message of options that `options::as_written` reads.
const AS_WRITTEN: &str = "uninterpreted_option";

/// One byte of a descriptor's options can stand for a long name. The printer stops at this size,
/// at which the text is refused anyway.
const PRINTED_BYTES_MAX: usize = 16 * SCHEMA_BYTES_MAX;

pub struct OptionPrinter<'a> {
    types: &'a Types,
    /// The names that are declared inside a package or a message. Each hides a package of that
    /// name, as `io.confluent` hides `confluent`.
    inner_names: HashSet<&'a str>,
    /// The bytes of names and values that are printed so far.
    printed_bytes: usize,
}

impl<'a> OptionPrinter<'a> {
    pub fn new(types: &'a Types, package: &'a str) -> OptionPrinter<'a> {
        let fields = types.messages.iter().flat_map(|message| &message.fields);
        let full_names = (types.messages.iter().map(|message| &message.name))
            .chain(types.enums.iter().map(|declared| &declared.name))
            .chain(fields.filter(|field| field.is_extension).map(|field| &field.name))
            .map(String::as_str)
            .chain([package]);
        let inner_names = full_names.flat_map(|name| name.split('.').skip(1)).collect();
        OptionPrinter { types, inner_names, printed_bytes: 0 }
    }

    /// Returns each option as `name = value`.
    pub fn print(&mut self, owner: Owner, options: &[u8]) -> Vec<String> {
        let mut printed = Vec::new();
        if options.is_empty() {
            return printed;
        }
        let name = owner.options_type();
        let types = if self.types.message(&name).is_some() { self.types } else { &STANDARD };
        let fields = types.message(&name).map(|declared| FieldsByNumber::read(declared, options));
        for found in fields.iter().flat_map(FieldsByNumber::iter) {
            if found.field.name == AS_WRITTEN {
                continue;
            }
            for value in found.values() {
                if !self.has_room_for(&found.field.name) {
                    return printed;
                }
                let mut option = self.option_name(found.field) + " = ";
                self.value(types, found.field, &value, 0, &mut option);
                printed.push(option);
            }
        }
        for option in options::as_written(options) {
            let parts = option.name.iter().map(|part| match part.is_extension {
                true => format!("({})", part.name_part),
                false => part.name_part.clone(),
            });
            let name = Vec::from_iter(parts).join(".");
            printed.push(format!("{name} = {}", written_value(&option, quoted)));
        }
        printed
    }

    /// Counts the name of a value, and returns whether the value is still to be printed.
    fn has_room_for(&mut self, name: &str) -> bool {
        self.printed_bytes += name.len();
        self.printed_bytes <= PRINTED_BYTES_MAX
    }

    fn option_name(&self, field: &FieldType) -> String {
        let name = &field.name;
        match name.split_once('.') {
            _ if !field.is_extension => name.clone(),
            Some((first, _)) if !self.inner_names.contains(first) => format!("({name})"),
            _ => format!("(.{name})"),
        }
    }

    fn value(
        &mut self,
        types: &Types,
        field: &FieldType,
        value: &Value,
        depth: usize,
        out: &mut String,
    ) {
        let text = match *value {
            Value::Signed(number) => number.to_string(),
            Value::Unsigned(number) => number.to_string(),
            Value::Float(number) => float_text(number),
            Value::Double(number) => float_text(number),
            Value::Bool(is_true) => is_true.to_string(),
            Value::Enum(number) => {
                let name = types.enums[field.target].names.get(&number);
                name.cloned().unwrap_or_else(|| number.to_string())
            }
            Value::Bytes(bytes) => quoted(bytes),
            Value::Message(ref bytes) => return self.message(types, field, bytes, depth + 1, out),
        };
        self.printed_bytes += text.len();
        out.push_str(&text);
    }

    fn message(
        &mut self,
        types: &Types,
        field: &FieldType,
        bytes: &[u8],
        depth: usize,
        out: &mut String,
    ) {
        // The scanner refuses the text long before this depth.
        let bytes = if depth > BRACKETS_MAX + OPTION_NAME_PARTS_MAX { &[] } else { bytes };
        out.push('{');
        let mut before = " ";
        for found in FieldsByNumber::read(&types.messages[field.target], bytes).iter() {
            let name = match found.field {
                inner if inner.is_extension => &inner.json_name,
                inner if inner.kind == Type::Group => {
                    types.messages[inner.target].name.rsplit('.').next().unwrap_or_default()
                }
                inner => &inner.name,
            };
            for value in found.values() {
                if !self.has_room_for(&found.field.name) {
                    break;
                }
                out.extend([before, name, ": "]);
                self.value(types, found.field, &value, depth, out);
                before = ", ";
            }
        }
        out.push_str(if before == " " { "}" } else { " }" });
    }
}

/// A string of the text. It keeps UTF-8 readable, and escapes the rest.
pub fn quoted(bytes: &[u8]) -> String {
    fn escape(bytes: &[u8], text: &mut String) {
        bytes.iter().for_each(|byte| write!(text, "\\{byte:03o}").expect("a string takes all"));
    }
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(letter.escape_default()),
                _ if letter.is_control() => escape(letter.to_string().as_bytes(), &mut text),
                _ => text.push(letter),
            }
        }
        escape(chunk.invalid(), &mut text);
    }
    text + "\""
}
