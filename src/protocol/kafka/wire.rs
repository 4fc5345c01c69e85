//! Reading and writing the protocol's primitive types.
//!
//! The reader checks every step against the end of the frame; the writers append to a buffer.

use super::decode_error::DecodeError;
use super::varint::{put_unsigned, take_u32};

/// A position in a frame, which never goes past the frame's end.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaFields<'a> {
    /// The unread bytes. One check is enough to see whether there are enough of them.
    rest: &'a [u8],
    /// The size of the whole frame.
    frame_bytes: usize,
}

impl<'a> KafkaFields<'a> {
    /// Reads from `at` on. If that is behind the end, every read fails.
    #[inline]
    pub(super) fn new(bytes: &'a [u8], at: usize) -> KafkaFields<'a> {
        KafkaFields { rest: bytes.get(at..).unwrap_or_default(), frame_bytes: bytes.len() }
    }

    /// How many bytes were read, counted from the start of the frame.
    #[inline]
    pub(super) fn at(&self) -> usize {
        self.frame_bytes - self.rest.len()
    }

    /// How many bytes are unread.
    #[inline]
    pub(super) fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    fn chunk<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (chunk, rest) = self.rest.split_first_chunk::<N>().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(*chunk)
    }

    #[inline]
    pub(super) fn i8(&mut self) -> Result<i8, DecodeError> {
        Ok(i8::from_be_bytes(self.chunk()?))
    }

    #[inline]
    pub(super) fn i16(&mut self) -> Result<i16, DecodeError> {
        Ok(i16::from_be_bytes(self.chunk()?))
    }

    #[inline]
    pub(super) fn i32(&mut self) -> Result<i32, DecodeError> {
        Ok(i32::from_be_bytes(self.chunk()?))
    }

    /// Reads the next `count` bytes.
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    /// Reads an unsigned varint of at most 32 bits.
    #[inline]
    pub(super) fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        take_u32(&mut self.rest)
    }

    /// Reads the bytes of a string, or `None` for null.
    #[inline]
    pub(super) fn nullable_string(
        &mut self,
        flexible: bool,
    ) -> Result<Option<&'a [u8]>, DecodeError> {
        let length =
            if flexible { i64::from(self.unsigned_varint()?) - 1 } else { i64::from(self.i16()?) };
        if length > i64::from(i16::MAX) {
            return Err(DecodeError::Bounds("a string has more than 32767 bytes"));
        }
        self.nullable(length)
    }

    /// Reads the bytes of a byte array, or `None` for null.
    #[inline(always)]
    pub(super) fn nullable_bytes(
        &mut self,
        flexible: bool,
    ) -> Result<Option<&'a [u8]>, DecodeError> {
        let length = self.count(flexible)?;
        self.nullable(length)
    }

    #[inline]
    fn nullable(&mut self, length: i64) -> Result<Option<&'a [u8]>, DecodeError> {
        match length {
            -1 => Ok(None),
            0.. => self.take(length as usize).map(Some),
            _ => Err(DecodeError::Malformed("a length is negative")),
        }
    }

    /// Reads the count of an array as it is: -1 for null, and possibly other negative numbers.
    #[inline(always)]
    pub(super) fn count(&mut self, flexible: bool) -> Result<i64, DecodeError> {
        Ok(if flexible { i64::from(self.unsigned_varint()?) - 1 } else { i64::from(self.i32()?) })
    }

    /// Reads the count of an array that can't be null. Refuses it if the unread bytes aren't enough
    /// for that many elements of `element_bytes_min` bytes.
    #[inline]
    pub(super) fn array(
        &mut self,
        flexible: bool,
        element_bytes_min: usize,
    ) -> Result<usize, DecodeError> {
        let count = self.count(flexible)?;
        if count < 0 {
            return Err(DecodeError::Malformed("an array is null or has a negative count"));
        }
        if count as u64 * element_bytes_min as u64 > self.remaining() as u64 {
            return Err(DecodeError::Bounds("an array counts more elements than the frame holds"));
        }
        Ok(count as usize)
    }

    /// Skips a section of tagged fields, which is almost always the single byte 0.
    #[inline]
    pub(super) fn skip_tagged_fields(&mut self) -> Result<(), DecodeError> {
        let count = self.unsigned_varint()?;
        if count == 0 {
            return Ok(());
        }
        self.skip_some_tagged_fields(count)
    }

    #[cold]
    fn skip_some_tagged_fields(&mut self, count: u32) -> Result<(), DecodeError> {
        self.check_tagged_field_count(count)?;
        for _ in 0..count {
            self.unsigned_varint()?;
            let bytes = self.unsigned_varint()?;
            self.take(bytes as usize)?;
        }
        Ok(())
    }

    /// Refuses an impossible number of tagged fields. Each one takes at least two bytes.
    pub(super) fn check_tagged_field_count(&self, count: u32) -> Result<(), DecodeError> {
        if count as usize > self.remaining() / 2 {
            return Err(DecodeError::Bounds("more tagged fields are counted than the frame holds"));
        }
        Ok(())
    }
}

/// Appends an array's count.
#[inline]
pub(super) fn put_count(out: &mut Vec<u8>, flexible: bool, count: usize) {
    // The counts come from our own collections, whose limits are much lower.
    debug_assert!(count < i32::MAX as usize);
    if flexible {
        put_unsigned(out, count as u32 + 1);
    } else {
        out.extend_from_slice(&(count as i32).to_be_bytes());
    }
}

/// Appends a string. If it is too long for the encoding, it is cut.
#[inline]
pub(super) fn put_string(out: &mut Vec<u8>, flexible: bool, string: &[u8]) {
    let string = &string[..string.len().min(i16::MAX as usize)];
    if flexible {
        put_unsigned(out, string.len() as u32 + 1);
    } else {
        out.extend_from_slice(&(string.len() as i16).to_be_bytes());
    }
    out.extend_from_slice(string);
}

/// Appends a string or null.
#[inline]
pub(super) fn put_nullable_string(out: &mut Vec<u8>, flexible: bool, string: Option<&str>) {
    match string {
        Some(string) => put_string(out, flexible, string.as_bytes()),
        None if flexible => out.push(0),
        None => out.extend_from_slice(&(-1i16).to_be_bytes()),
    }
}

/// Reserves space for a frame's length, and returns its position.
#[inline]
pub(super) fn begin_frame(out: &mut Vec<u8>, correlation_id: i32, flexible_header: bool) -> usize {
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&correlation_id.to_be_bytes());
    if flexible_header {
        out.push(0);
    }
    at
}

/// Sets the length of the frame that began at `at`. `spliced_bytes` will be inserted into the
/// frame.
///
/// # Panics
/// If the frame has 2 GiB or more. The limits on responses prevent that.
#[inline]
pub(super) fn end_frame(out: &mut [u8], at: usize, spliced_bytes: usize) {
    let bytes = out.len() - at - 4 + spliced_bytes;
    let length = i32::try_from(bytes).expect("a response frame is shorter than 2 GiB");
    out[at..at + 4].copy_from_slice(&length.to_be_bytes());
}
