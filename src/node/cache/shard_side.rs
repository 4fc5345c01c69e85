//! A shard's side of the cache's memory: it reports what it needs, takes new arenas, and returns
//! free ones to the system.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};

use super::grant::Grant;
use super::pages_ahead::PagesAhead;
use super::shares::Need;
use crate::os::disk_memory::{
    ARENA_BYTES, FreshPages, release_gradually, release_surplus, reserve_arenas,
};
use hutong_core::shard::boundary::cache::{CacheLimit, CacheUse, Growth};

/// A shard asks for the memory that it will need in this many ticks, at the rate of the last one.
/// It looks less far ahead if the tick before had less, since a burst may be over already.
const TICKS_AHEAD: usize = 5;
const BURST_TICKS_AHEAD: usize = 2;
/// After its limit was lowered, a shard looks for free memory in this many ticks. Responses and
/// jobs may still hold some of the evicted entries.
const SHRINKING_TICKS: u8 = 20;
/// A shard counts as writing for this many ticks after a journal write.
const WRITING_TICKS: u8 = 20;
/// New memory costs CPU time, so a *busy* shard gets none for entries that nobody is known to need.
/// It is busy for some ticks after it has used this part of a CPU, or has answered this many
/// produce requests a second. The part of the CPU alone wouldn't do, since it falls as soon as the
/// cache grows.
const BUSY_SHARE: f64 = 0.9;
const BUSY_REQUESTS_PER_SECOND: f64 = 100_000.0;
const BUSY_TICKS: u8 = 2;
/// A shard whose cache has entries that nobody is known to need reports this time. So it is the
/// first to give memory to another shard.
const COVERS_PLENTY: Duration = Duration::from_secs(24 * 3600);

/// A shard's last report, for the thread that divides the memory.
#[derive(Debug, Default)]
pub(super) struct CacheDemand {
    bytes: AtomicUsize,
    covers_ms: AtomicU64,
    is_writing: AtomicBool,
}

impl CacheDemand {
    pub fn read(&self) -> Need {
        let covers = Duration::from_millis(self.covers_ms.load(Relaxed));
        Need { bytes: self.bytes.load(Relaxed), covers, is_writing: self.is_writing.load(Relaxed) }
    }
}

/// The work that a shard has done until some moment.
#[derive(Clone, Copy, Debug)]
struct ShardWork {
    at: Instant,
    cpu_time: Duration,
    requests: u64,
}

impl ShardWork {
    fn now(requests: u64) -> Option<ShardWork> {
        let cpu_time = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).ok()?.into();
        Some(ShardWork { at: Instant::now(), cpu_time, requests })
    }

    fn is_busy_since(self, before: ShardWork) -> bool {
        let time = self.at - before.at;
        self.cpu_time.saturating_sub(before.cpu_time) > time.mul_f64(BUSY_SHARE)
            || self.requests.saturating_sub(before.requests) as f64
                > time.as_secs_f64() * BUSY_REQUESTS_PER_SECOND
    }
}

/// The state that a shard's driver keeps for the journal cache.
#[derive(Debug, Default)]
pub struct ShardCache {
    demand: Arc<CacheDemand>,
    /// `None` on a node that has no memory for more than its recent entries.
    pages_ahead: Option<PagesAhead>,
    /// Whether a tick has passed since the last report.
    is_report_due: bool,
    wanted_bytes: u64,
    /// The size of the wanted entries in the tick before the last one.
    appended_before: usize,
    limit_bytes: usize,
    shrinking_ticks: u8,
    /// The shard's journal writes until the last tick.
    journal_writes: u64,
    writing_ticks: u8,
    /// The shard's work until the last report, if wanted entries were appended then.
    work: Option<ShardWork>,
    /// For how many more ticks the shard counts as busy.
    busy_ticks: u8,
}

impl ShardCache {
    pub(super) fn new(demand: Arc<CacheDemand>, pages_ahead: PagesAhead) -> ShardCache {
        ShardCache { demand, pages_ahead: Some(pages_ahead), ..ShardCache::default() }
    }

    /// Takes back the pages that another thread has faulted in.
    pub(crate) fn on_touched(&mut self, pages: FreshPages) {
        self.pages_ahead.as_mut().expect("it has ordered them").on_touched(pages);
    }

    /// Takes a grant, and returns the limit for the core.
    pub(crate) fn accept(&mut self, Grant { limit, arena, is_pressing }: Grant) -> CacheLimit {
        reserve_arenas(limit.bytes.div_ceil(ARENA_BYTES));
        if let Some(arena) = arena {
            arena.add_to_pool();
        }
        let is_lower = limit.bytes < std::mem::replace(&mut self.limit_bytes, limit.bytes);
        if is_lower && (is_pressing || self.writing_ticks == 0) {
            self.shrinking_ticks = SHRINKING_TICKS;
            release_gradually(false);
        }
        limit
    }

    /// Is called ten times a second, with the count of the shard's journal writes.
    pub(crate) fn tick(&mut self, journal_writes: u64) {
        self.is_report_due = true;
        let has_written =
            journal_writes != std::mem::replace(&mut self.journal_writes, journal_writes);
        self.writing_ticks =
            if has_written { WRITING_TICKS } else { self.writing_ticks.saturating_sub(1) };
        if self.shrinking_ticks > 0 && !release_surplus() {
            self.shrinking_ticks -= 1;
        }
        // Only a shard that has a share of the cache is told when memory gets short.
        release_gradually(
            self.writing_ticks > 0 && self.shrinking_ticks == 0 && self.limit_bytes > 0,
        );
    }

    /// Is called at the end of each turn. Reports the cache's state once in each tick.
    #[inline]
    pub(crate) fn end_turn(&mut self, cache_use: impl FnOnce() -> CacheUse) {
        // Right after the limit was lowered, the memory may be needed before the next tick.
        if self.shrinking_ticks == SHRINKING_TICKS {
            release_surplus();
        }
        if !std::mem::take(&mut self.is_report_due) {
            return;
        }
        let used = cache_use();
        if let Some(pages_ahead) = &mut self.pages_ahead {
            pages_ahead.tick(used.recent_bytes);
        }
        let before = std::mem::replace(&mut self.wanted_bytes, used.wanted_bytes);
        let appended = used.wanted_bytes.saturating_sub(before) as usize;
        let work = if appended > 0 { ShardWork::now(used.produced) } else { None };
        self.busy_ticks = match (std::mem::replace(&mut self.work, work), work) {
            (Some(before), Some(work)) if work.is_busy_since(before) => BUSY_TICKS,
            _ => self.busy_ticks.saturating_sub(1),
        };
        let Need { bytes, covers, is_writing } = self.need(used, appended);
        self.appended_before = appended;
        self.demand.bytes.store(bytes, Relaxed);
        self.demand.covers_ms.store(covers.as_millis() as u64, Relaxed);
        self.demand.is_writing.store(is_writing, Relaxed);
    }

    /// The memory that the shard asks for, after it has `appended` this much in the last tick.
    fn need(&self, used: CacheUse, appended: usize) -> Need {
        let lasting = TICKS_AHEAD * appended.min(self.appended_before);
        let coming = lasting.max(BURST_TICKS_AHEAD * appended).saturating_sub(used.recent_room);
        let all = used.older_bytes + coming;
        let needed = used.needed_bytes + if used.growth == Growth::Needed { coming } else { 0 };
        let has_spare = used.older_bytes > used.needed_bytes + ARENA_BYTES;
        Need {
            bytes: if self.busy_ticks > 0 { needed.max(all.min(self.limit_bytes)) } else { all },
            covers: if has_spare { COVERS_PLENTY } else { used.needed_for },
            is_writing: self.writing_ticks > 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_busy_by_its_cpu_time_or_by_its_requests() {
        let before = ShardWork { at: Instant::now(), cpu_time: Duration::ZERO, requests: 0 };
        let is_busy = |cpu_ms, requests| {
            let at = before.at + Duration::from_millis(100);
            ShardWork { at, cpu_time: Duration::from_millis(cpu_ms), requests }
                .is_busy_since(before)
        };
        assert_eq!([is_busy(60, 300), is_busy(95, 300), is_busy(40, 200_000)], [false, true, true]);
    }

    #[test]
    fn a_busy_shard_keeps_its_memory_and_asks_for_more_only_if_somebody_needs_the_entries() {
        const MIB: usize = 1 << 20;
        let asks = |busy_ticks, growth, needed_mib: usize| {
            let limit_bytes = 128 * MIB;
            let appended_before = 10 * MIB;
            let cache =
                ShardCache { busy_ticks, limit_bytes, appended_before, ..ShardCache::default() };
            let older_bytes = 100 * MIB;
            let needed_bytes = needed_mib * MIB;
            let used = CacheUse { older_bytes, needed_bytes, growth, ..CacheUse::default() };
            let Need { bytes, covers, .. } = cache.need(used, 10 * MIB);
            (bytes / MIB, covers == COVERS_PLENTY)
        };
        assert_eq!(asks(0, Growth::Spare, 0), (150, true));
        assert_eq!(asks(1, Growth::Spare, 0), (128, true));
        assert_eq!(asks(1, Growth::Needed, 10), (128, true));
        assert_eq!(asks(1, Growth::Needed, 100), (150, false));
    }
}
