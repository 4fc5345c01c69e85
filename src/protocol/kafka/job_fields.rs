//! The tagged fields by which commands list the jobs of queues, and find their dead letters.
//!
//! All have the notation of `model::codec`. Brokers that don't know a tag skip its field.
//!
//! | request | tag | its field | effect |
//! |---|---|---|---|
//! | DescribeShareGroupOffsets | 10002 | [`JobsWanted`] | a leader answers with [`JobLists`] |
//! | DescribeShareGroupOffsets | 10003 | empty | each group in the response has [`LetterTopics`] |
//! | ShareAcknowledge | 10002 | [`SentLetters`] | it only finishes those offsets of a bookmark |

use std::ops::Range;

use crc_fast::{CrcAlgorithm, checksum};

use super::error_code::ErrorCode;
use super::mirror_fields::{QUEUES_PER_REQUEST, WantedQueues};
use crate::limits::CONSUMER_GROUP_NAME_BYTES_MAX;
use crate::model::codec::{
    DecodeError, Reader, put_bytes, put_list, put_option, put_text, read_list, read_text,
};
use crate::model::ids::TopicId;

/// The tag of the fields with [`JobsWanted`] and [`JobLists`].
pub const JOBS_TAG: i32 = 10_002;
/// The tag of the field with [`LetterTopics`], and of the one that asks for it.
pub const LETTERS_TAG: i32 = 10_003;
/// The tag of the field with [`SentLetters`].
pub const SENT_TAG: i32 = 10_002;

/// How many ranges of offsets one field has for a queue at most.
pub const RANGES_MAX: usize = 1000;

const BOOKMARK_SUFFIX: &str = ".resent";

/// The id of a share group's *bookmark*: the share group that remembers which of its dead letters
/// were sent back. The end of an id that leaves no room is replaced by a checksum.
pub fn bookmark_of(group: &str) -> String {
    let plain = format!("{group}{BOOKMARK_SUFFIX}");
    if plain.len() <= CONSUMER_GROUP_NAME_BYTES_MAX {
        return plain;
    }
    let sum = checksum(CrcAlgorithm::Crc32IsoHdlc, group.as_bytes());
    let end = format!(".{sum:08x}{BOOKMARK_SUFFIX}");
    let room = CONSUMER_GROUP_NAME_BYTES_MAX - end.len();
    format!("{}{end}", &group[..group.floor_char_boundary(room)])
}

/// Whether a share group has the id of a bookmark.
pub fn is_bookmark(group: &str) -> bool {
    group.ends_with(BOOKMARK_SUFFIX)
}

/// The queues whose unfinished jobs a client asks for.
#[derive(Debug)]
pub struct JobsWanted {
    pub queues: WantedQueues,
    /// Lists the jobs in the order of their offsets, from this one on. Without it, the jobs that
    /// were delivered come first.
    pub from: Option<i64>,
    /// How many ranges of jobs are wanted of each queue.
    pub ranges: u16,
}

impl JobsWanted {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.ranges.to_le_bytes().to_vec();
        put_option(&mut out, self.from, put_i64);
        put_bytes(&mut out, &self.queues.encode());
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<JobsWanted, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let ranges = reader.u16()?;
        let from = reader.option(Reader::i64)?;
        Ok(JobsWanted { queues: WantedQueues::decode(reader.bytes(usize::MAX)?)?, from, ranges })
    }
}

/// What an unfinished job waits for. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// The job waits for a consumer.
    Ready,
    /// A consumer has the job.
    Locked { until: i64 },
    /// The job waits for its due time, or for the end of its backoff.
    Delayed { due: i64 },
    /// The job waits for the earlier ones with its key.
    BehindKey { first: i64 },
    /// The job waits for its dead letter.
    Dying { is_rejected: bool },
    /// Only their records tell which of these offsets are jobs: those with this priority that pass
    /// the filter, and that are due after `floor` if there is one.
    Unlisted { priority: u8, floor: Option<i64> },
}

/// Consecutive offsets of a queue with the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRange {
    pub offsets: Range<i64>,
    /// How many deliveries have begun.
    pub deliveries: u16,
    pub state: JobState,
}

impl JobRange {
    fn encode(&self, out: &mut Vec<u8>) {
        put_range(out, &self.offsets);
        out.extend(self.deliveries.to_le_bytes());
        let mut with_number = |tag, number| {
            out.push(tag);
            put_i64(out, number);
        };
        match self.state {
            JobState::Ready => out.push(0),
            JobState::Locked { until } => with_number(1, until),
            JobState::Delayed { due } => with_number(2, due),
            JobState::BehindKey { first } => with_number(3, first),
            JobState::Dying { is_rejected } => out.extend([4, is_rejected.into()]),
            JobState::Unlisted { priority, floor } => {
                out.extend([5, priority]);
                put_option(out, floor, put_i64);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<JobRange, DecodeError> {
        let offsets = read_range(reader)?;
        let deliveries = reader.u16()?;
        let state = match reader.u8()? {
            0 => JobState::Ready,
            1 => JobState::Locked { until: reader.i64()? },
            2 => JobState::Delayed { due: reader.i64()? },
            3 => JobState::BehindKey { first: reader.i64()? },
            4 => JobState::Dying { is_rejected: reader.boolean()? },
            5 => JobState::Unlisted { priority: reader.u8()?, floor: reader.option(Reader::i64)? },
            tag => return Err(DecodeError::UnknownTag { what: "state of a job", tag }),
        };
        Ok(JobRange { offsets, deliveries, state })
    }
}

/// What becomes of a job that its queue gives up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobFate {
    /// The job is a dead letter itself, and stays in its topic.
    Stays,
    /// The job gets a dead letter. Its topic is only named to a client that may describe it.
    Letter(Option<String>),
}

/// The first unfinished jobs of one queue, and the rules that apply to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobList {
    pub ranges: Vec<JobRange>,
    /// Whether spans were left out.
    pub has_more: bool,
    /// The offset behind the last record that the group may read.
    pub end: i64,
    /// The time by the leader's clock, in milliseconds since 1970.
    pub now: i64,
    pub deliveries_max: u32,
    pub is_paused: bool,
    pub fate: JobFate,
    /// Why no dead letter can be written now, as the step that an operator must take.
    pub obstacle: Option<String>,
    /// How the queue sorts records. Only a client that may read them is told.
    pub sorting: Option<Sorting>,
}

/// The settings that decide which records are a queue's jobs, and when they are due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sorting {
    pub priorities: u8,
    pub committed_only: bool,
    /// Whether records may have due times of their own.
    pub has_due_times: bool,
    /// How old a record must be before it is delivered.
    pub delay_ms: i64,
    /// The name of a header, and the values that pass.
    pub filter: Option<(String, Vec<String>)>,
}

impl JobList {
    fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.ranges, |out, range| range.encode(out));
        out.extend([self.has_more, self.is_paused].map(u8::from));
        out.extend([self.end, self.now].map(i64::to_le_bytes).as_flattened());
        out.extend(self.deliveries_max.to_le_bytes());
        match &self.fate {
            JobFate::Stays => out.push(1),
            JobFate::Letter(topic) => {
                out.push(2);
                put_option(out, topic.as_deref(), put_text);
            }
        }
        put_option(out, self.obstacle.as_deref(), put_text);
        put_option(out, self.sorting.as_ref(), |out, sorting| sorting.encode(out));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<JobList, DecodeError> {
        Ok(JobList {
            ranges: read_list(reader, RANGES_MAX, JobRange::decode)?,
            has_more: reader.boolean()?,
            is_paused: reader.boolean()?,
            end: reader.i64()?,
            now: reader.i64()?,
            deliveries_max: reader.u32()?,
            fate: match reader.u8()? {
                1 => JobFate::Stays,
                2 => JobFate::Letter(reader.option(read_text)?),
                tag => return Err(DecodeError::UnknownTag { what: "fate of a job", tag }),
            },
            obstacle: reader.option(read_text)?,
            sorting: reader.option(Sorting::decode)?,
        })
    }
}

impl Sorting {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.priorities, self.committed_only.into(), self.has_due_times.into()]);
        put_i64(out, self.delay_ms);
        put_option(out, self.filter.as_ref(), |out, (name, values)| {
            put_text(out, name);
            put_list(out, values, |out, value| put_text(out, value));
        });
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Sorting, DecodeError> {
        Ok(Sorting {
            priorities: reader.u8()?,
            committed_only: reader.boolean()?,
            has_due_times: reader.boolean()?,
            delay_ms: reader.i64()?,
            filter: reader.option(|reader| {
                Ok((read_text(reader)?, read_list(reader, usize::MAX, read_text)?))
            })?,
        })
    }
}

/// The jobs of the queues that a client has asked for, in its order. A leader stops early if the
/// queues are much work, and the client then asks for the others.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JobLists(pub Vec<Result<JobList, ErrorCode>>);

impl JobLists {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, &self.0, |out, found| {
            out.extend(found.as_ref().err().map_or(0, |code| code.code()).to_le_bytes());
            found.iter().for_each(|list| list.encode(out));
        });
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<JobLists, DecodeError> {
        let all = read_list(&mut Reader::new(bytes), QUEUES_PER_REQUEST, |reader| {
            let code = ErrorCode(reader.i16()?);
            Ok(if code.is_none() { Ok(JobList::decode(reader)?) } else { Err(code) })
        });
        all.map(JobLists)
    }
}

/// A topic with dead letters of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterTopic {
    pub name: String,
    /// Whether other groups name it for their letters, too.
    pub is_shared: bool,
    /// Whether the client may read the letters.
    pub is_readable: bool,
}

/// Where a share group's dead letters are, as far as the client may know. It says what the client
/// may ask next, since each denied request would be a line in the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LetterTopics {
    pub topics: Vec<LetterTopic>,
    /// Whether there are further topics, which the client may not describe.
    pub hides_some: bool,
    /// Whether the group has a bookmark, and the client may describe it.
    pub has_bookmark: bool,
    /// Whether the client may read the group's settings.
    pub has_settings: bool,
}

impl LetterTopics {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out =
            Vec::from([self.hides_some, self.has_bookmark, self.has_settings].map(u8::from));
        put_list(&mut out, &self.topics, |out, topic| {
            put_text(out, &topic.name);
            out.extend([topic.is_shared, topic.is_readable].map(u8::from));
        });
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<LetterTopics, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let hides_some = reader.boolean()?;
        let has_bookmark = reader.boolean()?;
        let has_settings = reader.boolean()?;
        let topics = read_list(reader, usize::MAX, |reader| {
            let name = read_text(reader)?;
            Ok(LetterTopic { name, is_shared: reader.boolean()?, is_readable: reader.boolean()? })
        })?;
        Ok(LetterTopics { topics, hides_some, has_bookmark, has_settings })
    }
}

/// The dead letters in one partition that were sent back. A start offset alone can't say that, once
/// a letter is sent before earlier ones.
#[derive(Debug)]
pub struct SentLetters {
    pub partition: (TopicId, i32),
    /// The offset to which the bookmark's start was last altered. A leader that doesn't know that
    /// change yet refuses the request, since the change would undo it.
    pub altered: Option<i64>,
    pub offsets: Vec<Range<i64>>,
}

impl SentLetters {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let (topic, number) = self.partition;
        let mut out = topic.0.to_vec();
        out.extend(number.to_le_bytes());
        put_option(&mut out, self.altered, put_i64);
        put_list(&mut out, &self.offsets, put_range);
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<SentLetters, DecodeError> {
        let reader = &mut Reader::new(bytes);
        Ok(SentLetters {
            partition: (reader.topic_id()?, reader.i32()?),
            altered: reader.option(Reader::i64)?,
            offsets: read_list(reader, RANGES_MAX, read_range)?,
        })
    }
}

fn put_i64(out: &mut Vec<u8>, number: i64) {
    out.extend(number.to_le_bytes());
}

fn put_range(out: &mut Vec<u8>, offsets: &Range<i64>) {
    put_i64(out, offsets.start);
    put_i64(out, offsets.end);
}

fn read_range(reader: &mut Reader<'_>) -> Result<Range<i64>, DecodeError> {
    Ok(reader.i64()?..reader.i64()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bookmark_of_a_long_id_stays_what_it_is() {
        let id = "g".repeat(1024);
        assert_eq!(bookmark_of(&id), format!("{}.02e4ad13.resent", &id[..1008]));
    }
}
