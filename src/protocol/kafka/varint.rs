//! Varints: numbers with seven bits in each byte, the lowest first. The high bit of a byte says
//! that another follows. Signed ones use zigzag encoding, so that small negative numbers are short.

use std::io::ErrorKind;

use super::decode_error::DecodeError;

/// Where the bytes of a record come from.
pub(super) trait ByteSource {
    fn byte(&mut self) -> Result<u8, ErrorKind>;

    /// Skips bytes without storing them.
    fn skip(&mut self, bytes: u64) -> Result<(), ErrorKind>;
}

impl ByteSource for &[u8] {
    #[inline]
    fn byte(&mut self) -> Result<u8, ErrorKind> {
        let (first, rest) = self.split_first().ok_or(ErrorKind::UnexpectedEof)?;
        *self = rest;
        Ok(*first)
    }

    #[inline]
    fn skip(&mut self, bytes: u64) -> Result<(), ErrorKind> {
        let rest = usize::try_from(bytes).ok().and_then(|bytes| self.get(bytes..));
        *self = rest.ok_or(ErrorKind::UnexpectedEof)?;
        Ok(())
    }
}

/// Appends an unsigned varint.
#[inline]
pub fn put_unsigned(out: &mut Vec<u8>, value: impl Into<u64>) {
    let mut value = value.into();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed varint.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, ((value << 1) ^ (value >> 63)) as u64);
}

/// The size of a value that `put_unsigned` writes.
#[inline]
pub(super) fn unsigned_bytes(value: u32) -> usize {
    (38 - (value | 1).leading_zeros() as usize) / 7
}

/// Reads an unsigned varint. `None` if it is invalid.
#[inline]
pub fn take_unsigned(bytes: &mut &[u8]) -> Option<u64> {
    match u64::from(bytes.byte().ok()?) {
        value @ ..0x80 => Some(value),
        first => take_long_varint::<64>(first & 0x7f, bytes).ok(),
    }
}

/// Reads a signed varint. `None` if it is invalid.
#[inline]
pub fn take_signed(bytes: &mut &[u8]) -> Option<i64> {
    take_varint(bytes).ok()
}

/// Reads a signed varint of at most 64 bits.
#[inline(always)]
pub(super) fn take_varint(bytes: &mut impl ByteSource) -> Result<i64, ErrorKind> {
    take_varint_of::<64>(bytes)
}

/// Reads a signed varint that has no more bytes than `BITS` bits need.
#[inline(always)]
pub(super) fn take_varint_of<const BITS: u32>(
    bytes: &mut impl ByteSource,
) -> Result<i64, ErrorKind> {
    // Most numbers of a record have one byte.
    let mut value = u64::from(bytes.byte()?);
    if value >= 0x80 {
        value = take_long_varint::<BITS>(value & 0x7f, bytes)?;
    }
    Ok((value >> 1) as i64 ^ -((value & 1) as i64))
}

/// Reads the rest of a varint whose first byte has these bits.
#[inline(always)]
fn take_long_varint<const BITS: u32>(
    mut value: u64,
    bytes: &mut impl ByteSource,
) -> Result<u64, ErrorKind> {
    let mut shift = 7;
    while shift < BITS {
        let byte = bytes.byte()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
        shift += 7;
    }
    Err(ErrorKind::InvalidData)
}

/// Reads an unsigned varint of at most 32 bits, as the fields of a request have them.
#[inline]
pub(super) fn take_u32(bytes: &mut &[u8]) -> Result<u32, DecodeError> {
    let first = bytes.byte().map_err(|_| DecodeError::Truncated)?;
    if first < 0x80 {
        return Ok(u32::from(first));
    }
    take_long_u32(u32::from(first & 0x7f), bytes)
}

fn take_long_u32(mut value: u32, bytes: &mut &[u8]) -> Result<u32, DecodeError> {
    for shift in [7, 14, 21, 28] {
        let byte = bytes.byte().map_err(|_| DecodeError::Truncated)?;
        // The crate would drop the bits above 32 and continue. Both must see the same value.
        if shift == 28 && byte > 0x0f {
            return Err(DecodeError::Malformed("a varint has more than 32 bits"));
        }
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(DecodeError::Malformed("a varint has more than 5 bytes"))
}
