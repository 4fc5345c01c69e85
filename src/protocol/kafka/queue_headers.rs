//! The headers of records that mean something to a queue. Their values are text, so that every
//! client and tool can write them. Of several headers with one name, the last one counts.

use std::str::FromStr;

use super::record_batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, CODEC_NONE};
use super::unpack::{Record, UnpackError, Unpacked, records_in};

/// When share groups may get the record, in milliseconds since 1970.
pub const DELIVER_AT: &str = "hutong.deliver.at";
/// Share groups get records with a higher number first.
pub const PRIORITY: &str = "hutong.priority";

/// The start of the names of the headers that a dead letter gets (KIP-1191).
pub const LETTER_PREFIX: &str = "__dlq.errors.";

/// The header of a dead letter with the ids of its cluster and of its record's topic, and a slash
/// between them. A letter has it even without a copy of its record. A topic that is made anew has
/// another id.
pub const LETTER_SOURCE: &str = "hutong.letter.source";

/// The header of a dead letter whose copy has neither a key nor a value. Such a letter would
/// otherwise look like one without a copy.
pub const LETTER_COPY: &str = "hutong.letter.copy";

/// The number in a header. `Some(None)` if the header is there but has no such number.
fn number(record: &Record<'_>, name: &str) -> Option<Option<i64>> {
    let digits = record.header(name)?.filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    Some(digits.and_then(|digits| digits.parse().ok()))
}

/// The value of one of a dead letter's own headers. `name` is the header's name without the common
/// prefix.
pub fn of_letter<T: FromStr>(letter: &Record<'_>, name: &str) -> Option<T> {
    letter.header(&format!("{LETTER_PREFIX}{name}"))??.parse().ok()
}

/// When a record is due. Without a time that can be read, that was in 1970.
pub fn due_of(record: &Record<'_>) -> i64 {
    number(record, DELIVER_AT).flatten().unwrap_or(0)
}

/// The latest due time among these records, as far as they can be read.
pub fn latest_due<'a>(records: impl Iterator<Item = Result<Record<'a>, UnpackError>>) -> i64 {
    records.map_while(Result::ok).map(|record| due_of(&record)).max().unwrap_or(0)
}

/// The latest due time in a stored batch. What is decompressed counts `bytes_left` down. In a batch
/// that isn't compressed no value is read, so its cost doesn't grow with the size of its records.
pub fn latest_due_in(batch: &[u8], header: &BatchHeader, bytes_left: &mut u64) -> i64 {
    if header.codec() == CODEC_NONE {
        return latest_due(records_in(&batch[BATCH_HEADER_BYTES..], header));
    }
    Unpacked::new(batch, bytes_left).map_or(0, |unpacked| latest_due(unpacked.records()))
}

/// A record's priority. Without one that can be read, it is the lowest.
pub fn priority_of(record: &Record<'_>) -> usize {
    number(record, PRIORITY).flatten().map_or(0, |number| number as usize)
}

/// Whether a record passes a share group's filter: the name of a header, and the values that pass.
#[inline]
pub fn passes(record: &Record<'_>, (name, values): &(String, Vec<String>)) -> bool {
    let is_listed = |value: &[u8]| values.iter().any(|listed| listed.as_bytes() == value);
    let mut headers = record.headers;
    headers.any(|(key, value)| key == name.as_bytes() && value.is_some_and(is_listed))
}

/// Refuses a batch with a header that a queue would misread. Times of delivery are only checked if
/// `delay_max_ms` is above 0. What is decompressed counts `bytes_left` down.
#[inline(never)]
pub fn check(
    batch: &[u8],
    now_ms: i64,
    delay_max_ms: i64,
    has_priorities: bool,
    bytes_left: &mut u64,
) -> Result<(), BatchError> {
    let bytes_max = *bytes_left;
    let unpacked = match Unpacked::new(batch, bytes_left) {
        Ok(unpacked) => unpacked,
        Err(UnpackError::TooLarge) => return Err(BatchError::TooLargeInside { bytes_max }),
        // The check of the records says what is wrong with them.
        Err(UnpackError::Damaged) => return Ok(()),
    };
    let latest = now_ms.saturating_add(delay_max_ms);
    for (record, index) in unpacked.records().map_while(Result::ok).zip(0..) {
        let is_wrong = |due: Option<i64>| due.is_none_or(|due| due > latest);
        if delay_max_ms > 0 && number(&record, DELIVER_AT).is_some_and(is_wrong) {
            return Err(BatchError::BadDueTime { index, delay_max_ms });
        }
        if has_priorities && number(&record, PRIORITY) == Some(None) {
            return Err(BatchError::BadPriority(index));
        }
    }
    Ok(())
}
