//! Fills the list of packed blocks from the indexes, on the leader and on a follower whose
//! consumers ask for packed records. The list of local packs only gets the newest indexes, until it
//! has all blocks of the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::packs::record::decode_index;
use crate::packs::{Name, PackList};
use crate::shard::boundary::bucket::BucketRequest;
use crate::shard::log::packed::Loss;
use crate::shard::settle::{PAUSE, Settle};
use hutong_protocol::model::time::Time;

/// How many indexes a group reads at a time.
const READS_MAX: usize = 4;

/// How long a member keeps the list after it was last needed.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// The reads of a group's indexes.
#[derive(Debug, Default)]
pub(super) struct Loading {
    pub asked: BTreeSet<u32>,
    /// The last of them that the list of local packs has wanted.
    for_local: Option<u32>,
    /// When each failed read may be repeated.
    failed: BTreeMap<u32, Time>,
}

impl Settle<'_> {
    /// Goes on with the list if it `is_needed`, or was a while ago.
    pub(crate) fn load_list(&mut self, is_needed: bool) {
        let (now, is_filling) = (self.now.time, self.group.is_filling());
        let (log, loading) = (&mut self.group.log, &mut self.plan.bucket.loading);
        let packed = &mut log.settled.packed;
        if is_needed {
            packed.list_until = now + KEPT_FOR;
        }
        if now >= packed.list_until || is_filling {
            packed.list = None;
        } else {
            packed.list.get_or_insert_with(|| PackList::new(&log.stores.packs));
        }
        let lacks_block = std::mem::take(&mut self.plan.bucket.checks.lacks_block) && !is_filling;
        loading.failed.retain(|_, again| now < *again);
        // A lost index must not keep the others from being read.
        let resting = loading.failed.keys().filter(|it| !packed.lost.contains_key(it)).count();
        let room = READS_MAX.saturating_sub(loading.asked.len() + resting);
        let is_due = |it: &&u32| !loading.asked.contains(it) && !loading.failed.contains_key(it);
        let for_local = packed.local.as_ref().filter(|_| lacks_block && loading.asked.is_empty());
        let for_local = for_local.and_then(|list| list.lacking.iter().rfind(is_due));
        let for_all = packed.list.iter().flat_map(|list| &list.lacking).filter(is_due);
        let wanted = for_all.filter(|it| Some(*it) != for_local).chain(for_local);
        let names =
            Vec::from_iter(wanted.filter_map(|it| log.stores.packs.name(log.id, *it)).take(room));
        loading.for_local = for_local.copied().or(loading.for_local);
        loading.asked.extend(names.iter().map(|name| name.number));
        loading.failed.values().for_each(|again| log.settled.plan_by(*again));
        names.into_iter().for_each(|name| self.request(BucketRequest::Get { name }));
    }

    pub(super) fn on_index(&mut self, name: Name, object: Option<Bytes>) {
        let log = &mut self.group.log;
        if let Some(packs) = object.as_ref().and_then(|object| decode_index(name, object)) {
            log.settled.packed.lost.remove(&name.number);
            if let Some(list) = &mut log.settled.packed.list {
                list.on_index(name.number, &packs, &log.stores.packs);
            }
            if let Some(local) = &mut log.settled.packed.local
                && self.plan.bucket.loading.for_local == Some(name.number)
            {
                local.on_index(name.number, &packs, &log.stores.packs);
                log.settled.plan_now();
            }
        } else {
            self.plan.bucket.loading.failed.insert(name.number, self.now.time + PAUSE);
            object.into_iter().for_each(|_| self.on_lost(name.number, Loss::Damaged));
        }
        self.load_list(false);
    }
}
