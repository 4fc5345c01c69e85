//! The tagged fields by which commands list, restore and purge the topics in the trash, in the
//! notation of `model::codec`. Kafka's brokers and clients skip tags that they don't know.
//!
//! Each request has a form in which a broker that skips the field does no harm.

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest, MetadataResponse, TopicName};

use super::text;
use crate::limits::{TOPIC_NAME_BYTES_MAX, TRASH_PARTITIONS_MAX};
use crate::model::codec::{DecodeError, Reader, put_list, put_option, put_text, read_list};
use crate::model::ids::TopicId;
pub use crate::model::restore::{Replaced, Restore};

/// Kafka numbers its own tags from 0, and Metadata has the lower ones from 10,000 on in use.
const TAG: i32 = 10_004;

/// How many topics one request can restore. Each has a tagged field, of which a request may only
/// have so many.
pub const RESTORES_PER_REQUEST_MAX: usize = 1000;

/// The trash, as one broker tells it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trash {
    /// Whether the cluster has a trash. If not, each deletion is final.
    pub is_on: bool,
    /// The topics that the client may describe, in the order of their deletions.
    pub topics: Vec<DeletedTopic>,
}

/// A topic in the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub id: TopicId,
    /// The name that the topic had. Several topics in the trash may have the same.
    pub name: String,
    /// The time of the deletion, in milliseconds since 1970.
    pub deleted_at: i64,
    /// The time from which on the topic is purged. `None` while retention is held.
    pub expires_at: Option<i64>,
    pub partitions: i32,
    /// How many of the partitions this broker leads. `records` and `bytes` only count those.
    pub led: i32,
    /// The number of offsets between the partitions' log starts and their high watermarks.
    pub records: u64,
    /// The size of one replica on its disk.
    pub bytes: u64,
}

/// What a DeleteTopics request does to all of its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The same as a request without the field, but the response tells each topic's [`TopicFate`].
    Usual,
    /// Deletes existing topics for good.
    Final,
    /// Like `Final`, but doesn't wait for the nodes that may still take the topics' records.
    Forced,
    /// Purges topics in the trash, which the request names by their ids.
    Purge,
}

/// What has become of a deleted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicFate {
    /// It stays in the trash for so many milliseconds.
    Kept { ms: i64 },
    /// It is gone, because the request or the topic's `hutong.trash.ms` says so.
    Gone,
}

impl Trash {
    /// Makes a Metadata request ask for the trash, too.
    pub fn ask(request: MetadataRequest) -> MetadataRequest {
        request.with_unknown_tagged_field(TAG, Bytes::new())
    }

    /// Whether a request asks for the trash.
    pub fn is_asked(request: &MetadataRequest) -> bool {
        request.unknown_tagged_fields.contains_key(&TAG)
    }

    /// Adds the trash to a response.
    pub fn tag(&self, response: &mut MetadataResponse) {
        let mut out = vec![u8::from(self.is_on)];
        put_list(&mut out, &self.topics, |out, topic| {
            out.extend(topic.id.0);
            put_text(out, &topic.name);
            out.extend(topic.deleted_at.to_le_bytes());
            put_option(out, topic.expires_at, |out, at| out.extend(at.to_le_bytes()));
            out.extend([topic.partitions, topic.led].map(i32::to_le_bytes).as_flattened());
            out.extend([topic.records, topic.bytes].map(u64::to_le_bytes).as_flattened());
        });
        response.unknown_tagged_fields.insert(TAG, out.into());
    }

    /// The trash that a response tells of. `None` if the broker doesn't know the field.
    pub fn of(response: &MetadataResponse) -> Option<Trash> {
        let reader = &mut Reader::new(response.unknown_tagged_fields.get(&TAG)?);
        let is_on = reader.boolean().ok()?;
        let topics = read_list(reader, TRASH_PARTITIONS_MAX, |reader| {
            Ok(DeletedTopic {
                id: reader.topic_id()?,
                name: reader.text(TOPIC_NAME_BYTES_MAX)?.to_owned(),
                deleted_at: reader.i64()?,
                expires_at: reader.option(Reader::i64)?,
                partitions: reader.i32()?,
                led: reader.i32()?,
                records: reader.u64()?,
                bytes: reader.u64()?,
            })
        });
        Some(Trash { is_on, topics: topics.ok()? })
    }
}

impl Restore {
    /// The part of a request that restores the topic under this name. It asks for no partitions, so
    /// a broker that doesn't know the field refuses it.
    pub fn named(&self, name: &str) -> CreatableTopic {
        let mut out = Vec::new();
        self.encode(&mut out);
        CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(0)
            .with_replication_factor(-1)
            .with_unknown_tagged_field(TAG, out.into())
    }

    /// The restore that a part of a request asks for, if it has the field.
    pub fn of(topic: &CreatableTopic) -> Option<Result<Restore, DecodeError>> {
        let reader = &mut Reader::new(topic.unknown_tagged_fields.get(&TAG)?);
        Some(Restore::decode(reader, TOPIC_NAME_BYTES_MAX))
    }
}

impl Deletion {
    /// The value of the field. A broker that only reads the first byte takes `Forced` for `Final`.
    fn field(self) -> &'static [u8] {
        match self {
            Deletion::Usual => &[1],
            Deletion::Final => &[2],
            Deletion::Forced => &[2, 1],
            Deletion::Purge => &[3],
        }
    }

    /// Makes a request do this kind of deletion.
    pub fn tag(self, request: DeleteTopicsRequest) -> DeleteTopicsRequest {
        request.with_unknown_tagged_field(TAG, Bytes::from_static(self.field()))
    }

    /// The kind of deletion that a request names.
    pub fn of(request: &DeleteTopicsRequest) -> Option<Deletion> {
        let field = request.unknown_tagged_fields.get(&TAG)?;
        [Deletion::Usual, Deletion::Forced, Deletion::Final, Deletion::Purge]
            .into_iter()
            .find(|deletion| field.starts_with(deletion.field()))
    }
}

impl TopicFate {
    /// Adds the fate to the result of its topic.
    pub fn tag(self, result: &mut DeletableTopicResult) {
        let field = match self {
            TopicFate::Kept { ms } => [&[1][..], &ms.to_le_bytes()].concat(),
            TopicFate::Gone => vec![2],
        };
        result.unknown_tagged_fields.insert(TAG, field.into());
    }

    /// The fate of a topic whose deletion has succeeded. `None` if the request had no [`Deletion`],
    /// or the broker doesn't know the field.
    pub fn of(result: &DeletableTopicResult) -> Option<TopicFate> {
        let mut reader = Reader::new(result.unknown_tagged_fields.get(&TAG)?);
        match reader.u8().ok()? {
            1 => Some(TopicFate::Kept { ms: reader.i64().ok()? }),
            2 => Some(TopicFate::Gone),
            _ => None,
        }
    }
}
