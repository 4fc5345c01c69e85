//! Writes content as JSON. A decimal is shown as text, and bytes in hex.
//!
//! A union is shown as its value. Only if `encode` would take that value for another branch, it
//! gets a tag as in Avro's own JSON, such as `{"long":5}` in a union of int and long.

use std::io;

use serde::Serialize;
use uuid::Uuid;

use super::check::check_empty_items;
use super::encode::{self, Shape};
use super::input::{Input, PathStep, Result, deeper, mismatch, within};
use super::limits::{DECIMAL_BYTES_MAX, EXTRA_STEPS_MAX};
use super::logical::{DURATION_PARTS, Meaning, decimal_text, to_hex};
use super::syntax::read_value;
use super::types::{Kind, RecordType, Type, TypeId, tagged_branch};
use crate::limits::CONVERTED_BYTES_MAX;

/// So many branches of a union are looked at in one step.
const BRANCHES_PER_STEP: usize = 8;

/// Decodes a value into JSON. Fails unless the value uses all of `content`.
pub fn to_json(types: &[Type], root: TypeId, content: &[u8]) -> Result<Vec<u8>> {
    let input = Input { rest: content };
    let mut decoder = Decoder { types, input, json: Vec::new(), steps_left: EXTRA_STEPS_MAX };
    match types[root].kind {
        // If the whole schema is `bytes`, Confluent's serializers write them without a length.
        // Other serializers do write a length before a decimal.
        Kind::Bytes(meaning) if meaning == Meaning::None || !has_length(content) => {
            decoder.bytes(content, meaning)?;
        }
        _ => decoder.value(root, 0).and_then(|()| decoder.input.end())?,
    }
    Ok(decoder.json)
}

fn has_length(content: &[u8]) -> bool {
    let mut input = Input { rest: content };
    input.bytes().is_ok() && input.rest.is_empty()
}

struct Decoder<'a> {
    types: &'a [Type],
    input: Input<'a>,
    json: Vec<u8>,
    /// The steps for finding out whether unions need tags. Without any, they get them.
    steps_left: usize,
}

impl Decoder<'_> {
    fn value(&mut self, id: TypeId, depth: usize) -> Result<()> {
        match &self.types[id].kind {
            Kind::Union(branches) => self.union(branches, deeper(depth)?),
            Kind::Array(items) => self.array(*items, deeper(depth)?),
            Kind::Map(values) => self.map(*values, deeper(depth)?),
            Kind::Record(record) => self.record(record, deeper(depth)?),
            other => self.leaf(other),
        }
    }

    /// It is no part of `value`, so that its variables take no stack during the recursion.
    fn leaf(&mut self, kind: &Kind) -> Result<()> {
        let input = &mut self.input;
        match kind {
            Kind::Boolean => input.boolean().and_then(|value| self.scalar(value)),
            Kind::Int => input.int().and_then(|number| self.scalar(number)),
            Kind::Long => input.long().and_then(|number| self.scalar(number)),
            Kind::Float => input.array().and_then(|bytes| self.float(f32::from_le_bytes(bytes))),
            Kind::Double => input.array().and_then(|bytes| self.float(f64::from_le_bytes(bytes))),
            Kind::String => input.text().and_then(|text| self.scalar(text)),
            Kind::Bytes(meaning) => input.bytes().and_then(|bytes| self.bytes(bytes, *meaning)),
            Kind::Fixed(size, meaning) => {
                input.take(*size).and_then(|bytes| self.bytes(bytes, *meaning))
            }
            Kind::Enum(of_enum) => {
                let index = input.choice(of_enum.symbols.len(), "enum's symbol")?;
                self.scalar(&of_enum.symbols[index])
            }
            _ => self.put("null"),
        }
    }

    fn union(&mut self, branches: &[TypeId], depth: usize) -> Result<()> {
        let index = self.input.choice(branches.len(), "union's branch")?;
        let start = self.json.len();
        self.value(branches[index], depth)?;
        if self.reads_back(branches, index, start, depth) == Some(true) {
            return Ok(());
        }
        let value = self.json.split_off(start);
        self.put("{")?;
        self.scalar(self.types[branches[index]].tag())?;
        self.put(":")?;
        self.put(value)?;
        self.put("}")
    }

    /// Whether the JSON from `start` on would be encoded as the branch with this index. Returns
    /// `None` if finding out takes too many steps.
    fn reads_back(
        &mut self,
        branches: &[TypeId],
        index: usize,
        start: usize,
        depth: usize,
    ) -> Option<bool> {
        let types = self.types;
        let text = &self.json[start..];
        let Some(shape) = Shape::of_text(text) else { return Some(true) };
        self.steps_left = self.steps_left.checked_sub(branches.len() / BRANCHES_PER_STEP)?;
        // Most unions are a null and one other type, and need no trial.
        let is_hex = matches!(types[branches[index]].kind, Kind::Bytes(_) | Kind::Fixed(..));
        let later = if is_hex { &branches[index + 1..] } else { &[] };
        let mut preferred = branches[..index].iter().chain(later);
        let has_rival = preferred.any(|other| shape.suits(&types[*other].kind));
        if !has_rival
            && first_key(text).is_none_or(|key| tagged_branch(types, branches, key).is_none())
        {
            return Some(true);
        }
        self.steps_left = self.steps_left.checked_sub(text.len() / 8)?;
        let json = read_value(str::from_utf8(text).ok()?).ok()?;
        Some(encode::plain_branch(types, branches, &json, depth, &mut self.steps_left)? == index)
    }

    fn record(&mut self, record: &RecordType, depth: usize) -> Result<()> {
        self.put("{")?;
        for (name, field) in &record.fields {
            self.member(name, field.of_type, depth)?;
        }
        self.close("}")
    }

    fn member(&mut self, name: &str, id: TypeId, depth: usize) -> Result<()> {
        self.scalar(name)?;
        self.put(":")?;
        self.value(id, depth).map_err(|inner| within(PathStep::Name(name), inner))?;
        self.put(",")
    }

    fn array(&mut self, items: TypeId, depth: usize) -> Result<()> {
        self.put("[")?;
        let mut count = 0_u64;
        while let Some(block) = self.input.block()? {
            let indexes = count..count.saturating_add(block.count);
            count = indexes.end;
            if self.types[items].is_empty {
                check_empty_items(count)?;
            }
            for index in indexes {
                self.value(items, depth).map_err(|inner| within(PathStep::Index(index), inner))?;
                self.put(",")?;
            }
            self.input.end_block(block)?;
        }
        self.close("]")
    }

    fn map(&mut self, values: TypeId, depth: usize) -> Result<()> {
        self.put("{")?;
        while let Some(block) = self.input.block()? {
            for _ in 0..block.count {
                let key = self.input.text()?;
                self.member(key, values, depth)?;
            }
            self.input.end_block(block)?;
        }
        self.close("}")
    }

    fn bytes(&mut self, bytes: &[u8], meaning: Meaning) -> Result<()> {
        self.check_room(2 * bytes.len())?;
        let mut inner = Input { rest: bytes };
        match meaning {
            Meaning::None => self.scalar(to_hex(bytes)),
            Meaning::Decimal { scale, .. } => self.decimal(bytes, scale),
            Meaning::BigDecimal => self.decimal(inner.bytes()?, inner.long()?),
            Meaning::Uuid => self.scalar(Uuid::from_bytes(inner.array()?).to_string()),
            Meaning::Duration => {
                self.put("{")?;
                for part in DURATION_PARTS {
                    self.put(format!("\"{part}\":{},", u32::from_le_bytes(inner.array()?)))?;
                }
                self.close("}")
            }
        }
    }

    fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Result<()> {
        match decimal_text(unscaled, scale) {
            Some(text) => self.scalar(text),
            None => mismatch(format!("a decimal has more than {DECIMAL_BYTES_MAX} bytes")),
        }
    }

    /// JSON has no number for NaN or infinity.
    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<()> {
        let wide: f64 = number.into();
        if wide.is_finite() { self.scalar(number) } else { self.scalar(wide.to_string()) }
    }

    fn scalar(&mut self, value: impl Serialize) -> Result<()> {
        serde_json::to_writer(self, &value).or_else(|_| too_large())
    }

    fn close(&mut self, bracket: &str) -> Result<()> {
        self.json.pop_if(|last| *last == b',');
        self.put(bracket)
    }

    fn put(&mut self, json: impl AsRef<[u8]>) -> Result<()> {
        let json = json.as_ref();
        self.check_room(json.len()).map(|()| self.json.extend_from_slice(json))
    }

    /// Fails if the JSON would exceed its limit. Records that take no bytes can stand for any
    /// amount of it, so the limit also bounds the time.
    fn check_room(&self, more: usize) -> Result<()> {
        if more > CONVERTED_BYTES_MAX - self.json.len() { too_large() } else { Ok(()) }
    }
}

impl io::Write for Decoder<'_> {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.put(more).map(|()| more.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The name of an object's first member, up to any quote in it.
fn first_key(json: &[u8]) -> Option<&str> {
    str::from_utf8(json.strip_prefix(b"{\"")?.split(|byte| *byte == b'"').next()?).ok()
}

fn too_large<T>() -> Result<T> {
    mismatch(format!("as JSON, the content has more than {} MiB", CONVERTED_BYTES_MAX >> 20))
}
