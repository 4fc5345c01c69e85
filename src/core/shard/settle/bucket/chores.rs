//! The leader's upkeep of packs: drops those without records, writes those with deleted records
//! anew, and makes indexes. It uploads one object at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::dense::Block;
use crate::packs::Record;
use crate::shard::boundary::bucket::BucketRequest;
use crate::shard::settle::bucket::LOST_FOR;
use crate::shard::settle::{PAUSE, Settle};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::{Time, Wallclock};

/// A pack of which less than half counts is written anew after this part of
/// `hutong.bucket.erase.ms`, which is a day by default. Often the rest expires before.
const SPARSE_PART: i64 = 7;

/// The state of a leader's chores.
#[derive(Debug, Default)]
pub(super) struct Chores {
    next_look: Time,
    /// The indexes of which less than half counts.
    sparse_indexes: Vec<u32>,
    /// Since when that is so for each such pack.
    sparse_since: BTreeMap<u32, Wallclock>,
    /// When the running sweep began. It takes the deleted records out of all packs.
    sweep: Option<Wallclock>,
    to_repack: BTreeSet<u32>,
    /// Indexes that are lost, or that name records in lost packs.
    pub to_renew: BTreeSet<u32>,
    /// The pack that is written anew next, with its bytes once they have come.
    old: Option<(u32, Option<Bytes>)>,
}

impl Settle<'_> {
    /// Drops what no longer counts, and notes what should be written anew. `emptied` are partitions
    /// that may have no packed records any more.
    pub(super) fn drop_packs(&mut self, emptied: &[PartitionKey]) {
        let (log, lead) = (&self.group.log, &mut self.plan.bucket.lead);
        if self.now.time < lead.chores.next_look {
            return;
        }
        lead.chores.next_look = self.now.time + self.config.retention_interval / 2;
        let (store, most) = (&log.stores.packs, 4 * self.config.step_items);
        let is_empty = |key: &&PartitionKey| {
            let end = store.end(**key).max(lead.uploads.end(**key));
            log.partitions.by_key(**key).is_some_and(|it| end <= it.log_start())
        };
        let is_gone = |key: &&PartitionKey| {
            log.partitions.slot(**key).is_none() && self.catalog.was_deleted(**key)
        };
        let keys = emptied.iter().filter(is_empty).chain(store.ends.keys().filter(is_gone));
        let (keys, mut dead) = (Vec::from_iter(keys.copied().take(most)), Vec::new());
        lead.chores.sparse_indexes.clear();
        if store.ends.is_empty() {
            // This needs no list, so it also ends the trouble with a lost index.
            dead.extend(store.spans().flat_map(|span| span.first..=span.last).take(most));
        } else if let Some(list) = &log.settled.packed.list {
            dead.extend(
                list.with_deleted.iter().filter(|it| list.packs()[it].live_blocks == 0).take(most),
            );
            for (number, index) in store.indexes.iter().filter(|it| !list.lacking.contains(it.0)) {
                let half = index.count.div_ceil(2) as usize;
                match list.packs().range(index.packs.clone()).take(half).count() {
                    0 => dead.push(*number),
                    live if live < half => lead.chores.sparse_indexes.push(*number),
                    _ => {}
                }
            }
        }
        let swept = if keys.is_empty() { self.note_repacks() } else { None };
        let forgotten = (!keys.is_empty()).then_some(Record::Forgotten(keys));
        let dropped = (!dead.is_empty()).then_some(Record::Dropped(dead));
        [forgotten, dropped, swept].iter().flatten().for_each(|record| self.propose(record));
    }

    /// Returns the record of a sweep that is over.
    fn note_repacks(&mut self) -> Option<Record> {
        let (log, chores, now) =
            (&self.group.log, &mut self.plan.bucket.lead.chores, self.now.wallclock);
        let list = log.settled.packed.whole_list().filter(|list| !list.packs().is_empty())?;
        let erase_ms = self.catalog.broker_config().bucket.erase_ms;
        chores.sparse_since.retain(|number, _| list.with_deleted.contains(number));
        let swept_at = chores.sweep.unwrap_or(log.stores.packs.swept_at);
        let begins = now.0.saturating_sub(swept_at.0) >= erase_ms;
        for &number in &list.with_deleted {
            let used = list.packs()[&number];
            let is_sparse = used.live_bytes < used.bytes / 2
                && now.0 - chores.sparse_since.entry(number).or_insert(now).0
                    >= erase_ms / SPARSE_PART;
            if begins || is_sparse {
                chores.to_repack.insert(number);
            }
        }
        chores.to_repack.retain(|number| list.with_deleted.contains(number));
        if begins {
            chores.sweep = Some(now);
        }
        chores.sweep.take_if(|_| chores.to_repack.is_empty()).map(Record::Swept)
    }

    /// Begins the next upload that brings no new records.
    pub(super) fn begin_chore(&mut self) {
        if self.plan.bucket.lead.uploads.has_chore() || !self.may_pack() {
            return;
        }
        let (log, chores) = (&self.group.log, &mut self.plan.bucket.lead.chores);
        let (store, packed) = (&log.stores.packs, &log.settled.packed);
        let lines: usize = store.recent.iter().map(|pack| pack.blocks.len()).sum();
        if lines >= self.config.memory.packs.index_lines {
            return self.make_index(&store.recent.clone(), None);
        }
        let Some(list) = packed.whole_list() else { return };
        if let Some((number, bytes)) = chores.old.take_if(|(_, bytes)| bytes.is_some()) {
            self.make_pack(self.blocks_in(number), Some(number), bytes);
        } else if let Some(number) =
            chores.to_renew.pop_first().or_else(|| chores.sparse_indexes.pop())
        {
            if let Some(index) = store.indexes.get(&number) {
                self.make_index(&list.contents(index.packs.clone()), Some(number));
            }
            self.group.log.settled.plan_by(self.now.time + PAUSE / 100);
        } else if chores.old.is_none() && self.may_repack {
            let has_records =
                |number: &&u32| list.packs().get(number).is_some_and(|it| it.live_blocks > 0);
            // A lost pack may have been put back, and its deleted records have a deadline.
            let erase_ms = self.catalog.broker_config().bucket.erase_ms;
            let backoff = Duration::from_millis((erase_ms / SPARSE_PART) as u64).max(10 * PAUSE);
            let is_due = |it: &&u32| {
                packed.lost[*it].1.since(self.now.time) <= LOST_FOR.saturating_sub(backoff)
            };
            let wanted = || chores.to_repack.iter().filter(has_records);
            let next =
                wanted().find(|it| !packed.lost.contains_key(it)).or_else(|| wanted().find(is_due));
            let Some(name) = next.and_then(|number| store.name(log.id, *number)) else { return };
            chores.old = Some((name.number, None));
            self.request(BucketRequest::Get { name });
        }
    }

    /// The blocks that count in a pack.
    fn blocks_in(&self, number: u32) -> BTreeMap<PartitionKey, Vec<Block>> {
        let packs = self
            .group
            .log
            .settled
            .packed
            .list
            .iter()
            .flat_map(|it| it.contents(number..number + 1));
        let mut blocks = BTreeMap::<_, Vec<_>>::new();
        packs
            .flat_map(|pack| pack.blocks)
            .for_each(|(key, it)| blocks.entry(key).or_default().push(it));
        blocks
    }

    /// A pack was read, to be written anew.
    pub(super) fn on_old_pack(&mut self, number: u32, bytes: Option<Bytes>) {
        let lead = &mut self.plan.bucket.lead;
        if lead.chores.old.take_if(|(asked, _)| *asked == number).is_some() {
            match bytes {
                Some(_) => lead.chores.old = Some((number, bytes)),
                None => lead.not_before = self.now.time + PAUSE,
            }
            self.group.log.settled.plan_now();
        }
    }
}

impl Chores {
    /// Whether it waits for an old pack, or has one in memory.
    pub fn has_old_pack(&self) -> bool {
        self.old.is_some()
    }
}
