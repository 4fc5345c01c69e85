//! All packed blocks of a group. Only its leader has this list, and a follower whose consumers ask
//! for packed records. It is filled from the indexes, and follows the journal meanwhile.
//!
//! Records of a lost pack are uploaded again. Where packs overlap, the later one counts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::dense::Block;
use crate::packs::record::{Pack, Record};
use crate::packs::row::Row;
use crate::packs::store::Store;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The packs that count, as far as their indexes were read.
#[derive(Debug, Default)]
pub struct PackList {
    rows: BTreeMap<PartitionKey, Row>,
    packs: BTreeMap<u32, Use>,
    /// The packs that have deleted records.
    pub with_deleted: BTreeSet<u32>,
    /// The indexes that weren't read yet.
    pub lacking: BTreeSet<u32>,
}

/// How much of a pack counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Use {
    pub bytes: u32,
    pub live_bytes: u32,
    pub live_blocks: u32,
    /// The object has at least this many bytes.
    pub length: u32,
}

impl PackList {
    /// Begins with the packs that no index lists.
    pub fn new(store: &Store) -> PackList {
        let mut list =
            PackList { lacking: store.indexes.keys().copied().collect(), ..PackList::default() };
        store.recent.iter().for_each(|pack| list.add(pack, store));
        list
    }

    /// Whether all indexes were read.
    pub fn is_whole(&self) -> bool {
        self.lacking.is_empty()
    }

    /// Takes in the packs of an index.
    pub fn on_index(&mut self, number: u32, packs: &[Pack], store: &Store) {
        if self.lacking.remove(&number) {
            packs.iter().filter(|it| store.counts(it.number)).for_each(|it| self.add(it, store));
        }
    }

    /// Follows a record that was just applied to the store.
    pub fn follow(&mut self, record: &Record, store: &Store) {
        match record {
            Record::Added { replaces, pack, .. } => {
                replaces.iter().for_each(|number| self.drop_object(number));
                self.add(pack, store);
            }
            Record::Indexed { name, replaces, .. } => {
                if replaces.is_some_and(|old| self.lacking.remove(&old)) {
                    self.lacking.insert(name.number);
                }
            }
            Record::Dropped(numbers) => numbers.iter().for_each(|number| self.drop_object(number)),
            Record::Forgotten(keys) => {
                for key in keys {
                    self.trim(*key, Offset(i64::MAX));
                    self.rows.remove(key);
                }
            }
            Record::Owner(_) | Record::Swept(_) => {}
        }
    }

    /// The blocks of a pack stay until they are trimmed or replaced.
    fn drop_object(&mut self, number: &u32) {
        self.packs.remove(number);
        self.with_deleted.remove(number);
        self.lacking.remove(number);
    }

    fn add(&mut self, pack: &Pack, store: &Store) {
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

    /// The parts of these offsets that lie in no pack whose number `counts`.
    pub fn gaps(
        &self,
        key: PartitionKey,
        offsets: Range<Offset>,
        mut counts: impl FnMut(u32) -> bool,
    ) -> Vec<Range<Offset>> {
        let (mut gaps, mut next) = (Vec::new(), offsets.start);
        let blocks = self.blocks_from(key, next).take_while(|block| block.first < offsets.end);
        for block in blocks.filter(|block| counts(block.file.0)) {
            gaps.extend((next < block.first).then_some(next..block.first));
            next = block.next;
        }
        gaps.extend((next < offsets.end).then_some(next..offsets.end));
        gaps
    }

    /// Forgets the packs whose blocks are all trimmed, in a list from which nothing is dropped.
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

    /// A partition's blocks, from the first one that ends behind `offset`.
    pub fn blocks_from(&self, key: PartitionKey, offset: Offset) -> impl Iterator<Item = &Block> {
        self.rows.get(&key).into_iter().flat_map(move |row| row.from(offset))
    }

    /// The block that covers an offset.
    pub fn find(&self, key: PartitionKey, offset: Offset) -> Option<&Block> {
        self.blocks_from(key, offset).next().filter(|block| block.first <= offset)
    }

    /// The first block from an offset on that has this timestamp or a later one.
    pub fn since(&self, key: PartitionKey, offset: Offset, timestamp: i64) -> Option<&Block> {
        self.rows.get(&key)?.since(offset, timestamp)
    }

    /// The size of a partition's blocks.
    pub fn bytes(&self, key: PartitionKey) -> u64 {
        self.rows.get(&key).map_or(0, |row| row.bytes)
    }

    /// The packs, by their numbers.
    pub fn packs(&self) -> &BTreeMap<u32, Use> {
        &self.packs
    }

    /// The packs with these numbers, each with the blocks that count.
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
