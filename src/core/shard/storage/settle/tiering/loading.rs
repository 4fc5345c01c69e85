//! Fills the two lists of packed blocks from the indexes in the bucket.
//!
//! The *whole list* names the pack of every block in the bucket. It is kept by the leader, and by a
//! follower whose consumers ask for packed records. The *local list* only covers the records that
//! are also on this disk, and every member keeps it. It is filled from the newest index backwards,
//! until it has all blocks of this disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::packs::record::decode_index;
use crate::packs::{Name, PackList};
use crate::shard::boundary::bucket::BucketRequest;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::pauses::PAUSE;
use hutong_protocol::model::time::Time;

/// The most indexes that a group reads at a time.
const READS_MAX: usize = 4;
/// How long a member keeps the whole list after it was last needed.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// The reads of a group's indexes, by the number of the index.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// The reads under way.
    asked: BTreeSet<u32>,
    /// The number of the last index that was read from the bucket to learn which packs have the
    /// records on this disk.
    for_local: Option<u32>,
    /// When each failed read may be repeated.
    failed: BTreeMap<u32, Time>,
}

impl Loading {
    /// Reads the next indexes. The whole list is filled if it `is_needed` now or was a while ago.
    pub fn go_on(&mut self, context: &mut Context<'_>, is_needed: bool, local_lacks_block: bool) {
        let now = context.now.time;
        let is_installing = context.group.is_installing();
        let log = &mut context.group.log;
        let packed = &mut log.settled.packed;
        if is_needed {
            packed.list_until = now + KEPT_FOR;
        }
        if now >= packed.list_until || is_installing {
            packed.list = None;
        } else {
            packed.list.get_or_insert_with(|| PackList::new(&log.stores.packs));
        }
        self.failed.retain(|_, again| now < *again);
        // A failed read of an index counts towards `READS_MAX` until it may be repeated. A lost
        // index doesn't count, since it must not keep the others from being read.
        let pausing = self.failed.keys().filter(|index| !packed.lost.contains_key(index)).count();
        let room = READS_MAX.saturating_sub(self.asked.len() + pausing);
        let is_due = |index: &&u32| !self.asked.contains(index) && !self.failed.contains_key(index);
        let local_needs_index = local_lacks_block && !is_installing && self.asked.is_empty();
        let local = packed.local.as_ref().filter(|_| local_needs_index);
        let for_local = local.and_then(|list| list.lacking.iter().rfind(is_due));
        let for_whole = packed.list.iter().flat_map(|list| &list.lacking).filter(is_due);
        let wanted = for_whole.filter(|index| Some(*index) != for_local).chain(for_local);
        let names = wanted.filter_map(|index| log.stores.packs.name(log.id, *index));
        let names = Vec::from_iter(names.take(room));
        self.for_local = for_local.copied().or(self.for_local);
        for again in self.failed.values() {
            log.settled.plan_by(*again);
        }
        for name in names {
            self.asked.insert(name.number);
            context.ask_bucket(BucketRequest::Get { name });
        }
    }

    /// Notes that the read of an object has ended. Returns whether it was a read of an index.
    pub fn end_read(&mut self, number: u32) -> bool {
        self.asked.remove(&number)
    }

    /// Adds an index to the lists. Returns false if it wasn't read, or is damaged.
    pub fn on_index(
        &mut self,
        context: &mut Context<'_>,
        name: Name,
        object: Option<Bytes>,
    ) -> bool {
        let Some(packs) = object.and_then(|object| decode_index(name, &object)) else {
            self.failed.insert(name.number, context.now.time + PAUSE);
            return false;
        };
        let log = &mut context.group.log;
        log.settled.packed.lost.remove(&name.number);
        if let Some(list) = &mut log.settled.packed.list {
            list.on_index(name.number, &packs, &log.stores.packs);
        }
        if let Some(local) = &mut log.settled.packed.local
            && self.for_local == Some(name.number)
        {
            local.on_index(name.number, &packs, &log.stores.packs);
            log.settled.plan_now();
        }
        true
    }
}
