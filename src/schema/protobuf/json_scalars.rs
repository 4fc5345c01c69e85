//! Reads the JSON of a number, a bool, an enum, a string or bytes.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use prost_types::field_descriptor_proto::Type;

use super::encoding::to_zigzag;
use super::mismatch::mismatch;
use super::types::{EnumType, FieldType, Types};
use super::well_known::is_null_value;
use crate::terms::Mismatch;

/// Above this, a float may stand for several integers.
const EXACT_FLOAT_END: f64 = (1_u64 << 53) as f64;

/// One value of JSON.
pub enum Token<'a> {
    String(String),
    /// The text of any other value.
    Other(&'a str),
}

impl<'a> Token<'a> {
    pub fn of(json: &'a str) -> Result<Token<'a>, Mismatch> {
        if !json.starts_with('"') {
            return Ok(Token::Other(json));
        }
        serde_json::from_str(json).map(Token::String).map_err(|_| expected("valid Unicode", json))
    }

    pub fn string(&self) -> Option<&str> {
        match self {
            Token::String(text) => Some(text),
            Token::Other(_) => None,
        }
    }

    /// The text without quotes, which numbers may have.
    fn bare(&self) -> &str {
        match self {
            Token::String(text) => text,
            Token::Other(text) => text,
        }
    }

    fn is_not(&self, wanted: &str) -> Mismatch {
        match self {
            Token::String(text) => expected(wanted, &format!("{:?}", format!("{text:.40}"))),
            Token::Other(json) => expected(wanted, json),
        }
    }
}

pub fn expected(wanted: &str, json: &str) -> Mismatch {
    let found = match json.as_bytes().first() {
        Some(b'{') => "an object",
        Some(b'[') => "a list",
        _ => json,
    };
    mismatch(format!("it must be {wanted}, and not {found:.60}"))
}

pub fn text(token: Token) -> Result<String, Mismatch> {
    match token {
        Token::String(text) => Ok(text),
        other => Err(other.is_not("a string")),
    }
}

/// Reads Base64 in either alphabet, with or without padding.
pub fn base64(token: Token) -> Result<Vec<u8>, Mismatch> {
    let standard = |text: &str| text.trim_end_matches('=').replace('-', "+").replace('_', "/");
    let bytes = token.string().and_then(|text| BASE64_STANDARD_NO_PAD.decode(standard(text)).ok());
    bytes.ok_or_else(|| token.is_not("a string in Base64"))
}

/// The bits that encode a number, a bool or an enum.
pub fn bits(types: &Types, field: &FieldType, token: &Token) -> Result<u64, Mismatch> {
    let signed_32 = i32::MIN.into()..=i32::MAX.into();
    let signed_64 = i64::MIN.into()..=i64::MAX.into();
    // Rust reads a number that is too large as infinite, and knows JSON's names for such floats.
    let is_named = !token.bare().contains(|letter: char| letter.is_ascii_digit());
    let no_float = || token.is_not("a number in the range of its type");
    Ok(match field.kind {
        Type::Int32 | Type::Sfixed32 => integer(token, signed_32)? as u64,
        Type::Int64 | Type::Sfixed64 => integer(token, signed_64)? as u64,
        Type::Sint32 => to_zigzag(integer(token, signed_32)? as i64),
        Type::Sint64 => to_zigzag(integer(token, signed_64)? as i64),
        Type::Uint32 | Type::Fixed32 => integer(token, 0..=u32::MAX.into())? as u64,
        Type::Uint64 | Type::Fixed64 => integer(token, 0..=u64::MAX.into())? as u64,
        Type::Float => {
            let parsed = token.bare().parse::<f32>().ok();
            let number = parsed.filter(|number| number.is_finite() || is_named);
            number.ok_or_else(no_float)?.to_bits().into()
        }
        Type::Double => {
            let parsed = token.bare().parse::<f64>().ok();
            parsed.filter(|number| number.is_finite() || is_named).ok_or_else(no_float)?.to_bits()
        }
        Type::Enum => enum_number(&types.enums[field.target], token)? as u64,
        _ => match token {
            Token::Other("false") => 0,
            Token::Other("true") => 1,
            _ => return Err(token.is_not("true or false")),
        },
    })
}

fn integer(token: &Token, range: RangeInclusive<i128>) -> Result<i128, Mismatch> {
    let from_float = || {
        let number: f64 = token.bare().parse().ok()?;
        (number.fract() == 0.0 && number.abs() < EXACT_FLOAT_END).then_some(number as i128)
    };
    let number = token.bare().parse().ok().or_else(from_float);
    number.filter(|number| range.contains(number)).ok_or_else(|| {
        token.is_not(&format!("an integer from {} to {}", range.start(), range.end()))
    })
}

fn enum_number(declared: &EnumType, token: &Token) -> Result<i32, Mismatch> {
    let number = match token {
        Token::Other("null") if is_null_value(declared) => Some(0),
        Token::Other(number) => number.parse().ok(),
        Token::String(name) => declared.numbers.get(name).copied(),
    };
    let number = number.ok_or_else(|| {
        let names = Vec::from_iter(declared.names.values().take(10).map(String::as_str));
        token.is_not(&format!("a value of {}, such as {}", declared.name, names.join(", ")))
    })?;
    declared.check(number).map_err(mismatch)?;
    Ok(number)
}
