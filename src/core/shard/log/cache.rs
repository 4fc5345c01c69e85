//! Keeps a group's partitions and its replica in step with the journal cache, and says which
//! records may be read from the cache although they are settled.

use crate::partition::Partition;
use crate::partition::older_runs::CachedRun;
use crate::shard::log::Log;
use hutong_protocol::model::position::{LogIndex, Offset};
use hutong_protocol::model::time::Time;

impl Log {
    /// Keeps the cache's recent entries within their limit. Evicted ones stay cached as older
    /// entries if the shard `has_memory` and a reader may want them. Returns whether any entry was
    /// evicted.
    pub fn evict_recent(&mut self, has_memory: bool, now: Time) -> bool {
        let runs = self.journal.evict_recent(self.applied.end, has_memory, now);
        if let Some(runs) = runs {
            self.on_evicted(runs);
        }
        // Raft's log in memory is shortened to the cache's recent entries, since Raft's messages
        // can only carry those.
        let first = self.journal.first_recent().map(|entry| LogIndex(entry.index.0 - 1));
        self.replica.compact(first.unwrap_or(self.applied.index));
        runs.is_some()
    }

    /// Evicts the oldest of the cache's older entries, which precede the recent ones. From then on
    /// that entry is read from disk.
    pub(crate) fn evict_older(&mut self) {
        let runs = self.journal.evict_older();
        self.on_evicted(runs);
    }

    fn on_evicted(&mut self, runs: usize) {
        self.partitions.evict(runs, self.journal.cache_start(), self.journal.recent_start());
    }

    /// The cached runs of a partition from this offset on, if the cache's older entries reach back
    /// to that offset.
    ///
    /// The cache has records as they were written. So it can't stand in for settled records that
    /// compaction may have changed.
    pub(crate) fn cached_runs<'a>(
        &self,
        partition: &'a Partition,
        offset: Offset,
    ) -> Option<impl Iterator<Item = CachedRun> + use<'a>> {
        let start = self.journal.older_start()?;
        let key = partition.key;
        let settled = &self.settled;
        let is_compacted = settled.erasures.partitions.contains_key(&key)
            || settled.manifest.cleaned(key).is_some()
            || offset < partition.forgotten();
        if is_compacted && offset < settled.manifest.end(key).max(partition.journal_from()) {
            return None;
        }
        let mut runs = partition.index.cached_runs(offset)?.peekable();
        runs.peek().filter(|run| run.position >= start)?;
        Some(runs)
    }
}
