//! Takes a batch apart into whole records, for the tools that show them.

use std::borrow::Cow;
use std::io::{ErrorKind, Read};

use super::compression;
use super::record_batch::{BATCH_HEADER_BYTES, BatchHeader, CODEC_NONE, crc_matches};
use super::records::take_field;
use super::varint::take_signed;

/// Why the records of a batch can't be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnpackError {
    /// The crc, the compressed data or a record is wrong.
    #[error("is damaged")]
    Damaged,
    /// More comes out than the caller allows.
    #[error("is too large when it is decompressed")]
    TooLarge,
}

/// A record as a consumer sees it.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The record's offset in its partition.
    pub offset: i64,
    /// In milliseconds since 1970, or -1.
    pub timestamp: i64,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value. It is null in a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers, in their order.
    pub headers: Headers<'a>,
}

impl<'a> Record<'a> {
    /// The value of the last header with this name. `Some(None)` if that is null or not text.
    pub fn header(&self, name: &str) -> Option<Option<&'a str>> {
        let (_, value) = self.headers.filter(|(key, _)| *key == name.as_bytes()).last()?;
        Some(value.and_then(|value| str::from_utf8(value).ok()))
    }
}

/// The names and values of a record's headers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Headers<'a>(&'a [u8]);

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        Some((take_field(&mut self.0)??, take_field(&mut self.0)?))
    }
}

/// A batch whose records are decompressed.
pub struct Unpacked<'a> {
    header: BatchHeader,
    records: Cow<'a, [u8]>,
}

impl<'a> Unpacked<'a> {
    /// Checks the crc of one whole batch. What is decompressed counts `bytes_left` down.
    pub fn new(batch: &'a [u8], bytes_left: &mut u64) -> Result<Unpacked<'a>, UnpackError> {
        let header = BatchHeader::read(batch).filter(|_| crc_matches(batch));
        let header = header.ok_or(UnpackError::Damaged)?;
        let stored = &batch[BATCH_HEADER_BYTES..];
        // Compaction leaves empty batches behind, which have nothing to decompress.
        if header.codec() == CODEC_NONE || header.record_count == 0 {
            return Ok(Unpacked { header, records: Cow::Borrowed(stored) });
        }
        let mut records = Vec::new();
        let reader = compression::reader(header.codec(), stored, bytes_left);
        match reader.ok_or(UnpackError::Damaged)?.read_to_end(&mut records) {
            Ok(_) => Ok(Unpacked { header, records: Cow::Owned(records) }),
            Err(error) if error.kind() == ErrorKind::FileTooLarge => Err(UnpackError::TooLarge),
            Err(_) => Err(UnpackError::Damaged),
        }
    }

    /// The records in their order. The caller must stop at the first error.
    pub fn records(&self) -> impl Iterator<Item = Result<Record<'_>, UnpackError>> {
        records_in(&self.records, &self.header)
    }

    /// Whether the bytes end with the last record that the header counts.
    pub fn has_only_its_records(&self) -> bool {
        let mut rest = &self.records[..];
        (0..self.header.record_count).all(|_| take_field(&mut rest).is_some()) && rest.is_empty()
    }
}

/// The records in the decompressed bytes behind a batch's header.
pub(super) fn records_in<'a>(
    mut bytes: &'a [u8],
    header: &BatchHeader,
) -> impl Iterator<Item = Result<Record<'a>, UnpackError>> {
    (0..header.record_count)
        .map(move |_| take_whole(&mut bytes, header).ok_or(UnpackError::Damaged))
}

fn take_whole<'a>(records: &mut &'a [u8], batch: &BatchHeader) -> Option<Record<'a>> {
    let (_attributes, mut rest) = take_field(records)??.split_first()?;
    let created = batch.base_timestamp.wrapping_add(take_signed(&mut rest)?);
    let timestamp = if batch.append_time() { batch.max_timestamp } else { created };
    let offset = batch.base_offset.checked_add(take_signed(&mut rest)?)?;
    let key = take_field(&mut rest)?;
    let value = take_field(&mut rest)?;
    let header_count = take_signed(&mut rest)?;
    let headers = Headers(rest);
    let mut unchecked = Headers(rest);
    for _ in 0..header_count {
        unchecked.next()?;
    }
    unchecked.0.is_empty().then_some(Record { offset, timestamp, key, value, headers })
}
