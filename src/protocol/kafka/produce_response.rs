//! Writes Produce responses directly to the connection's output, without further allocations.

use super::error_code::ErrorCode;
use super::leader_hint::{NodeEndpoint, put_current_leader, put_endpoints};
use super::produce::{PRODUCE_FLEXIBLE_FROM, PRODUCE_TOPIC_IDS_FROM, TOPIC_ID_BYTES};
use super::record_check::BadRecords;
use super::wire::{begin_frame, end_frame, put_count, put_nullable_string, put_string};

/// The first version that can name the current leader (KIP-951).
const LEADER_HINT_FROM: i16 = 10;

/// The position of the correlation id in a frame, behind the length.
const CORRELATION_AT: usize = 4;

/// The result for the records of one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionOutcome<'a> {
    /// `NONE` on success.
    pub error: ErrorCode,
    /// The offset of the first record, or -1 on an error.
    pub base_offset: i64,
    /// When the records were appended, if the topic uses that as their timestamp, or else -1.
    pub log_append_time_ms: i64,
    /// The first offset that still exists, or -1 if unknown. Sent from version 5 on.
    pub log_start_offset: i64,
    /// A message for the client's log. Sent from version 8 on.
    pub error_message: Option<&'a str>,
    /// The new leader, as broker id and leader epoch. Sent from version 10 on.
    pub current_leader: Option<(i32, i32)>,
}

impl PartitionOutcome<'static> {
    /// The result for a failed partition, to which nothing was appended.
    pub fn failed(error: ErrorCode) -> PartitionOutcome<'static> {
        PartitionOutcome {
            error,
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: -1,
            error_message: None,
            current_leader: None,
        }
    }
}

/// The results for a topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicOutcomes<'a> {
    /// The topic's name or id, as in the request.
    pub topic: &'a [u8],
    /// The numbers of the partitions, with their results.
    pub partitions: &'a [(i32, PartitionOutcome<'a>)],
}

/// Writes a response piece by piece. The calls must come in this order: `begin`, then `topic` with
/// its `partition`s for each topic, then `finish`. Their numbers must match the announced ones.
#[derive(Debug)]
pub struct ProduceResponseEncoder<'a> {
    out: &'a mut Vec<u8>,
    frame_at: usize,
    version: i16,
    /// How many topics, and partitions of the current topic, are announced but not written yet.
    topics_left: usize,
    partitions_left: usize,
    leader_named: bool,
}

impl<'a> ProduceResponseEncoder<'a> {
    /// Begins a frame at the end of `out`.
    #[inline]
    pub fn begin(
        out: &'a mut Vec<u8>,
        version: i16,
        correlation_id: i32,
        topic_count: usize,
    ) -> ProduceResponseEncoder<'a> {
        let flexible = version >= PRODUCE_FLEXIBLE_FROM;
        let frame_at = begin_frame(out, correlation_id, flexible);
        put_count(out, flexible, topic_count);
        ProduceResponseEncoder {
            out,
            frame_at,
            version,
            topics_left: topic_count,
            partitions_left: 0,
            leader_named: false,
        }
    }

    #[inline]
    fn flexible(&self) -> bool {
        self.version >= PRODUCE_FLEXIBLE_FROM
    }

    /// Begins a topic, which has its name or its id as in the request.
    ///
    /// # Panics
    /// If the number of calls doesn't match the announced one, or an id has the wrong size.
    #[inline]
    pub fn topic(&mut self, topic: &[u8], partition_count: usize) {
        assert!(self.partitions_left == 0 && self.topics_left > 0, "topics as announced");
        self.topics_left -= 1;
        self.partitions_left = partition_count;
        if self.version >= PRODUCE_TOPIC_IDS_FROM {
            assert!(topic.len() == TOPIC_ID_BYTES, "this version has ids");
            self.out.extend_from_slice(topic);
        } else {
            put_string(self.out, self.flexible(), topic);
        }
        put_count(self.out, self.flexible(), partition_count);
        if partition_count == 0 {
            self.end_topic();
        }
    }

    #[inline]
    fn end_topic(&mut self) {
        if self.flexible() {
            self.out.push(0);
        }
    }

    /// Adds a partition to the current topic.
    ///
    /// # Panics
    /// If the topic already has all its partitions.
    #[inline(always)]
    pub fn partition(&mut self, partition: i32, outcome: &PartitionOutcome<'_>) {
        self.partition_blaming(partition, outcome, BadRecords::NONE);
    }

    /// Adds a partition's outcome. From version 8 on, it also names the records that are to blame
    /// for an error.
    ///
    /// # Panics
    /// If the topic already has all its partitions.
    #[inline(always)]
    pub fn partition_blaming(
        &mut self,
        partition: i32,
        outcome: &PartitionOutcome<'_>,
        records: BadRecords,
    ) {
        assert!(self.partitions_left > 0, "partitions as announced");
        self.partitions_left -= 1;
        let flexible = self.flexible();
        // The fields are combined on the stack, which saves four appends.
        let fixed = fixed_part(partition, outcome);
        self.out.extend_from_slice(&fixed[..fixed_bytes(self.version)]);
        if self.version >= 8 {
            put_count(self.out, flexible, records.indexes().count());
            for index in records.indexes() {
                self.out.extend_from_slice(&index.to_be_bytes());
                // librdkafka shows only a record's own message. Once is enough, and stays small.
                let message = outcome.error_message.filter(|_| index == records.first);
                put_nullable_string(self.out, flexible, message);
                if flexible {
                    self.out.push(0);
                }
            }
            put_nullable_string(self.out, flexible, outcome.error_message);
        }
        if self.version >= LEADER_HINT_FROM {
            put_current_leader(self.out, 0, outcome.current_leader);
            self.leader_named |= outcome.current_leader.is_some();
        } else if flexible {
            self.out.push(0);
        }
        if self.partitions_left == 0 {
            self.end_topic();
        }
    }

    /// Ends the frame. The endpoints are only sent if a partition has named its leader.
    ///
    /// # Panics
    /// If the number of calls doesn't match the announced one.
    #[inline]
    pub fn finish(self, endpoints: &[NodeEndpoint<'_>]) {
        assert!(self.partitions_left == 0 && self.topics_left == 0, "all that was announced");
        // `set_throttle_time` fills this in for the few clients that are over a quota.
        self.out.extend_from_slice(&0i32.to_be_bytes());
        if self.leader_named {
            put_endpoints(self.out, endpoints);
        } else if self.flexible() {
            self.out.push(0);
        }
        end_frame(self.out, self.frame_at, 0);
    }
}

/// Sets the throttle time of the response at the end of `out`, which must not name a leader.
pub fn set_throttle_time(out: &mut [u8], version: i16, throttle_ms: i32) {
    let end = out.len() - usize::from(version >= PRODUCE_FLEXIBLE_FROM);
    out[end - 4..end].copy_from_slice(&throttle_ms.to_be_bytes());
}

/// The fields that every version has for a partition, followed by the one that is sent from version
/// 5 on.
#[inline]
fn fixed_part(partition: i32, outcome: &PartitionOutcome<'_>) -> [u8; 30] {
    let mut fixed = [0; 30];
    fixed[0..4].copy_from_slice(&partition.to_be_bytes());
    fixed[4..6].copy_from_slice(&outcome.error.code().to_be_bytes());
    fixed[6..14].copy_from_slice(&outcome.base_offset.to_be_bytes());
    fixed[14..22].copy_from_slice(&outcome.log_append_time_ms.to_be_bytes());
    fixed[22..30].copy_from_slice(&outcome.log_start_offset.to_be_bytes());
    fixed
}

/// How many bytes of these fields this version has.
#[inline]
fn fixed_bytes(version: i16) -> usize {
    if version >= 5 { 30 } else { 22 }
}

/// A prepared response for one partition of one topic. Only the numbers are filled in later.
/// Successful requests all get this form, millions of times a second.
#[derive(Clone, Debug)]
pub struct ResponseTemplate {
    frame: Vec<u8>,
    part_at: usize,
    part_bytes: usize,
}

impl ResponseTemplate {
    /// A template for requests of this version and topic.
    pub fn new(version: i16, topic: &[u8]) -> ResponseTemplate {
        let mut frame = Vec::new();
        let mut encoder = ProduceResponseEncoder::begin(&mut frame, version, 0, 1);
        encoder.topic(topic, 1);
        let part_at = encoder.out.len();
        // All results without a message or a leader have the same form.
        encoder.partition(0, &PartitionOutcome::failed(ErrorCode::NONE));
        encoder.finish(&[]);
        ResponseTemplate { frame, part_at, part_bytes: fixed_bytes(version) }
    }

    /// Appends a whole frame, just as `encode_single_response` does for the same result.
    ///
    /// # Panics
    /// If the result has a message or names a leader.
    #[inline]
    pub fn put(
        &self,
        out: &mut Vec<u8>,
        correlation_id: i32,
        partition: i32,
        outcome: &PartitionOutcome<'_>,
    ) {
        assert!(outcome.error_message.is_none() && outcome.current_leader.is_none());
        let at = out.len();
        out.extend_from_slice(&self.frame);
        let frame = &mut out[at..];
        frame[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation_id.to_be_bytes());
        let part = &mut frame[self.part_at..self.part_at + self.part_bytes];
        let fixed = fixed_part(partition, outcome);
        // A copy of a known size needs no call.
        match part.first_chunk_mut() {
            Some(whole) => *whole = fixed,
            None => part.copy_from_slice(&fixed[..self.part_bytes]),
        }
    }
}

/// Appends the response for one partition of one topic, as a whole frame.
#[inline]
pub fn encode_single_response(
    out: &mut Vec<u8>,
    version: i16,
    correlation_id: i32,
    topic: &[u8],
    partition: i32,
    outcome: &PartitionOutcome<'_>,
    endpoints: &[NodeEndpoint<'_>],
) {
    // This is more than all fixed fields take, so the memory has to grow at most once.
    out.reserve(96 + topic.len() + outcome.error_message.map_or(0, str::len));
    let mut encoder = ProduceResponseEncoder::begin(out, version, correlation_id, 1);
    encoder.topic(topic, 1);
    encoder.partition(partition, outcome);
    encoder.finish(endpoints);
}

/// Appends the response for any number of topics, as a whole frame.
pub fn encode_response(
    out: &mut Vec<u8>,
    version: i16,
    correlation_id: i32,
    topics: &[TopicOutcomes<'_>],
    endpoints: &[NodeEndpoint<'_>],
) {
    let mut encoder = ProduceResponseEncoder::begin(out, version, correlation_id, topics.len());
    for topic in topics {
        encoder.topic(topic.topic, topic.partitions.len());
        for (partition, outcome) in topic.partitions {
            encoder.partition(*partition, outcome);
        }
    }
    encoder.finish(endpoints);
}
