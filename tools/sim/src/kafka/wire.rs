//! Encodes and decodes Kafka frames for the clients. It mostly uses the `kafka_protocol` crate, so
//! that our own code isn't tested against itself.

use std::fmt;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use crate::base::{PartitionId, name};
use crate::kafka::shares::DUE;
use hutong_core::journal::format::checksum;
use hutong_protocol::kafka::record_batch::{self, BatchHeader, BatchProducer, build_batch};

/// Where a batch has its attributes. Its checksum is in front of them.
const ATTRIBUTES_AT: usize = 21;
/// The attribute of batches in transactions.
const TRANSACTIONAL: u8 = 0x10;
/// The producer in the identities of markers.
const MARKERS: u32 = u32::MAX;

/// The identity of a record, which its value contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    pub producer: u32,
    /// The producer counts its records with this number.
    pub sequence: u64,
}

/// A batch that was sent.
#[derive(Clone, Debug)]
pub struct SentBatch {
    pub partition: PartitionId,
    pub first: RecordId,
    pub count: u32,
}

/// A batch with its bytes.
#[derive(Clone)]
pub struct Batch {
    pub sent: SentBatch,
    pub records: Bytes,
}

impl fmt::Debug for Batch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = name(&self.sent.partition);
        write!(out, "record {} for {partition}", self.sent.first.sequence)
    }
}

/// A record from a Fetch response.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub offset: i64,
    pub record: RecordId,
}

/// The part of a Fetch response that belongs to one partition.
#[derive(Clone, Debug)]
pub struct FetchedPart {
    pub partition: PartitionId,
    /// The requested offset.
    pub from: i64,
    pub high_watermark: i64,
    /// Whether the reader wants committed records only.
    pub committed: bool,
    /// How far the reader may get: the high watermark, or the last stable offset.
    pub end: i64,
    pub log_start: i64,
    pub records: Vec<Fetched>,
    /// The last batch, if there is one.
    pub last_read: Option<LastRead>,
}

/// The last batch that a consumer has read from a partition.
#[derive(Clone, Copy, Debug)]
pub struct LastRead {
    /// The leader epoch of the batch.
    pub epoch: i32,
    /// The offset behind the batch.
    pub end: i64,
}

impl LastRead {
    /// The last of these batches, unless it has no leader epoch. Clients don't validate then.
    pub fn of(batches: &[u8]) -> Option<LastRead> {
        let (_, last) = record_batch::batches(batches).last()?;
        let end = last.last_offset() + 1;
        (last.leader_epoch >= 0).then_some(LastRead { epoch: last.leader_epoch, end })
    }
}

/// Any record, with all that must stay the same wherever it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub key: Option<u32>,
    /// The checksum of its value. A tombstone has none.
    pub value: Option<u32>,
    pub timestamp: i64,
    /// Whether the leader has set the timestamp.
    pub has_append_time: bool,
    /// The time from the record's `hutong.deliver.at` header, before which it must not be
    /// delivered.
    pub due: Option<i64>,
    pub role: Role,
    /// The first offset of its batch. Compaction may have removed the record there.
    pub batch_offset: i64,
    /// The producer and the leader epoch of its batch.
    pub producer: BatchProducer,
    leader_epoch: i32,
}

/// What a record has to do with transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Plain,
    Transactional,
    Marker {
        commit: bool,
    },
    /// It stands for an offset that a mirror has left out.
    Gap,
}

impl Record {
    /// An offset in front of this record that has none.
    pub fn gap_at(self, offset: i64) -> Record {
        Record { offset, key: None, value: None, role: Role::Gap, ..self }
    }
}

/// A string for a request.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The frame of a request, with its length.
pub fn request<R: Request>(version: i16, correlation: i32, body: &R) -> Bytes {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(text("sim")));
    let mut out = Vec::with_capacity(256);
    header.encode(&mut out, R::header_version(version)).expect("a header that can be encoded");
    body.encode(&mut out, version).expect("a request that can be encoded");
    [&(out.len() as i32).to_be_bytes(), &out[..]].concat().into()
}

/// The correlation id of a response. The frame must not include its length.
pub fn correlation(frame: &[u8]) -> Option<i32> {
    frame.first_chunk().map(|bytes| i32::from_be_bytes(*bytes))
}

/// Decodes a response. The frame must not include its length.
///
/// # Errors
/// If it is no valid response of this version.
pub fn response<R: Decodable + HeaderVersion>(version: i16, frame: &Bytes) -> Result<R, String> {
    let mut rest = frame.clone();
    ResponseHeader::decode(&mut rest, R::header_version(version))
        .map_err(|error| format!("a response's header can't be read: {error}"))?;
    let body =
        R::decode(&mut rest, version).map_err(|error| format!("unreadable response: {error}"))?;
    if rest.has_remaining() {
        return Err(format!("{} bytes are left over behind a response", rest.remaining()));
    }
    Ok(body)
}

/// A batch of `count` records, beginning with `first`. Each has about `filler` bytes.
pub fn batch(
    first: RecordId,
    count: u32,
    filler: usize,
    timestamp: i64,
    producer: BatchProducer,
) -> Bytes {
    let values: Vec<Vec<u8>> = (0..u64::from(count))
        .map(|index| {
            let mut value = Vec::with_capacity(12 + filler);
            value.extend(first.producer.to_be_bytes());
            value.extend((first.sequence + index).to_be_bytes());
            value.resize(12 + filler, (first.sequence + index) as u8);
            value
        })
        .collect();
    let records: Vec<(Option<&[u8]>, &[u8])> =
        values.iter().map(|value| (None, value.as_slice())).collect();
    build_batch(&records, timestamp, producer).into()
}

/// Marks a batch as part of a transaction.
pub fn transactional(mut batch: Vec<u8>) -> Bytes {
    batch[ATTRIBUTES_AT + 1] |= TRANSACTIONAL;
    let crc = checksum(&batch[ATTRIBUTES_AT..]);
    batch[ATTRIBUTES_AT - 4..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// Decodes the records of a partition in a Fetch response.
///
/// # Errors
/// If a batch is damaged, or if it doesn't come from a producer of the simulator.
pub fn records(bytes: &[u8]) -> Result<Vec<Fetched>, String> {
    let mut fetched = Vec::new();
    let mut end = 0;
    for (range, header) in record_batch::batches(bytes) {
        end = range.end;
        let batch = &bytes[range];
        if header.is_control() {
            let record = RecordId { producer: MARKERS, sequence: header.base_offset as u64 };
            fetched.push(Fetched { offset: header.base_offset, record });
            continue;
        }
        record_batch::check(batch, usize::MAX, true)
            .map_err(|error| format!("batch at offset {}: {error}", header.base_offset))?;
        let mut rest = &batch[record_batch::BATCH_HEADER_BYTES..];
        for number in 0..header.record_count {
            let offset = header.base_offset + i64::from(number);
            let record = next_record(&mut rest)
                .ok_or_else(|| format!("the record at offset {offset} can't be read"))?;
            fetched.push(Fetched { offset, record });
        }
    }
    if end < bytes.len() {
        return Err(format!("{} bytes behind the last whole batch", bytes.len() - end));
    }
    Ok(fetched)
}

fn next_record(rest: &mut &[u8]) -> Option<RecordId> {
    // The attributes, the deltas of timestamp and offset, and the length of the empty key.
    let mut record = field(rest)??.get(1..)?;
    varint(&mut record)?;
    varint(&mut record)?;
    varint(&mut record)?;
    let value = field(&mut record)??;
    Some(RecordId {
        producer: u32::from_be_bytes(value.get(0..4)?.try_into().ok()?),
        sequence: u64::from_be_bytes(value.get(4..12)?.try_into().ok()?),
    })
}

/// Decodes batches that may have lost records by compaction.
///
/// # Errors
/// If a batch is damaged or empty, or if it ends in a gap. Some clients never get past those.
pub fn stored(bytes: &[u8]) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    let mut end = 0;
    for (range, header) in record_batch::batches(bytes) {
        end = range.end;
        let batch = &bytes[range];
        let wrong = |what: &str| format!("the batch at offset {} {what}", header.base_offset);
        if !record_batch::crc_matches(batch) {
            return Err(wrong("is damaged"));
        }
        if header.record_count == 0 {
            return Err(wrong("is empty"));
        }
        let mut rest = &batch[record_batch::BATCH_HEADER_BYTES..];
        for _ in 0..header.record_count {
            records.push(next_stored(&mut rest, &header).ok_or_else(|| wrong("can't be read"))?);
        }
        if !rest.is_empty()
            || records.last().is_none_or(|record| record.offset != header.last_offset())
        {
            return Err(wrong("doesn't end with its last record"));
        }
    }
    if end < bytes.len() {
        return Err(format!("{} bytes behind the last whole batch", bytes.len() - end));
    }
    Ok(records)
}

fn due_in(mut headers: &[u8]) -> Option<i64> {
    let mut all = (0..varint(&mut headers)?)
        .map_while(|_| Some((field(&mut headers)??, field(&mut headers)?)));
    let (_, value) = all.find(|(name, _)| *name == DUE.as_bytes())?;
    str::from_utf8(value?).ok()?.parse().ok()
}

fn next_stored(rest: &mut &[u8], header: &BatchHeader) -> Option<Record> {
    // The first byte has the attributes.
    let mut record = field(rest)??.get(1..)?;
    let created = header.base_timestamp + varint(&mut record)?;
    let offset = header.base_offset + varint(&mut record)?;
    let key =
        field(&mut record)?.map(<[u8; 4]>::try_from).transpose().ok()?.map(u32::from_be_bytes);
    let role = match (header.is_control(), header.is_transactional()) {
        (true, _) => Role::Marker { commit: key? == 1 },
        (false, true) => Role::Transactional,
        (false, false) => Role::Plain,
    };
    let BatchHeader { producer_id: id, producer_epoch: epoch, base_sequence, .. } = *header;
    Some(Record {
        offset,
        key: key.filter(|_| !header.is_control()),
        value: field(&mut record)?.map(checksum),
        due: due_in(record),
        timestamp: if header.append_time() { header.max_timestamp } else { created },
        has_append_time: header.append_time(),
        role,
        batch_offset: header.base_offset,
        producer: BatchProducer { id, epoch, base_sequence },
        leader_epoch: header.leader_epoch,
    })
}

/// Reads a length and that many bytes, or null.
fn field<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(varint(rest)?) else { return Some(None) };
    rest.split_off(..length).map(Some)
}

fn varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0u64;
    for shift in (0..70).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((value >> 1) as i64 ^ -((value & 1) as i64));
        }
    }
    None
}
