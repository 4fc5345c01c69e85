//! The messages between a shard and the node's schema threads. The core doesn't parse schemas. It
//! reads and appends the batches of the registry's topic, and passes produced batches to those
//! threads for validation.

use bytes::Bytes;

pub use crate::metadata::settings::schema_settings::{CheckDepth, FieldCheck, RecordChecks};
use hutong_protocol::kafka::record_batch::BatchError;
use hutong_protocol::model::ids::{RaftGroupId, TopicId};

/// An event from the threads for schemas.
#[derive(Debug)]
pub enum SchemaInput {
    /// A request for the leader of a group, which may be on another node. It must be given to the
    /// shard that runs the group, or would run it if this node held it. It gets exactly one
    /// [`SchemaOutput::Answer`] with its number.
    Ask { number: u64, group: RaftGroupId, request: LogRequest },
    /// [`SchemaOutput::Check`] is done. There is a verdict for each batch, in their order.
    Checked { number: u64, verdicts: Vec<SchemaVerdict> },
}

/// An action for the threads for schemas.
#[derive(Debug)]
pub enum SchemaOutput {
    Answer {
        number: u64,
        answer: LogAnswer,
    },
    /// Check the records of one Produce request, away from the shard's thread. It gets exactly one
    /// [`SchemaInput::Checked`]. A shard has up to half the bytes of its request queue under way.
    Check {
        number: u64,
        batches: Vec<UncheckedBatch>,
    },
}

/// A request about the registry's topic. `Find` and `Read` are linearizable: the answer includes
/// all that was acknowledged before the request was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRequest {
    /// Asks the leader of group 0 where the topic is. With `create`, a missing one is made.
    Find { create: bool },
    /// Asks the topic's leader for the batches from an offset on.
    Read { topic: TopicId, from: i64 },
    /// Asks the topic's leader to append one batch durably, if the log ends at `end`.
    Append { topic: TopicId, end: i64, batch: Bytes },
}

/// The answer to a [`LogRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogAnswer {
    /// The topic, if it exists.
    Found(Option<RegistryTopic>),
    Read(LogPart),
    Appended,
    /// The log doesn't end at the expected offset, so nothing was appended.
    Overtaken,
    NoSpace,
    /// The registry may not write, for this reason.
    Refused(String),
    /// The request should be retried, for this reason. The topic may have moved. If the request was
    /// an append, its batch may have been appended, or may still be.
    Retry(String),
}

/// The facts about the topic `_schemas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistryTopic {
    pub id: TopicId,
    pub group: RaftGroupId,
    pub writer: Writer,
    /// See [`Catalog::restores`](crate::metadata::Catalog::restores).
    pub restores: u32,
    /// Whether a topic of this name in this cluster was ever promoted from a read-only copy, after
    /// a mirror or a restore.
    pub was_promoted: bool,
}

/// The kind of writer that owns the topic `_schemas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    Registry,
    Mirror,
    /// Ordinary Kafka clients, such as an external schema registry.
    Clients,
}

/// Some batches of the topic `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPart {
    pub topic: RegistryTopic,
    /// Whole batches. The first one may begin before the offset that was asked for.
    pub batches: Bytes,
    /// The offset at which the next read goes on.
    pub next: i64,
    /// The end of the committed records.
    pub end: i64,
}

/// A producer's bytes for one partition. Nothing of them has been checked yet.
#[derive(Clone, Debug)]
pub struct UncheckedBatch {
    pub bytes: Bytes,
    pub checks: RecordChecks,
}

/// The result of checking a batch against the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaVerdict {
    Passed,
    /// The record with this index is bad. `why` names the record and its field.
    Mismatch {
        index: i32,
        why: String,
    },
    /// The records can't be read.
    Unreadable(BatchError),
    /// A record names a schema that this node doesn't know, and the node can't find out whether it
    /// exists.
    Unknown,
}
