//! The state of a group's packs on every member. It is part of each checkpoint, so it only has the
//! blocks of the packs that no index lists yet.

use std::collections::BTreeMap;

use crate::packs::name::{Name, Span};
use crate::packs::record::{Index, Pack, Record};
use crate::replicated;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_option, read_list};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// The result of all applied records about packs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Store {
    /// Only group 0 has the cluster's owner.
    pub owner: Option<u64>,
    /// No object with a lower number can begin to count any more.
    pub next: u32,
    /// No pack has records that were deleted before this time.
    pub swept_at: Wallclock,
    /// The objects that count, by their first numbers.
    spans: BTreeMap<u32, Span>,
    pub ends: BTreeMap<PartitionKey, End>,
    pub indexes: BTreeMap<u32, Index>,
    /// The packs that no index lists, oldest first.
    pub recent: Vec<Pack>,
}

/// How far a partition is packed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct End {
    /// The first offset that isn't.
    pub next: Offset,
    /// No packed record has a larger timestamp.
    pub max_timestamp: i64,
    /// When the last of them were added.
    pub added_at: Wallclock,
}

impl Store {
    /// Applies a record. Returns false if it is ignored.
    pub fn apply(&mut self, record: &Record) -> bool {
        match record {
            Record::Owner(owner) => self.owner = self.owner.or(Some(*owner)),
            // A collector may have deleted it.
            Record::Added { name, .. } | Record::Indexed { name, .. }
                if name.number < self.next =>
            {
                return false;
            }
            Record::Added { name, replaces, at, pack } => {
                if self.spans.is_empty() {
                    self.swept_at = *at;
                }
                self.add(*name, *replaces);
                for (key, block) in pack.blocks.iter().filter(|_| replaces.is_none()) {
                    let end = self.ends.entry(*key).or_default();
                    let max_timestamp = end.max_timestamp.max(block.max_timestamp);
                    *end = End { next: block.next, max_timestamp, added_at: *at };
                }
                self.recent.push(pack.clone());
            }
            Record::Indexed { name, replaces, index } => {
                self.add(*name, *replaces);
                self.recent.retain(|pack| !index.packs.contains(&pack.number));
                self.indexes.insert(name.number, index.clone());
            }
            Record::Dropped(numbers) => numbers.iter().for_each(|number| self.remove(*number)),
            Record::Forgotten(keys) => keys.iter().for_each(|key| _ = self.ends.remove(key)),
            Record::Swept(at) => self.swept_at = *at,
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
        replaces.into_iter().for_each(|number| self.remove(number));
    }

    fn remove(&mut self, number: u32) {
        let Some(span) = self.span_of(number) else { return };
        self.spans.remove(&span.first);
        let before = (span.first < number).then(|| Span { last: number - 1, ..span });
        let after = (number < span.last).then(|| Span { first: number + 1, ..span });
        self.spans.extend(before.into_iter().chain(after).map(|span| (span.first, span)));
        self.indexes.remove(&number);
        if let Ok(at) = self.recent.binary_search_by_key(&number, |pack| pack.number) {
            self.recent.remove(at);
        }
    }

    fn span_of(&self, number: u32) -> Option<Span> {
        self.spans
            .range(..=number)
            .next_back()
            .map(|(_, span)| *span)
            .filter(|it| number <= it.last)
    }

    /// Whether the object with this number counts.
    pub fn counts(&self, number: u32) -> bool {
        self.span_of(number).is_some()
    }

    /// Its name, if it counts.
    pub fn name(&self, group: RaftGroupId, number: u32) -> Option<Name> {
        Some(self.span_of(number)?.name(group, number))
    }

    /// All objects that count.
    pub fn spans(&self) -> impl ExactSizeIterator<Item = Span> {
        self.spans.values().copied()
    }

    /// A partition's packed end, or 0.
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.ends.get(&key).map_or(Offset(0), |end| end.next)
    }
}

impl replicated::Store for Store {
    fn is_empty(&self) -> bool {
        self.next == 0 && self.owner.is_none()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_option(out, self.owner, |out, owner| out.extend(owner.to_le_bytes()));
        out.extend(self.next.to_le_bytes());
        out.extend(self.swept_at.0.to_le_bytes());
        put_list(out, self.spans(), |out, span| span.encode(out));
        put_list(out, &self.ends, |out, (key, it)| {
            out.extend(key.0.to_le_bytes());
            out.extend(
                [it.next.0, it.max_timestamp, it.added_at.0].map(i64::to_le_bytes).as_flattened(),
            );
        });
        put_list(out, &self.indexes, |out, (number, index)| {
            out.extend(number.to_le_bytes());
            index.encode(out);
        });
        put_list(out, &self.recent, |out, pack| pack.encode(out));
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let (mut reader, any) = (Reader::new(bytes), usize::MAX);
        *self = Store {
            owner: reader.option(Reader::u64)?,
            next: reader.u32()?,
            swept_at: Wallclock(reader.i64()?),
            spans: read_list(&mut reader, any, |it| {
                Span::decode(it).map(|span| (span.first, span))
            })?,
            ends: read_list(&mut reader, any, |it| {
                let (key, next) = (PartitionKey(it.u32()?), Offset(it.i64()?));
                Ok((key, End { next, max_timestamp: it.i64()?, added_at: Wallclock(it.i64()?) }))
            })?,
            indexes: read_list(&mut reader, any, |it| Ok((it.u32()?, Index::decode(it)?)))?,
            recent: read_list(&mut reader, any, Pack::decode)?,
        };
        reader.end()
    }
}
