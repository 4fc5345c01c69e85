//! Checks a record's message: each field is known and well-formed, and no required one is missing.
//! Without the first rule, almost any message would pass for any type.
//!
//! It builds no values, and so it needs no memory that grows with the record.

use std::collections::BTreeSet;

use prost::encoding::{WireType, decode_key};
use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::type_word;
use super::encoding::{Raw, raw_fields};
use super::limits::RECORD_DEPTH_MAX;
use super::mismatch::{in_field, in_item, mismatch, missing, too_deep};
use super::types::{FieldType, MessageType, Types};
use crate::terms::Mismatch;

const CUT_OFF: &str = "it is cut off or damaged";

/// Checks a message that is nested in `depth` others. The payload of an `Any` is bytes here, as it
/// is for a consumer's parser.
pub fn message(
    types: &Types,
    message: &MessageType,
    bytes: &[u8],
    depth: usize,
) -> Result<(), Mismatch> {
    if depth >= RECORD_DEPTH_MAX {
        return Err(too_deep());
    }
    let mut required = RequiredFields::default();
    let mut rest = bytes;
    while !rest.is_empty() {
        let at = bytes.len() - rest.len();
        let raw = Raw::take(&mut rest).ok_or_else(|| unreadable(message, &bytes[at..]))?;
        let field = message.field(raw.number).ok_or_else(|| unknown(message, raw.number))?;
        occurrence(types, field, raw, depth).map_err(|inner| locate(field, &bytes[..at], inner))?;
        if field.label == Label::Required {
            required.insert(field.number);
        }
    }
    if required.count() < message.required_count
        && let Some(field) = message.required().find(|field| !required.contains(field.number))
    {
        return Err(missing(field));
    }
    // An entry without a value has an empty one, which may lack required fields.
    if message.is_map_entry
        && let [_, value] = &message.fields[..]
        && value.is_message()
        && raw_fields(bytes).all(|raw| raw.number != value.number)
    {
        let empty = Raw::empty(value.number, value.wire_type);
        return occurrence(types, value, empty, depth).map_err(|inner| in_field(value, inner));
    }
    Ok(())
}

#[inline]
fn occurrence(types: &Types, field: &FieldType, raw: Raw, depth: usize) -> Result<(), Mismatch> {
    if raw.wire_type != field.wire_type {
        return packed_numbers(types, field, raw);
    }
    match field.kind {
        Type::Message | Type::Group => {
            message(types, &types.messages[field.target], raw.bytes, depth + 1)
        }
        Type::String if str::from_utf8(raw.bytes).is_err() => Err(mismatch("it is no UTF-8")),
        _ => number(types, field, raw),
    }
}

#[inline]
fn number(types: &Types, field: &FieldType, raw: Raw) -> Result<(), Mismatch> {
    match field.kind {
        Type::Enum => types.enums[field.target].check(raw.bits as i32).map_err(mismatch),
        _ => Ok(()),
    }
}

fn packed_numbers(types: &Types, field: &FieldType, raw: Raw) -> Result<(), Mismatch> {
    if !field.is_packed_in(raw.wire_type) {
        let found = match raw.wire_type {
            WireType::Varint => "a varint",
            WireType::SixtyFourBit => "a number of 8 bytes",
            WireType::ThirtyTwoBit => "a number of 4 bytes",
            WireType::LengthDelimited => "a string, a message or a list",
            WireType::StartGroup | WireType::EndGroup => "a group",
        };
        let expected = type_word(field.kind);
        return Err(mismatch(format!("its type is {expected}, but the record has {found}")));
    }
    let mut rest = raw.bytes;
    while !rest.is_empty() {
        let item = Raw::take_value(raw.number, field.wire_type, &mut rest);
        number(types, field, item.ok_or_else(|| mismatch(CUT_OFF))?)?;
    }
    Ok(())
}

/// The numbers of the required fields that a message has.
#[derive(Default)]
struct RequiredFields {
    /// One bit for each number below 64, so that most messages need no allocation.
    low: u64,
    high: BTreeSet<u32>,
}

impl RequiredFields {
    fn insert(&mut self, number: u32) {
        match 1_u64.checked_shl(number) {
            Some(bit) => self.low |= bit,
            None => _ = self.high.insert(number),
        }
    }

    fn contains(&self, number: u32) -> bool {
        1_u64.checked_shl(number).map_or(self.high.contains(&number), |bit| self.low & bit != 0)
    }

    fn count(&self) -> usize {
        self.low.count_ones() as usize + self.high.len()
    }
}

/// Adds the field to the path. The bytes `before` it in the message tell which item it is.
#[cold]
fn locate(field: &FieldType, before: &[u8], inner: Mismatch) -> Mismatch {
    if !field.is_repeated() || field.is_number() {
        return in_field(field, inner);
    }
    let index = raw_fields(before).filter(|raw| raw.number == field.number).count();
    in_field(field, in_item(index, inner))
}

#[cold]
fn unreadable(message: &MessageType, mut rest: &[u8]) -> Mismatch {
    match decode_key(&mut rest) {
        Ok((number, _)) => match message.field(number) {
            Some(field) => in_field(field, mismatch(CUT_OFF)),
            None => unknown(message, number),
        },
        Err(_) => mismatch(format!("the bytes are no Protobuf of the type {}", message.name)),
    }
}

#[cold]
fn unknown(message: &MessageType, number: u32) -> Mismatch {
    mismatch(format!(
        "{} has no field with the number {number}: was the record written with another schema?",
        message.name
    ))
}
