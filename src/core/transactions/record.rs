//! The records about transactions in a journal. `docs/dev/formats.md` shows their bytes.

use std::rc::Rc;

use super::id_state::{IdState, Phase, Rise};
use super::words::{Outcome, Part, Producer, one_of, read_id};
use hutong_protocol::model::codec::{
    DecodeError, Reader, put_list, put_option, put_text, read_all, read_list,
};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Wallclock;

/// One change of a group's transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionRecord {
    /// At the coordinator: the new state of an id.
    Id { id: Rc<str>, state: IdState },
    /// At the coordinator: a client of transaction version 1 has added partitions or offsets to its
    /// open transaction.
    Added { id: Rc<str>, parts: Vec<Part> },
    /// At the coordinator: an unused id is forgotten.
    Expired { id: Rc<str> },
    /// At a participant: a transaction may write from here on.
    Opened(Opened),
    /// At a participant: the producer's open transaction ends. The same entry has its markers.
    Ended { producer_id: i64, commit: bool },
}

/// An open transaction, as a participant knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opened {
    pub id: Rc<str>,
    pub coordinator: RaftGroupId,
    pub producer: Producer,
    pub number: u64,
    /// When the transaction came to this Raft group.
    pub since: Wallclock,
    pub timeout_ms: u32,
}

impl TransactionRecord {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            TransactionRecord::Id { id, state } => {
                out.push(1);
                put_text(out, id);
                encode_state(state, out);
            }
            TransactionRecord::Added { id, parts } => {
                out.push(2);
                put_text(out, id);
                put_list(out, parts, |out, part| part.encode(out));
            }
            TransactionRecord::Expired { id } => {
                out.push(3);
                put_text(out, id);
            }
            TransactionRecord::Opened(opened) => {
                out.push(4);
                put_text(out, &opened.id);
                out.extend(opened.coordinator.0.to_le_bytes());
                opened.producer.encode(out);
                out.extend(opened.number.to_le_bytes());
                out.extend(opened.since.0.to_le_bytes());
                out.extend(opened.timeout_ms.to_le_bytes());
            }
            TransactionRecord::Ended { producer_id, commit } => {
                out.push(5);
                out.extend(producer_id.to_le_bytes());
                out.push((*commit).into());
            }
        }
    }

    /// The records in `bytes`. An error is the last item.
    pub fn decode_all(
        bytes: &[u8],
    ) -> impl Iterator<Item = Result<TransactionRecord, DecodeError>> {
        read_all(bytes, TransactionRecord::decode)
    }

    fn decode(reader: &mut Reader<'_>) -> Result<TransactionRecord, DecodeError> {
        Ok(match reader.u8()? {
            1 => TransactionRecord::Id { id: read_id(reader)?, state: decode_state(reader)? },
            2 => TransactionRecord::Added {
                id: read_id(reader)?,
                parts: read_list(reader, usize::MAX, Part::decode)?,
            },
            3 => TransactionRecord::Expired { id: read_id(reader)? },
            4 => TransactionRecord::Opened(Opened {
                id: read_id(reader)?,
                coordinator: RaftGroupId(reader.u32()?),
                producer: Producer::decode(reader)?,
                number: reader.u64()?,
                since: Wallclock(reader.i64()?),
                timeout_ms: reader.u32()?,
            }),
            5 => TransactionRecord::Ended { producer_id: reader.i64()?, commit: reader.boolean()? },
            tag => return Err(DecodeError::UnknownTag { what: "record about transactions", tag }),
        })
    }
}

fn encode_state(state: &IdState, out: &mut Vec<u8>) {
    state.producer.encode(out);
    put_option(out, state.former, |out, (former, rise)| {
        former.encode(out);
        out.push(rise as u8);
    });
    out.extend(state.timeout_ms.to_le_bytes());
    out.extend(state.number.to_le_bytes());
    out.push(state.phase as u8);
    out.extend(state.since.0.to_le_bytes());
    out.push(state.is_extended.into());
    put_list(out, &state.groups, |out, group| out.extend(group.0.to_le_bytes()));
    put_list(out, &state.unconfirmed, |out, (group, outcome)| {
        out.extend(group.0.to_le_bytes());
        outcome.encode(out);
    });
}

fn decode_state(reader: &mut Reader<'_>) -> Result<IdState, DecodeError> {
    let rises = [Rise::Init, Rise::End, Rise::Forced];
    let phases = [Phase::Empty, Phase::Ongoing, Phase::Committed, Phase::Aborted];
    Ok(IdState {
        producer: Producer::decode(reader)?,
        former: reader.option(|reader| {
            Ok((Producer::decode(reader)?, one_of(reader, "cause", &rises, |rise| rise as u8)?))
        })?,
        timeout_ms: reader.u32()?,
        number: reader.u64()?,
        phase: one_of(reader, "phase", &phases, |phase| phase as u8)?,
        since: Wallclock(reader.i64()?),
        is_extended: reader.boolean()?,
        groups: read_list(reader, usize::MAX, |reader| Ok(RaftGroupId(reader.u32()?)))?,
        unconfirmed: read_list(reader, usize::MAX, |reader| {
            Ok((RaftGroupId(reader.u32()?), Outcome::decode(reader)?))
        })?,
    })
}
