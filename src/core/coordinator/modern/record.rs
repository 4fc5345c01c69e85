//! The records that change a group, and their encoding.
//!
//! The records of one call form a batch, which is written, committed and applied as a whole. Half a
//! batch could leave an impossible group, for example one where a member is gone but nobody gets
//! its partitions. The records don't contain the group's id. A caller with many groups puts it in
//! front.
//!
//! ```text
//! batch  = version u8 | count u32 | count x record
//! record = tag u8 | fields, little-endian
//! string = length u32, bytes         option = 0 u8, or 1 u8 and the value
//! partitions = topics u32 | topics x (id 16 bytes | count u32 | count x partition i32)
//! ```

use std::rc::Rc;

use super::codec::{put_partitions, read_partitions};
use super::member::{ClassicMember, Current, MemberState, Profile, Subscription};
use super::partitions::PartitionSet;
use hutong_protocol::limits::{
    CLASSIC_PROTOCOL_BYTES_MAX, CLASSIC_PROTOCOLS_MAX, CONSUMER_GROUP_RECORDS_MAX,
    MEMBER_STRING_BYTES_MAX, SMALL_FRAME_BYTES_MAX, TOPIC_REGEX_BYTES_MAX,
};
use hutong_protocol::model::codec::{
    DecodeError, Reader, put_bytes, put_list, put_option, put_text,
};

const FORMAT_VERSION: u8 = 1;

/// One change of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModernRecord {
    /// The group begins a new epoch, because its members or topics have changed.
    Group {
        /// The epoch, from 1.
        epoch: i32,
        /// A hash of the topics that the group subscribes to. It shows any leader whether they have
        /// changed since.
        topics_hash: u64,
    },
    /// A member has joined, or has changed its profile.
    Member {
        /// The consumer's member id.
        id: Rc<str>,
        /// The facts that the consumer has stated about itself, such as its subscription.
        profile: Profile,
    },
    /// The target of a member: the partitions that it will have in the end.
    Target {
        /// The consumer's member id.
        id: Rc<str>,
        /// The whole target.
        partitions: PartitionSet,
    },
    /// All targets are now those of this epoch.
    AssignmentEpoch {
        /// A group epoch.
        epoch: i32,
    },
    /// The partitions that a member has now.
    Current {
        /// The consumer's member id.
        id: Rc<str>,
        /// The member's partitions and epoch.
        current: Current,
    },
    /// A member has left, and its target and partitions are gone.
    MemberGone {
        /// The consumer's member id.
        id: Rc<str>,
    },
}

/// Appends the records of one call. There must be at least one.
pub(crate) fn encode_batch(records: &[ModernRecord], out: &mut Vec<u8>) {
    out.push(FORMAT_VERSION);
    put_list(out, records, |out, record| record.encode(out));
}

/// Reads the records in `bytes`, which must contain nothing else.
pub(crate) fn decode_batch(bytes: &[u8]) -> Result<Vec<ModernRecord>, DecodeError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        FORMAT_VERSION => {}
        version => return Err(DecodeError::UnknownVersion(version)),
    }
    // The list grows as records are read. Memory for `count` records could be much more than the
    // bytes justify.
    let mut records = Vec::new();
    for _ in 0..reader.count("records", CONSUMER_GROUP_RECORDS_MAX)? {
        records.push(ModernRecord::decode(&mut reader)?);
    }
    reader.end()?;
    Ok(records)
}

impl ModernRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ModernRecord::Group { epoch, topics_hash } => {
                out.push(1);
                out.extend(epoch.to_le_bytes());
                out.extend_from_slice(&topics_hash.to_le_bytes());
            }
            ModernRecord::Member { id, profile } => {
                out.push(2);
                put_text(out, id);
                put_profile(out, profile);
            }
            ModernRecord::Target { id, partitions } => {
                out.push(3);
                put_text(out, id);
                put_partitions(out, partitions);
            }
            ModernRecord::AssignmentEpoch { epoch } => {
                out.push(4);
                out.extend(epoch.to_le_bytes());
            }
            ModernRecord::Current { id, current } => {
                out.push(5);
                put_text(out, id);
                put_current(out, current);
            }
            ModernRecord::MemberGone { id } => {
                out.push(6);
                put_text(out, id);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<ModernRecord, DecodeError> {
        let id = |reader: &mut Reader<'_>| reader.text(MEMBER_STRING_BYTES_MAX).map(Rc::from);
        Ok(match reader.u8()? {
            1 => ModernRecord::Group { epoch: reader.i32()?, topics_hash: reader.u64()? },
            2 => ModernRecord::Member { id: id(reader)?, profile: profile(reader)? },
            3 => ModernRecord::Target { id: id(reader)?, partitions: read_partitions(reader)? },
            4 => ModernRecord::AssignmentEpoch { epoch: reader.i32()? },
            5 => ModernRecord::Current { id: id(reader)?, current: current(reader)? },
            6 => ModernRecord::MemberGone { id: id(reader)? },
            tag => return Err(DecodeError::UnknownTag { what: "record", tag }),
        })
    }
}

fn put_profile(out: &mut Vec<u8>, profile: &Profile) {
    put_option(out, profile.instance_id.as_deref(), put_text);
    put_option(out, profile.rack_id.as_deref(), put_text);
    put_text(out, &profile.client_id);
    put_text(out, &profile.client_host);
    put_list(out, &profile.subscription.names, |out, name| put_text(out, name));
    put_option(out, profile.subscription.regex.as_deref(), put_text);
    put_option(out, profile.server_assignor.as_deref(), put_text);
    out.extend(profile.rebalance_timeout_ms.to_le_bytes());
    put_option(out, profile.classic.as_ref(), |out, classic| {
        out.extend(classic.session_timeout_ms.to_le_bytes());
        put_list(out, &classic.protocols, |out, (name, metadata)| {
            put_text(out, name);
            put_bytes(out, metadata);
        });
    });
}

fn profile(reader: &mut Reader<'_>) -> Result<Profile, DecodeError> {
    let short = |reader: &mut Reader<'_>| reader.text(MEMBER_STRING_BYTES_MAX).map(Rc::from);
    Ok(Profile {
        instance_id: reader.option(short)?,
        rack_id: reader.option(short)?,
        client_id: short(reader)?,
        client_host: short(reader)?,
        subscription: Rc::new(subscription(reader)?),
        server_assignor: reader.option(short)?,
        rebalance_timeout_ms: reader.i32()?,
        classic: reader.option(classic)?,
    })
}

fn subscription(reader: &mut Reader<'_>) -> Result<Subscription, DecodeError> {
    let mut names: Vec<String> = Vec::new();
    for _ in 0..reader.count("topic names", SMALL_FRAME_BYTES_MAX)? {
        let name = reader.text(SMALL_FRAME_BYTES_MAX)?;
        if names.last().is_some_and(|last| **last >= *name) {
            return Err(DecodeError::OutOfOrder("topic names"));
        }
        names.push(name.to_owned());
    }
    let regex = reader.option(|reader| reader.text(TOPIC_REGEX_BYTES_MAX))?.map(str::to_owned);
    Ok(Subscription { names, regex })
}

fn classic(reader: &mut Reader<'_>) -> Result<ClassicMember, DecodeError> {
    let session_timeout_ms = reader.i32()?;
    let mut protocols = Vec::new();
    for _ in 0..reader.count("protocols", CLASSIC_PROTOCOLS_MAX)? {
        let name = reader.text(MEMBER_STRING_BYTES_MAX)?.to_owned();
        protocols.push((name, reader.bytes(CLASSIC_PROTOCOL_BYTES_MAX)?.to_vec()));
    }
    Ok(ClassicMember { session_timeout_ms, protocols })
}

fn put_current(out: &mut Vec<u8>, current: &Current) {
    out.extend(current.epoch.to_le_bytes());
    out.extend(current.previous_epoch.to_le_bytes());
    out.push(match current.state {
        MemberState::Stable => 0,
        MemberState::UnrevokedPartitions => 1,
        MemberState::UnreleasedPartitions => 2,
    });
    put_partitions(out, &current.assigned);
    put_partitions(out, &current.pending);
}

fn current(reader: &mut Reader<'_>) -> Result<Current, DecodeError> {
    Ok(Current {
        epoch: reader.i32()?,
        previous_epoch: reader.i32()?,
        state: match reader.u8()? {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            tag => return Err(DecodeError::UnknownTag { what: "member state", tag }),
        },
        assigned: read_partitions(reader)?,
        pending: read_partitions(reader)?,
    })
}
