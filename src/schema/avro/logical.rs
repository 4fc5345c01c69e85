//! The logical types that give bytes a meaning, and the text that stands for such bytes in JSON.

use num_bigint::{BigInt, Sign};

use super::limits::DECIMAL_BYTES_MAX;
use super::syntax::Json;

/// A decimal with a larger scale is written with an exponent.
const PLAIN_SCALE_MAX: i64 = 1000;
/// No decimal of `DECIMAL_BYTES_MAX` bytes has more digits.
const DIGITS_MAX: i64 = DECIMAL_BYTES_MAX as i64 * 5 / 2;

/// The parts of a duration, as JSON names them.
pub const DURATION_PARTS: [&str; 3] = ["months", "days", "milliseconds"];

/// The logical type of `bytes` or of a `fixed`.
#[derive(Clone, Copy, PartialEq)]
pub enum Meaning {
    None,
    Decimal { precision: i64, scale: i64 },
    BigDecimal,
    Uuid,
    Duration,
}

impl Meaning {
    /// Reads a type's attributes. `size` is only given for a `fixed`. As the specification says, an
    /// invalid logical type is ignored.
    pub fn of(schema: &Json<'_>, size: Option<usize>) -> Meaning {
        match (schema.get("logicalType").and_then(Json::as_str), size) {
            (Some("decimal"), _) => {
                let precision = schema.get("precision").and_then(Json::as_i64);
                match (precision, schema.get("scale").map_or(Some(0), Json::as_i64)) {
                    (Some(precision @ 1..), Some(scale @ 0..)) if scale <= precision => {
                        Meaning::Decimal { precision, scale }
                    }
                    _ => Meaning::None,
                }
            }
            (Some("big-decimal"), None) => Meaning::BigDecimal,
            (Some("uuid"), Some(16)) => Meaning::Uuid,
            (Some("duration"), Some(12)) => Meaning::Duration,
            _ => Meaning::None,
        }
    }
}

pub fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|[high, low]| Some((digit(*high)? << 4 | digit(*low)?) as u8)).collect()
}

/// The text of a decimal, or `None` if it has too many digits.
pub fn decimal_text(unscaled: &[u8], scale: i64) -> Option<String> {
    let number = (unscaled.len() <= DECIMAL_BYTES_MAX).then_some(unscaled)?;
    let number = BigInt::from_signed_bytes_be(number);
    Some(match scale {
        0 => number.to_string(),
        1..=PLAIN_SCALE_MAX => {
            let digits = format!("{:01$}", number.magnitude(), scale as usize + 1);
            let (whole, fraction) = digits.split_at(digits.len() - scale as usize);
            format!("{}{whole}.{fraction}", if number.sign() == Sign::Minus { "-" } else { "" })
        }
        _ => format!("{number}E{}", -i128::from(scale)),
    })
}

/// A decimal that was read from text.
pub struct Decimal {
    is_negative: bool,
    /// The digits without leading zeros, and so none for zero.
    digits: String,
    /// How many of the digits follow the point. It is negative if zeros are to be appended.
    pub scale: i64,
}

impl Decimal {
    /// Reads text such as `-12.50` or `1E3`.
    pub fn read(text: &str) -> Option<Decimal> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = number.strip_prefix(['-', '+']).unwrap_or(number);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(Decimal {
            is_negative: number.starts_with('-'),
            digits: digits.trim_start_matches('0').into(),
            scale: (fraction.len() as i64).checked_sub(exponent.parse().ok()?)?,
        })
    }

    /// The number times ten to the power of `scale`, in two's complement. It is never rounded.
    pub fn unscaled(&self, precision: i64, scale: i64) -> Result<Vec<u8>, String> {
        if self.digits.is_empty() {
            return Ok(vec![0]);
        }
        let count = scale.saturating_sub(self.scale).saturating_add(self.digits.len() as i64);
        let significant = self.digits.trim_end_matches('0');
        if count < significant.len() as i64 {
            return Err(format!("has more than {scale} digits after the point: round it"));
        }
        let too_many =
            || format!("has more than the {} digits that fit", precision.min(DIGITS_MAX));
        if count > precision.min(DIGITS_MAX) {
            return Err(too_many());
        }
        let sign = if self.is_negative { "-" } else { "" };
        let number = format!("{sign}{significant:0<0$}", count as usize).parse::<BigInt>();
        let bytes = number.ok().map(|number| number.to_signed_bytes_be());
        bytes.filter(|bytes| bytes.len() <= DECIMAL_BYTES_MAX).ok_or_else(too_many)
    }
}
