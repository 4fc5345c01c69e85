//! Writes a record in Avro as JSON. A union is shown as its value, a decimal as text, and bytes in
//! hex.

use std::io;

use num_bigint::{BigInt, Sign};
use serde::Serialize;

use super::schema::{Meaning, Schema, Type};
use crate::page::limits::PAGE_RECORD_BYTES_MAX;
use hutong_protocol::kafka::varint::take_signed;

/// The deepest nesting of Avro types that is decoded. It bounds the recursion, and so the stack.
const DEPTH_MAX: usize = 256;
/// The largest Avro decimal that is decoded, in bytes, which is about 2,400 digits. Finding the
/// digits of a number takes quadratic time.
const DECIMAL_BYTES_MAX: usize = 1024;
/// A decimal with a larger scale gets an exponent.
const SCALE_MAX: i64 = 1000;

const SHORT: &str = "it doesn't fit the schema: it ends too early";
const OUT_OF_RANGE: &str = "it doesn't fit the schema: a length or a choice is out of range";
const TOO_LARGE: &str = "as JSON it is too large for the page";

type Result<T> = std::result::Result<T, &'static str>;

/// Decodes an Avro value into JSON. Fails unless the value uses all of `content`.
pub fn to_json(schema: &Schema, content: &[u8]) -> std::result::Result<Vec<u8>, String> {
    let mut writer =
        Writer { types: &schema.types, input: Input { rest: content }, json: Vec::new() };
    let has_length = Input { rest: content }.all_bytes().is_some();
    match schema.types[0] {
        // If the whole schema is `bytes`, Confluent's serializers write them without a length.
        // Other serializers do write a length before a decimal.
        Type::Bytes(meaning) if matches!(meaning, Meaning::None) || !has_length => {
            writer.input.rest = &[];
            writer.bytes(content, meaning)?;
        }
        _ => writer.value(0, 0)?,
    }
    match writer.input.rest {
        [] => Ok(writer.json),
        _ => Err("it is longer than the schema says".into()),
    }
}

/// The bytes that aren't read yet.
struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..size).ok_or(SHORT)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().or(Err(SHORT))
    }

    fn long(&mut self) -> Result<i64> {
        take_signed(&mut self.rest).ok_or(SHORT)
    }

    fn size(&mut self) -> Result<usize> {
        usize::try_from(self.long()?).or(Err(OUT_OF_RANGE))
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        self.size().and_then(|size| self.take(size))
    }

    fn all_bytes(mut self) -> Option<&'a [u8]> {
        self.bytes().ok().filter(|_| self.rest.is_empty())
    }

    fn text(&mut self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?).or(Err("it doesn't fit the schema: a string isn't UTF-8"))
    }

    fn one_of<'b, T>(&mut self, all: &'b [T]) -> Result<&'b T> {
        all.get(self.size()?).ok_or(OUT_OF_RANGE)
    }
}

struct Writer<'a> {
    types: &'a [Type],
    input: Input<'a>,
    json: Vec<u8>,
}

impl Writer<'_> {
    fn value(&mut self, at: usize, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err("it is nested too deeply for the page");
        }
        let types = self.types;
        let input = &mut self.input;
        let depth = depth + 1;
        match &types[at] {
            Type::Null => self.put("null"),
            Type::Boolean => match input.array()? {
                [byte @ (0 | 1)] => self.scalar(byte == 1),
                _ => Err(OUT_OF_RANGE),
            },
            Type::Long => input.long().and_then(|number| self.scalar(number)),
            Type::Float => input.array().and_then(|bytes| self.float(f32::from_le_bytes(bytes))),
            Type::Double => input.array().and_then(|bytes| self.float(f64::from_le_bytes(bytes))),
            Type::String => input.text().and_then(|text| self.scalar(text)),
            Type::Bytes(meaning) => input.bytes().and_then(|bytes| self.bytes(bytes, *meaning)),
            Type::Fixed(size, meaning) => {
                input.take(*size).and_then(|bytes| self.bytes(bytes, *meaning))
            }
            Type::Enum(symbols) => input.one_of(symbols).and_then(|symbol| self.scalar(symbol)),
            Type::Union(all) => input.one_of(all).and_then(|branch| self.value(*branch, depth)),
            Type::Named(other) => self.value(*other, depth),
            Type::Array(items) => self.blocks("[", "]", |writer| writer.value(*items, depth)),
            Type::Map(values) => self.blocks("{", "}", |writer| {
                writer.input.text().and_then(|name| writer.field(name, *values, depth))
            }),
            Type::Record(fields) => {
                self.put("{")?;
                for (name, at) in fields {
                    self.field(name, *at, depth)?;
                    self.put(",")?;
                }
                self.close("}")
            }
        }
    }

    fn field(&mut self, name: &str, at: usize, depth: usize) -> Result<()> {
        self.scalar(name)?;
        self.put(":")?;
        self.value(at, depth)
    }

    /// The items of an array or a map come in blocks. A negative count is followed by a size.
    fn blocks(
        &mut self,
        open: &str,
        close: &str,
        item: impl Fn(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.put(open)?;
        loop {
            let count = match self.input.long()? {
                0 => return self.close(close),
                count @ ..0 => self.input.size().map(|_| count.unsigned_abs())?,
                count => count.unsigned_abs(),
            };
            self.check_room(count as usize)?;
            (0..count).try_for_each(|_| item(self).and_then(|()| self.put(",")))?;
        }
    }

    fn bytes(&mut self, bytes: &[u8], meaning: Meaning) -> Result<()> {
        self.check_room(2 * bytes.len())?;
        let mut inner = Input { rest: bytes };
        match meaning {
            Meaning::None => self.scalar(hex(bytes)),
            Meaning::Decimal { scale } => self.scalar(decimal(bytes, scale)?),
            Meaning::BigDecimal => self.scalar(decimal(inner.bytes()?, inner.long()?)?),
            Meaning::Uuid => {
                let parts = [4, 2, 2, 2, 6].into_iter().map(|size| inner.take(size).map(hex));
                self.scalar(parts.collect::<Result<Vec<_>>>()?.join("-"))
            }
            Meaning::Duration => {
                let mut next = || inner.array().map(u32::from_le_bytes);
                let months = next()?;
                let days = next()?;
                let ms = next()?;
                self.put(&format!(r#"{{"months":{months},"days":{days},"milliseconds":{ms}}}"#))
            }
        }
    }

    /// JSON has no number for NaN or infinity.
    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<()> {
        let wide: f64 = number.into();
        if wide.is_finite() { self.scalar(number) } else { self.scalar(wide.to_string()) }
    }

    fn scalar(&mut self, value: impl Serialize) -> Result<()> {
        serde_json::to_writer(self, &value).or(Err(TOO_LARGE))
    }

    fn close(&mut self, bracket: &str) -> Result<()> {
        self.json.pop_if(|last| *last == b',');
        self.put(bracket)
    }

    fn put(&mut self, json: &str) -> Result<()> {
        self.check_room(json.len()).map(|()| self.json.extend_from_slice(json.as_bytes()))
    }

    /// Fails if the JSON would exceed its size limit. Five bytes of Avro can stand for a billion
    /// nulls, so the limit also bounds the time for a record.
    fn check_room(&self, more: usize) -> Result<()> {
        if more > PAGE_RECORD_BYTES_MAX - self.json.len() { Err(TOO_LARGE) } else { Ok(()) }
    }
}

impl io::Write for Writer<'_> {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.check_room(more.len()).map_err(io::Error::other)?;
        self.json.write(more)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn decimal(unscaled: &[u8], scale: i64) -> Result<String> {
    if unscaled.len() > DECIMAL_BYTES_MAX {
        return Err("a decimal has too many digits for the page");
    }
    let number = BigInt::from_signed_bytes_be(unscaled);
    Ok(match scale {
        0 => number.to_string(),
        1..=SCALE_MAX => {
            let digits = format!("{:01$}", number.magnitude(), scale as usize + 1);
            let (whole, fraction) = digits.split_at(digits.len() - scale as usize);
            format!("{}{whole}.{fraction}", if number.sign() == Sign::Minus { "-" } else { "" })
        }
        _ => format!("{number}E{}", -i128::from(scale)),
    })
}
