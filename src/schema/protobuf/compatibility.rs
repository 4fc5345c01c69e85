//! Whether one schema can read what another wrote, by the rules that Confluent documents:
//! <https://docs.confluent.io/platform/current/schema-registry/fundamentals/schema-evolution.html>.
//!
//! Messages are matched by name, and fields by number. So each message is compared once, and the
//! limit on a schema's parts also bounds the time.

use std::collections::{BTreeMap, BTreeSet};

use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::{label_word, type_word};
use super::types::{FieldType, MessageType, Types};
use crate::limits::DIFFERENCES_MAX;
use crate::terms::Difference;

/// The package and the types of a schema.
#[derive(Clone, Copy)]
pub struct Side<'a> {
    pub package: &'a str,
    pub types: &'a Types,
}

pub fn differences(reader: Side, writer: Side) -> Vec<Difference> {
    let own = 0..writer.types.own_count;
    let mut comparison = Comparison {
        reader: reader.types,
        writer: writer.types,
        waiting: own.clone().rev().collect(),
        reached: own.collect(),
        found: Vec::new(),
    };
    if reader.package != writer.package {
        let words = format!(
            "the package is {:?} for the reader and {:?} for the writer, so no message has the \
             same name in both: keep the package, or use another subject",
            reader.package, writer.package
        );
        comparison.report(reader.package.into(), "PACKAGE_CHANGED", words);
        return comparison.found;
    }
    while let Some(next) = comparison.waiting.pop() {
        comparison.message_of_writer(&writer.types.messages[next]);
    }
    comparison.found
}

struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    /// The writer's messages that are still to be compared: its own, and the imported ones that
    /// they use.
    waiting: Vec<usize>,
    /// The writer's messages that are waiting or done.
    reached: BTreeSet<usize>,
    found: Vec<Difference>,
}

impl Comparison<'_> {
    fn report(&mut self, path: String, rule: &'static str, words: String) {
        if self.found.len() < DIFFERENCES_MAX {
            self.found.push(Difference { path, rule, words });
        }
    }

    fn message_of_writer(&mut self, written: &MessageType) {
        // An entry is compared with its map, whose name may change.
        if written.is_map_entry {
            return;
        }
        let name = &written.name;
        if let Some(read) = self.reader.message(name) {
            return self.messages(read, written);
        }
        let parent = name.rsplit_once('.').map_or("", |(parent, _)| parent);
        if self.writer.message(parent).is_none() || self.reader.message(parent).is_some() {
            let words = format!(
                "the writer has the message {name}, and the reader doesn't: keep it in both, \
                 since records may be of this type"
            );
            self.report(name.clone(), "MESSAGE_REMOVED", words);
        }
    }

    fn messages(&mut self, read: &MessageType, written: &MessageType) {
        for field in &read.fields {
            let other = written.field(field.number);
            if field.label == Label::Required
                && other.is_none_or(|other| other.label != field.label)
            {
                let words = format!(
                    "the reader requires {}, which the writer's records may lack: a field must be \
                     required in both or in neither",
                    described(field)
                );
                self.report(path(read, field), "REQUIRED_FIELD_ADDED", words);
            } else if let Some(other) = other {
                self.labels(read, field, other);
            }
            if let Some(other) = other {
                self.field_types(read, field, other);
            }
        }
        for field in written.required().filter(|field| read.field(field.number).is_none()) {
            let words = format!(
                "the writer requires {}, and the reader doesn't have it: keep it in both",
                described(field)
            );
            self.report(path(read, field), "REQUIRED_FIELD_REMOVED", words);
        }
        self.removed_from_oneofs(read, written);
        self.joined_in_oneofs(read, written);
    }

    fn labels(&mut self, message: &MessageType, read: &FieldType, written: &FieldType) {
        let are_numbers = read.is_number() && written.is_number();
        // Confluent's rule is only about labels in the text. But a plain field of proto3 reads
        // packed numbers as 0.
        let counts = written.has_label && (read.has_label || written.label == Label::Repeated);
        if are_numbers && counts && read.label != written.label {
            let words = format!(
                "{} is {} for the reader and {} for the writer, and only strings, bytes and \
                 messages may change their label: keep it, or add a field with a new number",
                described(read),
                label_word(read.label),
                label_word(written.label)
            );
            self.report(path(message, read), "FIELD_NUMERIC_LABEL_CHANGED", words);
        }
    }

    fn field_types(&mut self, message: &MessageType, read: &FieldType, written: &FieldType) {
        let broken = match (self.reader.map_of(read), self.writer.map_of(written)) {
            (Some([read_key, read_value]), Some([key, value])) => {
                self.broken_rule(read_key, key).or(self.broken_rule(read_value, value))
            }
            (None, None) => self.broken_rule(read, written),
            _ => Some("FIELD_KIND_CHANGED"),
        };
        if let Some(rule) = broken {
            let words = format!(
                "{} has the type {} for the reader and {} for the writer, which can't be read as \
                 each other: keep the type, or add a field with a new number",
                described(read),
                type_text(self.reader, read),
                type_text(self.writer, written)
            );
            self.report(path(message, read), rule, words);
        }
    }

    /// Compares two types that aren't maps. Messages of one name are compared later.
    fn broken_rule(&mut self, read: &FieldType, written: &FieldType) -> Option<&'static str> {
        if class(read.kind) != class(written.kind) {
            let are_scalars = !read.is_message() && !written.is_message();
            return Some(if are_scalars {
                "FIELD_SCALAR_KIND_CHANGED"
            } else {
                "FIELD_KIND_CHANGED"
            });
        }
        if read.is_message() {
            if self.reader.messages[read.target].name != self.writer.messages[written.target].name {
                return Some("FIELD_NAMED_TYPE_CHANGED");
            }
            if self.reached.insert(written.target) {
                self.waiting.push(written.target);
            }
        }
        None
    }

    /// A reader that lacks one choice of a oneof takes it for "nothing is set". The whole oneof may
    /// go, and a field may move out of it.
    fn removed_from_oneofs(&mut self, read: &MessageType, written: &MessageType) {
        let in_reader = BTreeSet::from_iter(
            read.fields.iter().filter_map(|field| field.oneof).map(|oneof| &read.oneofs[oneof]),
        );
        let stays_in_oneof =
            |field: &&FieldType| read.field(field.number).is_some_and(|own| own.oneof.is_some());
        let staying = written.fields.iter().filter(stays_in_oneof);
        let continued = BTreeSet::from_iter(staying.filter_map(|field| field.oneof));
        for field in written.fields.iter().filter(|field| read.field(field.number).is_none()) {
            let Some(oneof) = field.oneof else { continue };
            let name = &written.oneofs[oneof];
            if continued.contains(&oneof) || in_reader.contains(name) {
                let words = format!(
                    "the writer's oneof {name} has {}, and the reader would take that choice for \
                     none: keep the field in both",
                    described(field)
                );
                self.report(path(read, field), "ONEOF_FIELD_REMOVED", words);
            }
        }
    }

    /// A reader keeps only one field of a oneof, so the writer must not be able to set two.
    fn joined_in_oneofs(&mut self, read: &MessageType, written: &MessageType) {
        let mut first_in_oneofs = BTreeMap::new();
        let in_writer = BTreeSet::from_iter(&written.oneofs);
        for field in &read.fields {
            let (Some(oneof), Some(other)) = (field.oneof, written.field(field.number)) else {
                continue;
            };
            let (first, its_oneof) = *first_in_oneofs.entry(oneof).or_insert((field, other.oneof));
            if first.number == field.number || its_oneof.is_some() && its_oneof == other.oneof {
                continue;
            }
            let name = &read.oneofs[oneof];
            let rule = match in_writer.contains(name) {
                true => "FIELD_MOVED_TO_EXISTING_ONEOF",
                false => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            };
            let words = format!(
                "the reader has {} and {} in the oneof {name}, and would lose one where the writer \
                 sets both: leave them as they were, and give the oneof new fields",
                described(first),
                described(field)
            );
            self.report(path(read, field), rule, words);
        }
    }
}

/// One type for all that can be read as each other.
fn class(kind: Type) -> Type {
    match kind {
        Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int32,
        Type::Sint64 => Type::Sint32,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::Bytes => Type::String,
        other => other,
    }
}

fn path(message: &MessageType, field: &FieldType) -> String {
    format!("{}.{}", message.name, field.name)
}

fn described(field: &FieldType) -> String {
    format!("the field {} = {}", field.name, field.number)
}

fn type_text(types: &Types, field: &FieldType) -> String {
    if let Some([key, value]) = types.map_of(field) {
        return format!("map<{}, {}>", type_text(types, key), type_text(types, value));
    }
    match field.kind {
        Type::Message => types.messages[field.target].name.clone(),
        Type::Group => format!("group {}", types.messages[field.target].name),
        Type::Enum => types.enums[field.target].name.clone(),
        scalar => type_word(scalar),
    }
}
