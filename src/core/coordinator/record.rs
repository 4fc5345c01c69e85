//! The records about consumer groups in a journal entry.
//!
//! Numbers are little-endian. A string or byte string is a length u32 and its bytes. A list is a
//! count u32 and its items. `?` marks an optional value: a byte that is 1 if the value follows, and
//! else 0. A run holds one or more records:
//!
//! ```text
//! record    length u32 of what follows | format version u8 | kind u8 | consumer group string | ...
//! 1 offsets committed  list of: partition key u32 | offset
//! 2 offsets deleted    list of: partition key u32
//! 3 classic state      state
//! 4 group deleted
//! 5 offsets expired    list of: partition key u32 | committed at i64
//! 6 members changed    a batch, as `modern/record` shows it
//! 7 offsets staged     producer id i64 | number u64 | list of: partition key u32 | offset
//! 8 topics begun       list of: key of partition 0 u32 | partitions i32
//! 9 topics ended       list of: key of partition 0 u32 | ? partition i32
//! offset    offset i64 | leader epoch i32 | metadata string | committed at i64 | flags u8 |
//!           with flag 1: expires at i64 | with flag 2: copied offset i64
//! state     generation i32 | protocol type string | ? protocol string | ? leader string |
//!           changed at i64 | list of members
//! member    id string | ? instance id string | client id string | client host string |
//!           session time-out i32 | rebalance time-out i32 | subscription bytes | assignment bytes
//! ```
//!
//! Times are milliseconds since 1970, and timeouts are milliseconds. Later versions may add kinds
//! of records, but must still read those shown here.

use std::time::Duration;

use bytes::Bytes;

use super::modern::record::{ModernRecord, decode_batch, encode_batch};
use hutong_protocol::model::codec::{
    DecodeError, Reader, put_bytes, put_list, put_option, put_text, read_all, read_list, read_text,
};
use hutong_protocol::model::ids::FirstKey;

const FORMAT_VERSION: u8 = 1;

/// One change of the committed state of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The group has committed offsets.
    OffsetsCommitted {
        /// The consumer group.
        group: String,
        /// The partitions, in any order. If one appears twice, the last item counts.
        offsets: Vec<(FirstKey, CommittedOffset)>,
    },
    /// A producer has sent offsets within a transaction. The log drops the record unless that
    /// transaction is open when the record is applied.
    OffsetsStaged {
        /// The consumer group.
        group: String,
        /// The producer.
        producer_id: i64,
        /// The number of the transaction among those of its producer.
        number: u64,
        /// The partitions, in any order. If one appears twice, the last item counts.
        offsets: Vec<(FirstKey, CommittedOffset)>,
    },
    /// The group's offsets for these partitions are deleted.
    OffsetsDeleted {
        /// The consumer group.
        group: String,
        /// The partitions.
        partitions: Vec<FirstKey>,
    },
    /// These offsets have expired, and are deleted unless they were committed again meanwhile. If
    /// nothing is left of the group then, the group is deleted, too.
    OffsetsExpired {
        /// The consumer group.
        group: String,
        /// The partitions, and when each outdated offset was committed.
        offsets: Vec<(FirstKey, i64)>,
    },
    /// The group has begun to read topics. This changes nothing for a topic that it already reads,
    /// or if the group doesn't exist.
    TopicsBegun {
        /// The consumer group.
        group: String,
        /// The key of each topic's partition 0, and how many partitions the topic has.
        topics: Vec<(FirstKey, i32)>,
    },
    /// The group no longer reads topics, or some of their new partitions.
    TopicsEnded {
        /// The consumer group.
        group: String,
        /// The key of each topic's partition 0, and a partition or `None` for the whole topic.
        topics: Vec<(FirstKey, Option<i32>)>,
    },
    /// The members of a group that uses the classic protocol, with their assignments.
    Classic {
        /// The consumer group.
        group: String,
        /// The whole state, which replaces the one before.
        state: ClassicState,
    },
    /// The group is deleted, with its offsets.
    GroupDeleted {
        /// The consumer group.
        group: String,
    },
    /// Changes in a group of the new protocol. If it was a classic group before, it no longer is.
    Modern {
        /// The consumer group.
        group: String,
        /// All changes that one request has caused.
        records: Vec<ModernRecord>,
    },
}

/// How far a consumer group has read a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record read, or -1 if the consumer didn't say.
    pub leader_epoch: i32,
    /// Text that the consumer stores with the offset.
    pub metadata: String,
    /// When the offset was committed, in milliseconds since 1970.
    pub committed_at: i64,
    /// When the offset expires, if the consumer has set that, in milliseconds since 1970.
    pub expires_at: Option<i64>,
    /// The offset that a mirror has last committed for this consumer group and partition. In a
    /// journal record, it is only set if a mirror makes the commit.
    pub copied: Option<i64>,
}

/// The state of a classic group when its last generation was synced, or when it became empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicState {
    /// Counts rebalances.
    pub generation: i32,
    /// The kind of the consumer group's members: `consumer`, `connect`, ...
    pub protocol_type: String,
    /// The assignor that the members agreed on. `None` without members.
    pub protocol: Option<String>,
    /// The member that computes the assignment. `None` without members, or if they must join again
    /// first.
    pub leader: Option<String>,
    /// When the group entered this state, in milliseconds since 1970.
    pub changed_at: i64,
    /// The consumer group's members, sorted by id.
    pub members: Vec<ClassicMember>,
}

/// A member of a classic group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicMember {
    /// The member id that the coordinator gave the consumer.
    pub id: String,
    /// The consumer's `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// The address from which the consumer connects.
    pub client_host: String,
    /// After how many milliseconds without a heartbeat the consumer is taken to be dead.
    pub session_timeout_ms: i32,
    /// How many milliseconds the consumer has to join again in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// The consumer's metadata for the assignor that its consumer group has chosen.
    pub subscription: Bytes,
    /// The assignment that the consumer group's leader gave this member.
    pub assignment: Bytes,
}

impl Record {
    /// The consumer group of this record.
    pub fn group(&self) -> &str {
        match self {
            Record::OffsetsCommitted { group, .. }
            | Record::OffsetsStaged { group, .. }
            | Record::OffsetsDeleted { group, .. }
            | Record::OffsetsExpired { group, .. }
            | Record::TopicsBegun { group, .. }
            | Record::TopicsEnded { group, .. }
            | Record::Classic { group, .. }
            | Record::GroupDeleted { group }
            | Record::Modern { group, .. } => group,
        }
    }

    /// A readable name for the kind of record.
    pub fn name(&self) -> &'static str {
        match self {
            Record::OffsetsCommitted { .. } => "offsets committed",
            Record::OffsetsStaged { .. } => "offsets staged",
            Record::OffsetsDeleted { .. } => "offsets deleted",
            Record::OffsetsExpired { .. } => "offsets expired",
            Record::TopicsBegun { .. } => "topics begun",
            Record::TopicsEnded { .. } => "topics ended",
            Record::Classic { .. } => "classic state",
            Record::GroupDeleted { .. } => "group deleted",
            Record::Modern { .. } => "members changed",
        }
    }

    fn kind(&self) -> u8 {
        match self {
            Record::OffsetsCommitted { .. } => 1,
            Record::OffsetsDeleted { .. } => 2,
            Record::Classic { .. } => 3,
            Record::GroupDeleted { .. } => 4,
            Record::OffsetsExpired { .. } => 5,
            Record::Modern { .. } => 6,
            Record::OffsetsStaged { .. } => 7,
            Record::TopicsBegun { .. } => 8,
            Record::TopicsEnded { .. } => 9,
        }
    }

    /// Appends the encoded record.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let at = out.len();
        out.extend([0; 4]);
        out.extend([FORMAT_VERSION, self.kind()]);
        put_bytes(out, self.group().as_bytes());
        match self {
            Record::OffsetsCommitted { offsets, .. } => put_offsets(out, offsets),
            Record::OffsetsStaged { producer_id, number, offsets, .. } => {
                out.extend(producer_id.to_le_bytes());
                out.extend(number.to_le_bytes());
                put_offsets(out, offsets);
            }
            Record::OffsetsDeleted { partitions, .. } => {
                put_list(out, partitions, |out, partition| out.extend(partition.0.to_le_bytes()));
            }
            Record::OffsetsExpired { offsets, .. } => put_list(out, offsets, |out, (key, at)| {
                out.extend(key.0.to_le_bytes());
                out.extend(at.to_le_bytes());
            }),
            Record::TopicsBegun { topics, .. } => put_list(out, topics, |out, (key, count)| {
                out.extend(key.0.to_le_bytes());
                out.extend(count.to_le_bytes());
            }),
            Record::TopicsEnded { topics, .. } => put_list(out, topics, |out, (key, number)| {
                out.extend(key.0.to_le_bytes());
                put_option(out, *number, |out, number| out.extend(number.to_le_bytes()));
            }),
            Record::Classic { state, .. } => state.encode(out),
            Record::GroupDeleted { .. } => {}
            Record::Modern { records, .. } => encode_batch(records, out),
        }
        let length = u32::try_from(out.len() - at - 4).expect("limits keep records small");
        out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// The records in `bytes`, in order. It ends after the first one that can't be read, since
    /// nothing behind that can be trusted.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<Record, DecodeError>> + use<'_> {
        read_all(bytes, Record::decode_next)
    }

    fn decode_next(reader: &mut Reader<'_>) -> Result<Record, DecodeError> {
        let length = reader.u32()? as usize;
        let mut reader = Reader::new(reader.take(length)?);
        match reader.u8()? {
            FORMAT_VERSION => {}
            version => return Err(DecodeError::UnknownVersion(version)),
        }
        let kind = reader.u8()?;
        let group = read_text(&mut reader)?;
        let record = match kind {
            1 => Record::OffsetsCommitted {
                group,
                offsets: read_list(&mut reader, usize::MAX, read_offset)?,
            },
            2 => {
                let partitions =
                    read_list(&mut reader, usize::MAX, |reader| reader.u32().map(FirstKey))?;
                Record::OffsetsDeleted { group, partitions }
            }
            3 => Record::Classic { group, state: ClassicState::decode(&mut reader)? },
            4 => Record::GroupDeleted { group },
            5 => {
                let offsets = read_list(&mut reader, usize::MAX, |reader| {
                    Ok((FirstKey(reader.u32()?), reader.i64()?))
                })?;
                Record::OffsetsExpired { group, offsets }
            }
            6 => {
                let records = decode_batch(std::mem::take(&mut reader.rest))?;
                Record::Modern { group, records }
            }
            7 => Record::OffsetsStaged {
                group,
                producer_id: reader.i64()?,
                number: reader.u64()?,
                offsets: read_list(&mut reader, usize::MAX, read_offset)?,
            },
            8 => {
                let topics = read_list(&mut reader, usize::MAX, |reader| {
                    Ok((FirstKey(reader.u32()?), reader.i32()?))
                })?;
                Record::TopicsBegun { group, topics }
            }
            9 => {
                let topics = read_list(&mut reader, usize::MAX, |reader| {
                    Ok((FirstKey(reader.u32()?), reader.option(|reader| reader.i32())?))
                })?;
                Record::TopicsEnded { group, topics }
            }
            tag => return Err(DecodeError::UnknownTag { what: "record", tag }),
        };
        reader.end()?;
        Ok(record)
    }
}

fn put_offsets(out: &mut Vec<u8>, offsets: &[(FirstKey, CommittedOffset)]) {
    put_list(out, offsets, |out, (partition, offset)| put_offset(out, (partition, offset)));
}

pub(super) fn put_offset(out: &mut Vec<u8>, (key, offset): (&FirstKey, &CommittedOffset)) {
    out.extend(key.0.to_le_bytes());
    offset.encode(out);
}

fn read_offset(reader: &mut Reader<'_>) -> Result<(FirstKey, CommittedOffset), DecodeError> {
    Ok((FirstKey(reader.u32()?), CommittedOffset::decode(reader)?))
}

/// Reads a member's subscription or assignment, which the broker treats as opaque bytes.
fn bytes(reader: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    reader.bytes(usize::MAX).map(Bytes::copy_from_slice)
}

impl CommittedOffset {
    /// When the offset expires, given that it has been idle from `since` on, and the cluster keeps
    /// offsets for `retention_ms`. `None` if it never expires.
    pub(crate) fn expiry(&self, since: i64, retention_ms: Option<i64>) -> Option<i64> {
        self.expires_at.or(retention_ms.map(|ms| since.saturating_add(ms)))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.offset.to_le_bytes());
        out.extend(self.leader_epoch.to_le_bytes());
        put_bytes(out, self.metadata.as_bytes());
        out.extend(self.committed_at.to_le_bytes());
        out.push(u8::from(self.expires_at.is_some()) | u8::from(self.copied.is_some()) << 1);
        for number in [self.expires_at, self.copied].into_iter().flatten() {
            out.extend(number.to_le_bytes());
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<CommittedOffset, DecodeError> {
        let offset = reader.i64()?;
        let leader_epoch = reader.i32()?;
        let metadata = read_text(reader)?;
        let committed_at = reader.i64()?;
        let flags = reader.u8()?;
        if flags > 3 {
            return Err(DecodeError::UnknownTag { what: "flags of an offset", tag: flags });
        }
        let mut flagged = |flag: u8| (flags & flag != 0).then(|| reader.i64()).transpose();
        let expires_at = flagged(1)?;
        let copied = flagged(2)?;
        Ok(CommittedOffset { offset, leader_epoch, metadata, committed_at, expires_at, copied })
    }
}

impl ClassicState {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.generation.to_le_bytes());
        put_text(out, &self.protocol_type);
        put_option(out, self.protocol.as_deref(), put_text);
        put_option(out, self.leader.as_deref(), put_text);
        out.extend(self.changed_at.to_le_bytes());
        put_list(out, &self.members, |out, member| {
            put_text(out, &member.id);
            put_option(out, member.instance_id.as_deref(), put_text);
            put_text(out, &member.client_id);
            put_text(out, &member.client_host);
            out.extend(member.session_timeout_ms.to_le_bytes());
            out.extend(member.rebalance_timeout_ms.to_le_bytes());
            put_bytes(out, &member.subscription);
            put_bytes(out, &member.assignment);
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ClassicState, DecodeError> {
        Ok(ClassicState {
            generation: reader.i32()?,
            protocol_type: read_text(reader)?,
            protocol: reader.option(read_text)?,
            leader: reader.option(read_text)?,
            changed_at: reader.i64()?,
            members: read_list(reader, usize::MAX, |reader| {
                Ok(ClassicMember {
                    id: read_text(reader)?,
                    instance_id: reader.option(read_text)?,
                    client_id: read_text(reader)?,
                    client_host: read_text(reader)?,
                    session_timeout_ms: reader.i32()?,
                    rebalance_timeout_ms: reader.i32()?,
                    subscription: bytes(reader)?,
                    assignment: bytes(reader)?,
                })
            })?,
        })
    }
}

/// Converts milliseconds from a request or a setting. Negative values become zero.
pub fn millis(ms: impl TryInto<u64>) -> Duration {
    Duration::from_millis(ms.try_into().unwrap_or(0))
}

/// Converts a timeout to the milliseconds of a request or record.
pub(crate) fn as_millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests;
