//! The records of a group that are in the bucket, as this member knows them. `shard/settle` moves
//! them there.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dense::block::bytes_of;
use crate::metadata::Catalog;
use crate::packs::{End, PackList, Record, Store};
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::log::Log;
use hutong_protocol::kafka::bucket_fields::TieredSize;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// The packed ends in a checkpoint, and the number of the next object then.
#[derive(Debug, Default)]
pub struct Saved {
    pub next: u32,
    pub ends: BTreeMap<PartitionKey, End>,
}

/// A member's own state, besides its store.
#[derive(Debug, Default)]
pub struct Packed {
    /// The ends that are known to be committed. Those that a snapshot or another member has told
    /// are ahead of the store.
    ends: BTreeMap<PartitionKey, End>,
    /// Only these records may leave the disk, so that its files are whole at any time.
    pub saved: Saved,
    saving: Option<Saved>,
    pub list: Option<PackList>,
    /// A follower keeps the list until this time.
    pub list_until: Time,
    /// The part of that list with the records that this disk has, too. Every member keeps it.
    pub local: Option<PackList>,
    /// The objects that were found lost, by their numbers.
    pub lost: BTreeMap<u32, Lost>,
}

/// How long an object counts as lost, unless it is found lost again.
pub(crate) const LOST_FOR: Duration = Duration::from_secs(1800);

/// An object that was found lost.
#[derive(Clone, Copy, Debug)]
pub struct Lost {
    pub loss: Loss,
    /// From this time on, the object is read like any other.
    pub until: Time,
}

/// How an object is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Missing,
    Damaged,
}

impl Loss {
    pub fn name(self) -> &'static str {
        match self {
            Loss::Missing => "missing",
            Loss::Damaged => "damaged",
        }
    }
}

impl Packed {
    /// Goes on from a checkpoint.
    pub fn new(store: &Store) -> Packed {
        let saved = Saved { next: store.next, ends: store.ends.clone() };
        Packed { ends: store.ends.clone(), saved, ..Packed::default() }
    }

    /// Applies the records of a run. An error says why one can't be decoded.
    #[cold]
    pub(super) fn apply(&mut self, records: &[u8], store: &mut Store) -> Result<(), String> {
        for record in Record::decode_all(records) {
            let record = record.map_err(|why| format!("in a record about packs, {why}"))?;
            if !store.apply(&record) {
                continue;
            }
            self.list
                .iter_mut()
                .chain(&mut self.local)
                .for_each(|list| list.follow(&record, store));
            match record {
                Record::Added { pack, .. } => {
                    let ends = pack.blocks.iter().filter_map(|it| store.ends.get_key_value(&it.0));
                    ends.for_each(|(key, end)| self.raise(*key, *end));
                }
                Record::Forgotten(keys) => keys.iter().for_each(|key| _ = self.ends.remove(key)),
                _ => {}
            }
        }
        Ok(())
    }

    fn raise(&mut self, key: PartitionKey, end: End) {
        if end.next >= self.end(key) {
            self.ends.insert(key, end);
        }
    }

    /// Another member has applied this end. This one does so before it can lead.
    pub(crate) fn hear_of(&mut self, key: PartitionKey, next: Offset) {
        if next > self.end(key) {
            self.ends.insert(key, End { next, max_timestamp: i64::MAX, ..End::default() });
        }
    }

    /// The offset before which the disk needn't have a partition's records, or 0.
    #[inline]
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.ends.get(&key).map_or(Offset(0), |end| end.next)
    }

    pub(super) fn on_checkpoint_taken(&mut self, store: &Store) {
        let is_news = (store.next, store.ends.len()) != (self.saved.next, self.saved.ends.len());
        self.saving = is_news.then(|| Saved { next: store.next, ends: store.ends.clone() });
    }

    /// Returns whether more may leave the disk now.
    pub(super) fn on_checkpoint_written(&mut self) -> bool {
        self.saving.take().map(|saving| self.saved = saving).is_some()
    }

    /// A part of an object was read, so it isn't missing. Another part may still be damaged.
    pub(crate) fn on_found(&mut self, number: u32) {
        self.lost.retain(|object, lost| *object != number || lost.loss != Loss::Missing);
    }

    /// The list, once all indexes were read.
    pub fn whole_list(&self) -> Option<&PackList> {
        self.list.as_ref().filter(|list| list.is_whole())
    }

    /// Where a search for a timestamp from an offset on goes on. Without the whole list, it can
    /// only skip all packed records or none.
    pub(crate) fn search_from(&self, key: PartitionKey, offset: Offset, timestamp: i64) -> Offset {
        let Some(end) = self.ends.get(&key) else { return offset };
        offset.max(match self.whole_list() {
            _ if end.max_timestamp < timestamp => end.next,
            Some(list) => list.since(key, offset, timestamp).map_or(end.next, |block| block.first),
            None => offset,
        })
    }

    /// Where a partition would begin under `retention`, up to its packed end. It has `behind` bytes
    /// after that.
    pub(super) fn retained_from(
        &self,
        partition: &Partition,
        retention: &Retention,
        mut behind: u64,
    ) -> Offset {
        let (key, start) = (partition.key, partition.log_start());
        let Some(end) = self.ends.get(&key) else { return start };
        let Some(list) = self.whole_list() else {
            let drops_all = retention.drops(behind, end.max_timestamp) == Some(true);
            return if drops_all { end.next.max(start) } else { start };
        };
        behind += list.bytes(key);
        let dropped = list.blocks_from(key, Offset(0)).take_while(|block| {
            behind -= u64::from(block.bytes);
            block.next <= start || retention.drops(behind, block.max_timestamp) == Some(true)
        });
        dropped.last().map_or(start, |block| block.next.max(start))
    }
}

impl Log {
    /// The size of a partition, if some of its records are in the bucket.
    pub(crate) fn tiered_size(&self, partition: &Partition) -> Option<TieredSize> {
        let (key, packed, manifest) = (partition.key, &self.settled.packed, &self.settled.manifest);
        let end = Some(packed.end(key)).filter(|end| partition.log_start() < *end)?;
        Some(TieredSize {
            packed_bytes: packed.whole_list().map(|list| list.bytes(key)),
            unpacked_bytes: bytes_of(manifest.blocks_from(key, end))
                + partition.journal_bytes_from(manifest.end(key).max(end)),
        })
    }

    /// Whether the group has records in the bucket, or is group 0 of a cluster that still uses one.
    pub(crate) fn needs_bucket(&self, catalog: &Catalog) -> bool {
        let is_used = || {
            catalog.broker_config().bucket.backs_up
                || catalog.topics().any(|topic| topic.config.tiering.packs())
        };
        !self.stores.packs.ends.is_empty() || (self.stores.packs.owner.is_some() && is_used())
    }
}
