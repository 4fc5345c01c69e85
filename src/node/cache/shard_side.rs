//! A shard's side of the cache's memory: it reports what it needs, takes new regions, and returns
//! free ones to the system.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::Grant;
use super::shares::Need;
use crate::os::disk_memory::{REGION_BYTES, release_surplus, reserve_regions};
use hutong_core::shard::boundary::cache::{CacheLimit, CacheUse};

/// A shard asks for the memory that it will need in this many ticks, at the rate of the last one.
const TICKS_AHEAD: usize = 5;
/// After its limit was lowered, a shard looks for free memory in this many ticks. Responses and
/// jobs may still hold some of the evicted entries.
const SHRINKING_TICKS: u8 = 20;

/// A shard's last report, for the thread that divides the memory.
#[derive(Debug, Default)]
pub(super) struct Demand {
    bytes: AtomicUsize,
    covers_ms: AtomicU64,
}

impl Demand {
    pub fn read(&self) -> Need {
        let covers = Duration::from_millis(self.covers_ms.load(Relaxed));
        Need { bytes: self.bytes.load(Relaxed), covers }
    }
}

/// The state that a shard's driver keeps for the journal cache.
#[derive(Debug, Default)]
pub struct ShardCache {
    demand: Arc<Demand>,
    /// Whether a tick has passed since the last report.
    is_report_due: bool,
    appended_bytes: u64,
    limit_bytes: usize,
    shrinking_ticks: u8,
}

impl ShardCache {
    pub(super) fn new(demand: Arc<Demand>) -> ShardCache {
        ShardCache { demand, ..ShardCache::default() }
    }

    /// Takes a grant, and returns the limit for the core.
    pub(crate) fn accept(&mut self, Grant { limit, region }: Grant) -> CacheLimit {
        reserve_regions(limit.bytes.div_ceil(REGION_BYTES));
        if let Some(region) = region {
            region.add_to_pool();
        }
        if limit.bytes < std::mem::replace(&mut self.limit_bytes, limit.bytes) {
            self.shrinking_ticks = SHRINKING_TICKS;
        }
        limit
    }

    /// Is called ten times a second.
    pub(crate) fn tick(&mut self) {
        self.is_report_due = true;
        if self.shrinking_ticks > 0 && !release_surplus() {
            self.shrinking_ticks -= 1;
        }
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
        let CacheUse { older_bytes, recent_room, appended_bytes, covers, .. } = cache_use();
        let appended = appended_bytes.saturating_sub(self.appended_bytes);
        self.appended_bytes = appended_bytes;
        let coming = (TICKS_AHEAD * appended as usize).saturating_sub(recent_room);
        self.demand.bytes.store(older_bytes + coming, Relaxed);
        self.demand.covers_ms.store(covers.as_millis() as u64, Relaxed);
    }
}
