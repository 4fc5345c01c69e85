//! The tagged fields by which Hutong's commands make sure that they read current data, may change
//! ACLs that are off, read only the settings that are set, abort only the transaction that they
//! mean, and learn what a change of settings would delete. Kafka's brokers skip tags that they
//! don't know.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::IncrementalAlterConfigsResponse;

use crate::limits::{PARTITIONS_MAX, TOPIC_NAME_BYTES_MAX};
use crate::model::codec::{DecodeError, Reader, put_list, put_option, put_text, read_list};

/// An empty field with this tag in a Metadata request asks whether the broker is up to date. The
/// response then has one byte, which is 1 if the broker is the controller that it names, and is in
/// touch with a majority.
pub const UP_TO_DATE_TAG: i32 = 10_002;

/// An empty field with this tag makes DescribeAcls, CreateAcls and DeleteAcls work while ACLs are
/// off, so that a super user can prepare them before they are enforced.
pub const EVEN_IF_OFF_TAG: i32 = 10_002;

/// An empty field with this tag in a DescribeConfigs request leaves out the settings that have
/// their defaults. Those are most of a response.
pub const ONLY_SET_TAG: i32 = 10_002;

/// An empty field with this tag in an OffsetCommit request says that an operator resets the
/// offsets. The audit log then has a line for it in any case.
pub const RESET_TAG: i32 = 10_002;

/// A field with this tag limits an abort to the transaction that has begun at this point, as an
/// int64. In EndTxn, the point is the start time that DescribeTransactions tells. In a marker of
/// WriteTxnMarkers, it is the start offset that DescribeProducers tells. Nothing else in these
/// requests tells a transaction of version 1 from the next one of its producer.
pub const BEGAN_TAG: i32 = 10_000;

/// The value of the field with [`BEGAN_TAG`]. One of a wrong size is -1, which fits no transaction.
pub fn began_of(fields: &BTreeMap<i32, Bytes>) -> Option<i64> {
    Some(fields.get(&BEGAN_TAG)?[..].try_into().map_or(-1, i64::from_be_bytes))
}

/// Encodes the field with [`BEGAN_TAG`].
pub fn began_field(began: i64) -> Bytes {
    Bytes::copy_from_slice(&began.to_be_bytes())
}

/// An empty field with this tag in an IncrementalAlterConfigs request that only validates asks for
/// the [`Loss`] of each topic.
pub const LOSSES_TAG: i32 = 10_000;

/// The records of a topic that a change of settings would delete at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// `None` if the client may not know of the topic.
    pub topic: Option<String>,
    pub cause: Cause,
    pub records: u64,
    pub certainty: Certainty,
}

/// What would delete the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Retention,
    /// Compaction begins, or may take records sooner.
    Compaction,
    /// The topic is in the trash, and loses its old records or is purged.
    InTrash,
}

/// How well a number of records is known. A later one says less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    Exact,
    /// Some of the counted offsets may have no record, or their records may stay.
    AtMost,
    /// The number lacks the partitions whose leaders haven't answered.
    Unknown,
}

impl Loss {
    /// Adds the losses to a response, in the notation of `model::codec`.
    pub fn tag_all(losses: &[Loss], response: &mut IncrementalAlterConfigsResponse) {
        let mut out = Vec::new();
        put_list(&mut out, losses, |out, loss| {
            put_option(out, loss.topic.as_deref(), put_text);
            out.extend(loss.records.to_le_bytes());
            out.extend([loss.cause as u8, loss.certainty as u8]);
        });
        response.unknown_tagged_fields.insert(LOSSES_TAG, out.into());
    }

    /// The losses that a response tells of. It has none if the broker doesn't know the field.
    ///
    /// # Errors
    /// If the field can't be read.
    pub fn all_of(response: &IncrementalAlterConfigsResponse) -> Result<Vec<Loss>, DecodeError> {
        let Some(field) = response.unknown_tagged_fields.get(&LOSSES_TAG) else {
            return Ok(Vec::new());
        };
        read_list(&mut Reader::new(field), PARTITIONS_MAX, |reader| {
            Ok(Loss {
                topic: reader.option(|it| it.text(TOPIC_NAME_BYTES_MAX))?.map(str::to_owned),
                records: reader.u64()?,
                cause: match reader.u8()? {
                    1 => Cause::Compaction,
                    2 => Cause::InTrash,
                    _ => Cause::Retention,
                },
                certainty: match reader.u8()? {
                    0 => Certainty::Exact,
                    1 => Certainty::AtMost,
                    _ => Certainty::Unknown,
                },
            })
        })
    }
}
