//! Takes the blocks off this disk whose records are in the bucket: when they pass
//! `local.retention.*`, or earlier if the disk is 80 % full. Either needs `checks` of their packs.

use std::ops::Range;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::dense::Lane;
use crate::metadata::Catalog;
use crate::packs::End;
use crate::partition::index::Retention;
use crate::queues::QueueId;
use crate::shard::boundary::bucket::BucketState;
use crate::shard::settle::ages::prune;
use crate::shard::settle::bucket::Work;
use crate::shard::settle::bucket::checks::Passed;
use crate::shard::settle::{Allowed, Settle, settings};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// How long the check of a pack counts while the bucket answers.
const CHECK_LIFE: Duration = Duration::from_secs(5);

/// How long the news of a short disk holds.
const SHORT_FOR: Duration = Duration::from_secs(10);

/// With each such news, the packed blocks in this part of the files go, oldest first.
const SHORT_PART: usize = 16;

/// Blocks that stay for no longer, or among no more bytes, aren't worth a copy for faster reads.
const SOON_MS: i64 = 3_600_000;
const SOON_BYTES: u64 = 1 << 30;

/// The state of a member's freeing.
#[derive(Debug, Default)]
pub(super) struct Freeing {
    /// An earlier packed end of each partition. Its time counts if timestamps lie in the future.
    marks: FxHashMap<PartitionKey, End>,
    short_until: Time,
    /// While the disk is short, the packed blocks in the files before this one go.
    first_file: DenseId,
    next_checkpoint: Time,
}

/// Whether a partition's settled blocks are about to leave the disk.
pub(in crate::shard::settle) fn leaves_soon(catalog: &Catalog, key: PartitionKey) -> bool {
    settings(catalog, key).map(|topic| topic.tiering).is_some_and(|it| {
        it.packs()
            && (it.local_ms.is_some_and(|ms| ms <= SOON_MS)
                || it.local_bytes.is_some_and(|bytes| bytes <= SOON_BYTES))
    })
}

impl Settle<'_> {
    pub(super) fn is_disk_short(&self) -> bool {
        self.now.time < self.plan.bucket.freeing.short_until || self.is_disk_full()
    }

    /// The disk is 80 % full.
    pub(crate) fn on_short_disk(&mut self) {
        let (files, freeing) =
            (self.group.log.settled.manifest.files(), &mut self.plan.bucket.freeing);
        let next = files.range(freeing.first_file..).take(files.len().div_ceil(SHORT_PART)).last();
        freeing.first_file = next.map_or(freeing.first_file, |(file, _)| DenseId(file.0 + 1));
        freeing.short_until = self.now.time + SHORT_FOR;
        self.group.log.settled.plan_now();
        self.hurry(Lane::Pack);
    }

    /// Ends a backup's pin when its time is up, or the disk is full.
    pub(in crate::shard::settle) fn check_pin(&mut self) {
        if let Some(until) = self.group.log.settled.pinned_until
            && (self.has_come(until) || self.is_disk_full())
        {
            self.group.log.settled.pinned_until = None;
        }
    }

    /// Takes a checkpoint if there are new packs, since only that lets their records go.
    pub(super) fn save_ends(&mut self) {
        let log = &self.group.log;
        if log.settled.packed.saved.next < log.stores.packs.next
            && !log.checkpoint.is_writing()
            && self.has_come(self.plan.bucket.freeing.next_checkpoint)
        {
            self.plan.bucket.freeing.next_checkpoint =
                self.now.time + self.config.retention_interval;
            self.group.log.checkpoint.hurry(self.group.log.applied().end);
        }
    }

    pub(super) fn free_blocks(&mut self, slots: Range<usize>) {
        let (is_short, is_full) = (self.is_disk_short(), self.is_disk_full());
        // In an outage, consumers can only read what the disk has.
        let may_free =
            self.owner().is_some() || (is_short && self.config.bucket == BucketState::Away);
        let is_allowed = may_free && self.allowed == Allowed::Compaction;
        let Some(evidence) = self.evidence.filter(|_| is_allowed) else { return };
        let (is_away, now) = (self.owner().is_none(), self.now.time);
        let is_recent =
            |check: Passed| is_away || check.was_thorough && now.since(check.at) <= CHECK_LIFE;
        let (log, Work { freeing, checks, .. }) = (&mut self.group.log, &mut self.plan.bucket);
        prune(&mut freeing.marks, &log.partitions);
        let has_flaws = log.settled.manifest.files().values().any(|file| !file.flaws.is_empty());
        for partition in log.partitions.within(slots) {
            let confirmed = evidence.end(log, partition);
            let (key, manifest) = (partition.key, &mut log.settled.manifest);
            let Some(end) = log.settled.packed.saved.ends.get(&key) else { continue };
            if has_flaws {
                // Nobody repairs these blocks, and their flaws would keep their files as they are.
                manifest
                    .missing(key, Offset(0)..end.next)
                    .into_iter()
                    .for_each(|it| manifest.forget(key, it));
            }
            let blocks = manifest.blocks_from(key, Offset(0));
            let Some(oldest) = blocks.first().filter(|block| block.next <= end.next) else {
                continue;
            };
            let Some(topic) = settings(self.catalog, key).filter(|it| it.tiering.is_on) else {
                continue;
            };
            let timestamp = evidence.ago(topic.tiering.local_ms);
            let local = Retention { timestamp, bytes: topic.tiering.local_bytes };
            let mark = freeing.marks.entry(key).or_insert(*end);
            if mark.next < oldest.next {
                *mark = *end;
            }
            // A queue reads its delayed and failed records again and again.
            let queues = log.stores.queues.ids_from(QueueId { partition: key, subscription: 0 });
            let queues = queues
                .take_while(|id| id.partition == key)
                .filter_map(|id| log.stores.queues.get(id));
            let unfinished = queues.map(|queue| queue.start()).min().unwrap_or(i64::MAX);
            let mut behind = manifest.bytes(key) + partition.journal_bytes_from(manifest.end(key));
            let due = blocks.iter().take_while(|block| {
                behind -= u64::from(block.bytes);
                let added_at = if block.next <= mark.next { mark.added_at.0 } else { i64::MAX };
                let is_due = local.drops(behind, block.max_timestamp.min(added_at)) == Some(true);
                let must_go = is_full || (is_short && block.file < freeing.first_file);
                block.next <= end.next
                    && (must_go || (is_due && block.next.0 <= unfinished.min(confirmed.0)))
            });
            let (known, start) = ((&log.settled.packed, &log.stores.packs), partition.log_start());
            let freed = due.map(|block| block.first..block.next).filter(|offsets| {
                checks.vouch_for(known, key, offsets.start.max(start)..offsets.end, is_recent)
            });
            for row in Vec::from_iter(freed).chunk_by(|one, next| one.end == next.start) {
                manifest.forget(key, row[0].start..row[row.len() - 1].end);
            }
        }
    }
}
