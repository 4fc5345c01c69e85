//! Encodes Protobuf's standard JSON as a message. Like Google's serializers, it writes fields in
//! the order of their numbers, and no zeros that proto3 implies. So a key gets the same partition.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use prost::encoding::WireType;
use prost_types::field_descriptor_proto::{Label, Type};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::encoding::Raw;
use super::json_scalars::{self, Token, expected};
use super::limits::RECORD_DEPTH_MAX;
use super::mismatch::{in_field, in_item, mismatch, missing, too_deep, under};
use super::types::{FieldType, MessageType, Types};
use super::well_known::{BYTES_KEY, JsonForm, TYPE_KEY, VALUE_KEY, is_null_value, type_name};
use crate::limits::CONVERTED_BYTES_MAX;
use crate::terms::Mismatch;

/// The members of an object, in their order. Values stay text until their type is known, so that
/// no number is rounded twice.
type ObjectMembers<'a> = Vec<(String, &'a str)>;

pub fn from_json(types: &Types, message: &MessageType, json: &[u8]) -> Result<Vec<u8>, Mismatch> {
    let whole: &RawValue = serde_json::from_slice(json).map_err(no_json)?;
    let bytes = Encoder { types }.message(message, whole.get(), 0)?;
    if bytes.len() > CONVERTED_BYTES_MAX {
        return Err(mismatch(format!("the message has more than {CONVERTED_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

struct Encoder<'a> {
    types: &'a Types,
}

/// One encoded value of a field.
struct Encoded {
    bits: u64,
    bytes: Vec<u8>,
}

impl Encoded {
    fn of_bytes(bytes: impl Into<Vec<u8>>) -> Encoded {
        Encoded { bits: 0, bytes: bytes.into() }
    }

    fn as_field(&self, field: &FieldType) -> Raw<'_> {
        Raw { bits: self.bits, bytes: &self.bytes, ..Raw::empty(field.number, field.wire_type) }
    }

    /// Writes a field that isn't repeated, unless its value is implied.
    fn write_single(&self, field: &FieldType, out: &mut Vec<u8>) {
        let raw = self.as_field(field);
        if field.has_presence || !raw.is_empty() {
            raw.encode(out);
        }
    }
}

impl Encoder<'_> {
    fn message(
        &self,
        message: &MessageType,
        json: &str,
        depth: usize,
    ) -> Result<Vec<u8>, Mismatch> {
        if depth >= RECORD_DEPTH_MAX {
            return Err(too_deep());
        }
        let only_field = match JsonForm::of(message) {
            JsonForm::Unwrapped => 0,
            JsonForm::Value => match json.as_bytes().first() {
                Some(b'n') => 0,
                Some(b'"') => 2,
                Some(b't' | b'f') => 3,
                Some(b'{') => 4,
                Some(b'[') => 5,
                _ => 1,
            },
            JsonForm::Any => return self.any(message, members(json)?, depth),
            JsonForm::Text(form) if !json.starts_with('{') => {
                let token = Token::of(json)?;
                let encoded = token.string().and_then(|text| form.parse(text));
                return encoded.ok_or_else(|| expected(form.example(), json));
            }
            JsonForm::Text(_) | JsonForm::Plain => {
                return self.object(message, members(json)?, depth);
            }
        };
        let mut out = Vec::new();
        self.field(&message.fields[only_field], json, depth, &mut out)?;
        Ok(out)
    }

    fn object(
        &self,
        message: &MessageType,
        members: ObjectMembers,
        depth: usize,
    ) -> Result<Vec<u8>, Mismatch> {
        let mut out = Vec::new();
        for (field, json) in self.fields_to_set(message, members)?.into_values() {
            self.field(field, json, depth, &mut out).map_err(|inner| in_field(field, inner))?;
        }
        Ok(out)
    }

    /// Finds the field of each member, and checks that these fields may be set together.
    fn fields_to_set<'m, 'j>(
        &self,
        message: &'m MessageType,
        members: ObjectMembers<'j>,
    ) -> Result<BTreeMap<u32, (&'m FieldType, &'j str)>, Mismatch> {
        let mut fields = BTreeMap::new();
        let mut chosen_in_oneofs = BTreeMap::new();
        for (name, json) in members {
            let field = message.field_named(&name).ok_or_else(|| unknown(message, &name))?;
            if json == "null" && !self.can_be_null(field) {
                continue;
            }
            if fields.insert(field.number, (field, json)).is_some() {
                return Err(in_field(field, mismatch("it is there twice: remove one")));
            }
            if let Some(oneof) = field.oneof
                && let Some(other) = chosen_in_oneofs.insert(oneof, &field.name)
            {
                let oneof = &message.oneofs[oneof];
                let why = format!("it is in the oneof {oneof} with {other}: set only one of them");
                return Err(in_field(field, mismatch(why)));
            }
        }
        let required = fields.values().filter(|(field, _)| field.label == Label::Required);
        if required.count() < message.required_count
            && let Some(field) =
                message.required().find(|field| !fields.contains_key(&field.number))
        {
            return Err(missing(field));
        }
        Ok(fields)
    }

    /// Whether `null` is a value of the field. For all others, it means that they aren't set.
    fn can_be_null(&self, field: &FieldType) -> bool {
        match field.kind {
            _ if field.is_repeated() => false,
            Type::Message => JsonForm::of(&self.types.messages[field.target]) == JsonForm::Value,
            Type::Enum => is_null_value(&self.types.enums[field.target]),
            _ => false,
        }
    }

    fn field(
        &self,
        field: &FieldType,
        json: &str,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Mismatch> {
        if !field.is_repeated() {
            self.value(field, json, depth)?.write_single(field, out);
            return Ok(());
        }
        match self.types.map_of(field) {
            Some(key_and_value) => self.map(field, key_and_value, json, depth + 1, out),
            None => self.list(field, json, depth, out),
        }
    }

    fn list(
        &self,
        field: &FieldType,
        json: &str,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Mismatch> {
        let items: Vec<&RawValue> =
            serde_json::from_str(json).map_err(|_| expected("a list", json))?;
        let mut packed = Vec::new();
        for (index, item) in items.into_iter().enumerate() {
            let item =
                self.value(field, item.get(), depth).map_err(|inner| in_item(index, inner))?;
            match field.is_packed {
                true => item.as_field(field).encode_value(&mut packed),
                false => item.as_field(field).encode(out),
            }
        }
        if !packed.is_empty() {
            Raw { bytes: &packed, ..Raw::empty(field.number, WireType::LengthDelimited) }
                .encode(out);
        }
        Ok(())
    }

    fn map(
        &self,
        field: &FieldType,
        [key, value]: [&FieldType; 2],
        json: &str,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Mismatch> {
        let mut keys = HashSet::new();
        for (name, json) in members(json)? {
            if depth >= RECORD_DEPTH_MAX {
                return Err(too_deep());
            }
            let in_entry = |inner| in_item(&name, inner);
            let token = match key.kind {
                Type::Bool => Token::Other(&name),
                _ => Token::String(name.clone()),
            };
            let mut entry = Vec::new();
            self.scalar(key, token).map_err(in_entry)?.as_field(key).encode(&mut entry);
            if !keys.insert(entry.clone()) {
                return Err(in_entry(mismatch("the key is there twice: remove one")));
            }
            self.value(value, json, depth).map_err(in_entry)?.as_field(value).encode(&mut entry);
            Encoded::of_bytes(entry).as_field(field).encode(out);
        }
        Ok(())
    }

    fn value(&self, field: &FieldType, json: &str, depth: usize) -> Result<Encoded, Mismatch> {
        match field.is_message() {
            true => self
                .message(&self.types.messages[field.target], json, depth + 1)
                .map(Encoded::of_bytes),
            false => self.scalar(field, Token::of(json)?),
        }
    }

    fn scalar(&self, field: &FieldType, token: Token) -> Result<Encoded, Mismatch> {
        match field.kind {
            Type::String => json_scalars::text(token).map(Encoded::of_bytes),
            Type::Bytes => json_scalars::base64(token).map(Encoded::of_bytes),
            _ => {
                Ok(Encoded { bits: json_scalars::bits(self.types, field, &token)?, bytes: vec![] })
            }
        }
    }

    fn any(
        &self,
        any: &MessageType,
        mut members: ObjectMembers,
        depth: usize,
    ) -> Result<Vec<u8>, Mismatch> {
        let mut out = Vec::new();
        if members.is_empty() {
            return Ok(out);
        }
        let at = members.iter().position(|(name, _)| name == TYPE_KEY);
        let at = at.ok_or_else(|| mismatch(format!("an Any needs its type: add {TYPE_KEY}")))?;
        let url = json_scalars::text(Token::of(members.remove(at).1)?)?;
        let payload = self.payload(type_name(&url), members, depth + 1)?;
        Encoded::of_bytes(url).write_single(&any.fields[0], &mut out);
        Encoded::of_bytes(payload).write_single(&any.fields[1], &mut out);
        Ok(out)
    }

    /// Encodes the members of an `Any` beside its type.
    fn payload(
        &self,
        name: &str,
        members: ObjectMembers,
        depth: usize,
    ) -> Result<Vec<u8>, Mismatch> {
        match (self.types.message(name), &members[..]) {
            (_, [(key, json)]) if key == BYTES_KEY => json_scalars::base64(Token::of(json)?),
            (None, _) => Err(mismatch(format!(
                "the schema doesn't import {name:.200}: give the payload in Base64, as {BYTES_KEY}"
            ))),
            _ if depth >= RECORD_DEPTH_MAX => Err(too_deep()),
            (Some(known), _) if JsonForm::of(known) == JsonForm::Plain => {
                self.object(known, members, depth)
            }
            (Some(known), [(key, json)]) if key == VALUE_KEY => self.message(known, json, depth),
            _ => Err(mismatch(format!("an Any with a {name} needs {VALUE_KEY}, and nothing else"))),
        }
    }
}

fn unknown(message: &MessageType, name: &str) -> Mismatch {
    let names = Vec::from_iter(message.fields.iter().take(20).map(|field| &field.json_name[..]));
    let more = if message.fields.len() > names.len() { " and more" } else { "" };
    let why = match names.join(", ") {
        list if list.is_empty() => format!("{} has no fields", message.name),
        list => format!("{} has no such field, only {list}{more}", message.name),
    };
    under(&format!("{name:.80}"), mismatch(why))
}

fn no_json(error: serde_json::Error) -> Mismatch {
    mismatch(format!("it is no JSON: {error}"))
}

fn members(json: &str) -> Result<ObjectMembers<'_>, Mismatch> {
    struct InOrder;
    impl<'de> Visitor<'de> for InOrder {
        type Value = ObjectMembers<'de>;

        fn expecting(&self, out: &mut fmt::Formatter) -> fmt::Result {
            out.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(
            self,
            mut object: A,
        ) -> Result<ObjectMembers<'de>, A::Error> {
            let mut members = Vec::new();
            while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
                members.push((name, value.get()));
            }
            Ok(members)
        }
    }
    if !json.starts_with('{') {
        return Err(expected("an object", json));
    }
    serde_json::Deserializer::from_str(json).deserialize_map(InOrder).map_err(no_json)
}
