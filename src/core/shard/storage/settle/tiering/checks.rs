//! Confirms that a block's packs are in the bucket, before the block leaves this disk.
//!
//! A *check* reads the last byte that the blocks of a pack need. That fails if the object is gone,
//! too short, archived or not accessible. Each member checks a pack when it hears of it, and again,
//! thoroughly, just before it frees blocks. The first check is enough if the disk fills up during
//! an outage of the bucket.
//!
//! A pack only counts as lost once two checks have found it missing. A member that resumes after a
//! pause may not know yet that its group has dropped a pack. It learns that between the two checks.
//!
//! The *local list* says which packs have the records that are also on this disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::packs::{PackList, PackStore};
use crate::shard::boundary::bucket::{BucketRequest, ObjectFailure};
use crate::shard::log::packed::Packed;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::pauses::PAUSE;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// The most checks that a group has under way.
const CHECKS_MAX: usize = 8;
/// The pause before a pack that was missing is checked again.
const MISSING_PAUSE: Duration = Duration::from_secs(30);
/// The delay between finding a pack in the bucket and removing its blocks from the disk, while
/// other packs are still being checked.
const FREEING_DELAY: Duration = Duration::from_millis(300);
/// The shortest time before a node rebuilds its list of the packs whose records are also on its
/// disk.
const LIST_LIFE_MIN: Duration = Duration::from_secs(600);

/// The checks of one member, by the number of their pack.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The last check that each pack has passed.
    passed: BTreeMap<u32, Passed>,
    /// When each pack that has failed a check may be checked again.
    failed: BTreeMap<u32, Time>,
    /// The packs that are checked next.
    wanted: BTreeSet<u32>,
    /// The numbers of the packs that are being checked in the bucket, and whether each check is
    /// thorough.
    asked: BTreeMap<u32, bool>,
    /// The packs that their last check has found missing.
    missed: BTreeSet<u32>,
    /// Whether a block on this disk has been uploaded, but is missing from the list that says which
    /// pack has it.
    pub list_lacks_block: bool,
    list_made_at: Time,
}

/// A check that a pack has passed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passed {
    pub at: Time,
    pub was_thorough: bool,
}

impl Checks {
    /// Whether all of a partition's `offsets` are in packs that were found in the bucket, by a
    /// check that `is_enough` accepts. Packs without such a check are checked next.
    pub fn vouch_for(
        &mut self,
        packed: &Packed,
        store: &PackStore,
        key: PartitionKey,
        offsets: Range<Offset>,
        is_enough: impl Fn(Passed) -> bool,
    ) -> bool {
        let Some(list) = &packed.local else { return false };
        let mut all_have_passed = true;
        let unlisted = list.gaps(key, offsets, |number| {
            let has_passed = self.passed.get(&number).is_some_and(|check| is_enough(*check));
            if !has_passed {
                self.wanted.insert(number);
            }
            all_have_passed &= has_passed && !packed.lost.contains_key(&number);
            store.is_live(number)
        });
        self.list_lacks_block |= !unlisted.is_empty();
        all_have_passed && unlisted.is_empty()
    }

    /// Forgets the passed check of a lost object. If it `is_first_missing`, others may have gone
    /// with it, so all packs are checked again.
    pub fn on_lost(&mut self, number: u32, is_first_missing: bool) {
        self.passed.remove(&number);
        if is_first_missing {
            self.passed.clear();
        }
    }

    /// Updates the list of the packs whose records are also on this disk. Checks that these packs
    /// are in the bucket, unless they have passed a check already.
    pub fn plan(&mut self, context: &mut Context<'_>) {
        if context.bucket_owner().is_none() || !context.group.is_current() {
            return;
        }
        let log = &mut context.group.log;
        let now = context.now.time;
        // The list of packs whose records are on this disk is rebuilt if it lacks a block. Blocks
        // may have come back to the disk after the list has forgotten them.
        let is_outdated = self.list_lacks_block && now.since(self.list_made_at) >= LIST_LIFE_MIN;
        log.settled.packed.local.take_if(|list| is_outdated && list.is_whole());
        let Some(list) = &mut log.settled.packed.local else {
            log.settled.packed.local = Some(PackList::new(&log.stores.packs));
            self.list_made_at = now;
            return log.settled.plan_now();
        };
        list.forget_unused();
        self.passed.retain(|number, _| list.packs().contains_key(number));
        self.missed.retain(|number| list.packs().contains_key(number));
        self.failed.retain(|_, again| now < *again);
        self.wanted.extend(list.packs().keys().filter(|number| !self.passed.contains_key(number)));
        self.send(context);
    }

    /// Sends the wanted checks, as many as may be under way.
    pub fn send(&mut self, context: &mut Context<'_>) {
        while context.bucket_owner().is_some()
            && self.asked.len() < CHECKS_MAX
            && let Some(number) = self.wanted.pop_first()
        {
            let log = &context.group.log;
            let packed = &log.settled.packed;
            let listed = packed.local.as_ref().and_then(|list| list.packs().get(&number));
            let length = listed.map_or(0, |pack| u64::from(pack.length));
            if length > 0
                && let Some(name) = log.stores.packs.name(log.id, number)
                && !self.failed.contains_key(&number)
                && !self.asked.contains_key(&number)
            {
                // Only a thorough check may clear a pack that was missing or damaged, since the
                // others don't detect corruption.
                let is_suspect = self.missed.contains(&number) || packed.lost.contains_key(&number);
                let is_thorough = is_suspect || self.passed.contains_key(&number);
                self.asked.insert(number, is_thorough);
                context.ask_bucket(BucketRequest::Check { name, length, is_thorough });
            }
        }
    }

    /// Records the result of a check. Returns false if there is nothing to report: the check was
    /// sent to an earlier bucket, it is the first to find its pack missing, or the pack may have
    /// been dropped.
    pub fn on_checked(
        &mut self,
        context: &mut Context<'_>,
        number: u32,
        result: &Result<(), ObjectFailure>,
    ) -> bool {
        let Some(was_thorough) = self.asked.remove(&number) else { return false };
        let now = context.now.time;
        self.wanted.remove(&number);
        match result {
            Ok(()) => {
                self.missed.remove(&number);
                self.passed.insert(number, Passed { at: now, was_thorough });
                let settled = &mut context.group.log.settled;
                settled.packed.on_found(number);
                let is_last = self.asked.is_empty() && self.wanted.is_empty();
                settled.plan_by(if is_last { now } else { now + FREEING_DELAY });
            }
            Err(ObjectFailure::Missing) if self.missed.insert(number) => {
                // No block may leave the disk meanwhile because of an earlier check.
                self.on_lost(number, self.missed.len() == 1);
                self.failed.insert(number, now + PAUSE);
                context.group.log.settled.plan_by(now + PAUSE);
                return false;
            }
            Err(ObjectFailure::Missing) => {
                self.failed.insert(number, now + MISSING_PAUSE);
                // A follower that lags may not have heard that the pack was dropped.
                let group = &context.group;
                let keeps_up = group.is_current() && !group.disk_health.has_trouble();
                return keeps_up || group.log.replica.is_leader();
            }
            Err(ObjectFailure::Away(_)) => _ = self.failed.insert(number, now + PAUSE),
        }
        true
    }
}
