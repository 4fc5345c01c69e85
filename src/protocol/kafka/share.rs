//! ShareFetch and ShareAcknowledge (KIP-932).
//!
//! The crate only knows their first versions. The second ones add flags at one place of the
//! request, so the crate gets the request without them. Responses are written by hand, and leave
//! out the records as those of `fetch` do.

use bytes::Bytes;

use super::decode_error::DecodeError;
use super::error_code::ErrorCode;
use super::fetch::{FetchFrame, Splice};
use super::header::RequestHeader;
use super::leader_hint::NodeEndpoint;
use super::varint::put_unsigned;
use super::wire::{KafkaFields, begin_frame, end_frame, put_count, put_nullable_string};
use crate::model::ids::TopicId;

/// The API key of ShareFetch.
pub const FETCH_KEY: i16 = 78;
/// The API key of ShareAcknowledge.
pub const ACKNOWLEDGE_KEY: i16 = 79;
/// The API key of DescribeShareGroupOffsets.
pub const DESCRIBE_OFFSETS_KEY: i16 = 90;
/// The keys of all APIs of share groups.
pub const KEYS: [i16; 7] = [76, 77, FETCH_KEY, ACKNOWLEDGE_KEY, DESCRIBE_OFFSETS_KEY, 91, 92];
/// The first version of ShareFetch and ShareAcknowledge that has flags.
pub const FLAGS_FROM: i16 = 2;
/// The first version of DescribeShareGroupOffsets whose response has the lag.
pub const LAG_FROM: i16 = 1;

/// The epoch of a request that opens a share session.
pub const OPENING_EPOCH: i32 = 0;
/// The epoch of a request that closes a share session, and of a heartbeat that leaves a group.
pub const CLOSING_EPOCH: i32 = -1;

/// A consumer's acknowledgement of a record, with the numbers of Kafka's acknowledge types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(i8)]
pub enum Verdict {
    /// There is no record at the offset.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record can't be processed.
    Reject = 3,
    /// The consumer needs more time for the record.
    Renew = 4,
}

/// The fields that version 2 adds to a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// 0 allows more than `MaxRecords` records, and 1 doesn't (KIP-1206).
    pub acquire_mode: u8,
    /// Whether the request may renew locks (KIP-1222).
    pub is_renewal: bool,
}

impl Flags {
    /// The flags of a request that was decoded from this frame.
    pub fn of(header: &RequestHeader, frame: &[u8]) -> Flags {
        let body = &frame[header.body_at..];
        let place = flags_in(header.api_key, body).ok();
        match place.filter(|_| header.api_version >= FLAGS_FROM).map(|place| &body[place]) {
            Some(&[acquire_mode, renews]) => Flags { acquire_mode, is_renewal: renews != 0 },
            Some(&[renews]) => Flags { acquire_mode: 0, is_renewal: renews != 0 },
            _ => Flags::default(),
        }
    }
}

/// The place of the flags in the body of a request of version 2.
fn flags_in(api_key: i16, body: &[u8]) -> Result<std::ops::Range<usize>, DecodeError> {
    let (numbers, flags) = if api_key == FETCH_KEY { (6, 2) } else { (1, 1) };
    let mut reader = KafkaFields::new(body, 0);
    reader.nullable_string(true)?;
    reader.nullable_string(true)?;
    reader.take(4 * numbers + flags)?;
    Ok(reader.at() - flags..reader.at())
}

/// The body of a response to ShareAcknowledge of version 2, as version 1 has it.
pub fn without_lock_duration(body: &[u8]) -> Result<Bytes, DecodeError> {
    let mut reader = KafkaFields::new(body, 0);
    reader.take(4 + 2)?;
    reader.nullable_string(true)?;
    reader.i32()?;
    Ok([&body[..reader.at() - 4], &body[reader.at()..]].concat().into())
}

/// Turns the body of a request of version 1 into one of version 2.
pub fn add_flags(api_key: i16, body: &mut Vec<u8>, flags: Flags) -> Result<(), DecodeError> {
    let bytes = [flags.acquire_mode, flags.is_renewal.into()];
    let place = flags_in(api_key, body)?;
    body.splice(place.start..place.start, bytes[2 - place.len()..].iter().copied());
    Ok(())
}

/// The body of a request in the version before its newest one.
pub(super) fn without_flags(api_key: i16, body: &Bytes) -> Result<Bytes, DecodeError> {
    if api_key == DESCRIBE_OFFSETS_KEY {
        return Ok(body.clone());
    }
    let flags = flags_in(api_key, body)?;
    Ok([&body[..flags.start], &body[flags.end..]].concat().into())
}

/// Offsets that a consumer has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The offsets. There is at least one.
    pub offsets: std::ops::Range<i64>,
    /// How often the records have been delivered, including this time.
    pub deliveries: u16,
}

/// An error code, and a sentence about it if there is one.
pub type CodeAndMessage<'a> = (ErrorCode, Option<&'a str>);

/// A partition in a response.
#[derive(Clone, Copy, Debug)]
pub struct SharePartition<'a> {
    /// The partition's topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: i32,
    /// The result of reading. ShareAcknowledge has none.
    pub fetched: CodeAndMessage<'a>,
    /// The result of its acknowledgements.
    pub acknowledged: CodeAndMessage<'a>,
    /// The new leader, as broker id and leader epoch.
    pub leader: Option<(i32, i32)>,
    /// The size of the records that will be inserted.
    pub records_bytes: usize,
    /// In ascending order.
    pub acquired: &'a [Acquired],
}

/// The response to either request.
#[derive(Clone, Copy, Debug)]
pub struct ShareResponse<'a> {
    /// How long the client must pause.
    pub throttle_ms: i32,
    /// The result of the whole request.
    pub error: CodeAndMessage<'a>,
    /// How long locks last.
    pub lock_ms: i32,
    /// The response's partitions. Those of one topic must follow each other.
    pub partitions: &'a [SharePartition<'a>],
    /// The addresses of the new leaders.
    pub endpoints: &'a [NodeEndpoint<'a>],
}

impl ShareResponse<'_> {
    /// The frame that answers the request with this header.
    pub fn encode(&self, header: &RequestHeader) -> FetchFrame {
        let is_fetch = header.api_key == FETCH_KEY;
        let mut frame = FetchFrame { bytes: Vec::with_capacity(128), splices: Vec::new() };
        let out = &mut frame.bytes;
        begin_frame(out, header.correlation_id, true);
        out.extend(self.throttle_ms.to_be_bytes());
        put_told(out, self.error);
        if is_fetch || header.api_version >= FLAGS_FROM {
            out.extend(self.lock_ms.to_be_bytes());
        }
        let topics = self.partitions.chunk_by(|partition, next| partition.topic == next.topic);
        put_count(out, true, topics.clone().count());
        let mut indexes = 0..;
        for partitions in topics {
            out.extend(partitions[0].topic.0);
            put_count(out, true, partitions.len());
            for (part, partition_index) in partitions.iter().zip(&mut indexes) {
                let at = part.put(out, is_fetch);
                let splice = Splice { at, bytes: part.records_bytes, partition_index };
                frame.splices.extend((splice.bytes > 0).then_some(splice));
            }
            out.push(0);
        }
        put_count(out, true, self.endpoints.len());
        self.endpoints.iter().for_each(|endpoint| endpoint.put(out));
        out.push(0);
        end_frame(out, 0, frame.splices.iter().map(|splice| splice.bytes).sum());
        frame
    }
}

impl SharePartition<'_> {
    /// Appends the partition, and returns where its records belong.
    fn put(&self, out: &mut Vec<u8>, is_fetch: bool) -> usize {
        out.extend(self.partition.to_be_bytes());
        if is_fetch {
            put_told(out, self.fetched);
        }
        put_told(out, self.acknowledged);
        let (leader, epoch) = self.leader.unwrap_or((-1, -1));
        out.extend(leader.to_be_bytes());
        out.extend(epoch.to_be_bytes());
        out.push(0);
        let mut records_at = 0;
        if is_fetch {
            put_unsigned(out, self.records_bytes as u64 + 1);
            records_at = out.len();
            put_count(out, true, self.acquired.len());
            for Acquired { offsets, deliveries } in self.acquired {
                out.extend(offsets.start.to_be_bytes());
                out.extend((offsets.end - 1).to_be_bytes());
                out.extend(deliveries.to_be_bytes());
                out.push(0);
            }
        }
        out.push(0);
        records_at
    }
}

pub(super) fn put_told(out: &mut Vec<u8>, (code, message): CodeAndMessage<'_>) {
    out.extend(code.code().to_be_bytes());
    put_nullable_string(out, true, message);
}
