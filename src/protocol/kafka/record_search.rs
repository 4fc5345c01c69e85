//! Searches for a record inside a batch, for ListOffsets.
//!
//! The records of a compressed batch are read while they are decompressed. A topic may accept
//! batches without checking their records, so every step is checked here. If a record is invalid,
//! or a batch becomes too large, the answer comes from the batch's header.

use std::io::{self, BufRead, BufReader, ErrorKind};

use super::compression::{self, DECOMPRESSED_PIECE_BYTES};
use super::record_batch::{BATCH_HEADER_BYTES, BatchHeader, CODEC_NONE};
use super::records::{STORED, take_record};

/// The first record from the offset `from` on with this `timestamp` (in milliseconds since 1970) or
/// a later one. Returns its offset and timestamp. `None` if there is no such record, or the batch
/// is incomplete.
///
/// `bytes_left` limits how much is decompressed, and is counted down. If the batch can't be read up
/// to that record, the answer is its base offset and base timestamp. Those aren't behind the
/// record. So a consumer that starts there misses nothing, but may see some earlier records.
pub fn find_timestamp(
    batch: &[u8],
    from: i64,
    timestamp: i64,
    bytes_left: &mut u64,
) -> Option<(i64, i64)> {
    let header = whole_batch(batch)?;
    if header.max_timestamp < timestamp {
        return None;
    }
    if header.append_time() && !header.has_gaps() {
        return Some((header.base_offset.max(from), header.max_timestamp));
    }
    let mut found = None;
    let walked = walk(&header, batch, bytes_left, |record| {
        found = Some(record).filter(|(offset, at)| *offset >= from && *at >= timestamp);
        found.is_some()
    });
    match walked {
        Ok(()) => found,
        Err(_) if header.append_time() => {
            Some((header.base_offset.max(from), header.max_timestamp))
        }
        Err(_) => Some((header.base_offset.max(from), header.base_timestamp)),
    }
}

/// The first record with the latest timestamp, from the offset `from` on. Returns its offset and
/// timestamp. `None` if there is no such record, or the batch is incomplete.
///
/// If the batch can't be read, the answer is its last offset and max timestamp. Kafka's brokers
/// gave the same answer before they read the records.
pub fn max_timestamp_record(batch: &[u8], from: i64, bytes_left: &mut u64) -> Option<(i64, i64)> {
    let header = whole_batch(batch)?;
    if header.append_time() && !header.has_gaps() {
        return Some((header.base_offset.max(from), header.max_timestamp));
    }
    let mut best: Option<(i64, i64)> = None;
    let walked = walk(&header, batch, bytes_left, |record| {
        let counts = record.0 >= from;
        if counts && best.is_none_or(|best| record.1 > best.1) {
            best = Some(record);
        }
        counts && record.1 >= header.max_timestamp
    });
    match walked {
        Ok(()) => best,
        Err(_) if header.append_time() => {
            Some((header.base_offset.max(from), header.max_timestamp))
        }
        Err(_) => Some((header.last_offset(), header.max_timestamp)),
    }
}

fn whole_batch(batch: &[u8]) -> Option<BatchHeader> {
    BatchHeader::read(batch).filter(|header| header.batch_bytes <= batch.len())
}

/// Calls `visit` with the offset and timestamp of each record, until it returns that it has seen
/// enough.
fn walk(
    header: &BatchHeader,
    batch: &[u8],
    bytes_left: &mut u64,
    mut visit: impl FnMut((i64, i64)) -> bool,
) -> io::Result<()> {
    let bytes = &batch[BATCH_HEADER_BYTES..header.batch_bytes];
    if header.codec() == CODEC_NONE {
        return walk_records(header, bytes, &mut visit);
    }
    let records = compression::reader(header.codec(), bytes, bytes_left)
        .ok_or_else(|| io::Error::from(ErrorKind::InvalidData))?;
    walk_records(header, BufReader::with_capacity(DECOMPRESSED_PIECE_BYTES, records), &mut visit)
}

fn walk_records(
    header: &BatchHeader,
    mut records: impl BufRead,
    visit: &mut impl FnMut((i64, i64)) -> bool,
) -> io::Result<()> {
    for _ in 0..header.record_count {
        if visit(offset_and_timestamp(header, &mut records)?) {
            break;
        }
    }
    Ok(())
}

/// Reads the next record, and returns its offset and timestamp.
fn offset_and_timestamp(
    header: &BatchHeader,
    records: &mut impl BufRead,
) -> io::Result<(i64, i64)> {
    let senseless = || io::Error::from(ErrorKind::InvalidData);
    let deltas = take_record::<STORED>(records)?;
    let offset = header.base_offset.checked_add(deltas.offset).ok_or_else(senseless)?;
    let within = header.base_offset..=header.last_offset();
    let timestamp = match header.append_time() {
        true => header.max_timestamp,
        false => header.base_timestamp.checked_add(deltas.timestamp).ok_or_else(senseless)?,
    };
    within.contains(&offset).then_some((offset, timestamp)).ok_or_else(senseless)
}
