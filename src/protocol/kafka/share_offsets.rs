//! The response to DescribeShareGroupOffsets. It is written by hand, because the crate doesn't know
//! the version with the lag.
//!
//! Each partition with a queue also has a tagged field that says what the lag consists of. Kafka's
//! clients skip it.

use std::collections::BTreeMap;

use super::error_code::ErrorCode;
use super::header::RequestHeader;
use super::job_fields::{LETTERS_TAG, LetterTopics};
use super::share::{LAG_FROM, put_told};
use super::varint::put_unsigned;
use super::wire::{KafkaFields, begin_frame, end_frame, put_count, put_string};
use crate::model::codec::{DecodeError, Reader};
use crate::model::ids::TopicId;

/// The tag of the field with a [`QueueState`]. It is far above those that Kafka uses.
pub const QUEUE_STATE_TAG: i32 = 10_000;

/// The tag of the field with the offset to which a queue's start was last altered. Unlike the start
/// offset, it stays when retention passes it.
pub const ALTERED_START_TAG: i32 = 10_001;

/// An AlterShareGroupOffsets request with this tagged field changes nothing if the group has a
/// `share.auto.offset.reset`. It is for workers that may not read the group's settings.
pub const UNLESS_SET_TAG: i32 = 10_000;

/// How far a share group has come in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueState {
    /// All records before this offset are finished.
    pub start: i64,
    /// How many records aren't finished. With priorities or a filter it may be too high.
    pub lag: i64,
    /// How many unfinished records a consumer could get now.
    pub ready: i64,
    /// How many records consumers hold now.
    pub locked: i64,
    /// How many records wait for a delay, a backoff, their key, the end of a pause, or room in the
    /// queue.
    pub waiting: i64,
    /// How many records wait for their dead letters.
    pub dying: i64,
    /// How many records were rejected or delivered too often since the queue began or was reset.
    pub dead: i64,
    /// The age of the oldest record that isn't finished, as it was measured a few seconds ago.
    pub age_ms: i64,
    /// How long the oldest record that is due has waited for a consumer.
    pub wait_ms: i64,
    /// How many records were deleted unfinished since the partition got its leader.
    pub lost: i64,
    /// 1 if the queue has reached a limit and takes no new records, and otherwise 0.
    pub stalled: i64,
    /// How many records the key with the longest backlog has, or 0 if no backlog is long.
    pub key_backlog: i64,
    /// The offset of the first record in the longest backlog of a key. The key itself isn't told,
    /// since the client may have no right to read the topic.
    pub key_offset: i64,
    /// How many records have passed their retention, and only stay because this queue hasn't
    /// finished them or an earlier one.
    pub held: i64,
}

impl QueueState {
    /// The size of an encoded state.
    const BYTES: u32 = 112;

    /// Adds the counts of another partition. Of the ages and the key backlogs, the larger one is
    /// kept.
    pub fn add(&mut self, other: &QueueState) {
        self.lag += other.lag;
        self.ready += other.ready;
        self.locked += other.locked;
        self.waiting += other.waiting;
        self.dying += other.dying;
        self.dead += other.dead;
        self.age_ms = self.age_ms.max(other.age_ms);
        self.wait_ms = self.wait_ms.max(other.wait_ms);
        self.lost += other.lost;
        self.stalled += other.stalled;
        self.key_backlog = self.key_backlog.max(other.key_backlog);
        self.held += other.held;
    }

    /// Appends the fields in their order, little-endian.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let QueueState { start, lag, ready, locked, waiting, dying, dead, age_ms, .. } = *self;
        let first = [start, lag, ready, locked, waiting, dying, dead, age_ms];
        out.extend(first.map(i64::to_le_bytes).as_flattened());
        let more = [self.wait_ms, self.lost, self.stalled, self.key_backlog, self.key_offset];
        out.extend(more.map(i64::to_le_bytes).as_flattened());
        out.extend(self.held.to_le_bytes());
    }

    /// Reads the field with [`QUEUE_STATE_TAG`].
    pub fn of_field(field: &[u8]) -> Result<QueueState, DecodeError> {
        QueueState::decode(&mut Reader::new(field), true)
    }

    /// Reads what `encode` wrote.
    pub fn decode(reader: &mut Reader<'_>, with_held: bool) -> Result<QueueState, DecodeError> {
        Ok(QueueState {
            start: reader.i64()?,
            lag: reader.i64()?,
            ready: reader.i64()?,
            locked: reader.i64()?,
            waiting: reader.i64()?,
            dying: reader.i64()?,
            dead: reader.i64()?,
            age_ms: reader.i64()?,
            wait_ms: reader.i64()?,
            lost: reader.i64()?,
            stalled: reader.i64()?,
            key_backlog: reader.i64()?,
            key_offset: reader.i64()?,
            held: if with_held { reader.i64()? } else { 0 },
        })
    }
}

/// A share group in the response.
#[derive(Clone, Debug)]
pub struct GroupOffsets {
    /// The share group's id.
    pub id: String,
    /// `NONE` on success.
    pub error: ErrorCode,
    /// The topics that were asked for.
    pub topics: Vec<TopicOffsets>,
    /// Where the group's dead letters are, if the request asks for that.
    pub letters: Option<LetterTopics>,
}

/// A topic of a share group in the response.
#[derive(Clone, Debug)]
pub struct TopicOffsets {
    /// The topic's name.
    pub name: String,
    /// The topic's id, or zeros if it doesn't exist.
    pub id: TopicId,
    /// The number of each partition, with its queue if it has one.
    pub partitions: Vec<(i32, Result<Option<QueueState>, ErrorCode>)>,
    /// The offsets to which the starts of queues were last altered, by partition.
    pub altered: BTreeMap<i32, i64>,
}

/// The frame that answers the request with this header.
pub fn offsets_response(
    header: &RequestHeader,
    throttle_ms: i32,
    groups: &[GroupOffsets],
) -> Vec<u8> {
    let mut frame = Vec::new();
    let out = &mut frame;
    begin_frame(out, header.correlation_id, true);
    out.extend(throttle_ms.to_be_bytes());
    put_count(out, true, groups.len());
    for group in groups {
        put_string(out, true, group.id.as_bytes());
        put_count(out, true, group.topics.len());
        for topic in &group.topics {
            put_string(out, true, topic.name.as_bytes());
            out.extend(topic.id.0);
            put_count(out, true, topic.partitions.len());
            for (number, found) in &topic.partitions {
                out.extend(number.to_be_bytes());
                put_partition(out, header.api_version, *found, topic.altered.get(number));
            }
            out.push(0);
        }
        put_told(out, (group.error, None));
        out.push(group.letters.is_some().into());
        if let Some(letters) = &group.letters {
            put_field(out, LETTERS_TAG, &letters.encode());
        }
    }
    out.push(0);
    end_frame(out, 0, 0);
    frame
}

/// The frame of a response that names no group, and only has one tagged field.
pub fn field_response(header: &RequestHeader, throttle_ms: i32, tag: i32, field: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    begin_frame(&mut frame, header.correlation_id, true);
    frame.extend(throttle_ms.to_be_bytes());
    put_count(&mut frame, true, 0);
    frame.push(1);
    put_field(&mut frame, tag, field);
    end_frame(&mut frame, 0, 0);
    frame
}

fn put_field(out: &mut Vec<u8>, tag: i32, field: &[u8]) {
    put_unsigned(out, tag as u32);
    put_unsigned(out, field.len() as u32);
    out.extend(field);
}

/// The body of a response of version 1 as version 0 has it, and the lags that were taken out.
pub fn without_lags(body: &[u8]) -> Result<(Vec<u8>, Vec<i64>), super::decode_error::DecodeError> {
    let mut reader = KafkaFields::new(body, 4);
    let mut kept = Vec::new();
    let mut lags = Vec::new();
    let mut from = 0;
    let skip_error = |reader: &mut KafkaFields<'_>| {
        reader.i16()?;
        reader.nullable_string(true)?;
        reader.skip_tagged_fields()
    };
    for _group in 0..reader.count(true)? {
        reader.nullable_string(true)?;
        for _topic in 0..reader.count(true)? {
            reader.nullable_string(true)?;
            reader.take(size_of::<TopicId>())?;
            for _partition in 0..reader.count(true)? {
                // The partition's number, its start offset and its leader's epoch.
                reader.take(4 + 8 + 4)?;
                kept.extend(&body[from..reader.at()]);
                lags.extend(reader.take(8)?.first_chunk().map(|bytes| i64::from_be_bytes(*bytes)));
                from = reader.at();
                skip_error(&mut reader)?;
            }
            reader.skip_tagged_fields()?;
        }
        skip_error(&mut reader)?;
    }
    kept.extend(&body[from..]);
    Ok((kept, lags))
}

fn put_partition(
    out: &mut Vec<u8>,
    version: i16,
    found: Result<Option<QueueState>, ErrorCode>,
    altered: Option<&i64>,
) {
    const NO_LEADER_EPOCH: i32 = -1;
    let state = found.ok().flatten();
    out.extend(state.map_or(-1, |state| state.start).to_be_bytes());
    out.extend(NO_LEADER_EPOCH.to_be_bytes());
    if version >= LAG_FROM {
        out.extend(state.map_or(-1, |state| state.lag).to_be_bytes());
    }
    put_told(out, (found.err().unwrap_or_default(), None));
    out.push(u8::from(state.is_some()) + u8::from(altered.is_some()));
    if let Some(state) = state {
        put_unsigned(out, QUEUE_STATE_TAG as u32);
        put_unsigned(out, QueueState::BYTES);
        state.encode(out);
    }
    if let Some(offset) = altered {
        put_unsigned(out, ALTERED_START_TAG as u32);
        put_unsigned(out, size_of::<i64>() as u32);
        out.extend(offset.to_le_bytes());
    }
}
