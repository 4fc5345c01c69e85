//! Takes records out of a stored batch, for compaction.
//!
//! A record that stays keeps its bytes. These count from the batch's base offset, base timestamp
//! and base sequence, so those stay as well, even if the first record goes. The batch's end does
//! move, to the last record that stays, and a batch without records goes. Kafka keeps both, and
//! several clients wait for ever at a batch that is empty or ends in a gap.
//!
//! A topic may have accepted batches without looking inside. So a batch is checked as a whole
//! before any of its keys counts.

use std::io::Read;
use std::ops::Range;

use super::compression;
use super::crc::crc32c;
use super::record_batch::{
    ATTRIBUTES_AT, BATCH_HEADER_BYTES, BatchHeader, CODEC_NONE, LENGTH_PREFIX_BYTES,
    MAX_TIMESTAMP_AT, update_crc,
};
use super::record_check::NO_TIMESTAMP;
use super::records::{RecordFront, STORED, record_front, take_record};
use crate::limits::{PRODUCE_DECOMPRESSED_BYTES_MAX, RECORD_BATCH_BYTES_MAX};

const LAST_OFFSET_DELTA: Range<usize> = 23..27;

/// The fields of a record that compaction needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyed<'a> {
    /// The record's offset in the partition.
    pub offset: i64,
    /// The record's key. An empty key is a key like any other.
    pub key: Option<&'a [u8]>,
    /// Whether the record's value is null, which deletes the key.
    pub is_tombstone: bool,
}

/// Calls `visit` for each record of a whole batch, in order. If the batch can't be read to its end,
/// there is no call at all.
///
/// A compressed batch is decompressed into `scratch`, up to the size that Produce accepts.
pub fn keys(batch: &[u8], scratch: &mut Vec<u8>, mut visit: impl FnMut(Keyed<'_>)) {
    let Some(header) = open(batch, scratch, PRODUCE_DECOMPRESSED_BYTES_MAX) else { return };
    let mut records = records_of(&header, batch, scratch);
    while let Some(record) = record_front(records) {
        visit(keyed(&header, &record));
        records = &records[record.bytes..];
    }
}

/// Appends a batch to `out` with only the records that `keeps` wants, or nothing if it wants none.
/// `keeps` is called just as [`keys`] calls its `visit`.
///
/// The batch is appended as it is if all records stay, or if it can't be read. The same goes for a
/// batch that its producer has compressed so much better that the rest wouldn't fit into
/// [`RECORD_BATCH_BYTES_MAX`] here.
pub fn retain(
    batch: &[u8],
    scratch: &mut Vec<u8>,
    out: &mut Vec<u8>,
    mut keeps: impl FnMut(Keyed<'_>) -> bool,
) {
    let Some(header) = open(batch, scratch, PRODUCE_DECOMPRESSED_BYTES_MAX) else {
        return out.extend_from_slice(batch);
    };
    let is_compressed = header.codec() != CODEC_NONE;
    let start = out.len();
    out.extend_from_slice(&batch[..BATCH_HEADER_BYTES]);
    let mut kept = Kept::NONE;
    let mut at = 0;
    while let Some(record) = record_front(&records_of(&header, batch, scratch)[at..]) {
        let place = at..at + record.bytes;
        at = place.end;
        if !keeps(keyed(&header, &record)) {
            continue;
        }
        let to = kept.bytes;
        kept.add(&header, &record);
        if !is_compressed {
            out.extend_from_slice(&batch[BATCH_HEADER_BYTES..][place]);
        } else if to < place.start {
            scratch.copy_within(place, to);
        }
    }
    if kept.count == 0 {
        return out.truncate(start);
    }
    let has_lost = kept.count < header.record_count;
    if is_compressed {
        let is_rebuilt = has_lost
            && compression::compress(header.codec(), &scratch[..kept.bytes], out).is_ok()
            && out.len() - start <= RECORD_BATCH_BYTES_MAX;
        if !is_rebuilt {
            out.truncate(start);
            return out.extend_from_slice(batch);
        }
    }
    if has_lost {
        kept.correct_header(&header, &mut out[start..]);
    }
}

/// Lets a whole batch end at this offset, which must be that of its last record.
pub fn end_at(batch: &mut [u8], header: &BatchHeader, last_offset: i64) {
    let delta = (last_offset - header.base_offset) as i32;
    batch[LAST_OFFSET_DELTA].copy_from_slice(&delta.to_be_bytes());
    update_crc(batch);
}

/// Checks a batch, and decompresses its records into `scratch` if they are compressed.
pub(super) fn open(
    batch: &[u8],
    scratch: &mut Vec<u8>,
    mut bytes_left: u64,
) -> Option<BatchHeader> {
    let header = BatchHeader::read(batch).filter(|header| header.batch_bytes == batch.len())?;
    // A rebuilt batch gets a new crc, which must not vouch for damaged records.
    if header.is_control() || crc32c(&batch[ATTRIBUTES_AT..]) != header.crc {
        return None;
    }
    if header.codec() != CODEC_NONE {
        scratch.clear();
        // One huge batch mustn't hold its memory for as long as the caller goes on.
        scratch.shrink_to(RECORD_BATCH_BYTES_MAX);
        let compressed = &batch[BATCH_HEADER_BYTES..];
        let mut reader = compression::reader(header.codec(), compressed, &mut bytes_left)?;
        reader.read_to_end(scratch).ok()?;
    }
    let mut records = records_of(&header, batch, scratch);
    let mut last = -1;
    for _ in 0..header.record_count {
        let offset = take_record::<STORED>(&mut records).ok()?.offset;
        if offset <= last {
            return None;
        }
        last = offset;
    }
    header.base_offset.checked_add(last)?;
    let ends_right = last >= 0 && last == i64::from(header.last_offset_delta);
    (ends_right && records.is_empty()).then_some(header)
}

/// The uncompressed records of a batch that was opened.
#[inline]
fn records_of<'a>(header: &BatchHeader, batch: &'a [u8], scratch: &'a [u8]) -> &'a [u8] {
    if header.codec() == CODEC_NONE { &batch[BATCH_HEADER_BYTES..] } else { scratch }
}

#[inline]
fn keyed<'a>(header: &BatchHeader, record: &RecordFront<'a>) -> Keyed<'a> {
    let offset = header.base_offset + record.offset;
    Keyed { offset, key: record.key, is_tombstone: !record.has_value }
}

/// The sum of the records that stay.
pub(super) struct Kept {
    count: i32,
    bytes: usize,
    last_offset_delta: i32,
    max_timestamp: i64,
}

impl Kept {
    pub(super) const NONE: Kept =
        Kept { count: 0, bytes: 0, last_offset_delta: 0, max_timestamp: NO_TIMESTAMP };

    #[inline]
    pub(super) fn add(&mut self, header: &BatchHeader, record: &RecordFront<'_>) {
        self.count += 1;
        self.bytes += record.bytes;
        // `open` has seen that no offset is beyond the header's last one.
        self.last_offset_delta = record.offset as i32;
        let timestamp = header.base_timestamp.saturating_add(record.timestamp);
        self.max_timestamp = self.max_timestamp.max(timestamp);
    }

    /// Makes the old header at the front of `batch` describe the records that follow it now.
    pub(super) fn correct_header(&self, old: &BatchHeader, batch: &mut [u8]) {
        const LENGTH: Range<usize> = 8..12;
        const RECORD_COUNT: Range<usize> = 57..61;
        let length = (batch.len() - LENGTH_PREFIX_BYTES) as i32;
        batch[LENGTH].copy_from_slice(&length.to_be_bytes());
        batch[LAST_OFFSET_DELTA].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        batch[RECORD_COUNT].copy_from_slice(&self.count.to_be_bytes());
        // The time of an append is only in the header. The records still have their producer's.
        if !old.append_time() {
            batch[MAX_TIMESTAMP_AT..][..8].copy_from_slice(&self.max_timestamp.to_be_bytes());
        }
        update_crc(batch);
    }
}
