//! The leader's maintenance of the objects in the bucket. It drops objects without live records,
//! rewrites packs that have deleted records, and makes indexes. It uploads one object at a time.
//!
//! A *sweep* rewrites every pack that has deleted records. One begins every
//! `hutong.bucket.erase.ms`. Between sweeps, only *sparse* objects are rewritten, of which less
//! than half is live.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::packs::{PackList, PackRecord};
use crate::shard::boundary::bucket::BucketRequest;
use crate::shard::log::packed::LOST_FOR;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::Proposal;
use crate::shard::storage::settle::pauses::PAUSE;
use crate::shard::storage::settle::tiering::uploads::{PackBlocks, PackOf, Uploads, append};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::{Time, Wallclock};

/// A sparse pack is rewritten after `hutong.bucket.erase.ms` divided by this number, so after a day
/// by default. Often its other records expire before.
const SPARSE_WAITS_PER_SWEEP: i64 = 7;
/// The shortest pause before a lost pack is read again, in case it was put back.
const LOST_PACK_PAUSE_MIN: Duration = Duration::from_secs(30);
/// The pause between the rewrites of two indexes.
const INDEX_PAUSE: Duration = Duration::from_millis(30);

/// The maintenance that a leader has planned. Objects are named by their numbers.
#[derive(Debug, Default)]
pub(super) struct Maintenance {
    next_check: Time,
    sparse_indexes: Vec<u32>,
    /// Since when each sparse pack has been sparse.
    sparse_since: BTreeMap<u32, Wallclock>,
    /// When the leader began to rewrite all packs that have deleted records, if it is still doing
    /// so.
    sweep_began: Option<Wallclock>,
    packs_to_rewrite: BTreeSet<u32>,
    /// Indexes that are lost, or that name records in lost packs.
    indexes_to_renew: BTreeSet<u32>,
    old_pack: Option<OldPack>,
}

/// The pack that is rewritten next.
#[derive(Debug)]
enum OldPack {
    Asked { number: u32 },
    Read { number: u32, bytes: Bytes },
}

impl Maintenance {
    /// Whether an old pack is on its way, or in memory.
    pub fn has_old_pack(&self) -> bool {
        self.old_pack.is_some()
    }

    /// Schedules the rewrite of a lost index.
    pub fn renew_index(&mut self, number: u32) {
        self.indexes_to_renew.insert(number);
    }

    /// Schedules the rewrite of the indexes that name lost packs, whose `rescued` blocks are being
    /// uploaded again. Otherwise a node of the previous release would prefer the lost packs.
    pub fn renew_indexes_of(&mut self, context: &Context<'_>, rescued: &PackBlocks) {
        let log = &context.group.log;
        let Some(list) = &log.settled.packed.list else { return };
        for (key, blocks) in rescued {
            for new in blocks {
                for old in list.blocks_from(*key, new.first).take_while(|old| old.first < new.next)
                {
                    let pack = old.file.0;
                    let mut later_indexes = log.stores.packs.indexes.range(pack..);
                    let index = later_indexes.find(|(_, index)| index.packs.contains(&pack));
                    self.indexes_to_renew.extend(index.map(|(number, _)| *number));
                }
            }
        }
    }

    /// Drops the objects and partitions without live records, and notes which objects should be
    /// rewritten. The `emptied` partitions may have no packed records any more.
    pub fn drop_dead(
        &mut self,
        context: &mut Context<'_>,
        uploads: &Uploads,
        emptied: &[PartitionKey],
    ) {
        if context.now.time < self.next_check {
            return;
        }
        self.next_check = context.now.time + context.config.retention_interval / 2;
        let items_max = 4 * context.config.slice_items;
        let partitions = dead_partitions(context, uploads, emptied, items_max);
        let objects = self.dead_objects(context, items_max);
        // Rewrites of packs are only planned once no partition is left to forget. A deleted topic's
        // records only count as deleted in its packs after its partitions are forgotten.
        let swept = if partitions.is_empty() { self.plan_rewrites(context) } else { None };
        if !partitions.is_empty() {
            append(context, &PackRecord::Forgotten(partitions));
        }
        if !objects.is_empty() {
            append(context, &PackRecord::Dropped(objects));
        }
        if let Some(began) = swept {
            append(context, &PackRecord::Swept(began));
        }
    }

    /// The packs and indexes without live records. It notes the sparse indexes on the way.
    fn dead_objects(&mut self, context: &Context<'_>, packs_max: usize) -> Vec<u32> {
        let log = &context.group.log;
        let store = &log.stores.packs;
        self.sparse_indexes.clear();
        if store.ends.is_empty() {
            // No partition has records in the bucket, so all packs and indexes can be dropped. No
            // index must be read to know that, so a lost index is dropped, too.
            return store.spans().flat_map(|span| span.first..=span.last).take(packs_max).collect();
        }
        let Some(list) = &log.settled.packed.list else { return Vec::new() };
        let empty = list.with_deleted.iter().filter(|pack| list.packs()[pack].live_blocks == 0);
        let mut dead = Vec::from_iter(empty.copied().take(packs_max));
        for (number, index) in &store.indexes {
            if list.lacking.contains(number) {
                continue;
            }
            let half = index.count.div_ceil(2) as usize;
            match list.packs().range(index.packs.clone()).take(half).count() {
                0 => dead.push(*number),
                live_packs if live_packs < half => self.sparse_indexes.push(*number),
                _ => {}
            }
        }
        dead
    }

    /// Notes which packs should be rewritten. Every `hutong.bucket.erase.ms`, all packs with
    /// deleted records are. If such a sweep has just ended, returns the time at which it began.
    fn plan_rewrites(&mut self, context: &Context<'_>) -> Option<Wallclock> {
        let log = &context.group.log;
        let now = context.now.wallclock;
        let list = log.settled.packed.whole_list().filter(|list| !list.packs().is_empty())?;
        let erase_ms = context.catalog.broker_config().bucket.erase_ms;
        self.sparse_since.retain(|number, _| list.with_deleted.contains(number));
        let last_sweep = self.sweep_began.unwrap_or(log.stores.packs.swept_at);
        let begins_sweep = now.0.saturating_sub(last_sweep.0) >= erase_ms;
        for &number in &list.with_deleted {
            let pack = list.packs()[&number];
            let stays_sparse = pack.live_bytes < pack.bytes / 2
                && now.0 - self.sparse_since.entry(number).or_insert(now).0
                    >= erase_ms / SPARSE_WAITS_PER_SWEEP;
            if begins_sweep || stays_sparse {
                self.packs_to_rewrite.insert(number);
            }
        }
        self.packs_to_rewrite.retain(|number| list.with_deleted.contains(number));
        if begins_sweep {
            self.sweep_began = Some(now);
        }
        self.sweep_began.take_if(|_| self.packs_to_rewrite.is_empty())
    }

    /// Begins the first of these that is due:
    ///
    /// 1. An index of the newest packs, whose blocks are so far only listed in the checkpoint.
    /// 2. The rewrite of an old pack that has been read. Only this needs a job.
    /// 3. The rewrite of an index.
    /// 4. The read of the next pack to rewrite.
    pub fn begin_next(
        &mut self,
        context: &mut Context<'_>,
        uploads: &mut Uploads,
        is_urgent: bool,
    ) -> Option<Proposal> {
        let log = &context.group.log;
        let store = &log.stores.packs;
        let unindexed_blocks: usize = store.recent.iter().map(|pack| pack.blocks.len()).sum();
        if unindexed_blocks >= context.config.memory.packs.index_lines {
            let packs = store.recent.clone();
            uploads.put_index(context, &packs, None);
            return None;
        }
        let list = log.settled.packed.whole_list()?;
        let is_read = |pack: &mut OldPack| matches!(pack, OldPack::Read { .. });
        if let Some(OldPack::Read { number, bytes }) = self.old_pack.take_if(is_read) {
            let old = PackOf::OldPack { number, bytes };
            return uploads.make_pack(context, live_blocks(list, number), old, is_urgent);
        }
        if let Some(number) =
            self.indexes_to_renew.pop_first().or_else(|| self.sparse_indexes.pop())
        {
            if let Some(index) = store.indexes.get(&number) {
                let packs = list.contents(index.packs.clone());
                uploads.put_index(context, &packs, Some(number));
            }
            context.group.log.settled.plan_by(context.now.time + INDEX_PAUSE);
        } else if self.old_pack.is_none() && context.may_repack {
            let name = store.name(log.id, self.next_pack_to_rewrite(context, list)?)?;
            self.old_pack = Some(OldPack::Asked { number: name.number });
            context.ask_bucket(BucketRequest::Get { name });
        }
        None
    }

    /// The next pack to rewrite. Lost packs come last. They are tried now and then, because an
    /// operator may have put them back, and their deleted records have a deadline.
    fn next_pack_to_rewrite(&self, context: &Context<'_>, list: &PackList) -> Option<u32> {
        let lost = &context.group.log.settled.packed.lost;
        let erase_ms = context.catalog.broker_config().bucket.erase_ms;
        let sparse_wait = Duration::from_millis((erase_ms / SPARSE_WAITS_PER_SWEEP) as u64);
        let pause = sparse_wait.max(LOST_PACK_PAUSE_MIN);
        let has_paused = |number: &u32| {
            lost[number].until.since(context.now.time) <= LOST_FOR.saturating_sub(pause)
        };
        let has_live_records =
            |number: &u32| list.packs().get(number).is_some_and(|pack| pack.live_blocks > 0);
        let wanted = || self.packs_to_rewrite.iter().copied().filter(has_live_records);
        wanted().find(|number| !lost.contains_key(number)).or_else(|| wanted().find(has_paused))
    }

    /// Keeps the bytes of a pack that was read to be rewritten. `bytes` is `None` if the read
    /// failed.
    pub fn on_old_pack(
        &mut self,
        context: &mut Context<'_>,
        uploads: &mut Uploads,
        number: u32,
        bytes: Option<Bytes>,
    ) {
        let is_this_pack = |old: &mut OldPack| match *old {
            OldPack::Asked { number: old } | OldPack::Read { number: old, .. } => old == number,
        };
        if self.old_pack.take_if(is_this_pack).is_some() {
            match bytes {
                Some(bytes) => self.old_pack = Some(OldPack::Read { number, bytes }),
                None => uploads.not_before = context.now.time + PAUSE,
            }
            context.group.log.settled.plan_now();
        }
    }
}

/// Up to `count_max` partitions whose packed records are all deleted, or whose topic is.
fn dead_partitions(
    context: &Context<'_>,
    uploads: &Uploads,
    emptied: &[PartitionKey],
    count_max: usize,
) -> Vec<PartitionKey> {
    let log = &context.group.log;
    let is_empty = |key: &PartitionKey| {
        let end = log.stores.packs.end(*key).max(uploads.end(*key));
        log.partitions.by_key(*key).is_some_and(|partition| end <= partition.log_start())
    };
    let is_deleted = |key: &PartitionKey| {
        log.partitions.slot(*key).is_none() && context.catalog.was_deleted(*key)
    };
    let deleted = log.stores.packs.ends.keys().copied().filter(is_deleted);
    emptied.iter().copied().filter(is_empty).chain(deleted).take(count_max).collect()
}

/// The live blocks of a pack.
fn live_blocks(list: &PackList, number: u32) -> PackBlocks {
    let mut blocks = PackBlocks::new();
    for (key, block) in list.contents(number..number + 1).into_iter().flat_map(|pack| pack.blocks) {
        blocks.entry(key).or_default().push(block);
    }
    blocks
}
