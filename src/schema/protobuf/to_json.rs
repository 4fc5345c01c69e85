//! Writes a record's message in Protobuf's standard JSON, with its fields in the order of their
//! numbers and its maps in the order of the record.
//!
//! prost-reflect can do that too, but not safely for records of strangers: it follows an `Any` to
//! any depth, visits all declared fields of each nested message, and takes hundreds of bytes of
//! memory for two bytes of input. It also shuffles maps, and its errors name no field.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use indexmap::IndexMap;
use prost_types::field_descriptor_proto::Type;
use serde::Serialize;

use super::check;
use super::mismatch::{in_field, in_item, mismatch};
use super::types::{FieldType, MessageType, Types};
use super::values::{FieldsByNumber, Occurrences, Value};
use super::well_known::{BYTES_KEY, JsonForm, TYPE_KEY, VALUE_KEY, is_null_value, type_name};
use crate::limits::CONVERTED_BYTES_MAX;
use crate::terms::Mismatch;

/// A message that `check` refuses is refused here too, since its JSON would lack something.
pub fn to_json(types: &Types, message: &MessageType, bytes: &[u8]) -> Result<Vec<u8>, Mismatch> {
    check::message(types, message, bytes, 0)?;
    let mut writer = JsonWriter { types, out: Vec::new() };
    writer.message(message, bytes, 0)?;
    writer.check_size()?;
    Ok(writer.out)
}

struct JsonWriter<'a> {
    types: &'a Types,
    out: Vec<u8>,
}

impl JsonWriter<'_> {
    fn message(
        &mut self,
        message: &MessageType,
        bytes: &[u8],
        depth: usize,
    ) -> Result<(), Mismatch> {
        let mut fields = FieldsByNumber::read(message, bytes);
        match JsonForm::of(message) {
            JsonForm::Unwrapped => self.field(&fields.take(&message.fields[0]), depth),
            JsonForm::Value => self.any_json(&fields, depth),
            JsonForm::Any => {
                let [url, payload] = [0, 1].map(|at| fields.take(&message.fields[at]).single());
                self.any(&String::from_utf8_lossy(url.bytes()), payload.bytes(), depth)
            }
            // A time that is out of range is still shown, as an object.
            JsonForm::Text(form) => match form.print(bytes) {
                Some(text) => self.write(&text),
                None => self.object(&fields, depth),
            },
            JsonForm::Plain => self.object(&fields, depth),
        }
    }

    fn object(&mut self, fields: &FieldsByNumber, depth: usize) -> Result<(), Mismatch> {
        self.out.push(b'{');
        self.members(fields, depth)?;
        self.out.push(b'}');
        Ok(())
    }

    fn members(&mut self, fields: &FieldsByNumber, depth: usize) -> Result<(), Mismatch> {
        for found in fields.iter().filter(|found| found.is_set()) {
            self.key(&found.field.json_name)?;
            self.field(found, depth).map_err(|inner| in_field(found.field, inner))?;
        }
        Ok(())
    }

    fn field(&mut self, found: &Occurrences, depth: usize) -> Result<(), Mismatch> {
        if !found.field.is_repeated() {
            return self.value(found.field, &found.single(), depth);
        }
        if let Some(key_and_value) = self.types.map_of(found.field) {
            return self.map(found, key_and_value, depth + 1);
        }
        self.out.push(b'[');
        for (index, item) in found.values().enumerate() {
            self.comma()?;
            self.value(found.field, &item, depth).map_err(|inner| in_item(index, inner))?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn map(
        &mut self,
        found: &Occurrences,
        [key, value]: [&FieldType; 2],
        depth: usize,
    ) -> Result<(), Mismatch> {
        let entry_type = &self.types.messages[found.field.target];
        // Of entries with one key, the last counts.
        let mut entries = IndexMap::new();
        for entry in found.values() {
            let name =
                key_text(&FieldsByNumber::read(entry_type, entry.bytes()).take(key).single());
            entries.insert(name, entry);
        }
        self.out.push(b'{');
        for (name, entry) in &entries {
            self.key(name)?;
            let item = FieldsByNumber::read(entry_type, entry.bytes()).take(value).single();
            self.value(value, &item, depth).map_err(|inner| in_item(name, inner))?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn value(&mut self, field: &FieldType, value: &Value, depth: usize) -> Result<(), Mismatch> {
        match value {
            Value::Message(bytes) => {
                self.message(&self.types.messages[field.target], bytes, depth + 1)
            }
            scalar => self.scalar(field, scalar),
        }
    }

    fn scalar(&mut self, field: &FieldType, value: &Value) -> Result<(), Mismatch> {
        use Type::{Fixed64, Int64, Sfixed64, Sint64, Uint64};
        match *value {
            // JavaScript would round a number of 64 bits.
            _ if matches!(field.kind, Int64 | Sint64 | Sfixed64 | Uint64 | Fixed64) => {
                self.write(&key_text(value))
            }
            Value::Signed(number) => self.write(&number),
            Value::Unsigned(number) => self.write(&number),
            Value::Float(number) if number.is_finite() => self.write(&number),
            Value::Double(number) if number.is_finite() => self.write(&number),
            Value::Float(number) => self.write(name_of_infinite(number.into())),
            Value::Double(number) => self.write(name_of_infinite(number)),
            Value::Bool(is_true) => self.write(&is_true),
            Value::Enum(0) if is_null_value(&self.types.enums[field.target]) => self.write(&()),
            Value::Enum(number) => match self.types.enums[field.target].names.get(&number) {
                Some(name) => self.write(name),
                None => self.write(&number),
            },
            _ if field.kind == Type::String => self.write(&String::from_utf8_lossy(value.bytes())),
            _ => self.write(&BASE64_STANDARD.encode(value.bytes())),
        }
    }

    /// Writes a `google.protobuf.Value`.
    fn any_json(&mut self, fields: &FieldsByNumber, depth: usize) -> Result<(), Mismatch> {
        let found =
            fields.iter().next().ok_or_else(|| mismatch("a Value without a kind has no JSON"))?;
        match found.single() {
            Value::Double(number) if !number.is_finite() => {
                Err(mismatch(format!("a Value with the number {number} has no JSON")))
            }
            Value::Enum(_) => self.write(&()),
            value => self.value(found.field, &value, depth),
        }
    }

    fn any(&mut self, url: &str, payload: &[u8], depth: usize) -> Result<(), Mismatch> {
        self.out.push(b'{');
        if !url.is_empty() || !payload.is_empty() {
            self.key(TYPE_KEY)?;
            self.write(url)?;
            let types = self.types;
            let depth = depth + 1;
            let fits = |known: &&MessageType| check::message(types, known, payload, depth).is_ok();
            match types.message(type_name(url)).filter(fits) {
                Some(known) if JsonForm::of(known) == JsonForm::Plain => {
                    self.members(&FieldsByNumber::read(known, payload), depth)?;
                }
                Some(known) => {
                    self.key(VALUE_KEY)?;
                    self.message(known, payload, depth)?;
                }
                None => {
                    self.key(BYTES_KEY)?;
                    self.write(&BASE64_STANDARD.encode(payload))?;
                }
            }
        }
        self.out.push(b'}');
        Ok(())
    }

    fn key(&mut self, name: &str) -> Result<(), Mismatch> {
        self.comma()?;
        self.write(name)?;
        self.out.push(b':');
        Ok(())
    }

    /// Begins a member of an object or an item of a list.
    fn comma(&mut self) -> Result<(), Mismatch> {
        if !matches!(self.out.last(), Some(b'{' | b'[')) {
            self.out.push(b',');
        }
        self.check_size()
    }

    fn write(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Mismatch> {
        serde_json::to_writer(&mut self.out, value).map_err(|error| mismatch(error.to_string()))
    }

    fn check_size(&self) -> Result<(), Mismatch> {
        if self.out.len() > CONVERTED_BYTES_MAX {
            return Err(mismatch(format!("the JSON has more than {CONVERTED_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

/// An integer, a bool or a string as the key of an object.
fn key_text(value: &Value) -> String {
    match value {
        Value::Signed(number) => number.to_string(),
        Value::Unsigned(number) => number.to_string(),
        Value::Bool(is_true) => is_true.to_string(),
        text => String::from_utf8_lossy(text.bytes()).into(),
    }
}

fn name_of_infinite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}
