//! Fetch requests in versions 4 to 11. Version 11 is the last without the flexible encoding, and
//! names topics by their names. Every broker since Kafka 0.11 knows one of these versions.

use anyhow::{Context, Result, bail};
use bytes::Buf;
use kafka_protocol::messages::FetchRequest;

use crate::net::frames::{CORRELATION_AT, head};
use hutong_protocol::kafka::error_code::ErrorCode;

/// Version 4 is the first with today's format of record batches. Version 11 is the last that this
/// code writes.
const VERSION_MIN: i16 = 4;
const VERSION_MAX: i16 = 11;

/// The limits of a request.
#[derive(Clone, Copy, Debug)]
pub struct Appetite {
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    /// Whether brokers leave out records of transactions that aren't committed. If not, they
    /// needn't look for such records.
    pub committed_only: bool,
}

/// Writes requests for one topic, and reads their responses.
#[derive(Clone, Debug)]
pub struct Requests {
    version: i16,
    head: Vec<u8>,
    tail: Vec<u8>,
    partition_max_bytes: i32,
}

/// What a response says about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'a> {
    pub partition: u32,
    pub error: ErrorCode,
    /// The offset after the last record that consumers may read.
    pub high_watermark: i64,
    /// The first offset that still exists. It is -1 before version 5.
    pub log_start: i64,
    /// The list that [`Part::aborted`] reads.
    pub aborted: &'a [u8],
    /// Complete batches. The beginning of another one may follow.
    pub records: &'a [u8],
}

impl Part<'_> {
    /// The producer id and the first offset of each aborted transaction among the records.
    pub fn aborted(&self) -> impl Iterator<Item = (i64, i64)> {
        let mut rest = self.aborted;
        std::iter::from_fn(move || rest.try_get_i64().ok().zip(rest.try_get_i64().ok()))
    }
}

impl Requests {
    /// Writes requests for this topic. `version` is the highest version of Fetch that the brokers
    /// know.
    ///
    /// # Errors
    /// The broker is too old.
    pub fn new(topic: &str, version: i16, appetite: Appetite) -> Result<Requests> {
        let version = version.min(VERSION_MAX);
        if version < VERSION_MIN {
            bail!("the broker is too old: it knows Fetch up to version {version} only");
        }
        let mut head = head::<FetchRequest>(version);
        // The replica id: this client is no replica.
        head.extend((-1i32).to_be_bytes());
        for number in [appetite.max_wait_ms, appetite.min_bytes, appetite.max_bytes] {
            head.extend(number.to_be_bytes());
        }
        head.push(u8::from(appetite.committed_only));
        if version >= 7 {
            // No fetch session: id 0, epoch -1.
            head.extend(0i32.to_be_bytes());
            head.extend((-1i32).to_be_bytes());
        }
        head.extend(1i32.to_be_bytes());
        head.extend((topic.len() as i16).to_be_bytes());
        head.extend(topic.as_bytes());
        let mut tail = Vec::new();
        if version >= 7 {
            // No partition is removed from a session.
            tail.extend(0i32.to_be_bytes());
        }
        if version >= 11 {
            // No rack.
            tail.extend(0i16.to_be_bytes());
        }
        let partition_max_bytes = appetite.partition_max_bytes;
        Ok(Requests { version, head, tail, partition_max_bytes })
    }

    /// Appends a request for these partitions, from these offsets on.
    pub fn put(&self, out: &mut Vec<u8>, correlation_id: i32, wanted: &[(u32, i64)]) {
        let at = out.len();
        out.extend_from_slice(&self.head);
        out.extend((wanted.len() as i32).to_be_bytes());
        for &(partition, offset) in wanted {
            out.extend(partition.to_be_bytes());
            if self.version >= 9 {
                // No leader epoch is expected.
                out.extend((-1i32).to_be_bytes());
            }
            out.extend(offset.to_be_bytes());
            if self.version >= 5 {
                // The start of the requester's own log. Only replicas have one.
                out.extend((-1i64).to_be_bytes());
            }
            out.extend(self.partition_max_bytes.to_be_bytes());
        }
        out.extend_from_slice(&self.tail);
        let length = (out.len() - at - 4) as i32;
        out[at..at + 4].copy_from_slice(&length.to_be_bytes());
        let correlation_at = at + CORRELATION_AT;
        out[correlation_at..correlation_at + 4].copy_from_slice(&correlation_id.to_be_bytes());
    }

    /// Reads a response (a frame without its length prefix) without copying it. Returns the
    /// correlation id and the error code of the whole response.
    ///
    /// # Errors
    /// The frame is no response to such a request.
    pub fn read<'a>(
        &self,
        mut rest: &'a [u8],
        mut take: impl FnMut(Part<'a>),
    ) -> Result<(i32, ErrorCode)> {
        let correlation_id = rest.try_get_i32()?;
        let _throttled_ms = rest.try_get_i32()?;
        let mut error = ErrorCode::NONE;
        if self.version >= 7 {
            error = ErrorCode(rest.try_get_i16()?);
            let _session = rest.try_get_i32()?;
        }
        for _ in 0..rest.try_get_i32()? {
            let name_bytes = rest.try_get_i16()?;
            take_bytes(&mut rest, name_bytes)?;
            for _ in 0..rest.try_get_i32()? {
                take(self.part(&mut rest)?);
            }
        }
        Ok((correlation_id, error))
    }

    fn part<'a>(&self, rest: &mut &'a [u8]) -> Result<Part<'a>> {
        let partition = rest.try_get_i32()? as u32;
        let error = ErrorCode(rest.try_get_i16()?);
        let high_watermark = rest.try_get_i64()?;
        let _last_stable = rest.try_get_i64()?;
        let log_start = if self.version >= 5 { rest.try_get_i64()? } else { -1 };
        // Aborted transactions. Each has a producer id and an offset.
        let aborted = rest.try_get_i32()?;
        let aborted = take_bytes(rest, i64::from(aborted) * 16)?;
        if self.version >= 11 {
            let _preferred_replica = rest.try_get_i32()?;
        }
        let records_bytes = rest.try_get_i32()?;
        let records = take_bytes(rest, records_bytes)?;
        Ok(Part { partition, error, high_watermark, log_start, aborted, records })
    }
}

/// Takes so many bytes from the front. A negative count stands for none.
fn take_bytes<'a>(rest: &mut &'a [u8], count: impl Into<i64>) -> Result<&'a [u8]> {
    rest.split_off(..count.into().max(0) as usize).context("an answer to Fetch ends in the middle")
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::{FetchResponse, RequestHeader, TopicName};
    use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

    fn requests(version: i16) -> Requests {
        let appetite = Appetite {
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 1000,
            partition_max_bytes: 100,
            committed_only: true,
        };
        Requests::new("topic", version, appetite).unwrap()
    }

    #[test]
    fn requests_are_what_the_protocol_says() {
        for version in VERSION_MIN..=VERSION_MAX {
            let mut out = vec![];
            requests(version).put(&mut out, 77, &[(3, 100), (4, 0)]);
            let mut frame = Bytes::from(out);
            let length = frame.split_to(4);
            assert_eq!(u32::from_be_bytes(length[..].try_into().unwrap()) as usize, frame.len());
            let header = RequestHeader::decode(&mut frame, 1).unwrap();
            assert_eq!((header.request_api_key, header.request_api_version), (1, version));
            assert_eq!(header.correlation_id, 77);
            let request = FetchRequest::decode(&mut frame, version).unwrap();
            assert!(frame.is_empty());
            assert_eq!((request.max_wait_ms, request.isolation_level), (100, 1));
            let topic = &request.topics[0];
            assert_eq!(topic.topic.as_str(), "topic");
            let asked = topic.partitions.iter().map(|part| (part.partition, part.fetch_offset));
            assert_eq!(asked.collect::<Vec<_>>(), [(3, 100), (4, 0)]);
            assert!(topic.partitions.iter().all(|part| part.partition_max_bytes == 100));
        }
    }

    #[test]
    fn answers_are_read_as_the_protocol_says() {
        for version in VERSION_MIN..=VERSION_MAX {
            let part = |partition, records: &'static [u8]| {
                PartitionData::default()
                    .with_partition_index(partition)
                    .with_error_code(ErrorCode::OFFSET_OUT_OF_RANGE.code())
                    .with_high_watermark(20)
                    .with_log_start_offset(if version >= 5 { 9 } else { -1 })
                    .with_records(Some(Bytes::from_static(records)))
            };
            let topic = FetchableTopicResponse::default()
                .with_topic(TopicName(StrBytes::from_static_str("topic")))
                .with_partitions(vec![part(3, b"abc"), part(4, b"")]);
            let response = FetchResponse::default().with_responses(vec![topic]);
            let mut frame = BytesMut::from(&77i32.to_be_bytes()[..]);
            response.encode(&mut frame, version).unwrap();
            let mut parts = Vec::new();
            let requests = requests(version);
            assert_eq!(
                requests.read(&frame, |part| parts.push(part)).unwrap(),
                (77, ErrorCode::NONE)
            );
            let log_start = if version >= 5 { 9 } else { -1 };
            let part = |partition, records| Part {
                partition,
                error: ErrorCode::OFFSET_OUT_OF_RANGE,
                high_watermark: 20,
                log_start,
                aborted: &[],
                records,
            };
            assert_eq!(parts, [part(3, &b"abc"[..]), part(4, &b""[..])]);
            for length in 0..frame.len() {
                assert!(requests.read(&frame[..length], |_| ()).is_err(), "cut to {length}");
            }
        }
    }
}
