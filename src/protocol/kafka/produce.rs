//! Reads Produce requests by hand, since this is the hot path.
//!
//! One pass over the frame is enough, without allocations or copies. The results are ranges of the
//! frame. The responses are in `produce_response`, which is re-exported here.

use std::borrow::Cow;
use std::ops::Range;

use super::decode_error::DecodeError;
use super::header::RequestHeader;
use super::wire::KafkaFields;
use crate::limits::PRODUCE_DISK_WAIT_MS;

pub use super::leader_hint::NodeEndpoint;
pub use super::produce_response::{
    PartitionOutcome, ProduceResponseEncoder, ResponseTemplate, TopicOutcomes, encode_response,
    encode_single_response, set_throttle_time,
};

/// The API key of Produce.
pub const PRODUCE_KEY: i16 = 0;
/// The lowest version that is accepted. Versions 0 to 2 are advertised but refused. Old librdkafka
/// only compresses if a broker advertises version 0, and no client sends them.
pub const PRODUCE_VERSION_MIN: i16 = 3;
/// The highest version that is accepted.
pub(crate) const PRODUCE_VERSION_MAX: i16 = 13;
/// The first version that has the ids of topics in place of their names (KIP-516).
pub const PRODUCE_TOPIC_IDS_FROM: i16 = 13;
/// The size of a topic's id.
pub(super) const TOPIC_ID_BYTES: usize = 16;
/// The first version in the flexible encoding.
pub(super) const PRODUCE_FLEXIBLE_FROM: i16 = 9;

/// A Produce request. Its topics are read by [`ProduceRequest::partitions`].
#[derive(Clone, Copy, Debug)]
pub struct ProduceRequest<'a> {
    /// The requested acknowledgement level, as it was sent. See `model::ack_level`.
    pub acks: i16,
    /// How many milliseconds the client waits for the acknowledgement, as it was sent. It may be
    /// negative.
    pub timeout_ms: i32,
    /// Whether the request names a transactional id.
    pub transactional: bool,
    /// The transactional id's raw bytes, not checked for UTF-8.
    pub transactional_id: Option<&'a [u8]>,
    /// How many topics the client has announced. The size of the remaining frame limits it.
    pub topic_count: usize,
    /// Whether the request has the ids of its topics in place of their names.
    pub by_id: bool,
    topics: KafkaFields<'a>,
    flexible: bool,
}

/// One partition's part of a Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartition<'a> {
    /// The topic's name as raw bytes, or the 16 bytes of its id. Looking it up is check enough.
    pub topic: &'a [u8],
    /// The partition's number, as it was sent. It may be negative.
    pub partition: i32,
    /// The range of the records in the frame. `None` for null.
    pub records: Option<Range<usize>>,
}

impl<'a> ProduceRequest<'a> {
    /// Reads the fields before the topics. The topics are only checked as they are read. If nothing
    /// may be done for a request that turns out to be invalid, call [`ProduceRequest::check`]
    /// first.
    #[inline(always)]
    pub fn decode(
        header: &RequestHeader,
        frame: &'a [u8],
    ) -> Result<ProduceRequest<'a>, DecodeError> {
        let version = header.api_version;
        if header.api_key != PRODUCE_KEY
            || !(PRODUCE_VERSION_MIN..=PRODUCE_VERSION_MAX).contains(&version)
        {
            return Err(DecodeError::UnsupportedVersion {
                api_key: header.api_key,
                api_version: version,
            });
        }
        let flexible = version >= PRODUCE_FLEXIBLE_FROM;
        let mut reader = KafkaFields::new(frame, header.body_at);
        let transactional_id = reader.nullable_string(flexible)?;
        let acks = reader.i16()?;
        let timeout_ms = reader.i32()?;
        let topic_count = reader.array(flexible, topic_bytes_min(flexible))?;
        Ok(ProduceRequest {
            acks,
            timeout_ms,
            transactional: transactional_id.is_some(),
            transactional_id,
            topic_count,
            by_id: version >= PRODUCE_TOPIC_IDS_FROM,
            topics: reader,
            flexible,
        })
    }

    /// The transactional id as text. Bytes that aren't UTF-8 become U+FFFD, as in the producer's
    /// other requests.
    #[inline]
    pub fn transactional_id_text(&self) -> Option<Cow<'a, str>> {
        let text = |id| str::from_utf8(id).map_or_else(|_| String::from_utf8_lossy(id), Cow::from);
        self.transactional_id.map(text)
    }

    /// How long the request's batches may take to reach the level that `acks` asks for, in
    /// milliseconds.
    ///
    /// In Kafka the timeout only bounds the wait for other replicas, so `acks=1` succeeds with any
    /// timeout. Here `acks=1` waits for disks, and so gets at least `PRODUCE_DISK_WAIT_MS`. So
    /// does a request without a timeout.
    #[inline(always)]
    pub fn wait_ms(&self) -> u32 {
        let Self { acks, timeout_ms, .. } = *self;
        match timeout_ms < PRODUCE_DISK_WAIT_MS as i32 && (acks == 1 || timeout_ms <= 0) {
            true => PRODUCE_DISK_WAIT_MS,
            false => timeout_ms as u32,
        }
    }

    /// The partitions of all topics, in the order of the frame. It ends after the first error.
    #[inline]
    pub fn partitions(&self) -> ProducePartitions<'a> {
        ProducePartitions {
            reader: self.topics,
            flexible: self.flexible,
            by_id: self.by_id,
            topics_left: self.topic_count,
            partitions_left: 0,
            topic: &[],
            state: ParsePosition::BetweenTopics,
        }
    }

    /// Checks the whole request, and returns how many partitions it has.
    #[inline]
    pub fn check(&self) -> Result<usize, DecodeError> {
        let mut count = 0;
        for partition in self.partitions() {
            partition?;
            count += 1;
        }
        Ok(count)
    }
}

/// The smallest size of a topic: the length of its name, the count of an array, and tagged fields.
const fn topic_bytes_min(flexible: bool) -> usize {
    if flexible { 3 } else { 6 }
}

/// The smallest size of a partition: its number, the length of its records, and tagged fields.
const fn partition_bytes_min(flexible: bool) -> usize {
    if flexible { 6 } else { 8 }
}

/// An iterator over the partitions of a request.
#[derive(Clone, Debug)]
pub struct ProducePartitions<'a> {
    reader: KafkaFields<'a>,
    flexible: bool,
    by_id: bool,
    topics_left: usize,
    partitions_left: usize,
    topic: &'a [u8],
    state: ParsePosition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParsePosition {
    BetweenTopics,
    InTopic,
    Done,
}

impl<'a> Iterator for ProducePartitions<'a> {
    type Item = Result<ProducePartition<'a>, DecodeError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.state == ParsePosition::Done {
            return None;
        }
        let step = self.step();
        if !matches!(step, Ok(Some(_))) {
            self.state = ParsePosition::Done;
        }
        step.transpose()
    }
}

impl<'a> ProducePartitions<'a> {
    /// Whether it is certain without another step that there are no more partitions. In the
    /// flexible encoding it never is, since tagged fields may follow.
    #[inline]
    pub fn is_over(&self) -> bool {
        let nothing_counted = self.topics_left == 0 && self.partitions_left == 0;
        nothing_counted && !self.flexible && self.reader.remaining() == 0
    }

    #[inline(always)]
    fn step(&mut self) -> Result<Option<ProducePartition<'a>>, DecodeError> {
        while self.partitions_left == 0 {
            if self.state == ParsePosition::InTopic {
                self.end_struct()?;
                self.state = ParsePosition::BetweenTopics;
            }
            if self.topics_left == 0 {
                self.end_struct()?;
                return self.end_of_frame();
            }
            self.begin_topic()?;
        }
        self.partitions_left -= 1;
        let partition = self.reader.i32()?;
        let records = self.reader.nullable_bytes(self.flexible)?;
        let end = self.reader.at();
        let records = records.map(|records| end - records.len()..end);
        self.end_struct()?;
        Ok(Some(ProducePartition { topic: self.topic, partition, records }))
    }

    #[inline(always)]
    fn begin_topic(&mut self) -> Result<(), DecodeError> {
        self.topics_left -= 1;
        self.topic = if self.by_id {
            self.reader.take(TOPIC_ID_BYTES)?
        } else {
            let name = self.reader.nullable_string(self.flexible)?;
            name.ok_or(DecodeError::Malformed("a topic's name is null"))?
        };
        self.partitions_left =
            self.reader.array(self.flexible, partition_bytes_min(self.flexible))?;
        self.state = ParsePosition::InTopic;
        Ok(())
    }

    #[inline]
    fn end_struct(&mut self) -> Result<(), DecodeError> {
        if self.flexible { self.reader.skip_tagged_fields() } else { Ok(()) }
    }

    #[inline]
    fn end_of_frame(&self) -> Result<Option<ProducePartition<'a>>, DecodeError> {
        match self.reader.remaining() {
            0 => Ok(None),
            _ => Err(DecodeError::Malformed("bytes are left over behind the request")),
        }
    }
}
