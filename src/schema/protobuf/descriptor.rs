//! A `.proto` file as data: the parts of `google.protobuf.FileDescriptorProto` that count here.
//!
//! The structs of `prost_types` would lose custom options, since prost drops unknown fields. These
//! keep all options as the bytes of their message, and drop comments and positions instead.

use prost_types::field_descriptor_proto::{Label, Type};

/// One more than the highest number of a field.
pub const NUMBERS_END: i32 = 1 << 29;

#[derive(Clone, PartialEq, prost::Message)]
pub struct File {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub package: String,
    #[prost(string, repeated, tag = "3")]
    pub imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub messages: Vec<Message>,
    #[prost(message, repeated, tag = "5")]
    pub enums: Vec<Enum>,
    #[prost(message, repeated, tag = "6")]
    pub services: Vec<Service>,
    #[prost(message, repeated, tag = "7")]
    pub extensions: Vec<Field>,
    #[prost(bytes = "vec", tag = "8")]
    pub options: Vec<u8>,
    /// Indexes into `imports`.
    #[prost(int32, repeated, packed = "false", tag = "10")]
    pub public_imports: Vec<i32>,
    /// Indexes into `imports`.
    #[prost(int32, repeated, packed = "false", tag = "11")]
    pub weak_imports: Vec<i32>,
    /// Empty for proto2.
    #[prost(string, tag = "12")]
    pub syntax: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub fields: Vec<Field>,
    /// The nested messages, among them the entries of maps and the types of groups.
    #[prost(message, repeated, tag = "3")]
    pub messages: Vec<Message>,
    #[prost(message, repeated, tag = "4")]
    pub enums: Vec<Enum>,
    #[prost(message, repeated, tag = "5")]
    pub extension_ranges: Vec<Range>,
    #[prost(message, repeated, tag = "6")]
    pub extensions: Vec<Field>,
    #[prost(bytes = "vec", tag = "7")]
    pub options: Vec<u8>,
    #[prost(message, repeated, tag = "8")]
    pub oneofs: Vec<Oneof>,
    #[prost(message, repeated, tag = "9")]
    pub reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "10")]
    pub reserved_names: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Field {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The message that this field extends. It is empty unless the field is an extension.
    #[prost(string, tag = "2")]
    pub extendee: String,
    #[prost(int32, required, tag = "3")]
    pub number: i32,
    #[prost(enumeration = "Label", required, tag = "4")]
    pub label: i32,
    #[prost(enumeration = "Type", optional, tag = "5")]
    pub kind: Option<i32>,
    /// After linking, the full name of a message or an enum, with a leading dot.
    #[prost(string, tag = "6")]
    pub type_name: String,
    #[prost(string, optional, tag = "7")]
    pub default_value: Option<String>,
    #[prost(bytes = "vec", tag = "8")]
    pub options: Vec<u8>,
    #[prost(int32, optional, tag = "9")]
    pub oneof_index: Option<i32>,
    /// Empty if the field has the usual name in JSON.
    #[prost(string, tag = "10")]
    pub json_name: String,
    #[prost(bool, tag = "17")]
    pub is_proto3_optional: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Oneof {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "vec", tag = "2")]
    pub options: Vec<u8>,
}

/// A range of numbers. It includes `end` in an enum, and doesn't in a message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Range {
    #[prost(int32, required, tag = "1")]
    pub start: i32,
    #[prost(int32, required, tag = "2")]
    pub end: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Enum {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub values: Vec<EnumValue>,
    #[prost(bytes = "vec", tag = "3")]
    pub options: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "5")]
    pub reserved_names: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct EnumValue {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int32, required, tag = "2")]
    pub number: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Service {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub methods: Vec<Method>,
    #[prost(bytes = "vec", tag = "3")]
    pub options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Method {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub input: String,
    #[prost(string, tag = "3")]
    pub output: String,
    #[prost(bytes = "vec", tag = "4")]
    pub options: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub is_input_stream: bool,
    #[prost(bool, tag = "6")]
    pub is_output_stream: bool,
}

/// What a set of options belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    File,
    Message,
    Field,
    Oneof,
    ExtensionRange,
    Enum,
    EnumValue,
    Service,
    Method,
}

impl Owner {
    /// The full name of the message that declares these options.
    pub fn options_type(self) -> String {
        format!("google.protobuf.{self:?}Options")
    }
}

impl File {
    pub fn is_proto3(&self) -> bool {
        self.syntax == "proto3"
    }

    /// Visits all messages with their full names, each before those that are nested in it.
    pub fn each_message(&mut self, mut visit: impl FnMut(&str, &mut Message)) {
        fn walk(scope: &str, list: &mut [Message], visit: &mut dyn FnMut(&str, &mut Message)) {
            for message in list {
                let name = full_name(scope, &message.name);
                visit(&name, message);
                walk(&name, &mut message.messages, visit);
            }
        }
        walk(&self.package, &mut self.messages, &mut visit);
    }

    /// Visits all fields and extensions, with the full name of what declares them.
    pub fn each_field(&mut self, mut visit: impl FnMut(&str, &mut Field)) {
        self.extensions.iter_mut().for_each(|field| visit(&self.package, field));
        self.each_message(|name, message| {
            let fields = message.fields.iter_mut().chain(&mut message.extensions);
            fields.for_each(|field| visit(name, field));
        });
    }

    /// Visits all enums, with the full name of what declares them.
    pub fn each_enum(&mut self, mut visit: impl FnMut(&str, &mut Enum)) {
        self.enums.iter_mut().for_each(|declared| visit(&self.package, declared));
        self.each_message(|name, message| {
            message.enums.iter_mut().for_each(|declared| visit(name, declared));
        });
    }

    /// Visits all sets of options, with the scope in which their names are looked up.
    pub fn each_options(&mut self, mut visit: impl FnMut(&str, Owner, &mut Vec<u8>)) {
        visit(&self.package, Owner::File, &mut self.options);
        self.each_message(|name, message| {
            visit(name, Owner::Message, &mut message.options);
            for oneof in &mut message.oneofs {
                visit(name, Owner::Oneof, &mut oneof.options);
            }
            for range in &mut message.extension_ranges {
                visit(name, Owner::ExtensionRange, &mut range.options);
            }
        });
        self.each_field(|scope, field| visit(scope, Owner::Field, &mut field.options));
        self.each_enum(|scope, declared| {
            visit(scope, Owner::Enum, &mut declared.options);
            for value in &mut declared.values {
                visit(scope, Owner::EnumValue, &mut value.options);
            }
        });
        for service in &mut self.services {
            visit(&self.package, Owner::Service, &mut service.options);
            for method in &mut service.methods {
                visit(&self.package, Owner::Method, &mut method.options);
            }
        }
    }
}

impl Field {
    /// The index of the field's oneof. The oneof that proto3 makes up for `optional` doesn't count.
    pub fn oneof(&self) -> Option<usize> {
        usize::try_from(self.oneof_index?).ok().filter(|_| !self.is_proto3_optional)
    }

    /// Whether the text must have `optional`, `required` or `repeated` before the field.
    pub fn has_label(&self, is_proto3: bool) -> bool {
        let is_plain = is_proto3 || self.oneof().is_some();
        self.label() != Label::Optional || self.is_proto3_optional || !is_plain
    }
}

pub fn full_name(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.into() } else { format!("{scope}.{name}") }
}

/// Turns `order_id` into `orderId`, which is a field's usual name in JSON.
pub fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = String::from(words.next().unwrap_or_default());
    for mut letters in words.map(str::chars) {
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    camel
}

/// A type's word in the text, such as `sint32`.
pub fn type_word(kind: Type) -> String {
    kind.as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase()
}

/// A label's word in the text, such as `repeated`.
pub fn label_word(label: Label) -> String {
    label.as_str_name().trim_start_matches("LABEL_").to_ascii_lowercase()
}
