//! Reads the records of a decompressed batch, one after the other.
//!
//! ```text
//! length varint | attributes i8 | timestamp delta varint | offset delta varint
//!   | key length varint, key | value length varint, value
//!   | header count varint, headers (key length varint, key, value length varint, value)
//! ```
//!
//! The records come from clients, so every step is checked. Only the two deltas of a record are
//! kept in memory, whatever lengths it claims.
//!
//! Errors are plain `ErrorKind`s, because an `io::Error` would cost a drop after each number.

use std::io::{BufRead, ErrorKind, Read};

use super::varint::{ByteSource, take_signed, take_varint, take_varint_of};

/// The position of a record in its batch, and whether it has a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordDeltas {
    /// The record's timestamp minus the batch's base timestamp, in milliseconds.
    pub timestamp: i64,
    /// The record's offset minus the batch's base offset.
    pub offset: i64,
    pub has_key: bool,
}

/// The fields of a record up to its value. The deltas are those of [`RecordDeltas`].
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordFront<'a> {
    /// The size of the whole record, with its length.
    pub bytes: usize,
    pub timestamp: i64,
    pub offset: i64,
    pub key: Option<&'a [u8]>,
    pub has_value: bool,
}

/// Reads the front of the first record, and doesn't check the rest of it. `None` at the end of
/// records that [`take_record`] has accepted.
#[inline(always)]
pub(super) fn record_front(records: &[u8]) -> Option<RecordFront<'_>> {
    let mut rest = records;
    let length = usize::try_from(take_length::<STORED>(&mut rest).ok()?).ok()?;
    let mut record = rest.get(..length)?;
    let bytes = records.len() - rest.len() + length;
    let _attributes = record.byte().ok()?;
    let timestamp = take_varint(&mut record).ok()?;
    let offset = take_varint(&mut record).ok()?;
    let key = match take_varint(&mut record).ok()? {
        -1 => None,
        key_bytes => Some(record.split_off(..usize::try_from(key_bytes).ok()?)?),
    };
    let has_value = take_varint(&mut record).ok()? != -1;
    Some(RecordFront { bytes, timestamp, offset, key, has_value })
}

/// Reads a field with its length. `None` if it is invalid, and `Some(None)` if it is null.
pub(super) fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take_signed(bytes)? {
        -1 => Some(None),
        length => bytes.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

/// The smallest size of a record: its length, attributes, two deltas, two lengths and a count.
pub(super) const RECORD_BYTES_MIN: usize = 7;

/// How many bits the varints of a record from a producer may take, apart from its timestamp. Java's
/// client reads no longer ones.
pub(super) const SENT: u32 = 32;
/// How many bits the varints of a stored record may take.
pub(super) const STORED: u32 = 64;

/// Reads the next record. `BITS` is [`SENT`] or [`STORED`].
///
/// # Errors
/// `UnexpectedEof` if the bytes end inside the record, `InvalidData` if the record is invalid, or
/// the error of the reader.
#[inline(always)]
pub(super) fn take_record<const BITS: u32>(
    records: &mut impl BufRead,
) -> Result<RecordDeltas, ErrorKind> {
    let held = records.fill_buf().map_err(|error| error.kind())?;
    let mut rest = held;
    // Nearly every record is completely in the buffer, and a slice is read much faster.
    if let Ok(record_bytes) = take_length::<BITS>(&mut rest)
        && let Some(mut record) =
            usize::try_from(record_bytes).ok().and_then(|bytes| rest.get(..bytes))
    {
        let read = held.len() - rest.len() + record.len();
        let deltas = inside::<BITS>(&mut record)?;
        if !record.is_empty() {
            return Err(ErrorKind::InvalidData);
        }
        records.consume(read);
        return Ok(deltas);
    }
    take_record_in_pieces::<BITS>(records)
}

/// Reads a record that goes beyond the buffer.
#[inline(never)]
fn take_record_in_pieces<const BITS: u32>(
    records: &mut impl BufRead,
) -> Result<RecordDeltas, ErrorKind> {
    let record_bytes = take_length::<BITS>(&mut Pieces(&mut *records))?;
    let mut record = Pieces(records.take(record_bytes));
    let deltas = inside::<BITS>(&mut record)?;
    if record.0.limit() == 0 { Ok(deltas) } else { Err(ErrorKind::InvalidData) }
}

/// A reader that hands out a record in several pieces.
struct Pieces<R>(R);

impl<R: BufRead> ByteSource for Pieces<R> {
    fn byte(&mut self) -> Result<u8, ErrorKind> {
        let held = self.0.fill_buf().map_err(|error| error.kind())?;
        let byte = *held.first().ok_or(ErrorKind::UnexpectedEof)?;
        self.0.consume(1);
        Ok(byte)
    }

    fn skip(&mut self, mut bytes: u64) -> Result<(), ErrorKind> {
        while bytes > 0 {
            let held = self.0.fill_buf().map_err(|error| error.kind())?.len();
            if held == 0 {
                return Err(ErrorKind::UnexpectedEof);
            }
            let skipped = usize::try_from(bytes).unwrap_or(usize::MAX).min(held);
            self.0.consume(skipped);
            bytes -= skipped as u64;
        }
        Ok(())
    }
}

/// Reads the part of a record that its length counts.
#[inline(always)]
fn inside<const BITS: u32>(record: &mut impl ByteSource) -> Result<RecordDeltas, ErrorKind> {
    let _attributes = record.byte()?;
    let timestamp = take_varint(record)?;
    let offset = take_varint_of::<BITS>(record)?;
    let has_key = skip_field::<BITS>(record)?;
    skip_field::<BITS>(record)?;
    for _ in 0..take_length::<BITS>(record)? {
        let key_bytes = take_length::<BITS>(record)?;
        record.skip(key_bytes)?;
        skip_field::<BITS>(record)?;
    }
    Ok(RecordDeltas { timestamp, offset, has_key })
}

/// Skips a field with its length. Returns whether there is one: a length of -1 stands for null.
#[inline(always)]
fn skip_field<const BITS: u32>(record: &mut impl ByteSource) -> Result<bool, ErrorKind> {
    match take_varint_of::<BITS>(record)? {
        -1 => Ok(false),
        bytes => {
            record.skip(u64::try_from(bytes).map_err(|_| ErrorKind::InvalidData)?)?;
            Ok(true)
        }
    }
}

#[inline(always)]
fn take_length<const BITS: u32>(bytes: &mut impl ByteSource) -> Result<u64, ErrorKind> {
    u64::try_from(take_varint_of::<BITS>(bytes)?).map_err(|_| ErrorKind::InvalidData)
}
