//! Reads the values of one message as Protobuf's parsers do: the last value of a field or a oneof
//! counts, the occurrences of a message are merged, and those of a repeated field are joined.
//!
//! What doesn't fit the type is skipped here. `check` refuses it in a record.

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost_types::field_descriptor_proto::Type;

use super::encoding::{Raw, from_zigzag, raw_fields};
use super::types::{FieldType, MessageType};

pub enum Value<'a> {
    Signed(i64),
    Unsigned(u64),
    Float(f32),
    Double(f64),
    Bool(bool),
    Enum(i32),
    /// A string, or bytes.
    Bytes(&'a [u8]),
    Message(Cow<'a, [u8]>),
}

impl Value<'_> {
    /// The bytes of a string or a message. A number has none.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Value::Bytes(bytes) => bytes,
            Value::Message(bytes) => bytes,
            _ => &[],
        }
    }
}

/// The occurrences of one field in a message.
pub struct Occurrences<'a> {
    pub field: &'a FieldType,
    raws: Vec<Raw<'a>>,
}

/// The fields that a message has, by their numbers.
pub struct FieldsByNumber<'a>(BTreeMap<u32, Occurrences<'a>>);

impl<'a> FieldsByNumber<'a> {
    pub fn read(message: &'a MessageType, bytes: &'a [u8]) -> FieldsByNumber<'a> {
        let mut found = BTreeMap::new();
        let mut chosen_in_oneofs = BTreeMap::new();
        for raw in raw_fields(bytes) {
            let Some(field) = message.field(raw.number) else { continue };
            if raw.wire_type != field.wire_type && !field.is_packed_in(raw.wire_type) {
                continue;
            }
            let before = field.oneof.and_then(|oneof| chosen_in_oneofs.insert(oneof, raw.number));
            if let Some(other) = before.filter(|number| *number != raw.number) {
                found.remove(&other);
            }
            found.entry(raw.number).or_insert_with(|| Occurrences::none(field)).raws.push(raw);
        }
        FieldsByNumber(found)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Occurrences<'a>> {
        self.0.values()
    }

    /// Takes a field out, also if the message doesn't have it.
    pub fn take(&mut self, field: &'a FieldType) -> Occurrences<'a> {
        self.0.remove(&field.number).unwrap_or_else(|| Occurrences::none(field))
    }
}

impl<'a> Occurrences<'a> {
    fn none(field: &'a FieldType) -> Occurrences<'a> {
        Occurrences { field, raws: Vec::new() }
    }

    /// Whether a reader can tell the field from one that isn't there.
    pub fn is_set(&self) -> bool {
        match self.field.is_repeated() {
            true => self.values().next().is_some(),
            false => self.raws.last().is_some_and(|raw| self.field.has_presence || !raw.is_empty()),
        }
    }

    /// The value of a field that isn't repeated. It is zero or empty if the field isn't there.
    pub fn single(&self) -> Value<'a> {
        let field = self.field;
        match &self.raws[..] {
            [] => value(field, Raw::empty(field.number, field.wire_type)),
            several @ [_, _, ..] if field.is_message() => {
                Value::Message(several.iter().flat_map(|raw| raw.bytes).copied().collect())
            }
            [.., last] => value(field, *last),
        }
    }

    /// The items of a repeated field, or the one value of another.
    pub fn values(&self) -> impl Iterator<Item = Value<'a>> {
        let field = self.field;
        let (single, lists) = match field.is_repeated() {
            true => (None, &self.raws[..]),
            false => (Some(self.single()), &[][..]),
        };
        let items = lists.iter().flat_map(move |raw| items(field, *raw));
        single.into_iter().chain(items.map(move |raw| value(field, raw)))
    }
}

/// The numbers that are packed in an occurrence, or else the occurrence itself.
fn items<'a>(field: &'a FieldType, raw: Raw<'a>) -> impl Iterator<Item = Raw<'a>> {
    let is_packed = field.is_packed_in(raw.wire_type);
    let (whole, mut packed) = if is_packed { (None, raw.bytes) } else { (Some(raw), &[][..]) };
    let next_number = move || match packed {
        [] => None,
        _ => Raw::take_value(raw.number, field.wire_type, &mut packed),
    };
    whole.into_iter().chain(std::iter::from_fn(next_number))
}

fn value<'a>(field: &FieldType, raw: Raw<'a>) -> Value<'a> {
    let bits = raw.bits;
    let low_bits = raw.bits as u32;
    match field.kind {
        Type::Int64 | Type::Sfixed64 => Value::Signed(bits as i64),
        Type::Int32 | Type::Sfixed32 => Value::Signed((low_bits as i32).into()),
        Type::Sint64 => Value::Signed(from_zigzag(bits)),
        Type::Sint32 => Value::Signed(from_zigzag(low_bits.into())),
        Type::Uint64 | Type::Fixed64 => Value::Unsigned(bits),
        Type::Uint32 | Type::Fixed32 => Value::Unsigned(low_bits.into()),
        Type::Double => Value::Double(f64::from_bits(bits)),
        Type::Float => Value::Float(f32::from_bits(low_bits)),
        Type::Bool => Value::Bool(bits != 0),
        Type::Enum => Value::Enum(low_bits as i32),
        Type::String | Type::Bytes => Value::Bytes(raw.bytes),
        Type::Message | Type::Group => Value::Message(raw.bytes.into()),
    }
}
