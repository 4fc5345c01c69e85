//! The list of all blocks that a Raft group has in the bucket. The leader keeps this list, and a
//! follower only does if its consumers ask for records in the bucket. The list is filled from the
//! indexes in the bucket, and follows the journal while they are being read.
//!
//! The records of a lost pack are uploaded again. Where two packs have the same offsets, the
//! records are read from the later pack.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::dense::Block;
use crate::dense::block::uncovered;
use crate::packs::record::{Pack, PackRecord};
use crate::packs::row::PackRow;
use crate::packs::store::PackStore;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The live packs of a Raft group and their blocks, as far as the indexes have been read.
#[derive(Debug, Default)]
pub struct PackList {
    rows: BTreeMap<PartitionKey, PackRow>,
    packs: BTreeMap<u32, Use>,
    /// The numbers of the packs that still contain deleted records.
    pub with_deleted: BTreeSet<u32>,
    /// The numbers of the indexes that haven't been read from the bucket yet.
    pub lacking: BTreeSet<u32>,
}

/// How much of a pack is still live.
#[derive(Clone, Copy, Debug, Default)]
pub struct Use {
    /// The size of all record batches that were written to the pack.
    pub bytes: u32,
    pub live_bytes: u32,
    pub live_blocks: u32,
    /// A lower bound of the size in bytes of the pack's object: the end of its last known block.
    pub length: u32,
}

impl PackList {
    /// Creates a list with the recent packs, which no index lists. The indexes are still to be
    /// read.
    pub fn new(store: &PackStore) -> PackList {
        let mut list =
            PackList { lacking: store.indexes.keys().copied().collect(), ..PackList::default() };
        store.recent.iter().for_each(|pack| list.add(pack, store));
        list
    }

    /// Whether all indexes were read.
    pub fn is_whole(&self) -> bool {
        self.lacking.is_empty()
    }

    /// Adds the live packs of an index that has been read from the bucket.
    pub fn on_index(&mut self, number: u32, packs: &[Pack], store: &PackStore) {
        if self.lacking.remove(&number) {
            for pack in packs.iter().filter(|pack| store.is_live(pack.number)) {
                self.add(pack, store);
            }
        }
    }

    /// Updates the list after a journal record has been applied to the store.
    pub fn follow(&mut self, record: &PackRecord, store: &PackStore) {
        match record {
            PackRecord::Added { replaces, pack, .. } => {
                if let Some(replaced) = replaces {
                    self.drop_object(replaced);
                }
                self.add(pack, store);
            }
            PackRecord::Indexed { name, replaces, .. } => {
                if replaces.is_some_and(|old| self.lacking.remove(&old)) {
                    self.lacking.insert(name.number);
                }
            }
            PackRecord::Dropped(numbers) => {
                numbers.iter().for_each(|number| self.drop_object(number))
            }
            PackRecord::Forgotten(keys) => {
                for key in keys {
                    self.trim(*key, Offset(i64::MAX));
                    self.rows.remove(key);
                }
            }
            PackRecord::Owner(_) | PackRecord::Swept(_) => {}
        }
    }

    /// Forgets a pack or an index. The blocks of a pack stay in the list until the log start passes
    /// them, or a later pack replaces them.
    fn drop_object(&mut self, number: &u32) {
        self.packs.remove(number);
        self.with_deleted.remove(number);
        self.lacking.remove(number);
    }

    fn add(&mut self, pack: &Pack, store: &PackStore) {
        let mut used = Use { bytes: pack.bytes, ..Use::default() };
        let mut whole_blocks = 0;
        for (key, block) in pack.blocks.iter().filter(|(key, _)| store.ends.contains_key(key)) {
            let (at, bytes) = block.extent();
            used.length = used.length.max((at + bytes as u64) as u32);
            for offsets in self.gaps(*key, block.first..block.next, |other| other > pack.number) {
                let piece = block.within(offsets.clone());
                self.remove(*key, offsets);
                self.rows.entry(*key).or_default().insert(piece);
                used.live_bytes += block.bytes;
                used.live_blocks += 1;
                whole_blocks += usize::from(piece == *block);
            }
        }
        if pack.has_deleted || whole_blocks < pack.blocks.len() {
            self.with_deleted.insert(pack.number);
        }
        self.packs.insert(pack.number, used);
    }

    /// The ranges within a partition's `offsets` that no pack covers. Only packs whose number
    /// `is_usable` accepts are considered.
    pub fn gaps(
        &self,
        key: PartitionKey,
        offsets: Range<Offset>,
        mut is_usable: impl FnMut(u32) -> bool,
    ) -> Vec<Range<Offset>> {
        uncovered(self.blocks_from(key, offsets.start), offsets, |block| is_usable(block.file.0))
    }

    /// Forgets the packs that have no live block left, and empties `with_deleted`. This is for a
    /// list that doesn't follow the journal records which drop packs.
    pub(crate) fn forget_unused(&mut self) {
        for number in std::mem::take(&mut self.with_deleted) {
            if self.packs[&number].live_blocks == 0 {
                self.packs.remove(&number);
            }
        }
    }

    /// Forgets the records before a partition's log start.
    pub fn trim(&mut self, key: PartitionKey, log_start: Offset) {
        self.remove(key, Offset(i64::MIN)..log_start);
    }

    fn remove(&mut self, key: PartitionKey, offsets: Range<Offset>) {
        let across = self.find(key, offsets.start).filter(|block| block.first < offsets.start);
        let head = across.map(|block| Block { next: offsets.start, ..*block });
        let Some(row) = self.rows.get_mut(&key) else { return };
        row.remove(offsets, |number, bytes| {
            let Some(used) = self.packs.get_mut(&number) else { return };
            used.live_bytes -= bytes.unwrap_or(0);
            used.live_blocks -= u32::from(bytes.is_some());
            self.with_deleted.insert(number);
        });
        if let Some(head) = head
            && let Some(used) = self.packs.get_mut(&head.file.0)
        {
            row.insert(head);
            used.live_bytes += head.bytes;
            used.live_blocks += 1;
        }
    }

    /// A partition's blocks in the order of their offsets, from the first block that has `offset`
    /// or a later one.
    pub fn blocks_from(&self, key: PartitionKey, offset: Offset) -> impl Iterator<Item = &Block> {
        self.rows.get(&key).into_iter().flat_map(move |row| row.from(offset))
    }

    /// The block in the bucket that covers this offset of a partition.
    pub fn find(&self, key: PartitionKey, offset: Offset) -> Option<&Block> {
        self.blocks_from(key, offset).next().filter(|block| block.first <= offset)
    }

    /// The first block of a partition, from `offset` on, whose largest timestamp is `timestamp` or
    /// later.
    pub fn since(&self, key: PartitionKey, offset: Offset, timestamp: i64) -> Option<&Block> {
        self.rows.get(&key)?.since(offset, timestamp)
    }

    /// The size in bytes of a partition's live blocks in the bucket.
    pub fn bytes(&self, key: PartitionKey) -> u64 {
        self.rows.get(&key).map_or(0, |row| row.bytes)
    }

    /// How much of each pack is live, by the pack's number.
    pub fn packs(&self) -> &BTreeMap<u32, Use> {
        &self.packs
    }

    /// Describes the packs with these numbers, each with only its live blocks.
    pub fn contents(&self, numbers: Range<u32>) -> Vec<Pack> {
        let mut packs = Vec::from_iter(self.packs.range(numbers.clone()).map(|(&number, used)| {
            let has_deleted = self.with_deleted.contains(&number);
            Pack { number, bytes: used.bytes, has_deleted, blocks: Vec::new() }
        }));
        for (key, row) in &self.rows {
            for block in row.in_packs(&numbers) {
                if let Ok(at) = packs.binary_search_by_key(&block.file.0, |pack| pack.number) {
                    packs[at].blocks.push((*key, *block));
                }
            }
        }
        packs
    }
}
