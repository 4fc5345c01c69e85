//! Eviction from the journal cache: keeps the *older* entries of a shard's journals, which precede
//! the recent ones, within the memory that the node gives the shard.
//!
//! Entries that no reader wants are evicted at once (`cache_needs`). The journals share the memory.
//! If it runs short, the entries without a known need are evicted first, and then the oldest
//! entries of all journals.

use std::time::Duration;

use crate::journal::Journal;
use crate::journal::cache::Claim;
use crate::shard::boundary::cache::{CacheLimit, CacheUse, Growth};
use crate::shard::replication::groups::RaftGroups;
use crate::shard::storage::Storage;
use crate::shard::storage::cache_needs::{Needs, ShardReaders};
use crate::shard::storage::work::StorageWork;
use hutong_memory::disk_memory::drain_surplus_arenas;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

/// One turn evicts about this much memory at most. Each entry counts with at least
/// `ENTRY_STEP_BYTES`.
const STEP_BYTES: usize = 64 << 20;
const ENTRY_STEP_BYTES: usize = 16 << 10;
/// A journal evicts up to this many entries before the ages of all journals are compared again.
const ENTRIES_IN_A_ROW: usize = 16;
/// One turn examines at most this many bytes of entries, to copy them out of the memory arenas that
/// are being freed.
const MOVED_BYTES_MAX: usize = 16 << 20;
/// How often to check whether jobs have returned the cached entries that they have borrowed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// When the limit is lowered, responses and jobs may still hold evicted entries, which keeps their
/// arenas in use. So the surplus arenas are drained a second time after this delay.
const DRAIN_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The memory limit for a shard's older entries, and the state of enforcing it.
#[derive(Debug, Default)]
pub(crate) struct CacheMaintenance {
    pub limit: CacheLimit,
    pub due: Option<Time>,
    needs: Needs,
    /// The limit at the last check.
    checked_bytes: usize,
    /// The times at which the surplus arenas will be drained, the latest time first.
    drains: Vec<Time>,
    /// The journals whose entries must still be copied out of draining arenas, each with the
    /// position at which to continue.
    unmoved: Vec<(RaftGroupId, Position)>,
    /// When the shard was opened, with an empty cache.
    began: Time,
}

impl CacheMaintenance {
    /// A shard keeps no older entries until the node gives it memory for them.
    pub fn new(now: Time) -> CacheMaintenance {
        CacheMaintenance { began: now, ..CacheMaintenance::default() }
    }

    /// Makes the next eviction check due at once, because the limit or the cache's contents
    /// changed.
    pub fn check_now(&mut self) {
        self.due = Some(Time(0));
    }

    /// Schedules a check, because a journal has evicted entries from its recent ones.
    #[inline]
    pub fn on_evicted(&mut self) {
        if self.limit.bytes > 0 {
            self.check_now();
        } else {
            self.review_soon();
        }
    }

    /// Makes the next scan for needed entries due as early as the pause between scans allows.
    pub fn review_soon(&mut self) {
        if let Some(due) = &mut self.due
            && self.limit.age.is_some()
        {
            *due = self.needs.not_before.min(*due);
        }
    }
}

impl StorageWork<'_> {
    /// Evicts the older entries that nobody wants or that exceed the limit, and frees their memory.
    pub(crate) fn poll_cache(&mut self, readers: &mut impl ShardReaders, now: Now) {
        let CacheLimit { bytes, age } = self.storage.cache.limit;
        readers.set_age(age);
        if bytes < std::mem::replace(&mut self.storage.cache.checked_bytes, bytes) {
            self.storage.cache.drains = vec![now.time + DRAIN_AGAIN_AFTER, now.time];
        }
        let review = self.review_cache(readers, now);
        let now = now.time;
        let is_within_limit = self.evict_older(now);
        let mut has_lent_buffers = false;
        for group in self.groups.iter_quietly() {
            has_lent_buffers |= group.log.journal.poll_lendings();
        }
        let next_step = if is_within_limit { self.drain_arenas(now) } else { Some(now) };
        let recall_check = has_lent_buffers.then(|| now + CHECK_INTERVAL);
        self.storage.cache.due = [review, next_step, recall_check].into_iter().flatten().min();
    }

    /// Runs the next time slice of the scan in `cache_needs`, unless it is too early. Returns the
    /// deadline for the slice after that, or `None` if no scan is needed.
    fn review_cache(&mut self, readers: &mut impl ShardReaders, now: Now) -> Option<Time> {
        let has_age = self.storage.cache.limit.age.is_some();
        let has_older = self.groups.iter().any(|group| group.log.journal.older_start().is_some());
        if !has_age && !has_older && !self.storage.cache.needs.is_in_round() {
            return None;
        }
        if self.storage.cache.needs.not_before <= now.time {
            self.take_review_step(readers, now);
        }
        Some(self.storage.cache.needs.deadline(has_age && has_older))
    }

    fn take_review_step(&mut self, readers: &mut impl ShardReaders, now: Now) {
        let mut budget = self.config.slice_items;
        while let Some((id, slots)) =
            self.storage.cache.needs.next_slots(self.groups, &mut budget, now.time)
        {
            let of_files = self.settle(id, now, |_, context| {
                (context.first_to_upload(slots.clone()), context.journal_size())
            });
            let (Some((to_upload, size)), Some(group)) = (of_files, self.groups.get_mut(id)) else {
                continue;
            };
            let needs = &mut self.storage.cache.needs;
            let catalog = &self.cluster.control.catalog;
            needs.review(&group.log, slots, catalog, readers, now.time);
            let age = self.storage.cache.limit.age;
            if let Some(wanted) = needs.conclude(group, to_upload, size, age, now.time) {
                group.log.journal.want(wanted);
            }
        }
        if !self.storage.cache.needs.is_in_round() {
            readers.end_round();
        }
    }

    /// Evicts older entries that are unwanted or over the limit, up to `STEP_BYTES`. Returns false
    /// if more must be evicted in the next turn.
    fn evict_older(&mut self, now: Time) -> bool {
        let CacheLimit { bytes: bytes_max, age } = self.storage.cache.limit;
        let oldest = |journal: &Journal| {
            let (claim, time) = journal.oldest()?;
            let is_too_old = age.is_some_and(|age| now.since(time) >= age);
            Some((if is_too_old { Claim::None } else { claim }, time))
        };
        let must_go = |claim: Claim, bytes: usize| claim == Claim::None || bytes > bytes_max;
        let mut bytes: usize =
            self.groups.iter().map(|group| group.log.journal.older_bytes()).sum();
        let mut step_bytes = 0;
        while step_bytes < STEP_BYTES {
            let logs = self.groups.iter_quietly().map(|group| &mut group.log);
            let ranked = logs.filter_map(|log| Some((oldest(&log.journal)?, log)));
            let first = ranked.min_by_key(|(rank, _)| *rank);
            let Some(((claim, _), log)) = first.filter(|((claim, _), _)| must_go(*claim, bytes))
            else {
                return true;
            };
            for _ in 0..ENTRIES_IN_A_ROW {
                let next = oldest(&log.journal);
                if !next.is_some_and(|(next, _)| next == claim && must_go(claim, bytes)) {
                    break;
                }
                let before = log.journal.older_bytes();
                log.evict_older();
                let freed = before - log.journal.older_bytes();
                bytes -= freed;
                step_bytes += freed.max(ENTRY_STEP_BYTES);
            }
        }
        false
    }

    /// Copies entries out of the arenas that are returned to the operating system. The entries of a
    /// quiet journal stay longer than their neighbours in memory, and each would pin a huge page.
    /// Returns when to call this function again.
    fn drain_arenas(&mut self, now: Time) -> Option<Time> {
        let CacheMaintenance { drains, unmoved, .. } = &mut self.storage.cache;
        if unmoved.is_empty() && drains.pop_if(|due| *due <= now).is_some() {
            drain_surplus_arenas();
            unmoved.extend(self.groups.iter().map(|group| (group.log.id, Position(0))));
        }
        let Some((id, from)) = unmoved.pop() else { return drains.last().copied() };
        let journal = self.groups.get_mut(id).map(|group| &mut group.log.journal);
        let rest = journal.and_then(|journal| journal.leave_draining(from, MOVED_BYTES_MAX));
        unmoved.extend(rest.map(|from| (id, from)));
        Some(now)
    }
}

impl Storage {
    /// How much of the journals is in memory. `produced` counts the answered produce requests.
    pub(crate) fn cache_use(&self, groups: &RaftGroups, produced: u64, now: Time) -> CacheUse {
        let journals = || groups.iter().map(|group| &group.log.journal);
        let wanted = || journals().filter(|journal| journal.wanted().is_any());
        let room = wanted()
            .map(|journal| journal.recent_bytes_max().saturating_sub(journal.recent_bytes()));
        let growth = wanted().map(|journal| match journal.wanted().needed_from {
            None if self.cache.limit.age.is_some() => Growth::Spare,
            _ => Growth::Needed,
        });
        let needed = || journals().filter_map(|journal| journal.needed_older());
        let needed_since = needed().map(|(_, time)| time).min();
        let since = journals().filter_map(|journal| journal.cached_since()).max();
        CacheUse {
            recent_bytes: journals().map(|journal| journal.recent_bytes()).sum(),
            recent_room: room.min().unwrap_or(usize::MAX),
            older_bytes: journals().map(|journal| journal.older_bytes()).sum(),
            needed_bytes: needed().map(|(bytes, _)| bytes).sum(),
            needed_for: now.since(needed_since.unwrap_or(now)),
            growth: growth.max().unwrap_or_default(),
            older_bytes_max: self.cache.limit.bytes,
            wanted_bytes: journals().map(|journal| journal.wanted_bytes()).sum(),
            produced,
            covers: now.since(since.unwrap_or(self.cache.began)),
        }
    }
}
