//! The replicated state of moves in one Raft group: its fenced partitions and its copies.

use std::collections::BTreeMap;

use super::record::MoveRecord;
use super::snapshot::{Epochs, StateSnapshot, StateSnapshotPart};
use super::source_ends::SourceEnds;
use hutong_protocol::limits::MOVES_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_option, read_list};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Position, Term};

/// A fence. It closes a partition to clients during one attempt to hand it over to its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    pub copy: PartitionKey,
    pub attempt: u32,
}

/// A partition that comes from another group, or has come from one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The copy still receives batches. The source ends its open transactions, so the target writes
    /// no markers for them. `draft` joins the chunks of the state snapshot that have arrived.
    Copying { draft: Option<StateSnapshotPart> },
    /// The copy is complete. It becomes the partition if the catalog finishes this attempt.
    /// `inherited` counts the transactions that were open in it. The target writes their markers
    /// itself, so a copy that has any can't be used for a later attempt.
    Adopted { attempt: u32, term: Term, epochs: Epochs, inherited: u32 },
}

/// All that a Raft group remembers of moves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MoveStore {
    fences: BTreeMap<PartitionKey, Fence>,
    /// A catalog version that has the moves of all partitions which have left this Raft group, and
    /// whose fences are lifted. An older catalog still places them here, so a replica with an older
    /// catalog serves no partition.
    left_by: u64,
    arrivals: BTreeMap<PartitionKey, Arrival>,
    /// The fenced partitions and the copies that have a compaction deadline. Once such a partition
    /// is deleted, its value is the position before which the journal must be erased.
    deadlines: BTreeMap<PartitionKey, Option<Position>>,
    /// For each partition in `arrivals`: how far its source had tiered and compacted it, if at all.
    source_ends: BTreeMap<PartitionKey, SourceEnds>,
}

impl MoveStore {
    /// The partitions that are fenced for a move, with their fences.
    #[inline]
    pub fn fences(&self) -> &BTreeMap<PartitionKey, Fence> {
        &self.fences
    }

    /// The partitions that come or have come from other groups.
    pub fn arrivals(&self) -> &BTreeMap<PartitionKey, Arrival> {
        &self.arrivals
    }

    /// The partitions whose values must be erased from this group's files when they are deleted. A
    /// deleted partition comes with the position before which the journal may have its values.
    pub fn deadlines(&self) -> &BTreeMap<PartitionKey, Option<Position>> {
        &self.deadlines
    }

    /// How far the source of a move had tiered and compacted this partition.
    #[inline]
    pub fn source_ends(&self, key: PartitionKey) -> SourceEnds {
        self.source_ends.get(&key).copied().unwrap_or_default()
    }

    /// The partitions in `arrivals` whose `source_ends` aren't empty.
    pub(crate) fn with_source_ends(&self) -> impl Iterator<Item = PartitionKey> {
        self.source_ends.keys().copied()
    }

    /// The deleted partitions that had a compaction deadline. Each comes with the journal position
    /// up to which its values are erased.
    pub(crate) fn erased(&self) -> impl Iterator<Item = (Position, PartitionKey)> {
        self.deadlines.iter().filter_map(|(key, until)| Some(((*until)?, *key)))
    }

    /// Whether a catalog of this version may still place partitions here that have moved away.
    #[inline]
    pub fn is_ahead_of(&self, catalog_version: u64) -> bool {
        catalog_version < self.left_by
    }

    /// Whether a partition is a copy that isn't whole yet.
    pub fn is_copying(&self, key: PartitionKey) -> bool {
        matches!(self.arrivals.get(&key), Some(Arrival::Copying { .. }))
    }

    /// The chunks of a copy's state snapshot that have arrived so far, joined into one.
    pub fn draft(&self, key: PartitionKey) -> Option<&StateSnapshotPart> {
        match self.arrivals.get(&key)? {
            Arrival::Copying { draft } => draft.as_ref(),
            Arrival::Adopted { .. } => None,
        }
    }

    /// Applies a record. If it adopts a copy, returns the copy's key and its state snapshot.
    ///
    /// # Errors
    /// If the chunks of a snapshot don't fit together.
    pub fn apply(
        &mut self,
        record: MoveRecord,
    ) -> Result<Option<(PartitionKey, StateSnapshot)>, DecodeError> {
        match record {
            MoveRecord::Fenced(key, fence) => _ = self.fences.insert(key, fence),
            MoveRecord::Unfenced { key, left_by } => {
                self.fences.remove(&key);
                self.left_by = self.left_by.max(left_by);
            }
            MoveRecord::Copying(key) => {
                _ = self.arrivals.insert(key, Arrival::Copying { draft: None })
            }
            MoveRecord::Forgotten(key) => {
                self.arrivals.remove(&key);
                self.source_ends.remove(&key);
            }
            MoveRecord::SourceEnds(key, ends) => _ = self.source_ends.insert(key, ends),
            MoveRecord::HasDeadline(key) => _ = self.deadlines.entry(key).or_default(),
            MoveRecord::Erase(key, until) => self.erase(key, until),
            MoveRecord::StateSnapshot(key, term, part) => {
                return Ok(self
                    .add_part(key, term, part)?
                    .map(|state_snapshot| (key, state_snapshot)));
            }
        }
        Ok(None)
    }

    /// Notes that a deleted partition's values must be erased. No replica knows when all others
    /// have done so. So the store keeps the newest `MOVES_MAX` such notes, and drops the oldest.
    fn erase(&mut self, key: PartitionKey, until: Position) {
        self.deadlines.insert(key, Some(until));
        let oldest = self.erased().min().filter(|_| self.erased().count() > MOVES_MAX);
        if let Some((_, oldest)) = oldest {
            self.deadlines.remove(&oldest);
        }
    }

    fn add_part(
        &mut self,
        key: PartitionKey,
        term: Term,
        part: StateSnapshotPart,
    ) -> Result<Option<StateSnapshot>, DecodeError> {
        let whole = match self.arrivals.remove(&key) {
            _ if part.at == 0 => part,
            Some(Arrival::Copying { draft: Some(mut draft) }) if draft.is_followed_by(&part) => {
                draft.bytes.extend(part.bytes);
                StateSnapshotPart { is_last: part.is_last, ..draft }
            }
            _ => return Err(DecodeError::Inconsistent("an image lacks a part".to_owned())),
        };
        if !whole.is_last {
            self.arrivals.insert(key, Arrival::Copying { draft: Some(whole) });
            return Ok(None);
        }
        let state_snapshot = StateSnapshot::decode(&whole.bytes)?;
        let attempt = whole.attempt;
        let inherited = state_snapshot.open.len() as u32;
        let epochs = state_snapshot.epochs.clone();
        self.arrivals.insert(key, Arrival::Adopted { attempt, term, epochs, inherited });
        Ok(Some(state_snapshot))
    }

    /// Drops all fences and unfinished copies, to match a catalog that has abandoned its moves and
    /// may have lost commands. `exists` says whether that catalog has a partition.
    pub(crate) fn abandon(&mut self, exists: impl Fn(PartitionKey) -> bool) {
        self.fences.clear();
        self.left_by = 0;
        self.arrivals
            .retain(|key, arrival| exists(*key) && matches!(arrival, Arrival::Adopted { .. }));
        self.source_ends.retain(|key, _| exists(*key));
    }
}

impl StateSnapshotPart {
    /// Whether `next` continues the same snapshot, right after the bytes in `self`.
    pub(crate) fn is_followed_by(&self, next: &StateSnapshotPart) -> bool {
        (self.attempt, self.sum, self.bytes.len() as u64) == (next.attempt, next.sum, next.at)
    }
}

impl Fence {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend([self.copy.0, self.attempt].map(u32::to_le_bytes).as_flattened());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Fence, DecodeError> {
        Ok(Fence { copy: PartitionKey(reader.u32()?), attempt: reader.u32()? })
    }
}

impl Arrival {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Arrival::Copying { draft: None } => out.push(1),
            Arrival::Copying { draft: Some(draft) } => {
                out.push(2);
                draft.encode(out);
            }
            Arrival::Adopted { attempt, term, epochs, inherited } => {
                out.push(3);
                out.extend(attempt.to_le_bytes());
                out.extend(term.0.to_le_bytes());
                epochs.encode(out);
                out.extend(inherited.to_le_bytes());
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Arrival, DecodeError> {
        Ok(match reader.u8()? {
            1 => Arrival::Copying { draft: None },
            2 => Arrival::Copying { draft: Some(StateSnapshotPart::decode(reader)?) },
            3 => Arrival::Adopted {
                attempt: reader.u32()?,
                term: Term(reader.u64()?),
                epochs: Epochs::decode(reader)?,
                inherited: reader.u32()?,
            },
            tag => return Err(DecodeError::UnknownTag { what: "state of a copy", tag }),
        })
    }
}

impl crate::replicated::Store for MoveStore {
    fn is_empty(&self) -> bool {
        *self == MoveStore::default()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.left_by.to_le_bytes());
        put_list(out, &self.fences, |out, (key, fence)| {
            out.extend(key.0.to_le_bytes());
            fence.encode(out);
        });
        put_list(out, &self.arrivals, |out, (key, arrival)| {
            out.extend(key.0.to_le_bytes());
            arrival.encode(out);
        });
        put_list(out, &self.deadlines, |out, (key, until)| {
            out.extend(key.0.to_le_bytes());
            put_option(out, *until, |out, until| out.extend(until.0.to_le_bytes()));
        });
        // Below feature level 6 this list is empty, and the section ends before it.
        if !self.source_ends.is_empty() {
            put_list(out, &self.source_ends, |out, (key, ends)| {
                out.extend(key.0.to_le_bytes());
                ends.encode(out);
            });
        }
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let reader = &mut Reader::new(bytes);
        self.left_by = reader.u64()?;
        self.fences = read_list(reader, usize::MAX, |reader| {
            Ok((PartitionKey(reader.u32()?), Fence::decode(reader)?))
        })?;
        self.arrivals = read_list(reader, usize::MAX, |reader| {
            Ok((PartitionKey(reader.u32()?), Arrival::decode(reader)?))
        })?;
        self.deadlines = read_list(reader, usize::MAX, |reader| {
            Ok((PartitionKey(reader.u32()?), reader.option(|reader| reader.u64().map(Position))?))
        })?;
        self.source_ends = match reader.rest {
            [] => BTreeMap::new(),
            _ => read_list(reader, usize::MAX, |reader| {
                Ok((PartitionKey(reader.u32()?), SourceEnds::decode(reader)?))
            })?,
        };
        reader.end()
    }
}
