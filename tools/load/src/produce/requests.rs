//! Produce requests in version 7. It is the last version without the flexible encoding, and every
//! broker since Kafka 2.1 knows it. Each request has one partition and one batch.

use anyhow::bail;
use kafka_protocol::messages::ProduceRequest;

use crate::net::frames::{CORRELATION_AT, head};
use hutong_protocol::kafka::error_code::ErrorCode;

const VERSION: i16 = 7;
/// The size of a partition's part: partition, error code, base offset, append time, log start
/// offset.
const PART_BYTES: usize = 4 + 2 + 8 + 8 + 8;

/// Writes requests for one topic. They all begin with the same bytes, except for a few numbers.
#[derive(Clone, Debug)]
pub struct Requests {
    head: Vec<u8>,
    partition_at: usize,
    topic_bytes: usize,
}

/// A broker's response for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    pub correlation_id: i32,
    pub partition: i32,
    pub error: ErrorCode,
    /// The offset of the batch's first record.
    pub base_offset: i64,
}

impl Requests {
    /// Writes requests for this topic, with this `acks` and timeout.
    pub fn new(topic: &str, acks: i16, timeout_ms: i32) -> Requests {
        let mut head = head::<ProduceRequest>(VERSION);
        // No transactional id.
        head.extend((-1i16).to_be_bytes());
        head.extend(acks.to_be_bytes());
        head.extend(timeout_ms.to_be_bytes());
        head.extend(1i32.to_be_bytes());
        head.extend((topic.len() as i16).to_be_bytes());
        head.extend(topic.as_bytes());
        head.extend(1i32.to_be_bytes());
        let partition_at = head.len();
        head.extend(0i32.to_be_bytes());
        head.extend(0i32.to_be_bytes());
        Requests { head, partition_at, topic_bytes: topic.len() }
    }

    /// Appends a request up to its batch, which has so many `bytes` and must follow.
    pub fn put_head(&self, out: &mut Vec<u8>, correlation_id: i32, partition: i32, bytes: usize) {
        let at = out.len();
        out.extend_from_slice(&self.head);
        let head = &mut out[at..];
        let length = (self.head.len() - 4 + bytes) as i32;
        head[..4].copy_from_slice(&length.to_be_bytes());
        head[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation_id.to_be_bytes());
        let numbers = &mut head[self.partition_at..];
        numbers[..4].copy_from_slice(&partition.to_be_bytes());
        numbers[4..8].copy_from_slice(&(bytes as i32).to_be_bytes());
    }

    /// Reads a response (a frame without its length prefix).
    ///
    /// # Errors
    /// The frame is no response to such a request.
    pub fn read(&self, frame: &[u8]) -> anyhow::Result<Answer> {
        // The part follows the correlation id, the array of one topic with its name, and the length
        // of the array of partitions.
        let part_at = 4 + 4 + 2 + self.topic_bytes + 4;
        let part = frame.get(part_at..).and_then(|rest| rest.first_chunk::<PART_BYTES>());
        let (Some(correlation_id), Some(part)) = (frame.first_chunk::<4>(), part) else {
            bail!("an answer of {} bytes is too short for a Produce request", frame.len());
        };
        let (partition, rest) = part.split_first_chunk::<4>().expect("is longer");
        let (error, rest) = rest.split_first_chunk::<2>().expect("is longer");
        let (base_offset, _) = rest.split_first_chunk::<8>().expect("is longer");
        Ok(Answer {
            correlation_id: i32::from_be_bytes(*correlation_id),
            partition: i32::from_be_bytes(*partition),
            error: ErrorCode(i16::from_be_bytes(*error)),
            base_offset: i64::from_be_bytes(*base_offset),
        })
    }
}
