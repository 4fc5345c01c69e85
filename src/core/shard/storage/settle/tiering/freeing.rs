//! Removes blocks from this disk once their records are in the bucket. That happens when they pass
//! `local.retention.*`, or earlier if the disk is *short* of space, which means 80 % full. In both
//! cases their packs must first pass the `checks`. The blocks of a moving partition's copy are
//! removed first (`api/moving/room`).

use std::ops::Range;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::dense::Block;
use crate::packs::UploadedEnd;
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::queues::QueueId;
use crate::shard::boundary::bucket::BucketState;
use crate::shard::log::Log;
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::read_barrier::BarrierProof;
use crate::shard::storage::settle::ages::prune;
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::tiering::checks::{Checks, Passed};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// How long the check of a pack is valid while the bucket answers.
const CHECK_LIFE: Duration = Duration::from_secs(5);
/// How long uploaded records leave the disk early, after a report that the disk is 80 % full.
const SHORT_FOR: Duration = Duration::from_secs(10);
/// With each report that the disk is 80 % full, the uploaded blocks of more dense files are
/// removed, oldest first. It takes this many reports to reach all files.
const SHORT_STEPS: usize = 16;
/// The pause between two checkpoints for new packs, if the copy of a move waits for them.
const COPY_CHECKPOINT_PAUSE: Duration = Duration::from_millis(200);
/// A topic's blocks count as leaving the disk soon if its local retention is at most this time, or
/// this size.
const SOON_MS: i64 = 3_600_000;
const SOON_BYTES: u64 = 1 << 30;

/// Frees one member's disk.
#[derive(Debug, Default)]
pub(super) struct Freeing {
    /// For each partition, an earlier offset up to which it was in the bucket, with the time of
    /// that upload. Records before it whose timestamps lie in the future age from that time
    /// instead.
    earlier_ends: FxHashMap<PartitionKey, UploadedEnd>,
    short_until: Time,
    /// While the disk is 80 % full, uploaded blocks are removed from the dense files with lower
    /// numbers than this one.
    first_spared_file: DenseId,
    /// When a checkpoint was last taken for new packs.
    checkpointed_at: Option<Time>,
}

/// Whether a partition's settled blocks leave the disk so soon that copying them for faster reads
/// isn't worth it.
pub(in crate::shard::storage::settle) fn leaves_disk_soon(
    context: &Context<'_>,
    key: PartitionKey,
) -> bool {
    context.storage_settings(key).map(|topic| topic.tiering).is_some_and(|tiering| {
        tiering.packs()
            && (tiering.local_ms.is_some_and(|ms| ms <= SOON_MS)
                || tiering.local_bytes.is_some_and(|bytes| bytes <= SOON_BYTES))
    })
}

impl Freeing {
    /// Whether the disk is full, or was lately reported to be 80 % full.
    pub fn is_disk_short(&self, context: &Context<'_>) -> bool {
        context.now.time < self.short_until || context.is_disk_full()
    }

    /// Handles a report that the disk is 80 % full: more files lose their uploaded blocks early.
    pub fn on_short_disk(&mut self, context: &mut Context<'_>) {
        let files = context.group.log.settled.manifest.files();
        let next = files.range(self.first_spared_file..).take(files.len().div_ceil(SHORT_STEPS));
        if let Some((last, _)) = next.last() {
            self.first_spared_file = DenseId(last.0 + 1);
        }
        self.short_until = context.now.time + SHORT_FOR;
        context.group.log.settled.plan_now();
    }

    /// Takes a checkpoint if there are new packs. Records only leave the disk once a checkpoint
    /// says that they are packed, so that a start doesn't miss them.
    pub fn checkpoint_new_packs(&mut self, context: &mut Context<'_>) {
        let log = &context.group.log;
        let saved = &log.settled.packed.saved;
        let packs = &log.stores.packs;
        if saved.next >= packs.next || log.checkpoint.is_writing() {
            return;
        }
        let mut copies = context.catalog.moves().map(|moving| moving.copy);
        let pause = match copies.any(|copy| saved.end(copy) < packs.end(copy)) {
            true => COPY_CHECKPOINT_PAUSE,
            false => context.config.retention_interval,
        };
        if self.checkpointed_at.is_none_or(|at| context.has_come(at + pause)) {
            self.checkpointed_at = Some(context.now.time);
            context.group.log.checkpoint.hurry(context.group.log.applied().end);
        }
    }

    /// Removes the uploaded blocks that needn't stay on the disk, if their packs were found in the
    /// bucket. `slots` are indexes into the Raft group's table of partitions.
    pub fn free_blocks(
        &mut self,
        context: &mut Context<'_>,
        checks: &mut Checks,
        slots: Range<usize>,
    ) {
        let is_outage = context.bucket_owner().is_none();
        // In an outage of the bucket, consumers can only read the records on the disk. So those
        // stay as long as there is room.
        let must_free = self.is_disk_short(context) && context.config.bucket == BucketState::Away;
        if context.allowed < Allowed::Compaction || (is_outage && !must_free) {
            return;
        }
        let Some(proof) = context.proof else { return };
        let now = context.now.time;
        let is_enough =
            |check: Passed| is_outage || (check.was_thorough && now.since(check.at) <= CHECK_LIFE);
        let log = &context.group.log;
        prune(&mut self.earlier_ends, &log.partitions);
        let has_flaws = log.settled.manifest.files().values().any(|file| !file.flaws.is_empty());
        for slot in slots.map(|slot| PartitionSlot(slot as u32)) {
            let log = &mut context.group.log;
            let Some(key) = log.partitions.get(slot).map(|partition| partition.key) else {
                continue;
            };
            let Some(&packed_end) = log.settled.packed.saved.ends.get(&key) else { continue };
            if has_flaws {
                // A damaged block whose records are in the bucket is forgotten. Nothing would
                // repair it, and its flaw would keep its file from being rewritten.
                for flawed in log.settled.manifest.missing(key, Offset(0)..packed_end.next) {
                    log.settled.manifest.forget(key, flawed);
                }
            }
            let log = &context.group.log;
            let partition = log.partitions.get(slot).expect("its key was just read");
            let due = self.due_blocks(context, proof, partition, packed_end);
            let freed = due.iter().map(|block| block.first..block.next).filter(|offsets| {
                let live = offsets.start.max(partition.log_start())..offsets.end;
                checks.vouch_for(&log.settled.packed, &log.stores.packs, key, live, is_enough)
            });
            for adjacent in Vec::from_iter(freed).chunk_by(|one, next| one.end == next.start) {
                let offsets = adjacent[0].start..adjacent[adjacent.len() - 1].end;
                context.group.log.settled.manifest.forget(key, offsets);
            }
        }
    }

    /// The first blocks of a partition, as far as they are packed and needn't stay on the disk.
    fn due_blocks<'a>(
        &mut self,
        context: &'a Context<'_>,
        proof: BarrierProof<'_>,
        partition: &Partition,
        packed_end: UploadedEnd,
    ) -> &'a [Block] {
        let key = partition.key;
        let log = &context.group.log;
        let manifest = &log.settled.manifest;
        let blocks = manifest.blocks_from(key, Offset(0));
        let Some(oldest) = blocks.first().filter(|block| block.next <= packed_end.next) else {
            return &[];
        };
        let Some(topic) = context.storage_settings(key) else { return &[] };
        let until = match topic.tiering.is_on {
            true => packed_end.next,
            false => packed_end.next.min(context.upload_end(key)),
        };
        let is_copy = context.catalog.move_to(key).is_some();
        let is_short = self.is_disk_short(context);
        let is_full = context.is_disk_full();
        let timestamp = proof.ago(topic.tiering.local_ms);
        let local_retention = Retention { timestamp, bytes: topic.tiering.local_bytes };
        let earlier_end = self.earlier_ends.entry(key).or_insert(packed_end);
        if earlier_end.next < oldest.next {
            *earlier_end = packed_end;
        }
        // Records that were committed after the barrier proof normally stay, since they may have
        // been written under newer settings. The copy of a moving partition is exempt: its records
        // were written earlier, at the source, and it grows too fast to wait for the next proof.
        let confirmed_end = if is_copy { until } else { proof.end(log, partition) };
        let may_expire_until = confirmed_end.min(first_unfinished(log, key));
        let mut bytes_behind =
            manifest.bytes(key) + partition.journal_bytes_from(manifest.end(key));
        let due = blocks.iter().take_while(|block| {
            bytes_behind -= u64::from(block.bytes);
            let timestamp = match block.next <= earlier_end.next {
                true => block.max_timestamp.min(earlier_end.added_at.0),
                false => block.max_timestamp,
            };
            let has_expired = local_retention.drops(bytes_behind, timestamp) == Some(true)
                && block.next <= may_expire_until;
            let must_make_room = is_full
                || (is_short && block.file < self.first_spared_file)
                || (is_copy && (is_short || log.settled.packed.frees_copies));
            block.next <= until && (has_expired || must_make_room)
        });
        &blocks[..due.count()]
    }
}

/// The first offset of a partition that a queue hasn't finished. A queue reads its delayed and
/// failed records again and again, so they stay on the disk.
fn first_unfinished(log: &Log, key: PartitionKey) -> Offset {
    let queues = &log.stores.queues;
    let ids = queues.ids_from(QueueId { partition: key, subscription: 0 });
    let of_partition = ids.take_while(|id| id.partition == key).filter_map(|id| queues.get(id));
    Offset(of_partition.map(|queue| queue.start()).min().unwrap_or(i64::MAX))
}
