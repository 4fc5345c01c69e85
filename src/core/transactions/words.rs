//! The small types that records, messages and decisions share, and their bytes.

use std::rc::Rc;

pub use crate::replicated::Caller;
use hutong_protocol::limits::TRANSACTIONAL_ID_BYTES_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId};

/// One instance of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// The `transaction.version` that a request follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The client adds each part before it writes there. Transactions share an epoch.
    V1,
    /// Writing adds the part, and each end raises the epoch (KIP-890).
    V2,
}

/// A partition or a store of offsets that a transaction can write to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Partition(FirstKey),
    /// The offsets of the consumer groups that this Raft group stores.
    Offsets(RaftGroupId),
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The producer id, and the epoch for the markers.
    pub producer: Producer,
    /// The transaction's number among those of its id. Epochs can't tell transactions apart, since
    /// several may share one.
    pub number: u64,
    pub commit: bool,
}

/// Why a request is refused. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The transactional id is unknown, or has another producer id.
    UnknownProducer = 1,
    /// The epoch isn't the present one.
    Fenced = 2,
    /// The transaction has ended the other way, or none has begun.
    WrongState = 3,
    /// The part wasn't added to the transaction.
    NotAdded = 4,
    /// A limit is reached.
    TooMany = 5,
    /// Earlier work isn't finished. The client should ask again.
    Busy = 6,
    /// A new leader doesn't know yet whether the client still uses this connection, so the request
    /// may be stale.
    Unproven = 7,
}

/// A leader's answer to a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The request has succeeded, and the client goes on as this producer.
    Done(Producer),
    Refused(Fault),
    /// The partitions of one group in which a producer's open transaction has records.
    Partitions(i64, Vec<PartitionKey>),
}

impl Producer {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.id.to_le_bytes());
        out.extend(self.epoch.to_le_bytes());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Producer, DecodeError> {
        Ok(Producer { id: reader.i64()?, epoch: reader.i16()? })
    }
}

impl Part {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            Part::Partition(key) => (0, key.0),
            Part::Offsets(group) => (1, group.0),
        };
        out.push(kind);
        out.extend(number.to_le_bytes());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Part, DecodeError> {
        Ok(match reader.boolean()? {
            false => Part::Partition(FirstKey(reader.u32()?)),
            true => Part::Offsets(RaftGroupId(reader.u32()?)),
        })
    }
}

impl Outcome {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.producer.encode(out);
        out.extend(self.number.to_le_bytes());
        out.push(self.commit.into());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Outcome, DecodeError> {
        let producer = Producer::decode(reader)?;
        Ok(Outcome { producer, number: reader.u64()?, commit: reader.boolean()? })
    }
}

impl Fault {
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Fault, DecodeError> {
        use Fault::{Busy, Fenced, NotAdded, TooMany, UnknownProducer, Unproven, WrongState};
        let all = [UnknownProducer, Fenced, WrongState, NotAdded, TooMany, Busy, Unproven];
        one_of(reader, "fault", &all, |fault| fault as u8)
    }
}

/// Reads a byte that stands for one of `all`.
pub(super) fn one_of<T: Copy>(
    reader: &mut Reader<'_>,
    what: &'static str,
    all: &[T],
    tag_of: impl Fn(T) -> u8,
) -> Result<T, DecodeError> {
    let tag = reader.u8()?;
    all.iter()
        .copied()
        .find(|value| tag_of(*value) == tag)
        .ok_or(DecodeError::UnknownTag { what, tag })
}

pub(super) fn read_id(reader: &mut Reader<'_>) -> Result<Rc<str>, DecodeError> {
    Ok(reader.text(TRANSACTIONAL_ID_BYTES_MAX)?.into())
}
