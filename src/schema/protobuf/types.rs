//! The messages and enums of a schema and its imports, as tables for reading and writing records.

use std::collections::{BTreeMap, HashMap, HashSet};

use prost::encoding::WireType;
use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::{Enum, Field, File, Message, camel_case, full_name};
use super::options::{MAP_ENTRY, PACKED};

/// About the bytes that a type, a field or an enum's value takes beside its names, here and in the
/// descriptor.
const BYTES_PER_PART: usize = 400;

#[derive(Default)]
pub struct Types {
    /// The messages of the schema's own file come first.
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    /// The number of messages in the schema's own file, with the nested ones.
    pub own_count: usize,
    /// The messages of the schema's own file that aren't nested, as indexes into `messages`.
    pub outermost: Vec<usize>,
    /// The index in `messages` for each full name.
    by_name: HashMap<String, usize>,
}

#[derive(Default)]
pub struct MessageType {
    /// The full name.
    pub name: String,
    /// The fields and extensions, in the order of their numbers.
    pub fields: Vec<FieldType>,
    pub oneofs: Vec<String>,
    /// The nested messages, as indexes into `Types::messages`.
    pub nested: Vec<usize>,
    /// Those of `nested` that aren't the entries of maps.
    pub nested_without_entries: Vec<usize>,
    pub required_count: usize,
    pub is_map_entry: bool,
    /// The index in `fields` for each name that JSON may use.
    by_name: HashMap<String, usize>,
}

pub struct FieldType {
    /// The name, which is the full one for an extension.
    pub name: String,
    pub json_name: String,
    pub number: u32,
    pub kind: Type,
    pub wire_type: WireType,
    /// The index in `Types::messages` or `Types::enums`, if `kind` needs one.
    pub target: usize,
    pub label: Label,
    /// Whether the text has a label before the field.
    pub has_label: bool,
    /// The index in `MessageType::oneofs`.
    pub oneof: Option<usize>,
    /// Whether a zero or an empty string differs from no value.
    pub has_presence: bool,
    pub is_packed: bool,
    pub is_extension: bool,
}

pub struct EnumType {
    /// The full name.
    pub name: String,
    /// The first name of each number.
    pub names: BTreeMap<i32, String>,
    pub numbers: HashMap<String, i32>,
    /// Whether a number without a name counts as an unknown field, as it does in proto2.
    pub is_closed: bool,
}

/// What declares enums and extensions: a file or a message.
struct DeclaringScope<'a> {
    name: String,
    file: &'a File,
    /// The fields of a message, and the extensions that are declared here.
    fields: [&'a [Field]; 2],
    enums: &'a [Enum],
}

impl Types {
    /// Makes the tables from linked files. The error is a cause and a cure.
    pub fn new(own: &File, imported: &[File]) -> Result<Types, String> {
        let mut types = Types::default();
        let mut scopes = Vec::new();
        for (index, file) in [own].into_iter().chain(imported).enumerate() {
            let outermost = types.add_messages(&file.package, &file.messages, file, &mut scopes);
            if index == 0 {
                (types.outermost, types.own_count) = (outermost, types.messages.len());
            }
            let name = file.package.clone();
            let fields = [&[][..], &file.extensions];
            scopes.push(DeclaringScope { name, file, fields, enums: &file.enums });
        }
        let mut enums = HashMap::new();
        for scope in &scopes {
            for declared in scope.enums {
                let known = EnumType::new(scope, declared);
                enums.insert(known.name.clone(), types.enums.len());
                types.enums.push(known);
            }
        }
        for scope in &scopes {
            for field in scope.fields.into_iter().flatten() {
                types.add_field(scope, field, &enums)?;
            }
        }
        types.messages.iter_mut().try_for_each(MessageType::finish)?;
        Ok(types)
    }

    /// Adds messages without their fields, and returns their indexes.
    fn add_messages<'a>(
        &mut self,
        scope: &str,
        messages: &'a [Message],
        file: &'a File,
        scopes: &mut Vec<DeclaringScope<'a>>,
    ) -> Vec<usize> {
        let mut indexes = Vec::new();
        for message in messages {
            let name = full_name(scope, &message.name);
            let index = self.messages.len();
            indexes.push(index);
            self.by_name.insert(name.clone(), index);
            self.messages.push(MessageType {
                name: name.clone(),
                fields: Vec::with_capacity(message.fields.len()),
                oneofs: message.oneofs.iter().map(|oneof| oneof.name.clone()).collect(),
                is_map_entry: MAP_ENTRY.read(&message.options) == Some(true),
                ..MessageType::default()
            });
            let nested = self.add_messages(&name, &message.messages, file, scopes);
            let others = nested.iter().copied().filter(|at| !self.messages[*at].is_map_entry);
            self.messages[index].nested_without_entries = others.collect();
            self.messages[index].nested = nested;
            let fields = [&message.fields[..], &message.extensions];
            scopes.push(DeclaringScope { name, file, fields, enums: &message.enums });
        }
        indexes
    }

    fn add_field(
        &mut self,
        scope: &DeclaringScope<'_>,
        field: &Field,
        enums: &HashMap<String, usize>,
    ) -> Result<(), String> {
        let own_name = full_name(&scope.name, &field.name);
        let index_in = |indexes: &HashMap<String, usize>, name: &str| {
            let found = indexes.get(name.trim_start_matches('.')).copied();
            found.ok_or_else(|| format!("{name} can't be the type of {own_name}: use a message"))
        };
        let target = match field.kind() {
            Type::Message | Type::Group => index_in(&self.by_name, &field.type_name)?,
            Type::Enum => index_in(enums, &field.type_name)?,
            _ => 0,
        };
        let has_bad_default =
            field.default_value.as_ref().is_some_and(|value| match field.kind() {
                Type::Enum => !self.enums[target].numbers.contains_key(value),
                kind => matches!(kind, Type::Message | Type::Group),
            });
        if has_bad_default {
            return Err(format!("the default of {own_name} is no value of its type: remove it"));
        }
        let known = FieldType::new(field, &own_name, target, scope.file.is_proto3());
        let parent = if known.is_extension { &field.extendee } else { &scope.name };
        let parent = index_in(&self.by_name, parent)?;
        self.messages[parent].fields.push(known);
        Ok(())
    }

    pub fn index_of(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    pub fn message(&self, name: &str) -> Option<&MessageType> {
        self.index_of(name).map(|index| &self.messages[index])
    }

    /// The key and the value, if the field is a map.
    pub fn map_of(&self, field: &FieldType) -> Option<[&FieldType; 2]> {
        let entry = self.messages.get(field.target).filter(|message| message.is_map_entry)?;
        let is_map = field.kind == Type::Message && field.is_repeated();
        is_map.then(|| [&entry.fields[0], &entry.fields[1]])
    }

    /// About the memory of these tables, and of the descriptors that they were made from.
    pub fn bytes(&self) -> usize {
        let fields = self.messages.iter().flat_map(|message| &message.fields);
        let values = self.enums.iter().flat_map(|declared| declared.numbers.keys());
        let names = (self.messages.iter().map(|message| &message.name))
            .chain(self.enums.iter().map(|declared| &declared.name))
            .chain(fields.map(|field| &field.json_name))
            .chain(values);
        names.map(|name| BYTES_PER_PART + 4 * name.len()).sum()
    }
}

impl MessageType {
    #[inline]
    pub fn field(&self, number: u32) -> Option<&FieldType> {
        // Most messages number their fields from 1, without gaps.
        let guess = self.fields.get((number as usize).wrapping_sub(1));
        guess.filter(|field| field.number == number).or_else(|| {
            let at = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
            Some(&self.fields[at])
        })
    }

    /// Finds a field by its name in JSON or in the schema.
    pub fn field_named(&self, name: &str) -> Option<&FieldType> {
        self.by_name.get(name).map(|at| &self.fields[*at])
    }

    pub fn required(&self) -> impl Iterator<Item = &FieldType> {
        self.fields.iter().filter(|field| field.label == Label::Required)
    }

    /// Checks and indexes the fields, once all extensions are there.
    fn finish(&mut self) -> Result<(), String> {
        self.fields.sort_by_key(|field| field.number);
        if let Some(pair) = self.fields.windows(2).find(|pair| pair[0].number == pair[1].number) {
            return Err(format!(
                "{} and {} both extend {} with the number {}: give one of them another",
                pair[0].name, pair[1].name, self.name, pair[0].number
            ));
        }
        if self.is_map_entry && !self.has_key_and_value() {
            return Err(format!("{} is no proper entry of a map: write map<K, V>", self.name));
        }
        self.required_count = self.required().count();
        self.index_names();
        Ok(())
    }

    fn has_key_and_value(&self) -> bool {
        let [key, value] = &self.fields[..] else { return false };
        let is_bad_key = key.is_message()
            || matches!(key.kind, Type::Double | Type::Float | Type::Bytes | Type::Enum);
        let are_single = [key.label, value.label] == [Label::Optional; 2];
        [key.number, value.number] == [1, 2] && are_single && self.oneofs.is_empty() && !is_bad_key
    }

    fn index_names(&mut self) {
        let mut seen = HashSet::new();
        let is_ambiguous = self.fields.iter().any(|field| {
            let is_special = !field.is_extension && field.json_name.starts_with(['@', '[']);
            is_special || !seen.insert(&field.json_name)
        });
        for (at, field) in self.fields.iter_mut().enumerate() {
            if !field.is_extension {
                self.by_name.entry(field.name.clone()).or_insert(at);
                // proto2 lets `a_b` and `aB` share a name in JSON. The schema's names differ.
                if is_ambiguous {
                    field.json_name = field.name.clone();
                }
            }
            self.by_name.insert(field.json_name.clone(), at);
        }
    }
}

impl FieldType {
    fn new(field: &Field, full_name: &str, target: usize, is_proto3: bool) -> FieldType {
        let is_extension = !field.extendee.is_empty();
        let wire_type = match field.kind() {
            Type::Double | Type::Fixed64 | Type::Sfixed64 => WireType::SixtyFourBit,
            Type::Float | Type::Fixed32 | Type::Sfixed32 => WireType::ThirtyTwoBit,
            Type::String | Type::Bytes | Type::Message => WireType::LengthDelimited,
            Type::Group => WireType::StartGroup,
            _ => WireType::Varint,
        };
        let mut known = FieldType {
            name: if is_extension { full_name.into() } else { field.name.clone() },
            json_name: match field.json_name.as_str() {
                _ if is_extension => format!("[{full_name}]"),
                "" => camel_case(&field.name),
                chosen => chosen.into(),
            },
            number: field.number as u32,
            kind: field.kind(),
            wire_type,
            target,
            label: field.label(),
            has_label: field.has_label(is_proto3),
            oneof: field.oneof(),
            has_presence: !is_proto3 || field.is_proto3_optional || field.oneof().is_some(),
            is_packed: false,
            is_extension,
        };
        known.has_presence |= is_extension || known.is_message();
        known.is_packed = known.can_be_packed() && PACKED.read(&field.options).unwrap_or(is_proto3);
        known
    }

    pub fn is_repeated(&self) -> bool {
        self.label == Label::Repeated
    }

    pub fn is_message(&self) -> bool {
        matches!(self.kind, Type::Message | Type::Group)
    }

    /// Whether it is an integer, a float, a bool or an enum.
    pub fn is_number(&self) -> bool {
        !matches!(self.wire_type, WireType::LengthDelimited | WireType::StartGroup)
    }

    fn can_be_packed(&self) -> bool {
        self.is_repeated() && self.is_number()
    }

    /// Whether an occurrence with this wire type holds packed numbers. Readers take both forms.
    pub fn is_packed_in(&self, wire_type: WireType) -> bool {
        wire_type == WireType::LengthDelimited && self.can_be_packed()
    }
}

impl EnumType {
    fn new(scope: &DeclaringScope<'_>, declared: &Enum) -> EnumType {
        let values = declared.values.iter();
        EnumType {
            name: full_name(&scope.name, &declared.name),
            names: values.clone().rev().map(|value| (value.number, value.name.clone())).collect(),
            numbers: values.map(|value| (value.name.clone(), value.number)).collect(),
            is_closed: !scope.file.is_proto3(),
        }
    }

    /// Checks a number of this enum in a record.
    pub fn check(&self, number: i32) -> Result<(), String> {
        if self.is_closed && !self.names.contains_key(&number) {
            return Err(format!("the enum {} has no value {number}", self.name));
        }
        Ok(())
    }
}
