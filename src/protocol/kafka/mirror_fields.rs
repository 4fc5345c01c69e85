//! The tagged fields by which a mirror copies and compares offsets, queues and ACLs.
//!
//! The target cluster remembers what was copied last. So a mirror, which keeps no state, can tell a
//! change at the source from one at the target. All fields have [`MIRROR_TAG`], and the notation of
//! `model::codec`. Brokers that don't know the tag skip them.
//!
//! | request | its field | effect |
//! |---|---|---|
//! | Metadata | empty | the response has a [`Memory`] |
//! | OffsetCommit | empty | the offsets count as copied |
//! | OffsetFetch | empty | a partition in the response has the offset i64 that was copied last |
//! | | | or an empty field, if it is new to the group and has no committed offset |
//! | DescribeAcls | a list's key u64 | the response only has the list's fingerprints, each a u64 |
//! | CreateAcls | a change of fingerprints | it makes only that change, and has one result |
//! | AlterShareGroupOffsets | empty | it only subscribes the group to the topics |
//! | DescribeShareGroupOffsets | [`WantedQueues`] | the partitions' leader answers with
//! [`Snapshots`] |
//! | ShareAcknowledge | a list of [`Import`] | it only replaces those queues |

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};

use super::error_code::ErrorCode;
use super::mirror::OFFSET_END;
use crate::limits::{
    CONSUMER_GROUP_NAME_BYTES_MAX, PROMOTED_TOPICS_MAX, QUEUE_STATE_SNAPSHOT_BYTES_MAX,
};
use crate::model::codec::{
    DecodeError, Reader, put_bytes, put_list, put_option, put_text, read_list,
};
use crate::model::ids::TopicId;
use crate::model::release::FeatureLevel;

/// The tag of all tagged fields that a mirror uses.
pub const MIRROR_TAG: i32 = 10_001;

/// How many queues one request names at most.
pub const QUEUES_PER_REQUEST: usize = 1000;

/// A 64-bit hash of `bytes`. Such hashes are stored, so the function must be the same in each
/// release.
pub fn fingerprint(bytes: &[u8]) -> u64 {
    let hash = digest(&SHA256, bytes);
    u64::from_le_bytes(*hash.as_ref().first_chunk().expect("it has 32 bytes"))
}

/// A cluster's feature level, and the mirrored topics that were promoted in it to take writes.
#[derive(Debug)]
pub struct Memory {
    pub level: FeatureLevel,
    /// The origin of each promoted topic, by its name. Only a request for all topics gets them.
    pub promoted: BTreeMap<String, String>,
}

impl Memory {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.level.0.to_le_bytes().to_vec();
        put_list(&mut out, &self.promoted, |out, (name, origin)| {
            put_text(out, name);
            put_text(out, origin);
        });
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<Memory, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let text = |reader: &mut Reader<'_>| reader.text(usize::MAX).map(str::to_owned);
        let level = FeatureLevel(reader.u16()?);
        let promoted =
            read_list(reader, PROMOTED_TOPICS_MAX, |reader| Ok((text(reader)?, text(reader)?)))?;
        Ok(Memory { level, promoted })
    }
}

/// A group's progress in a partition, as a mirror copies it. For a consumer group, that is one
/// offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateSnapshot {
    /// All records before this offset are finished.
    pub start: i64,
    /// No record from this offset on is finished.
    pub seen: i64,
    /// At most this many records between `start` and `seen` are finished.
    pub finished: i64,
    /// A fingerprint, which is equal for equal progress. It is `start` if that describes the
    /// progress completely, and otherwise has its highest bit set.
    pub print: u64,
    /// The fingerprint of the progress that a mirror has last copied to this cluster.
    pub copied: Option<u64>,
    /// Whether the group has consumed in this cluster since a mirror last copied its progress.
    /// Without such a copy, whether it has ever run here.
    pub has_run: bool,
    /// Whether somebody has reset the group in this cluster since a mirror last copied its
    /// progress.
    pub is_reset: bool,
    /// A queue's unfinished records, in a form that only brokers read. It is empty if `start`
    /// describes the progress completely, or if the records are too many.
    pub levels: Vec<u8>,
}

impl StateSnapshot {
    /// The progress of a group that has finished the records before an offset, and no others.
    pub fn at(start: i64) -> StateSnapshot {
        StateSnapshot { start, seen: start, print: start as u64, ..StateSnapshot::default() }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.start, self.seen, self.finished].map(i64::to_le_bytes).as_flattened());
        out.extend(self.print.to_le_bytes());
        put_option(out, self.copied, |out, print| out.extend(print.to_le_bytes()));
        out.extend([self.has_run, self.is_reset].map(u8::from));
        put_bytes(out, &self.levels);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<StateSnapshot, DecodeError> {
        let mut offset = || match reader.i64()? {
            offset @ 0..OFFSET_END => Ok(offset),
            other => Err(DecodeError::Inconsistent(format!("{other} is no offset"))),
        };
        Ok(StateSnapshot {
            start: offset()?,
            seen: offset()?,
            finished: offset()?,
            print: reader.u64()?,
            copied: reader.option(Reader::u64)?,
            has_run: reader.boolean()?,
            is_reset: reader.boolean()?,
            levels: reader.bytes(QUEUE_STATE_SNAPSHOT_BYTES_MAX)?.to_vec(),
        })
    }
}

/// The queues of a share group whose state a mirror asks for.
#[derive(Debug)]
pub struct WantedQueues {
    pub group: String,
    pub partitions: Vec<(TopicId, i32)>,
}

impl WantedQueues {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_text(&mut out, &self.group);
        put_list(&mut out, &self.partitions, put_partition);
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<WantedQueues, DecodeError> {
        let reader = &mut Reader::new(bytes);
        Ok(WantedQueues {
            group: reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?.to_owned(),
            partitions: read_list(reader, QUEUES_PER_REQUEST, read_partition)?,
        })
    }
}

/// The state of the queues that a mirror has asked for, in its order and as many as fit. A queue
/// has none while the group's settings still decide where it begins.
#[derive(Debug, Default)]
pub struct Snapshots(pub Vec<Result<Option<StateSnapshot>, ErrorCode>>);

impl Snapshots {
    /// Encodes the value for its tagged field.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, &self.0, |out, found| {
            out.extend(found.as_ref().err().map_or(0, |code| code.code()).to_le_bytes());
            put_option(out, found.iter().flatten().next(), |out, state_snapshot| {
                state_snapshot.encode(out)
            });
        });
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<Snapshots, DecodeError> {
        let all = read_list(&mut Reader::new(bytes), QUEUES_PER_REQUEST, |reader| {
            let code = ErrorCode(reader.i16()?);
            let state_snapshot = reader.option(StateSnapshot::decode)?;
            Ok(if code.is_none() { Ok(state_snapshot) } else { Err(code) })
        });
        all.map(Snapshots)
    }
}

/// A mirror's request to replace the state of a queue.
#[derive(Debug)]
pub struct Import {
    pub partition: (TopicId, i32),
    /// The fingerprint that the queue must still have to be replaced.
    pub replaces: Option<u64>,
    pub state_snapshot: StateSnapshot,
}

impl Import {
    /// Encodes the queues for their tagged field.
    pub fn encode_all(all: &[Import]) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, all, |out, import| {
            put_partition(out, &import.partition);
            put_option(out, import.replaces, |out, print| out.extend(print.to_le_bytes()));
            import.state_snapshot.encode(out);
        });
        out
    }

    /// Reads what `encode_all` wrote.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Import>, DecodeError> {
        read_list(&mut Reader::new(bytes), QUEUES_PER_REQUEST, |reader| {
            let partition = read_partition(reader)?;
            let replaces = reader.option(Reader::u64)?;
            Ok(Import { partition, replaces, state_snapshot: StateSnapshot::decode(reader)? })
        })
    }
}

fn put_partition(out: &mut Vec<u8>, (topic, number): &(TopicId, i32)) {
    out.extend(topic.0);
    out.extend(number.to_le_bytes());
}

fn read_partition(reader: &mut Reader<'_>) -> Result<(TopicId, i32), DecodeError> {
    Ok((reader.topic_id()?, reader.i32()?))
}
