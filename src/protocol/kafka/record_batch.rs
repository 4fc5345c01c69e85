//! Record batches with magic 2: reads and checks their headers, and sets the few fields that belong
//! to the broker.
//!
//! ```text
//!  0 base offset i64        8 length i32 (of all that follows)    12 leader epoch i32
//! 16 magic i8              17 crc u32 (of all that follows)       21 attributes i16
//! 23 last offset delta i32 27 base timestamp i64                  35 max timestamp i64
//! 43 producer id i64       51 producer epoch i16                  53 base sequence i32
//! 57 record count i32      61 records
//! ```
//!
//! The crc doesn't cover the base offset and the leader epoch, so these can be set without changing
//! it. The records themselves are handled in `record_check`, `record_search` and `compact`.

use std::ops::Range;

use thiserror::Error;

use super::compression::{CODEC_LZ4, is_portable_lz4};
use super::crc::crc32c;
use super::error_code::ErrorCode;
use super::records::RECORD_BYTES_MIN;

pub use super::batch_builder::{
    BatchProducer, NewHeader, NewRecord, build_batch, build_full_batch, build_timed_batch,
};
pub use super::record_check::{BadRecords, Timestamps, check_keyed_records, check_records};
pub use super::record_search::{find_timestamp, max_timestamp_record};

/// The size of a batch's header, which ends where the records begin.
pub const BATCH_HEADER_BYTES: usize = 61;
/// How many bytes the length field doesn't count: the base offset and the field itself.
pub(super) const LENGTH_PREFIX_BYTES: usize = 12;
pub(super) const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
pub(super) const ATTRIBUTES_AT: usize = 21;
pub(super) const MAX_TIMESTAMP_AT: usize = 35;

pub(super) const CODEC_BITS: i16 = 0x07;
const APPEND_TIME_BIT: i16 = 0x08;
pub(super) const TRANSACTIONAL_BIT: i16 = 0x10;
pub(super) const CONTROL_BIT: i16 = 0x20;

/// The codec of uncompressed batches.
pub const CODEC_NONE: u8 = 0;
/// The codec of a batch that is compressed with gzip.
pub const CODEC_GZIP: u8 = 1;
/// The codec that is only allowed from Produce 7 and Fetch 10 on.
pub const CODEC_ZSTD: u8 = 4;

/// The fields of a batch's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record, which compaction may have taken out since.
    pub base_offset: i64,
    /// The size of the whole batch, from its base offset to its last record. It is at least
    /// `BATCH_HEADER_BYTES`.
    pub batch_bytes: usize,
    /// The epoch of the leader that has appended the batch.
    pub leader_epoch: i32,
    /// The format's version: always 2.
    pub magic: i8,
    /// CRC-32C of everything from the attributes on.
    pub crc: u32,
    /// The codec, the kind of timestamp, and whether the batch is transactional or a control batch.
    pub attributes: i16,
    /// The offset of the last record minus the base offset.
    pub last_offset_delta: i32,
    /// The base for the timestamps of the records, in milliseconds since 1970.
    pub base_timestamp: i64,
    /// The latest timestamp of all records.
    pub max_timestamp: i64,
    /// The idempotent producer's id, or -1.
    pub producer_id: i64,
    /// The producer's epoch, or -1.
    pub producer_epoch: i16,
    /// The sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// How many records the batch claims to have.
    pub record_count: i32,
}

impl BatchHeader {
    /// Reads a header. `None` if there are fewer than `BATCH_HEADER_BYTES`, the magic isn't 2, or
    /// the length is too small for a header. The batch itself may be longer than `bytes`.
    #[inline(always)]
    pub fn read(bytes: &[u8]) -> Option<BatchHeader> {
        let header = bytes.first_chunk::<BATCH_HEADER_BYTES>()?;
        let magic = header[MAGIC_AT] as i8;
        let length = usize::try_from(i32_at(header, 8)).ok()?;
        let batch_bytes = length + LENGTH_PREFIX_BYTES;
        if magic != 2 || batch_bytes < BATCH_HEADER_BYTES {
            return None;
        }
        Some(BatchHeader {
            base_offset: i64_at(header, 0),
            batch_bytes,
            leader_epoch: i32_at(header, 12),
            magic,
            crc: i32_at(header, CRC_AT) as u32,
            attributes: i16_at(header, ATTRIBUTES_AT),
            last_offset_delta: i32_at(header, 23),
            base_timestamp: i64_at(header, 27),
            max_timestamp: i64_at(header, MAX_TIMESTAMP_AT),
            producer_id: i64_at(header, 43),
            producer_epoch: i16_at(header, 51),
            base_sequence: i32_at(header, 53),
            record_count: i32_at(header, 57),
        })
    }

    /// The compression codec: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd. 5 to 7 have no meaning.
    pub fn codec(&self) -> u8 {
        (self.attributes & CODEC_BITS) as u8
    }

    /// Whether the batch belongs to a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Whether the batch has the marker of a transaction and no data.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Whether `max_timestamp` is the time of the append. Then it is also the timestamp of every
    /// record.
    pub fn append_time(&self) -> bool {
        self.attributes & APPEND_TIME_BIT != 0
    }

    /// Whether compaction has taken records out of the batch, so that some of its offsets have
    /// none.
    pub fn has_gaps(&self) -> bool {
        self.record_count <= self.last_offset_delta
    }

    /// The offset of the last record.
    pub fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta))
    }

    /// Whether the header's crc matches `batch`, which must be the header's whole batch and nothing
    /// else.
    pub fn has_crc_of(&self, batch: &[u8]) -> bool {
        crc32c(&batch[ATTRIBUTES_AT..]) == self.crc
    }
}

/// The bytes of the header's field that begins at `at`.
#[inline]
fn field_at<const BYTES: usize>(header: &[u8; BATCH_HEADER_BYTES], at: usize) -> [u8; BYTES] {
    *header[at..].first_chunk().expect("the field lies within the header")
}

#[inline]
fn i16_at(header: &[u8; BATCH_HEADER_BYTES], at: usize) -> i16 {
    i16::from_be_bytes(field_at(header, at))
}

#[inline]
fn i32_at(header: &[u8; BATCH_HEADER_BYTES], at: usize) -> i32 {
    i32::from_be_bytes(field_at(header, at))
}

#[inline]
fn i64_at(header: &[u8; BATCH_HEADER_BYTES], at: usize) -> i64 {
    i64::from_be_bytes(field_at(header, at))
}

/// Why a producer's records are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BatchError {
    /// The magic is 0 or 1.
    #[error("record batches of magic {0} are not supported")]
    OldFormat(i8),
    /// The magic doesn't exist.
    #[error("record batches of magic {0} are unknown")]
    UnknownFormat(i8),
    /// There are fewer bytes than a header has, or than the batch claims to have.
    #[error("the record batch is cut off")]
    Truncated,
    /// The length field is too small for a header.
    #[error("the record batch says it is shorter than its own header")]
    TooShort,
    /// There are bytes behind the batch. Only one batch is allowed for each partition.
    #[error("a partition's records must be exactly one record batch")]
    MoreThanOne,
    /// The batch is larger than the topic allows.
    #[error("the record batch has {bytes} bytes, the topic allows {bytes_max}")]
    TooLarge {
        /// The batch's size.
        bytes: usize,
        /// The topic's limit.
        bytes_max: usize,
    },
    /// The crc doesn't match.
    #[error("the record batch's crc does not match its bytes")]
    Crc,
    /// The number of records isn't positive, or is more than the bytes can hold.
    #[error("the record batch can't have {0} records")]
    RecordCount(i32),
    /// The last offset delta isn't the number of records minus one.
    #[error("the record batch's offsets are not those of {0} records in a row")]
    OffsetDelta(i32),
    /// A record is missing or invalid, or has the wrong offset.
    #[error("the record batch says it has {claimed} records, but only {found} could be read")]
    BadRecord {
        /// The number of records in the header.
        claimed: i32,
        /// How many valid records precede the first invalid one.
        found: i32,
    },
    /// There are bytes behind the last record.
    #[error("the record batch says it has {claimed} records, but more comes behind them")]
    MoreRecords {
        /// The number of records in the header.
        claimed: i32,
    },
    /// The topic is compacted, and these records have no key.
    #[error(
        "record {} of the batch has no key ({} in all), and the topic is compacted: give each \
         record a key, or set cleanup.policy=delete",
        .0.first,
        .0.count
    )]
    NoKey(BadRecords),
    /// A record has a time of delivery that is no number, or too far away.
    #[error(
        "record {index} of the batch has a wrong header hutong.deliver.at: it must be milliseconds \
         since 1970 in decimal digits, at most {delay_max_ms} ms from now (hutong.delay.max.ms)"
    )]
    BadDueTime {
        /// The record's index in its batch.
        index: i32,
        /// How far ahead the time may be.
        delay_max_ms: i64,
    },
    /// The record with this index has a priority that is no number.
    #[error(
        "record {0} of the batch has a wrong header hutong.priority: it must be a number from 0 \
         up in decimal digits"
    )]
    BadPriority(i32),
    /// The batch becomes too large when it is decompressed.
    #[error("the record batch has more than {bytes_max} bytes when decompressed")]
    TooLargeInside {
        /// How many bytes were still allowed for the request.
        bytes_max: u64,
    },
    /// A record's timestamp is too far ahead of the broker's clock.
    #[error(
        "a record is dated {ahead_ms} ms ahead of the broker's clock, and the topic takes \
         {after_max_ms} ms: date records in milliseconds since 1970, set the clocks right, or set \
         message.timestamp.after.max.ms"
    )]
    TooNew {
        /// How far the timestamp is ahead of the broker's clock.
        ahead_ms: i64,
        /// How far ahead the topic allows a timestamp to be.
        after_max_ms: i64,
    },
    /// A record is older than its topic allows.
    #[error(
        "a record is dated {behind_ms} ms behind the broker's clock, and the topic takes \
         {before_max_ms} ms: message.timestamp.before.max.ms allows more"
    )]
    TooOld {
        /// How far the timestamp is behind the broker's clock.
        behind_ms: i64,
        /// How old the topic allows a record to be.
        before_max_ms: i64,
    },
    /// Only brokers write control batches.
    #[error("a producer can't send a control batch")]
    Control,
    /// The producer is idempotent, but the batch has no sequence number.
    #[error("the record batch has a producer id and no sequence number")]
    Sequence,
    /// Only the broker gives a batch its offsets.
    #[error("a producer's record batch must have the base offset 0, not {0}")]
    BaseOffset(i64),
    /// Java's client can't read the batch's frame of LZ4.
    #[error(
        "Kafka's consumers can't read this form of LZ4: write one whole frame with independent \
         blocks"
    )]
    Lz4Frame,
    /// The codec doesn't exist, or it is zstd and the version doesn't allow that.
    #[error("compression codec {0} is not supported in this version of the request")]
    Codec(u8),
}

impl BatchError {
    /// The error code for the client. Kafka answers the same errors with the same codes.
    pub fn code(&self) -> ErrorCode {
        match self {
            BatchError::OldFormat(_) => ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT,
            BatchError::TooLarge { .. } | BatchError::TooLargeInside { .. } => {
                ErrorCode::MESSAGE_TOO_LARGE
            }
            BatchError::Codec(_) => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            BatchError::Crc | BatchError::TooShort => ErrorCode::CORRUPT_MESSAGE,
            BatchError::TooNew { .. } | BatchError::TooOld { .. } => ErrorCode::INVALID_TIMESTAMP,
            BatchError::UnknownFormat(_)
            | BatchError::Truncated
            | BatchError::MoreThanOne
            | BatchError::RecordCount(_)
            | BatchError::OffsetDelta(_)
            | BatchError::BadRecord { .. }
            | BatchError::MoreRecords { .. }
            | BatchError::NoKey(_)
            | BatchError::BadDueTime { .. }
            | BatchError::BadPriority(_)
            | BatchError::BaseOffset(_)
            | BatchError::Lz4Frame
            | BatchError::Control
            | BatchError::Sequence => ErrorCode::INVALID_RECORD,
        }
    }
}

/// Checks what a producer has sent for a partition. It must be exactly one batch of magic 2, with a
/// matching crc and consistent counts.
///
/// `zstd_allowed` says whether the request's version allows zstd (Produce 7 and later). The caller
/// must decide whether a transactional batch is allowed ([`BatchHeader::is_transactional`]), and
/// check the records themselves ([`check_records`]).
#[inline(always)]
pub fn check(
    records: &[u8],
    batch_bytes_max: usize,
    zstd_allowed: bool,
) -> Result<BatchHeader, BatchError> {
    let Some(header) = BatchHeader::read(records) else {
        return Err(unreadable(records));
    };
    if header.batch_bytes > batch_bytes_max {
        return Err(BatchError::TooLarge { bytes: header.batch_bytes, bytes_max: batch_bytes_max });
    }
    if header.batch_bytes > records.len() {
        return Err(BatchError::Truncated);
    }
    if header.batch_bytes < records.len() {
        return Err(BatchError::MoreThanOne);
    }
    if crc32c(&records[ATTRIBUTES_AT..]) != header.crc {
        return Err(BatchError::Crc);
    }
    check_fields(&header, zstd_allowed)?;
    Ok(header)
}

/// Checks the rules that only hold for a new batch, and not for one that is stored. `batch` must
/// have passed [`check`].
#[inline(always)]
pub fn check_as_sent(header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
    // An uncompressed batch with base offset 0, the usual case, only pays for this one comparison.
    if header.base_offset | i64::from(header.codec()) == 0 {
        Ok(())
    } else if header.base_offset != 0 {
        Err(BatchError::BaseOffset(header.base_offset))
    } else if header.codec() == CODEC_LZ4 && !is_portable_lz4(&batch[BATCH_HEADER_BYTES..]) {
        Err(BatchError::Lz4Frame)
    } else {
        Ok(())
    }
}

/// Whether the crc of a batch is right. `batch` must be the whole batch and nothing else.
pub fn crc_matches(batch: &[u8]) -> bool {
    BatchHeader::read(batch).is_some_and(|header| header.has_crc_of(batch))
}

/// Whether `records` begin with a message of magic 0 or 1, as old logs of Kafka have them.
pub fn has_old_format(records: &[u8]) -> bool {
    matches!(records.get(MAGIC_AT), Some(0 | 1))
}

/// Finds out why the header can't be read.
#[cold]
fn unreadable(records: &[u8]) -> BatchError {
    match records.get(MAGIC_AT).map(|magic| *magic as i8) {
        None => BatchError::Truncated,
        Some(magic @ 0..=1) => BatchError::OldFormat(magic),
        Some(2) if records.len() < BATCH_HEADER_BYTES => BatchError::Truncated,
        Some(2) => BatchError::TooShort,
        Some(magic) => BatchError::UnknownFormat(magic),
    }
}

#[inline(always)]
fn check_fields(header: &BatchHeader, zstd_allowed: bool) -> Result<(), BatchError> {
    let codec = header.codec();
    if codec > CODEC_ZSTD || (codec == CODEC_ZSTD && !zstd_allowed) {
        return Err(BatchError::Codec(codec));
    }
    if header.is_control() {
        return Err(BatchError::Control);
    }
    let count = header.record_count;
    let records_bytes = header.batch_bytes - BATCH_HEADER_BYTES;
    let too_many = codec == CODEC_NONE && count as usize > records_bytes / RECORD_BYTES_MIN;
    if count <= 0 || too_many {
        return Err(BatchError::RecordCount(count));
    }
    if header.last_offset_delta != count - 1 {
        return Err(BatchError::OffsetDelta(count));
    }
    if header.producer_id >= 0 && header.base_sequence < 0 {
        return Err(BatchError::Sequence);
    }
    Ok(())
}

/// Sets the place of a batch in the log. The crc doesn't cover these fields and remains valid.
///
/// # Panics
/// If `batch` has fewer than `BATCH_HEADER_BYTES`.
#[inline]
pub fn set_base_offset_and_epoch(batch: &mut [u8], base_offset: i64, leader_epoch: i32) {
    assert!(batch.len() >= BATCH_HEADER_BYTES, "only checked batches get an offset");
    batch[0..8].copy_from_slice(&base_offset.to_be_bytes());
    batch[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
}

/// Sets the time of the append (in milliseconds since 1970) as the timestamp of a batch, and
/// updates its crc. So `batch` must be the whole batch and nothing else.
///
/// # Panics
/// If `batch` has fewer than `BATCH_HEADER_BYTES`.
pub fn set_append_time(batch: &mut [u8], append_time_ms: i64) {
    set_timestamp(batch, APPEND_TIME_BIT as u8, append_time_ms);
}

/// Sets the latest timestamp of a batch whose records have their own, and updates its crc. So
/// `batch` must be the whole batch and nothing else.
///
/// # Panics
/// If `batch` has fewer than `BATCH_HEADER_BYTES`.
pub fn set_max_timestamp(batch: &mut [u8], max_timestamp_ms: i64) {
    set_timestamp(batch, 0, max_timestamp_ms);
}

fn set_timestamp(batch: &mut [u8], append_time_bit: u8, timestamp_ms: i64) {
    assert!(batch.len() >= BATCH_HEADER_BYTES, "only checked batches get a timestamp");
    // Bit 3 of the attributes is in their low byte.
    let attributes = &mut batch[ATTRIBUTES_AT + 1];
    *attributes = *attributes & !(APPEND_TIME_BIT as u8) | append_time_bit;
    batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&timestamp_ms.to_be_bytes());
    update_crc(batch);
}

/// Computes the crc of a batch anew. `batch` must be the whole batch and nothing else.
#[inline]
pub fn update_crc(batch: &mut [u8]) {
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
}

/// The consecutive batches in `records`, each with its range.
///
/// The iterator ends at the first batch that is invalid or incomplete. The crcs aren't checked.
pub fn batches(records: &[u8]) -> impl Iterator<Item = (Range<usize>, BatchHeader)> + Clone + '_ {
    let mut at = 0;
    std::iter::from_fn(move || {
        let header = BatchHeader::read(&records[at..])?;
        if header.batch_bytes > records.len() - at {
            return None;
        }
        let range = at..at + header.batch_bytes;
        at = range.end;
        Some((range, header))
    })
}
