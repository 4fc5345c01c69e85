//! Chooses the records of the next pack: the settled blocks that follow each partition's records in
//! the bucket, oldest file first. The choice is made by offsets, so it doesn't matter that an
//! earlier leader had other files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::dense::Block;
use crate::metadata::settings::topic_config::TopicConfig;
use crate::partition::Partition;
use crate::shard::storage::settle::ages::prune;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::tiering::uploads::{PackBlocks, Uploads};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// A partition with few bytes waits this many times as long as others, which is a day by default.
/// Each packed block takes the leader's memory for as long as it is kept, so tiny ones are avoided.
const SMALL_WAIT_TIMES: u32 = 144;

/// How long the settled records of each partition have waited for a pack.
#[derive(Debug, Default)]
pub(super) struct UploadWaits {
    waiting: FxHashMap<PartitionKey, UnpackedSince>,
}

/// A partition's records before `end` have been settled, and have waited for their upload since the
/// time `since`.
#[derive(Clone, Copy, Debug)]
struct UnpackedSince {
    end: Offset,
    since: Time,
    /// Whether the partition's records that wait for upload were too few for a block of a pack.
    is_small: bool,
}

/// The leader's notes about the partitions of a group.
#[derive(Debug, Default)]
pub(in crate::shard::storage::settle) struct TieringNotes {
    /// The partitions that take part in the next packs.
    candidates: BTreeMap<RetentionClass, Candidates>,
    /// The settled bytes that aren't in the bucket, also those of partitions that still wait.
    unpacked_bytes: u64,
    /// The partitions whose packed records are all deleted.
    pub(super) emptied: Vec<PartitionKey>,
}

/// Records that expire together share packs, so that most packs are deleted as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RetentionClass {
    BySize,
    /// The binary logarithm of `retention.ms`.
    ByTime(u32),
}

impl RetentionClass {
    fn of(topic: &TopicConfig) -> RetentionClass {
        match topic.retention_bytes {
            Some(_) => RetentionClass::BySize,
            None => RetentionClass::ByTime(topic.retention_ms.unwrap_or(i64::MAX).max(1).ilog2()),
        }
    }
}

/// Partitions that may share a pack.
#[derive(Debug, Default)]
struct Candidates {
    keys: Vec<PartitionKey>,
    /// The size of these partitions' settled records that are neither in the bucket nor being
    /// uploaded.
    bytes: u64,
    /// The longest time that one of the partitions has been ready for upload.
    waited: Duration,
}

impl TieringNotes {
    /// Shows in the metrics how far the uploads are behind.
    pub(super) fn update_metrics(&self, context: &mut Context<'_>) {
        let waited = self.candidates.values().map(|class| class.waited).max().unwrap_or_default();
        let delay = waited.saturating_sub(pack_wait(context));
        let metrics = &mut context.group.log.settled.metrics;
        metrics.unpacked_bytes = self.unpacked_bytes;
        metrics.pack_delay_ms = delay.as_millis() as u64;
    }
}

impl UploadWaits {
    /// Adds the partitions that have records to upload to the `notes`. `slots` are the indexes to
    /// check in the Raft group's table of partitions.
    pub fn note_unpacked(
        &mut self,
        context: &Context<'_>,
        uploads: &Uploads,
        slots: Range<usize>,
        notes: &mut TieringNotes,
    ) {
        let log = &context.group.log;
        let now = context.now.time;
        let sizes = context.config.memory.packs;
        prune(&mut self.waiting, &log.partitions);
        for partition in log.partitions.within(slots) {
            let key = partition.key;
            let from = log.stores.packs.end(key).max(partition.log_start());
            let end = log.settled.manifest.end(key);
            let end = if from < end { end.min(context.upload_end(key)) } else { end };
            let topic = if from < end { context.storage_settings(key) } else { None };
            let Some(topic) = topic else {
                self.waiting.remove(&key);
                continue;
            };
            let bytes = log.settled_bytes_within(key, from..end);
            notes.unpacked_bytes += bytes;
            let is_small = bytes < sizes.block as u64;
            let from_now = UnpackedSince { end, since: now, is_small };
            let waiting = self.waiting.entry(key).or_insert(from_now);
            if waiting.end <= from || waiting.is_small != is_small {
                *waiting = from_now;
            }
            let extra_wait = pack_wait(context) * if is_small { SMALL_WAIT_TIMES - 1 } else { 0 };
            let Some(waited) = now.since(waiting.since).checked_sub(extra_wait) else { continue };
            let candidates = notes.candidates.entry(RetentionClass::of(topic)).or_default();
            candidates.waited = candidates.waited.max(waited);

            // Running uploads may leave a partition too few records for a block of a pack. These
            // records wait for a later pack.
            let mut blocks = unpacked(context, uploads, partition);
            let first_blocks = blocks.by_ref().take(sizes.index_lines);
            let left =
                first_blocks.map(|block| u64::from(block.bytes)).reduce(|sum, one| sum + one);
            let has_many_blocks = blocks.next().is_some();
            if let Some(left) = left
                && (is_small || has_many_blocks || left >= sizes.block as u64)
            {
                candidates.bytes += left;
                candidates.keys.push(key);
            }
        }
    }
}

/// How long settled records wait for a pack that isn't full.
fn pack_wait(context: &Context<'_>) -> Duration {
    Duration::from_millis(context.catalog.broker_config().bucket.pack_ms as u64)
}

/// A partition's settled blocks that belong in the bucket, and are neither there nor on their way,
/// up to the first gap or flaw.
fn unpacked(
    context: &Context<'_>,
    uploads: &Uploads,
    partition: &Partition,
) -> impl Iterator<Item = Block> {
    let key = partition.key;
    let log = &context.group.log;
    let manifest = &log.settled.manifest;
    let end = context.upload_end(key);
    let mut next = log.stores.packs.end(key).max(uploads.end(key)).max(partition.log_start());
    let blocks = manifest.blocks_from(key, next).iter().map_while(move |block| {
        let first = std::mem::replace(&mut next, block.next);
        let is_usable = (block.first..end).contains(&first)
            && manifest.flaw(block).is_none()
            && block.next <= partition.high_watermark();
        is_usable.then_some(block.within(first..end))
    });
    blocks.fuse()
}

/// The blocks of the next pack, if one is full or has waited long enough.
pub(super) fn next_pack(
    context: &Context<'_>,
    uploads: &Uploads,
    notes: &TieringNotes,
    is_disk_short: bool,
) -> Option<PackBlocks> {
    let wait = if !uploads.is_empty() {
        // The wait for a pack that isn't full is doubled during uploads. The records that have
        // waited longest may be the ones that are being uploaded already.
        2 * pack_wait(context)
    } else if is_disk_short {
        Duration::ZERO
    } else {
        pack_wait(context)
    };
    let full_bytes = context.config.memory.packs.pack as u64;
    let due = notes.candidates.values().filter(|candidates| {
        !candidates.keys.is_empty() && (candidates.waited >= wait || candidates.bytes >= full_bytes)
    });
    let longest_waiting = due.max_by_key(|candidates| candidates.waited)?;
    Some(choose_blocks(context, uploads, &longest_waiting.keys))
}

/// Sorts blocks in about the order in which they lie on the disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DiskOrder {
    file: DenseId,
    within_file: u64,
}

impl DiskOrder {
    /// The sort key of a block. `taken` are the earlier blocks of its partition that are already in
    /// the pack.
    ///
    /// A block of a kept segment is scattered over its file. So its place is estimated, on the
    /// assumption that the blocks of one partition divide the file evenly. Their timestamps would
    /// be a worse guess, since producers choose them.
    fn of(context: &Context<'_>, key: PartitionKey, block: &Block, taken: &[Block]) -> DiskOrder {
        if !block.is_scattered() {
            return DiskOrder { file: block.file, within_file: block.at };
        }
        let is_in_file = |other: &&Block| other.file == block.file;
        let rest = context.group.log.settled.manifest.blocks_from(key, block.first);
        let before = taken.iter().rev().take_while(is_in_file).count() as u64;
        let all = before + rest.iter().take_while(is_in_file).count() as u64;
        DiskOrder { file: block.file, within_file: ((before + 1) << 32) / all.max(1) }
    }
}

/// Takes blocks of these partitions in the order in which they lie on the disk, until a pack is
/// full. A full pack still takes the blocks that are scattered over the same pages as its last one.
/// Otherwise the next pack would read those pages again.
fn choose_blocks(context: &Context<'_>, uploads: &Uploads, keys: &[PartitionKey]) -> PackBlocks {
    let sizes = context.config.memory.packs;
    // Each partition's blocks that aren't chosen yet, and a heap of the first of each.
    let mut unchosen = Vec::new();
    let mut next = BinaryHeap::new();
    for partition in keys.iter().filter_map(|key| context.group.log.partitions.by_key(*key)) {
        let mut blocks = unpacked(context, uploads, partition).peekable();
        if let Some(first) = blocks.peek() {
            next.push(Reverse((DiskOrder::of(context, partition.key, first, &[]), unchosen.len())));
            unchosen.push((partition.key, blocks));
        }
    }
    let mut chosen = PackBlocks::new();
    let mut bytes = 0;
    let mut block_count = 0;
    let mut last_order = None;
    while let Some(Reverse((order, index))) = next.pop() {
        let shares_pages = last_order.replace(order) == Some(order);
        let bytes_max = if shares_pages { sizes.pack_max() } else { sizes.pack };
        if bytes >= bytes_max || block_count >= 4 * sizes.index_lines {
            break;
        }
        let (key, blocks) = &mut unchosen[index];
        let taken = chosen.entry(*key).or_default();
        // The first time that a partition is chosen for a pack, it gives enough bytes for a whole
        // block of the pack. Later it gives one block of the disk at a time.
        let enough = bytes + if taken.is_empty() { sizes.block } else { 1 };
        while let Some(block) = blocks.next_if(|_| bytes < enough) {
            bytes += block.bytes as usize;
            block_count += 1;
            taken.push(block);
        }
        if let Some(block) = blocks.peek() {
            next.push(Reverse((DiskOrder::of(context, *key, block, taken), index)));
        }
    }
    chosen
}
