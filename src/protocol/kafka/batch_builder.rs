//! Builds record batches, for tests, tools and the broker's own records.

use std::io;

use super::compression::compress;
use super::record_batch::{
    ATTRIBUTES_AT, BATCH_HEADER_BYTES, CODEC_NONE, LENGTH_PREFIX_BYTES, update_crc,
};
use super::varint::put_signed;

/// The producer of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchProducer {
    /// The producer id, or -1.
    pub id: i64,
    /// The producer's epoch, or -1.
    pub epoch: i16,
    /// The sequence number of the batch's first record, or -1.
    pub base_sequence: i32,
}

impl BatchProducer {
    /// A producer that is not idempotent.
    pub const NONE: BatchProducer = BatchProducer { id: -1, epoch: -1, base_sequence: -1 };
}

/// A record for a new batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewRecord<'a> {
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The record's timestamp minus the batch's base timestamp, in milliseconds.
    pub timestamp_delta_ms: i64,
}

/// The name of a header, and its value or null.
pub type NewHeader = (Vec<u8>, Option<Vec<u8>>);

/// Builds a valid uncompressed batch of (key, value) records. All of them have the timestamp
/// `base_timestamp`. The base offset is 0, and the leader epoch is -1.
pub fn build_batch(
    records: &[(Option<&[u8]>, &[u8])],
    base_timestamp: i64,
    producer: BatchProducer,
) -> Vec<u8> {
    let records = records.iter().map(|&(key, value)| NewRecord {
        key,
        value: Some(value),
        timestamp_delta_ms: 0,
    });
    build(records.map(|record| (record, &[][..])), base_timestamp, producer)
}

/// Like [`build_batch`], for records with their own timestamps, which may also have null values.
pub fn build_timed_batch(
    records: &[NewRecord<'_>],
    base_timestamp: i64,
    producer: BatchProducer,
) -> Vec<u8> {
    build(records.iter().map(|record| (*record, &[][..])), base_timestamp, producer)
}

/// Like [`build_timed_batch`], for records with headers, compressed with `codec`.
pub fn build_full_batch<'a>(
    records: impl Iterator<Item = (NewRecord<'a>, &'a [NewHeader])>,
    base_timestamp: i64,
    producer: BatchProducer,
    codec: u8,
) -> io::Result<Vec<u8>> {
    let plain = build(records, base_timestamp, producer);
    if codec == CODEC_NONE {
        return Ok(plain);
    }
    let mut batch = plain[..BATCH_HEADER_BYTES].to_vec();
    batch[ATTRIBUTES_AT + 1] = codec;
    compress(codec, &plain[BATCH_HEADER_BYTES..], &mut batch)?;
    Ok(with_length_and_crc(batch))
}

fn build<'a>(
    records: impl Iterator<Item = (NewRecord<'a>, &'a [NewHeader])>,
    base_timestamp: i64,
    producer: BatchProducer,
) -> Vec<u8> {
    let mut batch = vec![0; BATCH_HEADER_BYTES];
    let mut record_bytes = Vec::new();
    let mut count = 0i32;
    let mut max_timestamp = base_timestamp;
    for (record, headers) in records {
        record_bytes.clear();
        put_record(&mut record_bytes, &record, headers, count);
        put_signed(&mut batch, record_bytes.len() as i64);
        batch.extend_from_slice(&record_bytes);
        max_timestamp = max_timestamp.max(base_timestamp + record.timestamp_delta_ms);
        count += 1;
    }
    batch[12..16].copy_from_slice(&(-1i32).to_be_bytes());
    batch[16] = 2;
    batch[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    batch[27..35].copy_from_slice(&base_timestamp.to_be_bytes());
    batch[35..43].copy_from_slice(&max_timestamp.to_be_bytes());
    batch[43..51].copy_from_slice(&producer.id.to_be_bytes());
    batch[51..53].copy_from_slice(&producer.epoch.to_be_bytes());
    batch[53..57].copy_from_slice(&producer.base_sequence.to_be_bytes());
    batch[57..61].copy_from_slice(&count.to_be_bytes());
    with_length_and_crc(batch)
}

fn with_length_and_crc(mut batch: Vec<u8>) -> Vec<u8> {
    let length = (batch.len() - LENGTH_PREFIX_BYTES) as i32;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    update_crc(&mut batch);
    batch
}

fn put_record(out: &mut Vec<u8>, record: &NewRecord<'_>, headers: &[NewHeader], offset_delta: i32) {
    // The attributes of a single record have no meaning yet.
    out.push(0);
    put_signed(out, record.timestamp_delta_ms);
    put_signed(out, i64::from(offset_delta));
    put_field(out, record.key);
    put_field(out, record.value);
    put_signed(out, headers.len() as i64);
    for (name, value) in headers {
        put_field(out, Some(name));
        put_field(out, value.as_deref());
    }
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_signed(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}
