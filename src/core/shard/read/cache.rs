//! The first tier: reads a partition's records from the journal cache, which never waits.

use crate::journal::cache::CacheCursor;
use crate::partition::Partition;
use crate::partition::older_runs::CachedRun;
use crate::shard::log::Log;
use crate::shard::read::partition::{PartitionReader, ReadOutcome};
use crate::shard::replication::RaftGroup;

impl PartitionReader {
    /// Takes the next records from the recent entries, from the partition's recent run `at` on.
    pub(crate) fn take_recent(
        &mut self,
        group: &RaftGroup,
        partition: &Partition,
        at: usize,
    ) -> ReadOutcome {
        self.scan = None;
        self.previous_crc = None;
        for run in partition.index.recent_from(at) {
            if run.base_offset >= self.end || self.is_satisfied() {
                break;
            }
            let entry = group.log.journal.recent(run.entry).expect("recent runs are in the cache");
            let place = run.at as usize..run.at as usize + run.bytes as usize;
            if !self.take_run(&entry.buffer, place, run.last_offset, run.max_timestamp) {
                break;
            }
        }
        ReadOutcome::Done
    }

    /// Takes the next records from the older entries of the journal cache, and then from the recent
    /// ones. Returns false if the cache doesn't reach back to them, or if they are recent anyway.
    #[inline]
    pub(crate) fn take_older(&mut self, log: &Log, partition: &Partition) -> bool {
        log.journal.older_start().is_some()
            && !self.is_search()
            && !partition.index.is_recent(self.next, log.journal.recent_start())
            && log.cached_runs(partition, self.next).is_some_and(|runs| {
                self.take_cached(log.journal.cache_cursor(), runs);
                true
            })
    }

    fn take_cached(&mut self, mut cache: CacheCursor<'_>, runs: impl Iterator<Item = CachedRun>) {
        self.forget_place();
        for CachedRun { last_offset, position, bytes } in runs {
            if self.next >= self.end || self.is_satisfied() {
                break;
            }
            let (buffer, at) = cache.find(position).expect("the cache has no gap");
            // The run's timestamp isn't known, so a topic's delay is checked batch by batch.
            if !self.take_run(buffer, at..at + bytes as usize, last_offset, i64::MAX) {
                break;
            }
        }
    }
}
