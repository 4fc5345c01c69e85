//! The messages between a coordinator and its participants. `docs/dev/peer-protocol.md` shows their
//! bytes.
//!
//! A message may be lost, repeated or overtaken, and may come from a leader that is deposed.

use std::rc::Rc;

use super::words::{Caller, Fault, Outcome, Part, Producer, Protocol, read_id};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text, read_all, read_list};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;

/// A message with its sender, and the producer that it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub from: RaftGroupId,
    pub term: Term,
    pub id: Rc<str>,
    pub producer: Producer,
    pub message: Message,
}

/// A producer's request to write to partitions or offsets of one Raft group in its transaction.
#[derive(Clone, Debug)]
pub struct Enrolment<'a> {
    pub id: &'a str,
    pub producer: Producer,
    pub protocol: Protocol,
    pub parts: &'a [Part],
}

/// Identifies the participant's request that a coordinator's reply is for. It includes the term,
/// since a `Caller` is only unique within one leader's term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    pub term: Term,
    pub caller: Caller,
}

/// A message from one group's leader to another's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// To the coordinator: may the producer write to the sender's Raft group? `proven` is a term in
    /// which the coordinator is known to have led after the sender became leader, or 0.
    Enrol { caller: Caller, proven: Term, protocol: Protocol, parts: Vec<Part> },
    /// To the coordinator: a partition with records of this open transaction is moving here, so the
    /// outcome must come here, too. It is answered like `Enrol`, and begins no transaction.
    Inherit { caller: Caller, proven: Term, number: u64 },
    /// From the coordinator to a participant: the producer may write to the participant's Raft
    /// group, once the ends of the earlier transactions in `owed` are written there.
    Admit { asker: Asker, number: u64, timeout_ms: u32, owed: Vec<Outcome> },
    /// From the coordinator to a participant: the producer may not write to the participant's Raft
    /// group.
    Refuse { asker: Asker, fault: Fault },
    /// To a participant: the transaction has ended.
    Outcome { number: u64, commit: bool },
    /// To the coordinator: the outcome of this transaction is durable in the sender's Raft group.
    Confirm { number: u64 },
    /// To the coordinator: this transaction is still open here. An operator may want to `abort` it.
    Remind { number: u64, abort: bool },
    /// To a participant: in which partitions does the open transaction have records?
    Describe { caller: Caller },
    /// To the coordinator: the answer to `Describe`.
    Partitions { asker: Asker, keys: Vec<PartitionKey> },
}

impl Envelope {
    /// Appends the bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.from.0.to_le_bytes());
        out.extend(self.term.0.to_le_bytes());
        put_text(out, &self.id);
        self.producer.encode(out);
        self.message.encode(out);
    }

    /// The messages in `bytes`. An error is the last item.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<Envelope, DecodeError>> {
        read_all(bytes, |reader| {
            Ok(Envelope {
                from: RaftGroupId(reader.u32()?),
                term: Term(reader.u64()?),
                id: read_id(reader)?,
                producer: Producer::decode(reader)?,
                message: Message::decode(reader)?,
            })
        })
    }
}

impl Message {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut begin = |kind: u8, numbers: &[u64]| {
            out.push(kind);
            numbers.iter().for_each(|number| out.extend(number.to_le_bytes()));
        };
        match self {
            Message::Enrol { caller, proven, protocol, parts } => {
                begin(1, &[caller.0, proven.0]);
                out.push((*protocol == Protocol::V2).into());
                put_list(out, parts, |out, part| part.encode(out));
            }
            Message::Admit { asker, number, timeout_ms, owed } => {
                begin(2, &[asker.term.0, asker.caller.0, *number]);
                out.extend(timeout_ms.to_le_bytes());
                put_list(out, owed, |out, outcome| outcome.encode(out));
            }
            Message::Refuse { asker, fault } => {
                begin(3, &[asker.term.0, asker.caller.0]);
                out.push(*fault as u8);
            }
            Message::Outcome { number, commit } => {
                begin(4, &[*number]);
                out.push((*commit).into());
            }
            Message::Confirm { number } => begin(5, &[*number]),
            Message::Remind { number, abort } => {
                begin(6, &[*number]);
                out.push((*abort).into());
            }
            Message::Describe { caller } => begin(7, &[caller.0]),
            Message::Partitions { asker, keys } => {
                begin(8, &[asker.term.0, asker.caller.0]);
                put_list(out, keys, |out, key| out.extend(key.0.to_le_bytes()));
            }
            Message::Inherit { caller, proven, number } => begin(9, &[caller.0, proven.0, *number]),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Message, DecodeError> {
        Ok(match reader.u8()? {
            1 => Message::Enrol {
                caller: Caller(reader.u64()?),
                proven: Term(reader.u64()?),
                protocol: if reader.boolean()? { Protocol::V2 } else { Protocol::V1 },
                parts: read_list(reader, usize::MAX, Part::decode)?,
            },
            2 => Message::Admit {
                asker: read_asker(reader)?,
                number: reader.u64()?,
                timeout_ms: reader.u32()?,
                owed: read_list(reader, usize::MAX, Outcome::decode)?,
            },
            3 => Message::Refuse { asker: read_asker(reader)?, fault: Fault::decode(reader)? },
            4 => Message::Outcome { number: reader.u64()?, commit: reader.boolean()? },
            5 => Message::Confirm { number: reader.u64()? },
            6 => Message::Remind { number: reader.u64()?, abort: reader.boolean()? },
            7 => Message::Describe { caller: Caller(reader.u64()?) },
            8 => Message::Partitions {
                asker: read_asker(reader)?,
                keys: read_list(reader, usize::MAX, |reader| Ok(PartitionKey(reader.u32()?)))?,
            },
            9 => Message::Inherit {
                caller: Caller(reader.u64()?),
                proven: Term(reader.u64()?),
                number: reader.u64()?,
            },
            tag => return Err(DecodeError::UnknownTag { what: "message about transactions", tag }),
        })
    }
}

fn read_asker(reader: &mut Reader<'_>) -> Result<Asker, DecodeError> {
    Ok(Asker { term: Term(reader.u64()?), caller: Caller(reader.u64()?) })
}
