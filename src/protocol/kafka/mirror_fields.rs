//! The tagged fields by which a mirror copies and compares what isn't a record.
//!
//! The target remembers what was copied last. So a mirror without state can tell a change at the
//! source from one at the target. All fields have [`MIRROR_TAG`], and the notation of
//! `model::codec`. Kafka and earlier releases pass over them.
//!
//! | request | its field | effect |
//! |---|---|---|
//! | Metadata | empty | the response has a [`Memory`] |
//! | OffsetCommit | empty | the offsets count as copied |
//! | OffsetFetch | empty | a partition in the response has the offset i64 that was copied last |
//! | DescribeAcls | a list's key u64 | the response only has the list's receipts, each a u64 |
//! | CreateAcls | a change of receipts | it makes only that change, and has one result |
//! | AlterShareGroupOffsets | empty | it only subscribes the group to the topics |
//! | DescribeShareGroupOffsets | [`Wanted`] | the partitions' leader answers with [`Images`] |
//! | ShareAcknowledge | a list of [`Import`] | it only replaces those queues |

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};

use super::error_code::ErrorCode;
use super::mirror::OFFSET_END;
use crate::limits::{CONSUMER_GROUP_NAME_BYTES_MAX, PROMOTED_TOPICS_MAX, QUEUE_IMAGE_BYTES_MAX};
use crate::model::codec::{
    DecodeError, Reader, put_bytes, put_list, put_option, put_text, read_list,
};
use crate::model::ids::TopicId;
use crate::model::release::FeatureLevel;

/// The tag of these fields.
pub const MIRROR_TAG: i32 = 10_001;

/// How many queues one request names at most.
pub const QUEUES_PER_REQUEST: usize = 1000;

/// A hash that is stored, and so must be the same in each release.
pub fn fingerprint(bytes: &[u8]) -> u64 {
    let hash = digest(&SHA256, bytes);
    u64::from_le_bytes(*hash.as_ref().first_chunk().expect("it has 32 bytes"))
}

/// What a cluster remembers of its promotions.
#[derive(Debug)]
pub struct Memory {
    pub level: FeatureLevel,
    /// The origin of each promoted topic, by its name. Only a request for all topics gets them.
    pub promoted: BTreeMap<String, String>,
}

impl Memory {
    /// The field's bytes.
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
        let text = |it: &mut Reader<'_>| it.text(usize::MAX).map(str::to_owned);
        let level = FeatureLevel(reader.u16()?);
        let promoted = read_list(reader, PROMOTED_TOPICS_MAX, |it| Ok((text(it)?, text(it)?)))?;
        Ok(Memory { level, promoted })
    }
}

/// A group's place in a partition. For a consumer group, that is one offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// All records before this offset are finished.
    pub start: i64,
    /// None is finished from this offset on.
    pub seen: i64,
    /// How many between the two are finished at most.
    pub finished: i64,
    /// Equal places have equal fingerprints. It is `start` if that says all, and otherwise has its
    /// highest bit set.
    pub print: u64,
    /// The fingerprint of the place that a mirror has copied here last.
    pub copied: Option<u64>,
    /// Whether the group has gone on here since then. Without a copy, whether it has ever run here.
    pub has_run: bool,
    /// Whether somebody has reset it here since then.
    pub is_reset: bool,
    /// A queue's unfinished records, which only brokers read. It is empty if `start` says all, or
    /// if they are too many.
    pub lanes: Vec<u8>,
}

impl Image {
    /// The place of a group that has finished the records before an offset, and no others.
    pub fn at(start: i64) -> Image {
        Image { start, seen: start, print: start as u64, ..Image::default() }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.start, self.seen, self.finished].map(i64::to_le_bytes).as_flattened());
        out.extend(self.print.to_le_bytes());
        put_option(out, self.copied, |out, print| out.extend(print.to_le_bytes()));
        out.extend([self.has_run, self.is_reset].map(u8::from));
        put_bytes(out, &self.lanes);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Image, DecodeError> {
        let mut offset = || match reader.i64()? {
            offset @ 0..OFFSET_END => Ok(offset),
            other => Err(DecodeError::Inconsistent(format!("{other} is no offset"))),
        };
        Ok(Image {
            start: offset()?,
            seen: offset()?,
            finished: offset()?,
            print: reader.u64()?,
            copied: reader.option(Reader::u64)?,
            has_run: reader.boolean()?,
            is_reset: reader.boolean()?,
            lanes: reader.bytes(QUEUE_IMAGE_BYTES_MAX)?.to_vec(),
        })
    }
}

/// The queues of a share group whose images a mirror wants.
#[derive(Debug)]
pub struct Wanted {
    pub group: String,
    pub partitions: Vec<(TopicId, i32)>,
}

impl Wanted {
    /// The field's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_text(&mut out, &self.group);
        put_list(&mut out, &self.partitions, put_partition);
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<Wanted, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let group = reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?.to_owned();
        Ok(Wanted { group, partitions: read_list(reader, QUEUES_PER_REQUEST, read_partition)? })
    }
}

/// The first of the wanted images: as many as fit. A queue has none while the group's settings
/// still decide where it begins.
#[derive(Debug, Default)]
pub struct Images(pub Vec<Result<Option<Image>, ErrorCode>>);

impl Images {
    /// The field's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, &self.0, |out, found| {
            out.extend(found.as_ref().err().map_or(0, |it| it.code()).to_le_bytes());
            put_option(out, found.iter().flatten().next(), |out, image| image.encode(out));
        });
        out
    }

    /// Reads what `encode` wrote.
    pub fn decode(bytes: &[u8]) -> Result<Images, DecodeError> {
        let all = read_list(&mut Reader::new(bytes), QUEUES_PER_REQUEST, |it| {
            let (code, image) = (ErrorCode(it.i16()?), it.option(Image::decode)?);
            Ok(if code.is_none() { Ok(image) } else { Err(code) })
        });
        all.map(Images)
    }
}

/// The new state of a queue.
#[derive(Debug)]
pub struct Import {
    pub partition: (TopicId, i32),
    /// The fingerprint that the queue must still have.
    pub replaces: Option<u64>,
    pub image: Image,
}

impl Import {
    /// The field's bytes.
    pub fn encode_all(all: &[Import]) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, all, |out, it| {
            put_partition(out, &it.partition);
            put_option(out, it.replaces, |out, print| out.extend(print.to_le_bytes()));
            it.image.encode(out);
        });
        out
    }

    /// Reads what `encode_all` wrote.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Import>, DecodeError> {
        read_list(&mut Reader::new(bytes), QUEUES_PER_REQUEST, |it| {
            let (partition, replaces) = (read_partition(it)?, it.option(Reader::u64)?);
            Ok(Import { partition, replaces, image: Image::decode(it)? })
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
