//! The offsets that open transactions have staged. They count once their transaction commits.
//!
//! Of two offsets for a partition, the one that was sent later wins, whichever is committed first.
//! So an offset that is committed removes all that were staged before it.
//!
//! ```text
//! staged    list of, by ascending key: partition key u32 |
//!               list of, oldest first: producer id i64 | offset
//! ```

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::{Store, StoredGroup};
use crate::coordinator::record::CommittedOffset;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list};
use hutong_protocol::model::ids::FirstKey;

/// About how much memory a staged offset takes without its metadata.
const OFFSET_BYTES: usize = 160;

/// The staged offsets of a group, each with its producer id, oldest first. No list is empty.
pub type Staged = BTreeMap<FirstKey, Vec<(i64, CommittedOffset)>>;

/// The partitions for which each producer has staged offsets. With this index, the end of a
/// transaction needn't search all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StagedIndex {
    /// The partitions, by producer id and consumer group. No set is empty.
    places: BTreeMap<(i64, String), BTreeSet<FirstKey>>,
    bytes: usize,
}

impl CommittedOffset {
    /// About how much memory the offset takes while it is staged.
    fn staged_bytes(&self) -> usize {
        OFFSET_BYTES + self.metadata.len()
    }
}

impl StagedIndex {
    /// Indexes a staged offset. Returns whether the producer had none for this partition yet.
    fn add(&mut self, id: &str, key: FirstKey, staged: &(i64, CommittedOffset)) -> bool {
        let keys = self.places.entry((staged.0, id.to_owned())).or_default();
        self.bytes += staged.1.staged_bytes() + if keys.is_empty() { id.len() } else { 0 };
        keys.insert(key)
    }

    fn remove(&mut self, id: &str, key: FirstKey, staged: &(i64, CommittedOffset)) {
        let Entry::Occupied(mut keys) = self.places.entry((staged.0, id.to_owned())) else {
            return;
        };
        self.bytes -= staged.1.staged_bytes();
        keys.get_mut().remove(&key);
        if keys.get().is_empty() {
            keys.remove();
            self.bytes -= id.len();
        }
    }

    /// Reads the staged offsets of a group, and adds them to the index.
    pub(super) fn decode(
        &mut self,
        id: &str,
        reader: &mut Reader<'_>,
    ) -> Result<Staged, DecodeError> {
        let disorder = || Err(DecodeError::OutOfOrder("staged offsets"));
        let mut all = Staged::new();
        for _ in 0..reader.u32()? {
            let key = FirstKey(reader.u32()?);
            let mut list = Vec::new();
            for _ in 0..reader.u32()? {
                let staged = (reader.i64()?, CommittedOffset::decode(reader)?);
                if !self.add(id, key, &staged) {
                    return disorder();
                }
                list.push(staged);
            }
            if list.is_empty() || all.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return disorder();
            }
            all.insert(key, list);
        }
        Ok(all)
    }
}

/// Appends the staged offsets of a group.
pub(super) fn encode(group: &StoredGroup, out: &mut Vec<u8>) {
    put_list(out, &group.staged, |out, (key, list)| {
        out.extend(key.0.to_le_bytes());
        put_list(out, list, |out, (producer_id, offset)| {
            out.extend(producer_id.to_le_bytes());
            offset.encode(out);
        });
    });
}

impl Store {
    /// About how much memory all staged offsets take. It is 0 only if there are none.
    pub fn staged_bytes(&self) -> usize {
        self.index.bytes
    }

    /// The consumer groups for which a producer has sent offsets in its open transaction.
    pub(crate) fn staged_by(&self, producer_id: i64) -> impl Iterator<Item = &str> {
        let from = self.index.places.range((producer_id, String::new())..);
        from.map_while(move |((owner, id), _)| (*owner == producer_id).then_some(id.as_str()))
    }

    /// Commits or drops the offsets that a producer has staged, in all groups.
    pub(crate) fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        let from = self.index.places.range((producer_id, String::new())..);
        let own = from.take_while(|(place, _)| place.0 == producer_id);
        let own: Vec<_> = own.map(|(place, keys)| (place.1.clone(), keys.clone())).collect();
        for (id, keys) in own {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            for key in keys {
                let Some(list) = group.staged.get_mut(&key) else { continue };
                let Some(at) = list.iter().position(|(producer, _)| *producer == producer_id)
                else {
                    continue;
                };
                let first = if commit { 0 } else { at };
                for staged in list.drain(first..=at) {
                    self.index.remove(&id, key, &staged);
                    if commit && staged.0 == producer_id {
                        super::commit(&mut group.offsets, key, staged.1, &mut self.bytes);
                    }
                }
                if list.is_empty() {
                    group.staged.remove(&key);
                }
            }
            if group.is_empty() {
                self.remove(&id);
            }
        }
    }

    pub(super) fn stage(
        &mut self,
        id: &str,
        producer_id: i64,
        offsets: Vec<(FirstKey, CommittedOffset)>,
    ) {
        let group = super::entry(&mut self.groups, id.to_owned(), &mut self.bytes);
        for (key, offset) in offsets {
            // Nearly always, only one producer has an offset for a partition.
            let list = group.staged.entry(key).or_insert_with(|| Vec::with_capacity(1));
            if let Some(at) = list.iter().position(|(producer, _)| *producer == producer_id) {
                self.index.remove(id, key, &list.remove(at));
            }
            let staged = (producer_id, offset);
            self.index.add(id, key, &staged);
            list.push(staged);
        }
    }

    /// Drops what any producer has staged for these partitions of a group.
    pub(super) fn unstage(&mut self, id: &str, keys: impl Iterator<Item = FirstKey>) {
        // Every commit outside a transaction calls this. Spare it a second look-up of its group.
        if self.index.places.is_empty() {
            return;
        }
        let Some(group) = self.groups.get_mut(id) else { return };
        for key in keys {
            for staged in group.staged.remove(&key).unwrap_or_default() {
                self.index.remove(id, key, &staged);
            }
        }
    }
}
