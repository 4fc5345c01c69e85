//! Chooses the records of the next pack: settled blocks from each packed end on, oldest file first.
//! It goes by offsets, so it doesn't matter that an earlier leader had other files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::dense::Block;
use crate::partition::Partition;
use crate::shard::settle::ages::prune;
use crate::shard::settle::notes::ForBucket;
use crate::shard::settle::{Settle, settings};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// A partition with few bytes waits this many times as long as a pack, which is a day by default.
/// Each block takes the leader's memory for as long as it is kept.
const SMALL_WAIT_TIMES: u32 = 144;

/// Since when the records of each partition before an offset have waited, and whether they are few.
pub(super) type Waiting = FxHashMap<PartitionKey, (Offset, Time, bool)>;

impl Settle<'_> {
    fn pack_wait(&self) -> Duration {
        Duration::from_millis(self.catalog.broker_config().bucket.pack_ms as u64)
    }

    /// A partition's settled blocks from an offset on, up to the first gap or flaw.
    fn sound_blocks(&self, key: PartitionKey, mut next: Offset) -> impl Iterator<Item = Block> {
        let manifest = &self.group.log.settled.manifest;
        manifest.blocks_from(key, next).iter().map_while(move |block| {
            let first = std::mem::replace(&mut next, block.next);
            (block.first <= first && manifest.flaw(block).is_none())
                .then_some(Block { first, ..*block })
        })
    }

    /// Those that are neither in the bucket nor on their way.
    fn unpacked(&self, partition: &Partition) -> impl Iterator<Item = Block> {
        let (key, end) = (partition.key, partition.high_watermark());
        let packed =
            self.group.log.stores.packs.end(key).max(self.plan.bucket.lead.uploads.end(key));
        self.sound_blocks(key, packed.max(partition.log_start()))
            .take_while(move |it| it.next <= end)
    }

    pub(super) fn note_unpacked(&mut self, slots: Range<usize>, notes: &mut ForBucket) {
        let mut waiting = std::mem::take(&mut self.plan.bucket.lead.waiting);
        let (log, now) = (&self.group.log, self.now.time);
        prune(&mut waiting, &log.partitions);
        for partition in log.partitions.within(slots) {
            let (key, manifest) = (partition.key, &log.settled.manifest);
            let (from, end) =
                (log.stores.packs.end(key).max(partition.log_start()), manifest.end(key));
            let config = (from < end).then(|| settings(self.catalog, key)).flatten();
            let Some(config) = config.filter(|it| it.tiering.packs()) else {
                waiting.remove(&key);
                continue;
            };
            let bytes = crate::dense::block::bytes_of(manifest.blocks_from(key, from));
            let sizes = self.config.memory.packs;
            let is_small = bytes < sizes.block as u64;
            let wait = waiting.entry(key).or_insert((end, now, is_small));
            if wait.0 <= from || wait.2 != is_small {
                *wait = (end, now, is_small);
            }
            notes.bytes += bytes;
            let apart =
                if is_small { self.pack_wait() * (SMALL_WAIT_TIMES - 1) } else { Duration::ZERO };
            let Some(waited) = now.since(wait.1).checked_sub(apart) else { continue };
            // Records that expire together share packs, so that most packs go as a whole.
            let class = match config.retention_bytes {
                Some(_) => None,
                None => Some(config.retention_ms.unwrap_or(i64::MAX).max(1).ilog2()),
            };
            let class = notes.classes.entry(class).or_default();
            class.waited = class.waited.max(waited);
            let blocks = self.unpacked(partition).take(sizes.index_lines);
            let left = blocks.map(|block| u64::from(block.bytes)).reduce(|sum, bytes| sum + bytes);
            let takes_any = is_small || self.unpacked(partition).nth(sizes.index_lines).is_some();
            if let Some(left) = left.filter(|left| takes_any || *left >= sizes.block as u64) {
                class.bytes += left;
                class.keys.push(key);
            }
        }
        self.plan.bucket.lead.waiting = waiting;
    }

    pub(super) fn count_unpacked(&mut self, notes: &ForBucket) {
        let waited = notes.classes.values().map(|class| class.waited).max().unwrap_or_default();
        let delay_ms = waited.saturating_sub(self.pack_wait()).as_millis() as u64;
        let metrics = &mut self.group.log.settled.metrics;
        (metrics.unpacked_bytes, metrics.pack_delay_ms) = (notes.bytes, delay_ms);
    }

    /// Begins a pack that is full, or has waited long enough.
    pub(super) fn begin_pack(&mut self, notes: &ForBucket) {
        // The records on their way may be the ones that have waited.
        let is_idle = self.plan.bucket.lead.uploads.is_empty();
        let wait = if self.is_disk_short() { Duration::ZERO } else { self.pack_wait() };
        let due = notes.classes.values().filter(|class| {
            let is_late = class.waited >= if is_idle { wait } else { 2 * self.pack_wait() };
            !class.keys.is_empty()
                && (is_late || class.bytes >= self.config.memory.packs.pack as u64)
        });
        if let Some(class) = due.max_by_key(|class| class.waited).filter(|_| self.may_pack()) {
            self.make_pack(self.choose_blocks(&class.keys), None, None);
        }
    }

    /// Where a block lies on the disk, if a pack has `taken` these blocks of its partition. In a
    /// kept segment, a partition's blocks divide the file about evenly. Their timestamps would be a
    /// worse guess, since producers choose them.
    fn place_of(&self, key: PartitionKey, block: &Block, taken: &[Block]) -> (DenseId, u64) {
        if !block.is_scattered() {
            return (block.file, block.at);
        }
        let is_in_file = |it: &&Block| it.file == block.file;
        let rest = self.group.log.settled.manifest.blocks_from(key, block.first);
        let before = taken.iter().rev().take_while(is_in_file).count() as u64;
        let all = before + rest.iter().take_while(is_in_file).count() as u64;
        (block.file, ((before + 1) << 32) / all.max(1))
    }

    /// Takes blocks in the order in which they lie on the disk, until a pack is full. It goes on
    /// with those that lie between its last one, or else the next pack would read the same pages.
    fn choose_blocks(&self, keys: &[PartitionKey]) -> BTreeMap<PartitionKey, Vec<Block>> {
        let sizes = self.config.memory.packs;
        let partitions = keys.iter().filter_map(|key| self.group.log.partitions.by_key(*key));
        let mut rows = Vec::from_iter(partitions.map(|it| (it.key, self.unpacked(it).peekable())));
        let firsts = rows.iter_mut().enumerate().filter_map(|(row, (key, blocks))| {
            Some(Reverse((self.place_of(*key, blocks.peek()?, &[]), row)))
        });
        let (mut next, mut chosen) = (BinaryHeap::from_iter(firsts), BTreeMap::<_, Vec<_>>::new());
        let (mut bytes, mut count, mut last) = (0, 0, None);
        while let Some(Reverse((place, row))) = next.pop() {
            let is_beside = last.replace(place) == Some(place);
            let bytes_max = if is_beside { sizes.pack_max() } else { sizes.pack };
            if bytes >= bytes_max || count >= 4 * sizes.index_lines {
                break;
            }
            let (key, blocks) = &mut rows[row];
            let own = chosen.entry(*key).or_default();
            let enough = bytes + if own.is_empty() { sizes.block } else { 1 };
            while let Some(block) = blocks.next_if(|_| bytes < enough) {
                (bytes, count) = (bytes + block.bytes as usize, count + 1);
                own.push(block);
            }
            next.extend(blocks.peek().map(|block| Reverse((self.place_of(*key, block, own), row))));
        }
        chosen
    }
}
