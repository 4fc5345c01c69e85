//! The messages between the leaders of a move's source and target. Any of them may be lost, late or
//! repeated. `docs/dev/peer-protocol.md` shows their bytes.

use bytes::Bytes;

use super::snapshot::StateSnapshotPart;
use super::source_ends::SourceEnds;
use hutong_protocol::model::codec::{DecodeError, Reader, put_bytes, put_option};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::position::{LogIndex, Offset, Term};

/// A message about one move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender's group.
    pub from: RaftGroupId,
    pub copy: PartitionKey,
    /// The source's number for an offer. The answer repeats it.
    pub serial: u64,
    pub body: Body,
}

/// The contents of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// From the source: the next piece of the partition, or a query for the copy's progress.
    Offers { header: Header, offer: Offer },
    /// From the target: the state of the copy, once all data that it has accepted is applied.
    Holds(Holding),
    /// The target's answer if the move must be cancelled.
    Refuses(Cancellation),
}

/// The facts about the partition that come with an offer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub log_start: Offset,
    /// About how many bytes the copy lacks. It is 0 unless the offer carries batches.
    pub bytes_left: u64,
    /// The part of `bytes_left` that lies before `ends.packed`, if the topic's uploads are off.
    pub packed_bytes_left: u64,
    /// How far the source has tiered and compacted the partition.
    pub ends: SourceEnds,
}

/// The next piece of a partition that the source sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    /// The source only asks how far the copy is.
    Nothing,
    CopiedRange(CopiedRange),
    StateSnapshot(StateSnapshotPart),
}

/// A range of a partition's log to copy: whole batches of one leader epoch. If the batches skip
/// offsets, the records at those offsets were removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedRange {
    /// The target only appends the batches if its copy ends at this offset.
    pub from: Offset,
    pub batches: Bytes,
}

/// The committed state of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    pub end: Offset,
    /// Whether all replicas of the target have caught up with their leader.
    pub is_in_sync: bool,
    /// The checksum of a partly received state snapshot, and how many of its bytes have arrived.
    pub draft: Option<(u32, u64)>,
    /// Set once the target has adopted the copy, and all its voters have the adoption on disk.
    pub adoption: Option<Adoption>,
}

/// The target's confirmation that it has committed the whole copy, including the state snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adoption {
    pub attempt: u32,
    pub term: Term,
    /// The entry with the adoption, or a later one.
    pub index: LogIndex,
}

impl Envelope {
    /// The message's bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = [self.from.0, self.copy.0].map(u32::to_le_bytes).as_flattened().to_vec();
        out.extend(self.serial.to_le_bytes());
        match &self.body {
            Body::Offers { header, offer } => {
                let has_ends = !header.ends.is_empty();
                out.push(if has_ends { 4 } else { 1 });
                out.extend(header.log_start.0.to_le_bytes());
                out.extend(header.bytes_left.to_le_bytes());
                if has_ends {
                    out.extend(header.packed_bytes_left.to_le_bytes());
                    header.ends.encode(&mut out);
                }
                offer.encode(&mut out);
            }
            Body::Holds(holding) => {
                out.push(2);
                holding.encode(&mut out);
            }
            Body::Refuses(why) => out.extend([3, *why as u8]),
        }
        out.into()
    }

    /// Reads the message in `bytes`, which must contain nothing else.
    ///
    /// # Errors
    /// If the bytes are no message.
    pub fn decode(bytes: &Bytes) -> Result<Envelope, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let from = RaftGroupId(reader.u32()?);
        let copy = PartitionKey(reader.u32()?);
        let serial = reader.u64()?;
        let body = match reader.u8()? {
            tag @ (1 | 4) => {
                let log_start = Offset(reader.i64()?);
                let bytes_left = reader.u64()?;
                let mut header = Header { log_start, bytes_left, ..Header::default() };
                if tag == 4 {
                    header.packed_bytes_left = reader.u64()?;
                    header.ends = SourceEnds::decode(reader)?;
                }
                Body::Offers { header, offer: Offer::decode(reader, bytes)? }
            }
            2 => Body::Holds(Holding::decode(reader)?),
            3 => Body::Refuses(Cancellation::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "message about a move", tag }),
        };
        reader.end()?;
        Ok(Envelope { from, copy, serial, body })
    }
}

impl Offer {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Offer::Nothing => out.push(0),
            Offer::CopiedRange(CopiedRange { from, batches }) => {
                out.push(1);
                out.extend(from.0.to_le_bytes());
                put_bytes(out, batches);
            }
            Offer::StateSnapshot(part) => {
                out.push(2);
                part.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>, message: &Bytes) -> Result<Offer, DecodeError> {
        Ok(match reader.u8()? {
            0 => Offer::Nothing,
            1 => Offer::CopiedRange(CopiedRange {
                from: Offset(reader.i64()?),
                batches: message.slice_ref(reader.bytes(usize::MAX)?),
            }),
            2 => Offer::StateSnapshot(StateSnapshotPart::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "offer of a move", tag }),
        })
    }
}

impl Holding {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.end.0.to_le_bytes());
        out.push(self.is_in_sync.into());
        put_option(out, self.draft, |out, (sum, bytes)| {
            out.extend(sum.to_le_bytes());
            out.extend(bytes.to_le_bytes());
        });
        put_option(out, self.adoption, |out, Adoption { attempt, term, index }| {
            out.extend(attempt.to_le_bytes());
            out.extend([term.0, index.0].map(u64::to_le_bytes).as_flattened());
        });
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Holding, DecodeError> {
        Ok(Holding {
            end: Offset(reader.i64()?),
            is_in_sync: reader.boolean()?,
            draft: reader.option(|reader| Ok((reader.u32()?, reader.u64()?)))?,
            adoption: reader.option(|reader| {
                let attempt = reader.u32()?;
                Ok(Adoption { attempt, term: Term(reader.u64()?), index: LogIndex(reader.u64()?) })
            })?,
        })
    }
}
