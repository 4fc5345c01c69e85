//! Keeps the older entries of a shard's journals within the memory that the node gives the shard.
//!
//! The journals share that memory, and the oldest entry of them all goes first. So each journal
//! covers about the same time, and a busy one may have most of the memory.

use std::time::Duration;

use crate::shard::Shard;
use crate::shard::boundary::cache::{CacheLimit, CacheUse};
use hutong_protocol::model::time::Time;

/// One turn evicts about this much memory at most. Each entry counts with at least
/// `ENTRY_STEP_BYTES`.
const STEP_BYTES: usize = 64 << 20;
const ENTRY_STEP_BYTES: usize = 16 << 10;
/// A journal evicts up to this many entries before the ages of all journals are compared again.
const ENTRIES_IN_A_ROW: usize = 16;
/// How often the cache is checked for entries that are too old, and for the end of loans to jobs.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// On a quiet shard, entries that are too old are evicted at most this often.
const QUIET_INTERVAL: Duration = Duration::from_secs(1);

/// The limit of a shard's older entries, and when they are next compared with it.
#[derive(Debug)]
pub(crate) struct CacheUpkeep {
    pub limit: CacheLimit,
    pub due: Option<Time>,
    /// When the shard was opened, with an empty cache.
    began: Time,
}

impl CacheUpkeep {
    /// A shard keeps no older entries until the node gives it memory for them.
    pub fn new(now: Time) -> CacheUpkeep {
        CacheUpkeep { limit: CacheLimit::default(), due: None, began: now }
    }

    /// The limit, or what is in the cache, has changed.
    pub fn check_now(&mut self) {
        self.due = Some(Time(0));
    }
}

impl Shard {
    /// Evicts the older entries that exceed the limit, or are too old.
    pub(crate) fn tend_cache(&mut self, now: Time) {
        let CacheLimit { bytes: bytes_max, age } = self.cache.limit;
        let is_too_old = |time: Time| age.is_some_and(|age| now.since(time) >= age);
        let mut bytes: usize =
            self.groups.iter().map(|group| group.log.journal.older_bytes()).sum();
        let mut step_bytes = 0;
        let due = loop {
            let logs = self.groups.iter_mut().map(|group| &mut group.log);
            let dated = logs.filter_map(|log| Some((log.journal.oldest_time()?, log)));
            let Some((oldest, log)) = dated.min_by_key(|(time, _)| *time) else { break None };
            if bytes <= bytes_max && !is_too_old(oldest) {
                break age.map(|age| (oldest + age).max(now + QUIET_INTERVAL));
            }
            if step_bytes >= STEP_BYTES {
                break Some(now);
            }
            for _ in 0..ENTRIES_IN_A_ROW {
                if !log
                    .journal
                    .oldest_time()
                    .is_some_and(|time| bytes > bytes_max || is_too_old(time))
                {
                    break;
                }
                let before = log.journal.older_bytes();
                log.evict_older();
                let freed = before - log.journal.older_bytes();
                bytes -= freed;
                step_bytes += freed.max(ENTRY_STEP_BYTES);
            }
        };
        let mut has_loans = false;
        for group in self.groups.iter_mut() {
            has_loans |= group.log.journal.tend_lendings();
        }
        self.cache.due = due.into_iter().chain(has_loans.then(|| now + CHECK_INTERVAL)).min();
    }

    /// How much of the journals is in memory.
    pub fn cache_use(&self, now: Time) -> CacheUse {
        let journals = || self.groups.iter().map(|group| &group.log.journal);
        let room = journals()
            .map(|journal| journal.recent_bytes_max().saturating_sub(journal.recent_bytes()));
        let since = journals().filter_map(|journal| journal.cached_since()).max();
        CacheUse {
            recent_bytes: journals().map(|journal| journal.recent_bytes()).sum(),
            recent_room: room.min().unwrap_or(usize::MAX),
            older_bytes: journals().map(|journal| journal.older_bytes()).sum(),
            older_bytes_max: self.cache.limit.bytes,
            appended_bytes: journals().map(|journal| journal.appended_bytes()).sum(),
            covers: now.since(since.unwrap_or(self.cache.began)),
        }
    }
}
