//! The records of a group that are in the bucket, as this member knows them. `shard/storage/settle`
//! moves them there.
//!
//! A *pack* is an object in the bucket with blocks of records. A partition's *packed end* is the
//! offset before which its records are in packs. The *pack list* says which pack has which block,
//! and is read from index objects in the bucket.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::dense::block::bytes_of;
use crate::metadata::Catalog;
use crate::packs::{PackList, PackRecord, PackStore, UploadedEnd};
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::log::Log;
use hutong_protocol::kafka::bucket_fields::TieredSize;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// The state of tiered storage in a checkpoint: the number of the next object in the bucket, and
/// the offset up to which each partition is in the bucket.
#[derive(Debug, Default)]
pub struct Saved {
    pub next: u32,
    pub ends: BTreeMap<PartitionKey, UploadedEnd>,
}

impl Saved {
    /// The offset up to which the checkpoint knows a partition to be in the bucket, or 0.
    pub(crate) fn end(&self, key: PartitionKey) -> Offset {
        self.ends.get(&key).map_or(Offset(0), |end| end.next)
    }
}

/// This node's knowledge of a group's records in the bucket, beyond the list of packs and indexes
/// that all replicas build from the journal.
#[derive(Debug, Default)]
pub struct Packed {
    /// The committed offset up to which each partition is in the bucket. An offset that came from a
    /// snapshot or from another member may be ahead of the replicated store.
    ends: BTreeMap<PartitionKey, UploadedEnd>,
    /// The offsets up to which the checkpoint on disk knows partitions to be in the bucket. Only
    /// those records may leave the disk, so that a restart finds none missing.
    pub saved: Saved,
    saving: Option<Saved>,
    pub list: Option<PackList>,
    /// A follower keeps the list of the blocks in the bucket in memory until this time.
    pub list_until: Time,
    /// The list of those blocks in the bucket whose records are also on this disk. Every member
    /// keeps it.
    pub local: Option<PackList>,
    /// The objects in the bucket that were found missing or damaged, by their numbers.
    pub lost: BTreeMap<u32, Lost>,
    /// Whether the disk is so full that the copies of moving partitions must drop their local
    /// records once these are in the bucket.
    pub frees_copies: bool,
}

/// How long an object counts as lost, unless it is found lost again.
pub(crate) const LOST_FOR: Duration = Duration::from_secs(1800);

/// An object in the bucket that was found missing or damaged.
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
    /// The state of tiered storage for a replica that starts from a checkpoint. `store` is that
    /// checkpoint's information about the bucket.
    pub fn new(store: &PackStore) -> Packed {
        let saved = Saved { next: store.next, ends: store.ends.clone() };
        Packed { ends: store.ends.clone(), saved, ..Packed::default() }
    }

    /// Applies a journal run of records about packs. An error says why a record can't be decoded.
    #[cold]
    pub(super) fn apply(&mut self, records: &[u8], store: &mut PackStore) -> Result<(), String> {
        for record in PackRecord::decode_all(records) {
            let record = record.map_err(|why| format!("in a record about packs, {why}"))?;
            if !store.apply(&record) {
                continue;
            }
            for list in self.list.iter_mut().chain(&mut self.local) {
                list.follow(&record, store);
            }
            match record {
                PackRecord::Added { pack, .. } => {
                    for (key, _) in &pack.blocks {
                        if let Some(end) = store.ends.get(key) {
                            self.raise(*key, *end);
                        }
                    }
                }
                PackRecord::Forgotten(keys) => {
                    for key in &keys {
                        self.ends.remove(key);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn raise(&mut self, key: PartitionKey, end: UploadedEnd) {
        if end.next >= self.end(key) {
            self.ends.insert(key, end);
        }
    }

    /// Notes that another member knows a partition to be in the bucket up to the offset `next`.
    /// This member applies the entry that says so before it can lead.
    pub(crate) fn hear_of(&mut self, key: PartitionKey, next: Offset) {
        if next > self.end(key) {
            self.ends.insert(
                key,
                UploadedEnd { next, max_timestamp: i64::MAX, ..UploadedEnd::default() },
            );
        }
    }

    /// The offset before which a partition's records are in the bucket, so that the disk needn't
    /// have them. It is 0 if none are.
    #[inline]
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.ends.get(&key).map_or(Offset(0), |end| end.next)
    }

    pub(super) fn on_checkpoint_taken(&mut self, store: &PackStore) {
        let is_new = (store.next, store.ends.len()) != (self.saved.next, self.saved.ends.len());
        self.saving = is_new.then(|| Saved { next: store.next, ends: store.ends.clone() });
    }

    /// Notes that the checkpoint is on disk. Returns whether it lets more records leave the disk,
    /// because they are in the bucket.
    pub(super) fn on_checkpoint_written(&mut self) -> bool {
        let Some(saving) = self.saving.take() else { return false };
        self.saved = saving;
        true
    }

    /// Notes that a part of an object in the bucket was read, so the object isn't missing. Another
    /// part may still be damaged.
    pub(crate) fn on_found(&mut self, number: u32) {
        self.lost.retain(|object, lost| *object != number || lost.loss != Loss::Missing);
    }

    /// The list of the group's blocks in the bucket, if all of its index objects were read.
    pub fn whole_list(&self) -> Option<&PackList> {
        self.list.as_ref().filter(|list| list.is_whole())
    }

    /// The offset at which a search for `timestamp` that begins at `offset` must start to read.
    /// Without the whole list of the blocks in the bucket, it can only skip all tiered records or
    /// none.
    pub(crate) fn search_from(&self, key: PartitionKey, offset: Offset, timestamp: i64) -> Offset {
        let Some(end) = self.ends.get(&key) else { return offset };
        offset.max(match self.whole_list() {
            _ if end.max_timestamp < timestamp => end.next,
            Some(list) => list.since(key, offset, timestamp).map_or(end.next, |block| block.first),
            None => offset,
        })
    }

    /// The offset at which a partition would begin under `retention`, judging only its records in
    /// the bucket. `behind` is the size in bytes of its newer records, which aren't there.
    pub(super) fn retained_from(
        &self,
        partition: &Partition,
        retention: &Retention,
        mut behind: u64,
    ) -> Offset {
        let key = partition.key;
        let start = partition.log_start();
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
        let key = partition.key;
        let packed = &self.settled.packed;
        let end = Some(packed.end(key)).filter(|end| partition.log_start() < *end)?;
        Some(TieredSize {
            packed_bytes: packed.whole_list().map(|list| list.bytes(key)),
            unpacked_bytes: self.bytes_from(partition, end),
        })
    }

    /// The size of a partition's records on this disk, from an offset on.
    pub(crate) fn bytes_from(&self, partition: &Partition, offset: Offset) -> u64 {
        let key = partition.key;
        let manifest = &self.settled.manifest;
        bytes_of(manifest.blocks_from(key, offset))
            + partition.journal_bytes_from(manifest.end(key).max(offset))
    }

    /// The size of a partition's blocks on this disk that have any of these offsets.
    pub(crate) fn settled_bytes_within(&self, key: PartitionKey, offsets: Range<Offset>) -> u64 {
        let blocks = self.settled.manifest.blocks_from(key, offsets.start).iter();
        bytes_of(blocks.take_while(|block| block.first.max(offsets.start) < offsets.end))
    }

    /// The offset before which a partition's records are in the bucket, or were there before it
    /// moved here. It is 0 if all such records are deleted.
    pub(crate) fn packed_end(&self, partition: &Partition) -> Offset {
        let at_source = self.stores.moves.source_ends(partition.key).packed;
        let end = self.settled.packed.end(partition.key).max(at_source);
        if partition.log_start() < end { end } else { Offset(0) }
    }

    /// Whether the group has records in the bucket, or is group 0 of a cluster that still uses one.
    pub(crate) fn needs_bucket(&self, catalog: &Catalog) -> bool {
        let is_used = || {
            catalog.broker_config().bucket.backs_up
                || catalog.stored_topics().any(|topic| topic.config.tiering.packs())
        };
        !self.stores.packs.ends.is_empty() || (self.stores.packs.owner.is_some() && is_used())
    }
}
