//! Checks that a batch has the records that its header claims, before it gets its offsets. Also
//! finds the range of their timestamps.
//!
//! A wrong number of records in the header would move the partition's end by a number that a client
//! has made up. With a wrong largest timestamp, the records would be deleted too early or too late.
//! So all records are read, as in Kafka. Compressed ones are read while they are decompressed,
//! piece by piece, up to the first error.

use std::io::{BufRead, BufReader, ErrorKind};

use super::compression::{self, DECOMPRESSED_PIECE_BYTES};
use super::record_batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, CODEC_NONE};
use super::records::{SENT, take_record};

/// The timestamp of a record without one.
pub(super) const NO_TIMESTAMP: i64 = -1;

/// The range of the timestamps in a batch, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamps {
    /// The earliest timestamp, or `i64::MAX` if no record has one.
    pub smallest: i64,
    /// The latest timestamp, or -1 if no record has one, as in a header.
    pub largest: i64,
}

impl Timestamps {
    const NONE: Timestamps = Timestamps { smallest: i64::MAX, largest: NO_TIMESTAMP };

    /// The range according to the header, for a batch whose records aren't read.
    pub fn of_header(header: &BatchHeader) -> Timestamps {
        let mut timestamps = Timestamps::NONE;
        // This is the timestamp of the first record. It is included because some clients don't set
        // the largest one.
        timestamps.add(header.base_timestamp);
        timestamps.add(header.max_timestamp);
        timestamps
    }

    #[inline]
    fn add(&mut self, timestamp: i64) {
        if timestamp != NO_TIMESTAMP {
            self.smallest = self.smallest.min(timestamp);
            self.largest = self.largest.max(timestamp);
        }
    }

    /// Refuses records with a timestamp more than `before_max_ms` before `now_ms` or more than
    /// `after_max_ms` after it. Records without a timestamp are always accepted.
    pub fn check(
        &self,
        now_ms: i64,
        before_max_ms: i64,
        after_max_ms: i64,
    ) -> Result<(), BatchError> {
        let ahead_ms = self.largest.saturating_sub(now_ms);
        if ahead_ms > after_max_ms {
            return Err(BatchError::TooNew { ahead_ms, after_max_ms });
        }
        let behind_ms = now_ms.saturating_sub(self.smallest);
        if behind_ms > before_max_ms {
            return Err(BatchError::TooOld { behind_ms, before_max_ms });
        }
        Ok(())
    }
}

/// Checks that a batch has exactly as many records as its header says, with consecutive offsets and
/// nothing behind them. Returns the range of their timestamps. `batch` must be a whole batch with a
/// valid header.
///
/// `bytes_left` limits how much is decompressed. It is counted down, even if the batch is refused.
#[inline(always)]
pub fn check_records(
    header: &BatchHeader,
    batch: &[u8],
    bytes_left: &mut u64,
) -> Result<Timestamps, BatchError> {
    check_each(header, batch, bytes_left, |_| {})
}

/// Like [`check_records`] for a compacted topic, where each record must also have a key.
#[inline(never)]
pub fn check_keyed_records(
    header: BatchHeader,
    batch: &[u8],
    bytes_left: &mut u64,
) -> Result<Timestamps, BatchError> {
    let mut keyless = BadRecords::NONE;
    let timestamps = check_each(&header, batch, bytes_left, |index| keyless.add(index))?;
    if keyless.count == 0 { Ok(timestamps) } else { Err(BatchError::NoKey(keyless)) }
}

/// The records for which a batch is refused. All are counted, but only those among the 64 from the
/// first one on are named. So it needs no memory of its own, and a response stays small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadRecords {
    /// The index of the first one in its batch.
    pub first: i32,
    /// How many there are.
    pub count: i32,
    /// Bit n stands for the record `first + n`.
    named: u64,
}

impl BadRecords {
    /// No single record is to blame.
    pub const NONE: BadRecords = BadRecords { first: 0, count: 0, named: 0 };

    /// Only the record with this index is to blame.
    pub fn only(index: i32) -> BadRecords {
        BadRecords { first: index, count: 1, named: 1 }
    }

    /// The indexes of those that are named, in ascending order.
    pub fn indexes(self) -> impl Iterator<Item = i32> {
        let bits = 0..(u64::BITS - self.named.leading_zeros()) as i32;
        bits.filter(move |bit| (self.named >> bit) & 1 == 1).map(move |bit| self.first + bit)
    }

    fn add(&mut self, index: i32) {
        if self.count == 0 {
            self.first = index;
        }
        self.count += 1;
        self.named |= 1u64.checked_shl((index - self.first) as u32).unwrap_or(0);
    }
}

/// Checks the records, and calls `keyless` with the index of each one without a key.
#[inline(always)]
fn check_each(
    header: &BatchHeader,
    batch: &[u8],
    bytes_left: &mut u64,
    keyless: impl FnMut(i32),
) -> Result<Timestamps, BatchError> {
    let bytes = &batch[BATCH_HEADER_BYTES..header.batch_bytes];
    if header.codec() == CODEC_NONE {
        return walk(header, bytes, 0, keyless);
    }
    check_compressed(*header, bytes, bytes_left, keyless)
}

#[inline(never)]
fn check_compressed(
    header: BatchHeader,
    bytes: &[u8],
    bytes_left: &mut u64,
    keyless: impl FnMut(i32),
) -> Result<Timestamps, BatchError> {
    let claimed = header.record_count;
    let bytes_max = *bytes_left;
    let records = compression::reader(header.codec(), bytes, bytes_left)
        .ok_or(BatchError::BadRecord { claimed, found: 0 })?;
    // The buffer is filled with zeros first, so a small batch gets a small one.
    let piece_bytes = (bytes.len() * 8).clamp(1, DECOMPRESSED_PIECE_BYTES);
    walk(&header, BufReader::with_capacity(piece_bytes, records), bytes_max, keyless)
}

/// Reads all records. `bytes_max` is only for the error.
#[inline(always)]
fn walk(
    header: &BatchHeader,
    mut records: impl BufRead,
    bytes_max: u64,
    mut keyless: impl FnMut(i32),
) -> Result<Timestamps, BatchError> {
    let claimed = header.record_count;
    let mut timestamps = Timestamps::NONE;
    let failed = |error, otherwise| match error {
        ErrorKind::FileTooLarge => BatchError::TooLargeInside { bytes_max },
        _ => otherwise,
    };
    for found in 0..claimed {
        let bad = BatchError::BadRecord { claimed, found };
        let record = take_record::<SENT>(&mut records).map_err(|error| failed(error, bad))?;
        if record.offset != i64::from(found) {
            return Err(bad);
        }
        if !record.has_key {
            keyless(found);
        }
        // If the sum is too large for the type, the nearest number is just as far from the present.
        timestamps.add(header.base_timestamp.saturating_add(record.timestamp));
    }
    let more = BatchError::MoreRecords { claimed };
    let rest = records.fill_buf().map_err(|error| failed(error.kind(), more))?;
    if rest.is_empty() { Ok(timestamps) } else { Err(more) }
}
