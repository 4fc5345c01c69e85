//! Encodes the values that have no others inside, from JSON.

use hutong_protocol::kafka::varint::put_signed;
use uuid::Uuid;

use super::input::{Result, mismatch};
use super::limits::DECIMAL_BYTES_MAX;
use super::logical::{DURATION_PARTS, Decimal, Meaning, from_hex};
use super::syntax::{Json, quote, shorten};
use super::types::{Kind, Type, some_of};

/// Who wrote a piece of JSON.
#[derive(Clone, Copy, PartialEq)]
pub enum JsonAuthor {
    /// A user, or `decode`.
    User,
    /// A field's default. It has bytes as the characters up to U+00FF, whatever they mean, and its
    /// unions have no tags.
    Default,
}

/// Appends a scalar. It fails for all other types, and says what they expect.
pub fn put(out: &mut Vec<u8>, own: &Type, json: &Json<'_>, origin: JsonAuthor) -> Result<()> {
    let wrong = || mismatch(format!("expected {}, and found {}", expected(own), json.describe()));
    match (&own.kind, json) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push(u8::from(*value)),
        (Kind::Int, _) => {
            return json.as_i32().map_or_else(wrong, |int| put_long(out, int.into()));
        }
        (Kind::Long, _) => return json.as_i64().map_or_else(wrong, |long| put_long(out, long)),
        (Kind::Float, _) => match float::<f32>(json) {
            Some(number) => out.extend(number.to_le_bytes()),
            None => return wrong(),
        },
        (Kind::Double, _) => match float::<f64>(json) {
            Some(number) => out.extend(number.to_le_bytes()),
            None => return wrong(),
        },
        (Kind::String, Json::String(text)) => {
            // Consumers convert such a string, and fail if they can't.
            if origin == JsonAuthor::User && is_uuid(own) && uuid(text).is_none() {
                return wrong();
            }
            put_with_length(out, text.as_bytes());
        }
        (Kind::Enum(of_enum), Json::String(text)) => match of_enum.symbols.get_index_of(&**text) {
            Some(index) => put_signed(out, index as i64),
            None => return wrong(),
        },
        (Kind::Bytes(meaning), _) => match bytes(json, *meaning, None, origin)? {
            Some(bytes) => put_with_length(out, &bytes),
            None => return wrong(),
        },
        (Kind::Fixed(size, meaning), _) => match bytes(json, *meaning, Some(*size), origin)? {
            Some(bytes) if bytes.len() == *size => out.extend(bytes),
            _ => return wrong(),
        },
        _ => return wrong(),
    }
    Ok(())
}

fn put_long(out: &mut Vec<u8>, number: i64) -> Result<()> {
    put_signed(out, number);
    Ok(())
}

pub fn put_with_length(out: &mut Vec<u8>, bytes: &[u8]) {
    put_signed(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

/// Reads a number that is in the type's range, or a string for NaN or infinity.
fn float<F: std::str::FromStr + Into<f64> + Copy>(json: &Json<'_>) -> Option<F> {
    match json {
        Json::Number(text) => text.parse().ok().filter(|number: &F| (*number).into().is_finite()),
        Json::String(text) => match &**text {
            "NaN" | "inf" | "-inf" | "Infinity" | "-Infinity" => text.parse().ok(),
            _ => None,
        },
        _ => None,
    }
}

fn is_uuid(own: &Type) -> bool {
    own.logical_type() == Some("uuid")
}

/// Reads a UUID with its hyphens, which is the only form that Java reads.
fn uuid(text: &str) -> Option<Uuid> {
    text.parse::<uuid::fmt::Hyphenated>().ok().map(Uuid::from)
}

/// Returns `None` for JSON of the wrong form. `size` is only given for a `fixed`.
fn bytes(
    json: &Json<'_>,
    meaning: Meaning,
    size: Option<usize>,
    origin: JsonAuthor,
) -> Result<Option<Vec<u8>>> {
    Ok(match (meaning, json) {
        (_, Json::String(text)) if origin == JsonAuthor::Default => {
            text.chars().map(|letter| u8::try_from(letter).ok()).collect()
        }
        _ if origin == JsonAuthor::Default => None,
        (Meaning::None, Json::String(text)) => from_hex(text),
        (Meaning::Uuid, Json::String(text)) => uuid(text).map(|uuid| uuid.as_bytes().to_vec()),
        (Meaning::Duration, Json::Object(members)) if members.len() == DURATION_PARTS.len() => {
            let part = |name| Some(u32::try_from(json.get(name)?.as_i64()?).ok()?.to_le_bytes());
            DURATION_PARTS.into_iter().map(part).collect::<Option<Vec<_>>>().map(|all| all.concat())
        }
        (
            Meaning::Decimal { .. } | Meaning::BigDecimal,
            Json::String(text) | Json::Number(text),
        ) => {
            let Some(number) = Decimal::read(text) else { return Ok(None) };
            match decimal(&number, meaning, size) {
                Ok(bytes) => Some(bytes),
                Err(why) => return mismatch(format!("the decimal {} {why}", shorten(text))),
            }
        }
        _ => None,
    })
}

fn decimal(
    number: &Decimal,
    meaning: Meaning,
    size: Option<usize>,
) -> std::result::Result<Vec<u8>, String> {
    let Meaning::Decimal { precision, scale } = meaning else {
        let mut bytes = Vec::new();
        let scale = i32::try_from(number.scale).map_err(|_| "has too large an exponent")?;
        put_with_length(&mut bytes, &number.unscaled(i64::MAX, scale.into())?);
        put_signed(&mut bytes, scale.into());
        return Ok(bytes);
    };
    // A byte holds less than three digits. The digits of a longer number aren't worth computing.
    let precision = size.map_or(precision, |size| precision.min(3 * size as i64));
    let unscaled = number.unscaled(precision, scale)?;
    let Some(size) = size else { return Ok(unscaled) };
    if !(unscaled.len()..=DECIMAL_BYTES_MAX).contains(&size) {
        return Err(format!("can't be written in {size} bytes"));
    }
    let sign = if unscaled[0] >= 0x80 { 0xff } else { 0 };
    Ok([vec![sign; size - unscaled.len()], unscaled].concat())
}

/// What JSON a type takes, for a message.
pub fn expected(own: &Type) -> String {
    const UUID: &str = "a UUID such as \"123e4567-e89b-12d3-a456-426614174000\"";
    let whole = |bits| match own.logical_type() {
        Some(logical) => format!("a whole number of {bits} bits for {}", quote(logical)),
        None => format!("a whole number of {bits} bits"),
    };
    match &own.kind {
        Kind::Null => "null".into(),
        Kind::Boolean => "true or false".into(),
        Kind::Int => whole(32),
        Kind::Long => whole(64),
        Kind::Float | Kind::Double => format!("a number that fits a {own}"),
        Kind::String if is_uuid(own) => UUID.into(),
        Kind::String => "a string".into(),
        Kind::Enum(of_enum) => format!("one of {}", some_of(of_enum.symbols.iter())),
        Kind::Bytes(meaning) | Kind::Fixed(_, meaning) => match (meaning, &own.kind) {
            (Meaning::None, Kind::Fixed(size, _)) => format!("{size} bytes as a string in hex"),
            (Meaning::None, _) => "bytes as a string in hex, such as \"00ff\"".into(),
            (Meaning::Uuid, _) => UUID.into(),
            (Meaning::Duration, _) => "an object with months, days and milliseconds".into(),
            _ => "a decimal such as \"12.50\"".into(),
        },
        Kind::Array(_) => "an array".into(),
        Kind::Map(_) | Kind::Record(_) => "an object".into(),
        Kind::Union(_) => "a value of a union".into(),
    }
}
