//! The replicated state of a Raft group's packs, which every replica has. The state is part of each
//! checkpoint. To stay small, it only has the blocks of the packs that no index lists yet.

use std::collections::BTreeMap;

use crate::packs::name::{Name, Span};
use crate::packs::record::{Pack, PackRecord, UploadedIndex};
use crate::replicated;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_option, read_list};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// The state that results from applying a Raft group's journal records about packs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackStore {
    /// The random number that identifies the cluster in its bucket. Only Raft group 0 stores it.
    pub owner: Option<u64>,
    /// The lowest number that a new pack or index may have. Uploads with lower numbers are
    /// rejected.
    pub next: u32,
    /// All records that were deleted before this time have been removed from the packs.
    pub swept_at: Wallclock,
    /// The live packs and indexes, as ranges of consecutive numbers, by the first number of each
    /// range.
    spans: BTreeMap<u32, Span>,
    /// How far each partition has been uploaded to the bucket.
    pub ends: BTreeMap<PartitionKey, UploadedEnd>,
    /// The live indexes, by their object numbers.
    pub indexes: BTreeMap<u32, UploadedIndex>,
    /// The packs that no index lists, oldest first.
    pub recent: Vec<Pack>,
}

/// How far a partition's records have been uploaded to the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadedEnd {
    /// The first offset that hasn't been uploaded yet.
    pub next: Offset,
    /// An upper bound of the timestamps of the partition's uploaded records.
    pub max_timestamp: i64,
    /// When the partition's latest pack was added.
    pub added_at: Wallclock,
}

impl PackStore {
    /// Applies a journal record. Returns false if the record is ignored, because it adds an object
    /// whose number is too low.
    pub fn apply(&mut self, record: &PackRecord) -> bool {
        match record {
            PackRecord::Owner(owner) => self.owner = self.owner.or(Some(*owner)),
            // A new pack or index with a number below `next` is ignored. No claim protects it, so
            // the garbage collector may have deleted it already.
            PackRecord::Added { name, .. } | PackRecord::Indexed { name, .. }
                if name.number < self.next =>
            {
                return false;
            }
            PackRecord::Added { name, replaces, at, pack } => {
                if self.spans.is_empty() {
                    self.swept_at = *at;
                }
                self.add(*name, *replaces);
                // A pack that replaces another one has no new records, so it moves no packed end.
                if replaces.is_none() {
                    for (key, block) in &pack.blocks {
                        let end = self.ends.entry(*key).or_default();
                        let max_timestamp = end.max_timestamp.max(block.max_timestamp);
                        *end = UploadedEnd { next: block.next, max_timestamp, added_at: *at };
                    }
                }
                self.recent.push(pack.clone());
            }
            PackRecord::Indexed { name, replaces, index } => {
                self.add(*name, *replaces);
                self.recent.retain(|pack| !index.packs.contains(&pack.number));
                self.indexes.insert(name.number, index.clone());
            }
            PackRecord::Dropped(numbers) => numbers.iter().for_each(|number| self.remove(*number)),
            PackRecord::Forgotten(keys) => keys.iter().for_each(|key| _ = self.ends.remove(key)),
            PackRecord::Swept(at) => self.swept_at = *at,
        }
        true
    }

    fn add(&mut self, name: Name, replaces: Option<u32>) {
        self.next = name.number.saturating_add(1);
        match self.spans.values_mut().next_back() {
            Some(span) if span.name(name.group, span.last.saturating_add(1)) == name => {
                span.last = name.number
            }
            _ => _ = self.spans.insert(name.number, name.span()),
        }
        if let Some(replaced) = replaces {
            self.remove(replaced);
        }
    }

    fn remove(&mut self, number: u32) {
        let Some(span) = self.span_of(number) else { return };
        self.spans.remove(&span.first);
        if span.first < number {
            self.spans.insert(span.first, Span { last: number - 1, ..span });
        }
        if number < span.last {
            self.spans.insert(number + 1, Span { first: number + 1, ..span });
        }
        self.indexes.remove(&number);
        if let Ok(at) = self.recent.binary_search_by_key(&number, |pack| pack.number) {
            self.recent.remove(at);
        }
    }

    fn span_of(&self, number: u32) -> Option<Span> {
        let (_, span) = self.spans.range(..=number).next_back()?;
        (number <= span.last).then_some(*span)
    }

    /// Whether the pack or index with this number is live: it was added, and was neither dropped
    /// nor replaced since.
    pub fn is_live(&self, number: u32) -> bool {
        self.span_of(number).is_some()
    }

    /// The name in the bucket of the pack or index with this number, if that object is live.
    pub fn name(&self, group: RaftGroupId, number: u32) -> Option<Name> {
        Some(self.span_of(number)?.name(group, number))
    }

    /// All live packs and indexes, as ranges of consecutive numbers.
    pub fn spans(&self) -> impl ExactSizeIterator<Item = Span> {
        self.spans.values().copied()
    }

    /// The first offset of a partition that hasn't been uploaded, or 0 if no pack has its records.
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.ends.get(&key).map_or(Offset(0), |end| end.next)
    }
}

impl replicated::Store for PackStore {
    fn is_empty(&self) -> bool {
        self.next == 0 && self.owner.is_none()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_option(out, self.owner, |out, owner| out.extend(owner.to_le_bytes()));
        out.extend(self.next.to_le_bytes());
        out.extend(self.swept_at.0.to_le_bytes());
        put_list(out, self.spans(), |out, span| span.encode(out));
        put_list(out, &self.ends, |out, (key, end)| {
            out.extend(key.0.to_le_bytes());
            out.extend(
                [end.next.0, end.max_timestamp, end.added_at.0]
                    .map(i64::to_le_bytes)
                    .as_flattened(),
            );
        });
        put_list(out, &self.indexes, |out, (number, index)| {
            out.extend(number.to_le_bytes());
            index.encode(out);
        });
        put_list(out, &self.recent, |out, pack| pack.encode(out));
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let mut reader = Reader::new(bytes);
        *self = PackStore {
            owner: reader.option(Reader::u64)?,
            next: reader.u32()?,
            swept_at: Wallclock(reader.i64()?),
            spans: read_list(&mut reader, usize::MAX, |reader| {
                Span::decode(reader).map(|span| (span.first, span))
            })?,
            ends: read_list(&mut reader, usize::MAX, |reader| {
                let key = PartitionKey(reader.u32()?);
                let end = UploadedEnd {
                    next: Offset(reader.i64()?),
                    max_timestamp: reader.i64()?,
                    added_at: Wallclock(reader.i64()?),
                };
                Ok((key, end))
            })?,
            indexes: read_list(&mut reader, usize::MAX, |reader| {
                Ok((reader.u32()?, UploadedIndex::decode(reader)?))
            })?,
            recent: read_list(&mut reader, usize::MAX, Pack::decode)?,
        };
        reader.end()
    }
}
