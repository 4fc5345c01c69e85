//! The records about moves, and their bytes. `docs/dev/formats.md` shows the format.

use super::snapshot::StateSnapshotPart;
use super::source_ends::SourceEnds;
use super::store::Fence;
use hutong_protocol::model::codec::{DecodeError, Reader, read_all};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Position, Term};

/// A record about a move. To apply one, no clock, setting or catalog is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveRecord {
    /// In the source: the partition with this key is fenced, so it is closed to clients.
    Fenced(PartitionKey, Fence),
    /// In the source: the fence is lifted. If the partition has moved away, `left_by` is a version
    /// of the catalog in which that move is finished. Otherwise it is 0.
    Unfenced { key: PartitionKey, left_by: u64 },
    /// In the target: the partition with this key is a copy that receives batches from the source.
    Copying(PartitionKey),
    /// In the target: the next chunk of a copy's state snapshot, with the term of its entry. With
    /// the last chunk, the target adopts the copy.
    StateSnapshot(PartitionKey, Term, StateSnapshotPart),
    /// In the target: the partition with this key was deleted.
    Forgotten(PartitionKey),
    /// In either group: the partition with this key has a compaction deadline
    /// (`max.compaction.lag.ms`), by which replaced values must be gone from the disk.
    HasDeadline(PartitionKey),
    /// In either group: a partition with a compaction deadline was deleted, and its values may lie
    /// in the journal before this position. No compaction will reach them, so each replica erases
    /// them now.
    Erase(PartitionKey, Position),
    /// In the target: the source has tiered and compacted the copy's records this far.
    SourceEnds(PartitionKey, SourceEnds),
}

impl MoveRecord {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (tag, key) = match self {
            MoveRecord::Fenced(key, _) => (1, key),
            MoveRecord::Unfenced { key, .. } => (2, key),
            MoveRecord::Copying(key) => (3, key),
            MoveRecord::StateSnapshot(key, ..) => (4, key),
            MoveRecord::Forgotten(key) => (5, key),
            MoveRecord::HasDeadline(key) => (6, key),
            MoveRecord::Erase(key, _) => (7, key),
            MoveRecord::SourceEnds(key, _) => (8, key),
        };
        out.push(tag);
        out.extend(key.0.to_le_bytes());
        match self {
            MoveRecord::Fenced(_, fence) => fence.encode(out),
            MoveRecord::Unfenced { left_by, .. } => out.extend(left_by.to_le_bytes()),
            MoveRecord::StateSnapshot(_, term, part) => {
                out.extend(term.0.to_le_bytes());
                part.encode(out);
            }
            MoveRecord::Erase(_, until) => out.extend(until.0.to_le_bytes()),
            MoveRecord::SourceEnds(_, ends) => ends.encode(out),
            MoveRecord::Copying(_) | MoveRecord::Forgotten(_) | MoveRecord::HasDeadline(_) => {}
        }
    }

    /// The records in `bytes`, up to the first that can't be read.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<MoveRecord, DecodeError>> {
        read_all(bytes, MoveRecord::decode)
    }

    fn decode(reader: &mut Reader<'_>) -> Result<MoveRecord, DecodeError> {
        let tag = reader.u8()?;
        let key = PartitionKey(reader.u32()?);
        Ok(match tag {
            1 => MoveRecord::Fenced(key, Fence::decode(reader)?),
            2 => MoveRecord::Unfenced { key, left_by: reader.u64()? },
            3 => MoveRecord::Copying(key),
            4 => MoveRecord::StateSnapshot(
                key,
                Term(reader.u64()?),
                StateSnapshotPart::decode(reader)?,
            ),
            5 => MoveRecord::Forgotten(key),
            6 => MoveRecord::HasDeadline(key),
            7 => MoveRecord::Erase(key, Position(reader.u64()?)),
            8 => MoveRecord::SourceEnds(key, SourceEnds::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "record about a move", tag }),
        })
    }
}
