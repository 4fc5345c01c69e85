//! Messages for sending a snapshot to a member that lacks entries which its leader has trimmed.
//! `docs/dev/peer-protocol.md` shows their bytes, and `replication/snapshot_transfer` uses them.

use crate::shard::peers::wire::fields::NotUnderstood;
use hutong_protocol::model::fields::Fields;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

const REACHES: u8 = 0;
const EMPTY: u8 = 1;
const INSTALLING: u8 = 2;

const CHECKPOINT: u8 = 0;
const JOURNAL: u8 = 1;

/// A snapshot that a leader can send: a checkpoint, and the journal from `start` to the end of the
/// last entry in the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The start of a segment. The journal is copied from there.
    pub start: Position,
    /// The last entry that the checkpoint covers.
    pub until: Chain,
    pub checkpoint_bytes: u64,
    /// The term of the leader that offers the snapshot.
    pub term: Term,
}

/// The two things that a snapshot consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartOf {
    Checkpoint,
    Journal,
}

/// Identifies a part of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartHead {
    /// The index of the snapshot's last entry, which identifies the snapshot.
    pub snapshot: LogIndex,
    pub of: PartOf,
    /// Where the part begins: a byte offset in the checkpoint, or a journal position.
    pub at: u64,
}

/// A member's progress in installing a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstallProgress {
    pub offer: Offer,
    /// How many bytes of the snapshot's checkpoint the member has.
    pub checkpoint: u64,
    /// The last entry of the snapshot that the member has. The index is 0 if it has none.
    pub last: Chain,
    /// The member has the snapshot's journal on disk up to this position.
    pub flushed: Position,
}

/// The last entry of a journal, and its last applied entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The last entry in the journal.
    pub last: Chain,
    /// The last applied entry. No leader can ever replace it.
    pub applied: Chain,
}

/// The state of a member's replica of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaStatus {
    /// The member doesn't have the group.
    Absent,
    /// The member has a journal, and takes part in the group.
    Reaches(Reach),
    /// The member has discarded its journal, or is about to, and waits for a snapshot. It has
    /// acknowledged nothing in a later term than `term`. `discarded` is the last discarded entry
    /// that other members may rely on it to have, if that is known.
    Empty { term: Term, discarded: Option<LogIndex> },
    /// The member is installing a snapshot.
    Installing(InstallProgress),
}

impl ReplicaStatus {
    /// Appends the replica's state to a message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ReplicaStatus::Absent => {}
            ReplicaStatus::Reaches(reach) => {
                out.push(REACHES);
                put_chain(&reach.last, out);
                put_chain(&reach.applied, out);
            }
            ReplicaStatus::Empty { term, discarded } => {
                out.push(EMPTY);
                out.extend(term.0.to_le_bytes());
                // 0 stands for `None`, because there is no entry 0.
                out.extend(discarded.unwrap_or_default().0.to_le_bytes());
            }
            ReplicaStatus::Installing(progress) => {
                out.push(INSTALLING);
                progress.offer.encode(out);
                out.extend(progress.checkpoint.to_le_bytes());
                put_chain(&progress.last, out);
                out.extend(progress.flushed.0.to_le_bytes());
            }
        }
    }

    /// Reads the state of a member's replica.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn decode(bytes: &[u8]) -> Result<ReplicaStatus, NotUnderstood> {
        let Some((kind, rest)) = bytes.split_first() else { return Ok(ReplicaStatus::Absent) };
        let mut reader = Fields::new(rest);
        Ok(match *kind {
            REACHES => ReplicaStatus::Reaches(Reach {
                last: chain(&mut reader)?,
                applied: chain(&mut reader)?,
            }),
            EMPTY => ReplicaStatus::Empty {
                term: Term(reader.u64()?),
                discarded: Some(LogIndex(reader.u64()?)).filter(|index| index.0 > 0),
            },
            INSTALLING => ReplicaStatus::Installing(InstallProgress {
                offer: Offer::decode(&mut reader)?,
                checkpoint: reader.u64()?,
                last: chain(&mut reader)?,
                flushed: Position(reader.u64()?),
            }),
            _ => return Err(NotUnderstood),
        })
    }
}

impl Offer {
    /// Appends the offer to a message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.start.0.to_le_bytes());
        put_chain(&self.until, out);
        out.extend(self.checkpoint_bytes.to_le_bytes());
        out.extend(self.term.0.to_le_bytes());
    }

    /// Reads an offer.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn decode(reader: &mut Fields<'_, NotUnderstood>) -> Result<Offer, NotUnderstood> {
        Ok(Offer {
            start: Position(reader.u64()?),
            until: chain(reader)?,
            checkpoint_bytes: reader.u64()?,
            term: Term(reader.u64()?),
        })
    }
}

impl PartHead {
    /// Appends the head of a snapshot's part to a message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.snapshot.0.to_le_bytes());
        out.push(match self.of {
            PartOf::Checkpoint => CHECKPOINT,
            PartOf::Journal => JOURNAL,
        });
        out.extend(self.at.to_le_bytes());
    }

    /// Reads the head of a part.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn decode(reader: &mut Fields<'_, NotUnderstood>) -> Result<PartHead, NotUnderstood> {
        let snapshot = LogIndex(reader.u64()?);
        let of = match reader.take(1)? {
            [CHECKPOINT] => PartOf::Checkpoint,
            [JOURNAL] => PartOf::Journal,
            _ => return Err(NotUnderstood),
        };
        Ok(PartHead { snapshot, of, at: reader.u64()? })
    }
}

fn put_chain(chain: &Chain, out: &mut Vec<u8>) {
    out.extend(chain.index.0.to_le_bytes());
    out.extend(chain.term.0.to_le_bytes());
    out.extend(chain.crc.to_le_bytes());
    out.extend(chain.end.0.to_le_bytes());
}

fn chain(reader: &mut Fields<'_, NotUnderstood>) -> Result<Chain, NotUnderstood> {
    Ok(Chain {
        index: LogIndex(reader.u64()?),
        term: Term(reader.u64()?),
        crc: reader.u32()?,
        end: Position(reader.u64()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::peers::hello::tests::encoded;

    fn entry(index: u64) -> Chain {
        let end = Position(index << 12);
        Chain { index: LogIndex(index), term: Term(index / 2), crc: index as u32 ^ 0x55, end }
    }

    #[test]
    fn statuses_come_back_as_they_were() {
        let start = Position(4096);
        let term = Term(7);
        let offer = Offer { start, until: entry(9), checkpoint_bytes: 1 << 33, term };
        let progress =
            InstallProgress { offer, checkpoint: 77, last: entry(5), flushed: Position(8192) };
        for status in [
            ReplicaStatus::Absent,
            ReplicaStatus::Reaches(Reach { last: entry(8), applied: entry(6) }),
            ReplicaStatus::Empty { term, discarded: None },
            ReplicaStatus::Empty { term, discarded: Some(LogIndex(5)) },
            ReplicaStatus::Installing(progress),
        ] {
            let mut bytes = encoded(|out| status.encode(out));
            assert_eq!(ReplicaStatus::decode(&bytes), Ok(status));
            if bytes.len() > 1 {
                bytes.pop();
                assert_eq!(ReplicaStatus::decode(&bytes), Err(NotUnderstood));
            }
        }
        assert_eq!(ReplicaStatus::decode(&[9]), Err(NotUnderstood));
    }

    #[test]
    fn a_part_of_something_else_is_an_error() {
        let head = PartHead { snapshot: LogIndex(3), of: PartOf::Journal, at: 1 << 21 };
        let mut bytes = encoded(|out| head.encode(out));
        bytes[8] = 2;
        assert_eq!(PartHead::decode(&mut Fields::new(&bytes)), Err(NotUnderstood));
    }
}
