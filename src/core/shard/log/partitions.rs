//! The partitions of a group, by slot and by key.

use std::collections::BTreeMap;
use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::partition::Partition;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Position;

/// The index of a partition in its group. It stays the same as long as the partition exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionSlot(pub u32);

/// Each time this many runs have left the cache, one more partition updates its index.
const EVICTED_AT_ONCE: usize = 32;

/// The key that marks a removed partition whose memory isn't freed yet. The catalog never assigns
/// this key.
const REMOVED: PartitionKey = PartitionKey(u32::MAX);

/// The partitions of a group, by slot and by key.
#[derive(Debug, Default)]
pub struct Partitions {
    slots: Vec<Option<Partition>>,
    free: Vec<PartitionSlot>,
    by_key: FxHashMap<PartitionKey, PartitionSlot>,
    /// How many runs have left the cache since a partition last updated its index. `next_evicted`
    /// is the slot of that partition.
    evicted_runs: usize,
    next_evicted: usize,
    /// Whether the producers of these partitions were checked for expiry since they were read from
    /// disk.
    pub(crate) has_checked_producers: bool,
    /// An upper bound for the producers of all partitions together. Those that expire are only
    /// subtracted when they are counted again.
    pub(super) producers_at_most: usize,
    /// The oldest journal position that any partition needed when all partitions were last gone
    /// through. It is only set if they are too many to check in one turn.
    pub(crate) planned_oldest: Option<Position>,
    /// The checkpoint that is being encoded in time slices. A partition is added to it before the
    /// partition changes, as in copy-on-write.
    pub(super) draft: Option<Box<PartitionsDraft>>,
}

/// The part of an unfinished checkpoint that the partitions add themselves to.
#[derive(Debug)]
pub(super) struct PartitionsDraft {
    pub out: Vec<u8>,
    /// For each slot, whether its partition must still be added to the checkpoint.
    pub is_missing: Vec<bool>,
    pub unapplied: BTreeMap<PartitionKey, u64>,
}

impl PartitionsDraft {
    /// Adds the partition in a slot to the checkpoint, unless that slot was handled before.
    #[cold]
    fn add(&mut self, slots: &[Option<Partition>], PartitionSlot(slot): PartitionSlot) {
        if self.is_missing.get_mut(slot as usize).is_some_and(std::mem::take)
            && let Some(partition) = live(&slots[slot as usize])
        {
            let unapplied = self.unapplied.get(&partition.key).copied().unwrap_or(0);
            partition.encode(unapplied, &mut self.out);
        }
    }
}

#[inline(always)]
fn live(slot: &Option<Partition>) -> Option<&Partition> {
    slot.as_ref().filter(|partition| partition.key != REMOVED)
}

impl Partitions {
    /// The first journal position that is known to hold records which consumers may still read. It
    /// comes from the partitions' sparse indexes, so earlier entries may hold some, too.
    pub fn first_wanted(&self) -> Option<Position> {
        let kept = self.iter().filter_map(|partition| {
            partition.index.index_entry_within(partition.log_start()..partition.high_watermark())
        });
        kept.map(|index_entry| index_entry.entry).min()
    }

    /// Adds a partition, unless there already is one with the same key.
    pub fn insert(&mut self, partition: Partition) {
        self.producers_at_most += partition.producers.len();
        if self.by_key.contains_key(&partition.key) {
            return;
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            PartitionSlot(self.slots.len() as u32 - 1)
        });
        self.add_to_draft(slot);
        self.by_key.insert(partition.key, slot);
        self.slots[slot.0 as usize] = Some(partition);
    }

    /// Removes a partition. Its memory stays until `free_removed` reaches its slot, since freeing
    /// it takes longer than all the rest of a topic's deletion.
    pub fn remove(&mut self, key: PartitionKey) {
        if let Some(slot) = self.by_key.remove(&key) {
            self.get_mut(slot).expect("its key was listed").key = REMOVED;
            self.free.push(slot);
        }
    }

    /// Frees the memory of the removed partitions in some of the slots.
    pub(crate) fn free_removed(&mut self, slots: Range<usize>) {
        for slot in &mut self.slots[slots] {
            slot.take_if(|partition| partition.key == REMOVED);
        }
    }

    /// The slot of a partition.
    #[inline(always)]
    pub fn slot(&self, key: PartitionKey) -> Option<PartitionSlot> {
        self.by_key.get(&key).copied()
    }

    /// The partition in a slot.
    pub fn get(&self, slot: PartitionSlot) -> Option<&Partition> {
        live(self.slots.get(slot.0 as usize)?)
    }

    /// Borrows the partition in a slot mutably. If a checkpoint is being encoded, the unchanged
    /// partition is added to it first.
    #[inline(always)]
    pub fn get_mut(&mut self, slot: PartitionSlot) -> Option<&mut Partition> {
        self.add_to_draft(slot);
        self.slots.get_mut(slot.0 as usize)?.as_mut().filter(|partition| partition.key != REMOVED)
    }

    /// Adds a slot's partition to the checkpoint that is being encoded, if there is one that still
    /// lacks it.
    #[inline(always)]
    pub(super) fn add_to_draft(&mut self, slot: PartitionSlot) {
        if let Some(draft) = &mut self.draft {
            draft.add(&self.slots, slot);
        }
    }

    /// Reserves room for `more` partitions, so that the table is reallocated only once.
    pub(crate) fn reserve(&mut self, more: usize) {
        self.slots.reserve(more.saturating_sub(self.free.len()));
        self.by_key.reserve(more);
    }

    /// Notes that `runs` runs have left the cache or its recent entries, which now begin at these
    /// positions. The partitions update their indexes lazily and round-robin, a few in each call.
    /// Looking up the partition of each run would cost more than appending the run, because with
    /// ten thousand partitions none is in the CPU's cache. So a partition's index lists at most the
    /// evicted runs of one round.
    pub fn evict(&mut self, runs: usize, cache_start: Position, recent_start: Position) {
        self.evicted_runs += runs;
        while self.evicted_runs >= EVICTED_AT_ONCE {
            self.evicted_runs -= EVICTED_AT_ONCE;
            self.next_evicted = (self.next_evicted + 1) % self.slots.len().max(1);
            if let Some(partition) = self.get_mut(PartitionSlot(self.next_evicted as u32)) {
                partition.index.follow_cache(cache_start, recent_start);
            }
        }
    }

    /// The partition in a slot, if it still has that key.
    pub(crate) fn get_live(
        &mut self,
        slot: PartitionSlot,
        key: PartitionKey,
    ) -> Option<&mut Partition> {
        self.get_mut(slot).filter(|partition| partition.key == key)
    }

    /// The partition with a key.
    pub fn by_key(&self, key: PartitionKey) -> Option<&Partition> {
        self.get(self.slot(key)?)
    }

    /// Borrows the partition with a key mutably.
    pub fn by_key_mut(&mut self, key: PartitionKey) -> Option<&mut Partition> {
        self.get_mut(self.slot(key)?)
    }

    /// All partitions, in the order of their slots.
    pub fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.slots.iter().filter_map(live)
    }

    /// The partitions in some of the slots.
    pub(crate) fn within(&self, slots: Range<usize>) -> impl Iterator<Item = &Partition> {
        self.slots[slots].iter().filter_map(live)
    }

    /// How many partitions there are.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// How many slots there are, including free ones.
    pub(crate) fn slot_count(&self) -> usize {
        self.slots.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_partition_is_gone_at_once_and_its_memory_later() {
        let mut partitions = Partitions::default();
        (1..=3).for_each(|key| partitions.insert(Partition::new(PartitionKey(key))));
        [1, 3, 3].into_iter().for_each(|key| partitions.remove(PartitionKey(key)));
        let keys = |all: &Partitions| Vec::from_iter(all.iter().map(|partition| partition.key.0));
        assert_eq!(keys(&partitions), [2]);
        assert_eq!(partitions.within(0..3).count(), 1);
        assert!(partitions.get(PartitionSlot(0)).is_none());
        assert!(partitions.get_mut(PartitionSlot(0)).is_none());
        partitions.insert(Partition::new(PartitionKey(4)));
        partitions.free_removed(0..3);
        assert_eq!(keys(&partitions), [2, 4]);
        assert!(partitions.slots[0].is_none());
    }
}
