//! The evidence that a block needs before it leaves this disk: its packs are in the bucket.
//!
//! A *check* reads the last byte that the blocks of a pack need. That fails if the object is gone,
//! too short, archived or locked away. Each member checks a pack when it hears of it, and again,
//! thoroughly, just before it frees blocks. The first check counts if the disk fills up during an
//! outage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::packs::{PackList, Store};
use crate::shard::boundary::bucket::{BucketRequest, BucketState, ObjectFailure};
use crate::shard::log::packed::{Loss, Packed};
use crate::shard::settle::{PAUSE, Settle};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// How many checks a group has under way.
const CHECKS_MAX: usize = 8;
/// The pause before a pack that was missing is checked again.
const MISSING_PAUSE: Duration = Duration::from_secs(30);
/// The shortest time for which a list of local packs is used.
const LIST_LIFE_MIN: Duration = Duration::from_secs(600);

/// The checks of one member.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The last one that each pack has passed.
    passed: BTreeMap<u32, Passed>,
    /// When each pack that has failed one may be checked again.
    failed: BTreeMap<u32, Time>,
    wanted: BTreeSet<u32>,
    /// Those under way, and whether they are thorough.
    asked: BTreeMap<u32, bool>,
    /// Whether the list of local packs lacks a packed block of this disk.
    pub lacks_block: bool,
    list_made_at: Time,
}

/// A check that a pack has passed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passed {
    pub at: Time,
    pub was_thorough: bool,
}

impl Checks {
    /// Whether these offsets are all in packs that have passed a check that `counts`.
    /// Asks for the checks that are missing.
    pub fn vouch_for(
        &mut self,
        (packed, store): (&Packed, &Store),
        key: PartitionKey,
        offsets: Range<Offset>,
        counts: impl Fn(Passed) -> bool,
    ) -> bool {
        let Some(list) = &packed.local else { return false };
        let mut all_have_passed = true;
        let unknown = list.gaps(key, offsets, |number| {
            let has_passed = self.passed.get(&number).is_some_and(|check| counts(*check));
            self.wanted.extend((!has_passed).then_some(number));
            all_have_passed &= has_passed && !packed.lost.contains_key(&number);
            store.counts(number)
        });
        self.lacks_block |= !unknown.is_empty();
        all_have_passed && unknown.is_empty()
    }

    /// An object is lost. If it `is_first`, others may have gone with it.
    pub fn on_lost(&mut self, number: u32, is_first: bool) {
        self.passed.remove(&number);
        if is_first {
            self.passed.clear();
        }
    }
}

impl Settle<'_> {
    /// The state of the node's bucket has changed.
    pub(crate) fn on_bucket_state(&mut self) {
        if self.config.bucket == BucketState::Unproven {
            // The next bucket at this address may be another one.
            self.plan.bucket.checks = Checks::default();
        }
        self.group.log.settled.plan_now();
    }

    /// Keeps the list of local packs, and checks those that have passed no check yet.
    pub(super) fn plan_checks(&mut self) {
        if self.owner().is_none() || !self.group.is_current() {
            return;
        }
        let (log, checks, now) = (&mut self.group.log, &mut self.plan.bucket.checks, self.now.time);
        // Blocks may have come back to the disk after the list has forgotten them.
        let is_outdated = checks.lacks_block && now.since(checks.list_made_at) >= LIST_LIFE_MIN;
        log.settled.packed.local.take_if(|list| is_outdated && list.is_whole());
        let Some(list) = &mut log.settled.packed.local else {
            (log.settled.packed.local, checks.list_made_at) =
                (Some(PackList::new(&log.stores.packs)), now);
            return log.settled.plan_now();
        };
        list.forget_unused();
        checks.passed.retain(|number, _| list.packs().contains_key(number));
        checks.failed.retain(|_, again| now < *again);
        checks
            .wanted
            .extend(list.packs().keys().filter(|number| !checks.passed.contains_key(number)));
        self.send_checks();
    }

    fn send_checks(&mut self) {
        while self.plan.bucket.checks.asked.len() < CHECKS_MAX
            && let Some(number) = self.plan.bucket.checks.wanted.pop_first()
        {
            let (log, checks) = (&self.group.log, &mut self.plan.bucket.checks);
            let used = log.settled.packed.local.as_ref().and_then(|list| list.packs().get(&number));
            if let Some(length) =
                used.map(|used| u64::from(used.length)).filter(|length| *length > 0)
                && let Some(name) = log.stores.packs.name(log.id, number)
                && !checks.failed.contains_key(&number)
                && !checks.asked.contains_key(&number)
            {
                let is_thorough = checks.passed.contains_key(&number)
                    || log.settled.packed.lost.contains_key(&number);
                checks.asked.insert(number, is_thorough);
                self.request(BucketRequest::Check { name, length, is_thorough });
            }
        }
    }

    /// A check is over.
    pub(crate) fn on_pack_checked(&mut self, number: u32, result: Result<(), ObjectFailure>) {
        let (checks, now) = (&mut self.plan.bucket.checks, self.now.time);
        let Some(was_thorough) = checks.asked.remove(&number) else { return };
        checks.wanted.remove(&number);
        match result {
            Ok(()) => {
                checks.passed.insert(number, Passed { at: now, was_thorough });
                self.group.log.settled.packed.on_found(number);
                let is_last = checks.asked.is_empty() && checks.wanted.is_empty();
                self.group.log.settled.plan_by(if is_last { now } else { now + PAUSE / 10 });
            }
            Err(ObjectFailure::Missing) => {
                checks.failed.insert(number, now + MISSING_PAUSE);
                self.on_lost(number, Loss::Missing);
            }
            Err(ObjectFailure::Away(why)) => {
                checks.failed.insert(number, now + PAUSE);
                self.complain_of_bucket(&why);
            }
        }
        if self.owner().is_some() {
            self.send_checks();
        }
    }
}
