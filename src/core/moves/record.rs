//! The records about moves, and their bytes. `docs/dev/formats.md` shows the format.

use super::snapshot::StateSnapshotPart;
use super::source_ends::SourceEnds;
use super::store::Fence;
use hutong_protocol::model::codec::{DecodeError, Reader, read_all};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Position, Term};

/// A record about a move. To apply one, no clock, setting or catalog is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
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

impl Record {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (tag, key) = match self {
            Record::Fenced(key, _) => (1, key),
            Record::Unfenced { key, .. } => (2, key),
            Record::Copying(key) => (3, key),
            Record::StateSnapshot(key, ..) => (4, key),
            Record::Forgotten(key) => (5, key),
            Record::HasDeadline(key) => (6, key),
            Record::Erase(key, _) => (7, key),
            Record::SourceEnds(key, _) => (8, key),
        };
        out.push(tag);
        out.extend(key.0.to_le_bytes());
        match self {
            Record::Fenced(_, fence) => fence.encode(out),
            Record::Unfenced { left_by, .. } => out.extend(left_by.to_le_bytes()),
            Record::StateSnapshot(_, term, part) => {
                out.extend(term.0.to_le_bytes());
                part.encode(out);
            }
            Record::Erase(_, until) => out.extend(until.0.to_le_bytes()),
            Record::SourceEnds(_, ends) => ends.encode(out),
            Record::Copying(_) | Record::Forgotten(_) | Record::HasDeadline(_) => {}
        }
    }

    /// The records in `bytes`, up to the first that can't be read.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<Record, DecodeError>> {
        read_all(bytes, Record::decode)
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Record, DecodeError> {
        let (tag, key) = (reader.u8()?, PartitionKey(reader.u32()?));
        Ok(match tag {
            1 => Record::Fenced(key, Fence::decode(reader)?),
            2 => Record::Unfenced { key, left_by: reader.u64()? },
            3 => Record::Copying(key),
            4 => {
                Record::StateSnapshot(key, Term(reader.u64()?), StateSnapshotPart::decode(reader)?)
            }
            5 => Record::Forgotten(key),
            6 => Record::HasDeadline(key),
            7 => Record::Erase(key, Position(reader.u64()?)),
            8 => Record::SourceEnds(key, SourceEnds::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "record about a move", tag }),
        })
    }
}
