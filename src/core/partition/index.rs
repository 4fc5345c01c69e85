//! A partition's sparse index: finds the place of an offset in the journal.
//!
//! Runs in the recent entries of the journal cache are all listed, so that a consumer at the tail
//! gets slices of buffers without a search. For earlier runs, a few sparse index entries suffice.
//! So memory grows with the bytes of a partition and not with the number of its batches. Settled
//! records aren't in the index: `dense` finds them. `older_runs` lists the earlier runs that are
//! still in the cache, settled or not.

use std::collections::{VecDeque, vec_deque};
use std::ops::Range;

use crate::partition::older_runs::{CachedRun, OlderRuns};
use hutong_protocol::model::position::{Offset, Position};

/// A partition's sparse index gets a new entry after this many bytes of the partition's records.
const INDEX_INTERVAL_BYTES: u64 = 16 << 10;
/// The sparse index also gets a new entry after this many bytes of the journal. So the records of a
/// small partition are found without reading much of the other partitions in that journal.
const INDEX_INTERVAL_JOURNAL_BYTES: u64 = 64 << 20;

/// How many of a partition's newest runs are checked for an offset, before all its recent runs are
/// searched.
const NEWEST_RUNS: usize = 4;

/// A run of batches and its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunPlace {
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The position of the run's entry.
    pub entry: Position,
    /// Where the run begins in the entry.
    pub at: u32,
    pub bytes: u32,
    /// The largest timestamp of the run's records. If none has one, the time at which they were
    /// stored.
    pub max_timestamp: i64,
}

impl RunPlace {
    fn cached(&self) -> CachedRun {
        let position = Position(self.entry.0 + u64::from(self.at));
        CachedRun { last_offset: self.last_offset, position, bytes: self.bytes }
    }
}

/// An entry of the sparse index: an offset, and the journal position from which a reader finds that
/// offset and all later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The first offset of the run at this place.
    pub offset: Offset,
    pub entry: Position,
    /// How many bytes were appended to the partition before `offset`. After a lost journal entry,
    /// this is an estimate that may include later runs.
    pub bytes_before: u64,
    /// The largest timestamp of the partition's records before `offset`, or `i64::MIN` if there is
    /// none.
    pub max_timestamp_before: i64,
}

impl IndexEntry {
    fn at(run: &RunPlace, bytes_before: u64, timestamp_before: Option<i64>) -> IndexEntry {
        IndexEntry {
            offset: run.base_offset,
            entry: run.entry,
            bytes_before,
            max_timestamp_before: timestamp_before.unwrap_or(i64::MIN),
        }
    }
}

/// Where a reader must begin in order to find an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadStart {
    /// The offset is in the journal cache, in the run with this index in `Index::recent`.
    Recent(usize),
    /// The offset is on disk, in the entry at this position or after it.
    Journal(Position),
}

/// The index of one partition.
#[derive(Clone, Debug, Default)]
pub struct Index {
    index_entries: VecDeque<IndexEntry>,
    /// The runs before `recent` that are still in the cache.
    older: OlderRuns,
    /// The runs in the cache's recent entries, oldest first. Until the next `follow_cache`, the
    /// list may begin with runs that are no longer recent.
    recent: VecDeque<RunPlace>,
    /// The bytes of all runs ever appended, including trimmed ones.
    bytes_appended: u64,
    /// The bytes of the runs in `recent`.
    recent_bytes: u64,
    max_timestamp: Option<i64>,
    /// The largest timestamp of the runs that have left `recent`.
    evicted_max_timestamp: Option<i64>,
}

/// Shrinks a list of a partition's index that is mostly unused. A small list keeps its capacity, or
/// many quiet partitions would allocate for each new run.
fn free_unused<T>(list: &mut VecDeque<T>) {
    if list.capacity() > 4 * list.len() + 64 {
        list.shrink_to(2 * list.len());
    }
}

impl Index {
    /// Adds the newest run.
    pub fn append(&mut self, run: RunPlace) {
        self.bytes_appended += u64::from(run.bytes);
        self.recent_bytes += u64::from(run.bytes);
        self.max_timestamp = Some(self.max_timestamp.unwrap_or(i64::MIN).max(run.max_timestamp));
        self.recent.push_back(run);
    }

    /// Notes that the journal cache now begins at `start`, and has only recent entries.
    pub fn evict_before(&mut self, start: Position) {
        self.follow_cache(start, start);
    }

    /// Notes that the journal cache now begins at `cache_start`, and its recent entries at
    /// `recent_start`. Runs before `recent_start` move from `recent` into the sparse index. This
    /// call may be delayed, since readers check for themselves where the cache begins.
    pub(crate) fn follow_cache(&mut self, cache_start: Position, recent_start: Position) {
        self.older.evict_before(cache_start);
        while self.recent.front().is_some_and(|run| run.entry < recent_start) {
            let run = self.recent.pop_front().expect("it was just seen");
            if run.entry >= cache_start {
                self.older.push(run.base_offset, run.cached());
            }
            let bytes_before = self.bytes_appended - self.recent_bytes;
            self.recent_bytes -= u64::from(run.bytes);
            let index_entry = IndexEntry::at(&run, bytes_before, self.evicted_max_timestamp);
            self.evicted_max_timestamp = self.evicted_max_timestamp.max(Some(run.max_timestamp));
            if self.index_entries.back().is_none_or(|last| is_far(last, &index_entry)) {
                self.index_entries.push_back(index_entry);
            }
        }
        free_unused(&mut self.recent);
    }

    /// Forgets the runs in entries from `cut` on, which have `bytes` bytes of this partition. Their
    /// timestamps still count for the largest one, so a later search by time may find nothing.
    pub fn truncate(&mut self, cut: Position, bytes: u64) {
        self.bytes_appended -= bytes;
        while self.recent.back().is_some_and(|run| run.entry >= cut) {
            let run = self.recent.pop_back().expect("it was just seen");
            self.recent_bytes -= u64::from(run.bytes);
        }
        while self.index_entries.back().is_some_and(|index_entry| index_entry.entry >= cut) {
            self.index_entries.pop_back();
        }
        // `bytes_before` may be an estimate that includes the truncated runs, so cap it.
        if let Some(last) = self.index_entries.back_mut() {
            last.bytes_before = last.bytes_before.min(self.bytes_appended - self.recent_bytes);
        }
    }

    /// Forgets sparse index entries and runs that are only needed for offsets before `log_start`.
    pub fn trim(&mut self, log_start: Offset) {
        while self.index_entries.get(1).is_some_and(|next| next.offset <= log_start) {
            self.index_entries.pop_front();
        }
        let all_recent = self.recent.front().is_some_and(|run| run.base_offset <= log_start);
        if all_recent {
            self.index_entries.clear();
        }
        free_unused(&mut self.index_entries);
    }

    /// The first offset that the index can find.
    pub fn first_offset(&self) -> Option<Offset> {
        let recent = self.recent.front().map(|run| run.base_offset);
        self.index_entries.front().map(|index_entry| index_entry.offset).or(recent)
    }

    /// The first sparse index entry at one of these offsets.
    pub(crate) fn index_entry_within(&self, offsets: Range<Offset>) -> Option<&IndexEntry> {
        let at =
            self.index_entries.partition_point(|index_entry| index_entry.offset < offsets.start);
        self.index_entries.get(at).filter(|index_entry| index_entry.offset < offsets.end)
    }

    /// The first indexed place after the journal entry at `entry`. If there is none, the result
    /// stands for the log end, `end`.
    pub(crate) fn index_entry_behind(&self, entry: Position, end: Offset) -> IndexEntry {
        let index_entry =
            self.index_entries.iter().find(|index_entry| index_entry.entry > entry).copied();
        let run = self.recent.iter().find(|run| run.entry > entry);
        index_entry.unwrap_or_else(|| IndexEntry {
            offset: run.map_or(end, |run| run.base_offset),
            entry: run.map_or(Position(u64::MAX), |run| run.entry),
            bytes_before: self.bytes_appended,
            max_timestamp_before: i64::MIN,
        })
    }

    /// Forgets the runs before `next`, which are settled, except for those in the cache from
    /// `cache_start` on. The log ends at `end`.
    pub(super) fn release(&mut self, mut next: IndexEntry, end: Offset, cache_start: Position) {
        self.follow_cache(cache_start, next.entry);
        let settled =
            self.index_entries.partition_point(|index_entry| index_entry.entry < next.entry);
        if let Some(last) = self.index_entries.drain(..settled).next_back() {
            next.max_timestamp_before = next.max_timestamp_before.max(last.max_timestamp_before);
        }
        // The remaining runs before the first sparse index entry would be unreachable, so `next`
        // becomes the new first entry.
        if next.offset < self.first_offset().unwrap_or(end) {
            let known = self.index_entries.front().map(|index_entry| index_entry.bytes_before);
            let known = known.unwrap_or(self.bytes_appended - self.recent_bytes);
            next.bytes_before = next.bytes_before.min(known);
            self.index_entries.push_front(next);
        }
        self.index_entries.shrink_to(2 * self.index_entries.len());
    }

    /// How many bytes were appended to the partition before the place that [`Index::position_of`]
    /// returns for this offset.
    pub(crate) fn bytes_before(&self, offset: Offset) -> u64 {
        self.bytes_appended - self.bytes_from(offset)
    }

    /// The place of the batch with this offset, which must be below the log end. `None` if the
    /// offset is older than all that is known. The recent entries begin at `recent_start`.
    pub fn locate(&self, offset: Offset, recent_start: Position) -> Option<ReadStart> {
        if self.recent.front().is_some_and(|run| run.base_offset <= offset) {
            // Most consumers want one of the newest runs, so try those first. A binary search would
            // miss the CPU's cache at each step.
            let is_before = |run: &RunPlace| run.last_offset < offset;
            let at = match self.recent.iter().rev().take(NEWEST_RUNS).position(is_before) {
                Some(behind) => self.recent.len() - behind,
                None => self.recent.partition_point(is_before),
            };
            let entry = self.recent.get(at)?.entry;
            let is_recent = entry >= recent_start;
            return Some(if is_recent { ReadStart::Recent(at) } else { ReadStart::Journal(entry) });
        }
        let after = self.index_entries.partition_point(|index_entry| index_entry.offset <= offset);
        let index_entry = self.index_entries.get(after.checked_sub(1)?)?;
        Some(ReadStart::Journal(index_entry.entry))
    }

    /// The journal position from which a reader finds the batch with this offset.
    pub fn position_of(&self, offset: Offset) -> Option<Position> {
        match self.locate(offset, Position(0))? {
            ReadStart::Recent(at) => Some(self.recent[at].entry),
            ReadStart::Journal(position) => Some(position),
        }
    }

    /// Whether the run with this offset is known to lie in one of the cache's recent entries. These
    /// begin at `recent_start`.
    #[inline]
    pub(crate) fn is_recent(&self, offset: Offset, recent_start: Position) -> bool {
        matches!(self.locate(offset, recent_start), Some(ReadStart::Recent(_)))
    }

    /// All runs with records from this offset on, if the index lists them one by one. The first
    /// ones may have left the cache meanwhile.
    pub(crate) fn cached_runs(&self, offset: Offset) -> Option<impl Iterator<Item = CachedRun>> {
        let first = self.older.first().or(self.recent.front().map(|run| run.base_offset));
        first.filter(|first| *first <= offset)?;
        let recent = self.recent_from(self.recent.partition_point(|run| run.last_offset < offset));
        Some(self.older.from(offset).chain(recent.map(RunPlace::cached)))
    }

    /// Whether the run with this offset is in the cache, which begins at `cache_start`.
    pub(crate) fn is_cached(&self, offset: Offset, cache_start: Position) -> bool {
        let first = self.cached_runs(offset).and_then(|mut runs| runs.next());
        first.is_some_and(|run| run.position >= cache_start)
    }

    /// The position of the first run in the cache that has records from this offset on.
    pub(crate) fn first_cached(&self, offset: Offset, cache_start: Position) -> Option<Position> {
        let is_before = |run: &CachedRun| run.last_offset < offset || run.position < cache_start;
        let recent =
            || self.recent.get(self.recent.partition_point(|run| is_before(&run.cached())));
        let first = self.older.first_behind(is_before).or_else(|| recent().map(RunPlace::cached));
        first.map(|run| run.position)
    }

    /// The number of the recent runs, and their size.
    pub(crate) fn recent_runs(&self) -> (usize, u64) {
        (self.recent.len(), self.recent_bytes)
    }

    /// The recent runs from index `at` on.
    pub(crate) fn recent_from(&self, at: usize) -> impl Iterator<Item = &RunPlace> {
        self.recent.range(at.min(self.recent.len())..)
    }

    /// The offset from which to search for the first record with this or a later timestamp. No
    /// earlier record has one. `None` if there is no such record.
    pub(crate) fn offset_for_timestamp(&self, timestamp: i64) -> Option<Offset> {
        if self.max_timestamp.is_none_or(|largest| largest < timestamp) {
            return None;
        }
        let after = self
            .index_entries
            .partition_point(|index_entry| index_entry.max_timestamp_before < timestamp);
        // The record with that timestamp may have been deleted or settled.
        if self.evicted_max_timestamp.is_some_and(|largest| largest >= timestamp)
            && let Some(index_entry) = self.index_entries.get(after.saturating_sub(1))
        {
            return Some(index_entry.offset);
        }
        self.recent.iter().find(|run| run.max_timestamp >= timestamp).map(|run| run.base_offset)
    }

    /// The largest timestamp among the recent runs with records between `log_start` and `end`, and
    /// the first offset of its run. If `log_start` divides a run, the record with the largest
    /// timestamp may already be deleted. So such a run counts only if there is no other.
    pub(crate) fn largest_recent_timestamp(
        &self,
        log_start: Offset,
        end: Offset,
    ) -> Option<(i64, Offset)> {
        let runs = self.recent.iter().take_while(|run| run.base_offset < end);
        let largest = runs.filter(|run| run.last_offset >= log_start).max_by_key(|run| {
            let is_whole = run.base_offset >= log_start;
            (is_whole, run.max_timestamp, std::cmp::Reverse(run.base_offset))
        });
        largest.map(|run| (run.max_timestamp, run.base_offset))
    }

    /// The new log start under `retention`. It is the last sparse index entry or recent run, no
    /// later than `end`, before which everything may be deleted.
    pub(crate) fn retained_from(&self, retention: &Retention, end: Offset) -> Option<Offset> {
        let bytes_total = self.bytes_appended;
        let mut found = None;
        let mut recent_before = bytes_total - self.recent_bytes;
        let mut max_timestamp = self.evicted_max_timestamp.unwrap_or(i64::MIN);
        for index_entry in &self.index_entries {
            let bytes_behind = bytes_total - index_entry.bytes_before;
            match retention.drops(bytes_behind, index_entry.max_timestamp_before) {
                Some(true) if index_entry.offset <= end => found = Some(index_entry.offset),
                None => {}
                _ => return found,
            }
        }
        for run in &self.recent {
            match retention.drops(bytes_total - recent_before, max_timestamp) {
                Some(true) if run.base_offset <= end => found = Some(run.base_offset),
                None => {}
                _ => return found,
            }
            recent_before += u64::from(run.bytes);
            max_timestamp = max_timestamp.max(run.max_timestamp);
        }
        if retention.is_old(max_timestamp) == Some(true) { Some(end) } else { found }
    }

    /// How many bytes of batches were ever appended to the partition.
    pub(crate) fn bytes_appended(&self) -> u64 {
        self.bytes_appended
    }

    /// Roughly how many bytes the partition has from `offset` on.
    pub(crate) fn bytes_from(&self, offset: Offset) -> u64 {
        let after = self.index_entries.partition_point(|index_entry| index_entry.offset <= offset);
        let recent_start = self.recent.front().map(|run| run.base_offset);
        if recent_start.is_some_and(|start| start <= offset) {
            let at = self.recent.partition_point(|run| run.last_offset < offset);
            return self.recent.range(at..).map(|run| u64::from(run.bytes)).sum();
        }
        let before = after.checked_sub(1).map_or(0, |at| self.index_entries[at].bytes_before);
        self.bytes_appended - before
    }

    /// A lower bound for the bytes of the partition's batches from `offset` on.
    pub(crate) fn bytes_at_least(&self, offset: Offset) -> u64 {
        if let Some(index_entry) = self.index_entry_within(offset..Offset(i64::MAX)) {
            return self.bytes_appended - index_entry.bytes_before;
        }
        let at = self.recent.partition_point(|run| run.base_offset < offset);
        self.recent.range(at..).map(|run| u64::from(run.bytes)).sum()
    }

    /// How many bytes the partition has at most from `offset` on. The count stops at `enough`,
    /// which is also the result if the offset's run isn't recent.
    pub(crate) fn bytes_at_most(&self, offset: Offset, enough: u64) -> u64 {
        let Some(ReadStart::Recent(at)) = self.locate(offset, Position(0)) else { return enough };
        let sum = self
            .recent_from(at)
            .try_fold(0, |sum, run| Some(sum + u64::from(run.bytes)).filter(|sum| *sum < enough));
        sum.unwrap_or(enough)
    }

    /// The index as a checkpoint stores it: with only sparse index entries, as after a restart. It
    /// covers the runs before `end`. `bytes` is the size of the runs after that.
    pub(super) fn stored(&self, end: Offset, bytes: u64) -> StoredIndex<'_> {
        let index_entries =
            self.index_entries.partition_point(|index_entry| index_entry.offset < end);
        let mut stored = StoredIndex {
            index_entries: self.index_entries.range(..index_entries),
            more: Vec::new(),
            // `bytes_appended` may be less than `bytes` if the partition was deleted and created
            // again while the uncommitted runs were under way.
            bytes_appended: self.bytes_appended.saturating_sub(bytes),
            max_timestamp: self.evicted_max_timestamp,
        };
        let mut last = index_entries.checked_sub(1).map(|last| self.index_entries[last]);
        let mut bytes_before = self.bytes_appended - self.recent_bytes;
        for run in self.recent.iter().take_while(|run| run.base_offset < end) {
            let index_entry = IndexEntry::at(run, bytes_before, stored.max_timestamp);
            bytes_before += u64::from(run.bytes);
            stored.max_timestamp = stored.max_timestamp.max(Some(run.max_timestamp));
            if last.is_none_or(|last| is_far(&last, &index_entry)) {
                last = Some(index_entry);
                stored.more.push(index_entry);
            }
        }
        stored
    }

    pub(super) fn from_parts(
        index_entries: Vec<IndexEntry>,
        bytes_appended: u64,
        max_timestamp: Option<i64>,
    ) -> Index {
        Index {
            index_entries: index_entries.into(),
            bytes_appended,
            max_timestamp,
            evicted_max_timestamp: max_timestamp,
            ..Index::default()
        }
    }
}

/// A partition's index as a checkpoint stores it, without the list of recent runs.
pub(super) struct StoredIndex<'a> {
    /// The existing sparse index entries. `more` has the additional ones that cover the recent
    /// runs.
    pub index_entries: vec_deque::Iter<'a, IndexEntry>,
    pub more: Vec<IndexEntry>,
    pub bytes_appended: u64,
    pub max_timestamp: Option<i64>,
}

/// How long a topic keeps its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// Records before this time may be deleted.
    pub timestamp: Option<i64>,
    /// At least this many bytes are kept.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Whether retention may delete all records before some point of the log. `bytes_behind` is the
    /// size of the records from that point to the end. `None` if the earlier records have no
    /// timestamp, so that the answer depends on later ones.
    pub(crate) fn drops(&self, bytes_behind: u64, max_timestamp_before: i64) -> Option<bool> {
        let too_much = self.bytes.is_some_and(|bytes| bytes_behind >= bytes);
        if too_much { Some(true) } else { self.is_old(max_timestamp_before) }
    }

    /// Whether records with this largest timestamp are old enough to be deleted. `i64::MIN` means
    /// that there are no records. `None` if the records have no timestamp. A checkpoint then
    /// doesn't know their age, and they are deleted together with later ones.
    fn is_old(&self, max_timestamp: i64) -> Option<bool> {
        let Some(oldest) = self.timestamp else { return Some(false) };
        let is_known = max_timestamp >= 0 || max_timestamp == i64::MIN;
        is_known.then_some(max_timestamp < oldest)
    }
}

fn is_far(last: &IndexEntry, next: &IndexEntry) -> bool {
    next.bytes_before - last.bytes_before >= INDEX_INTERVAL_BYTES
        || next.entry.0 - last.entry.0 >= INDEX_INTERVAL_JOURNAL_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An index of runs with two records of `bytes` each.
    fn of_runs(count: i64, bytes: u32) -> Index {
        let mut index = Index::default();
        let bytes = 2 * bytes;
        for number in 0..count {
            index.append(RunPlace {
                base_offset: Offset(2 * number),
                last_offset: Offset(2 * number + 1),
                entry: Position(number as u64),
                at: 0,
                bytes,
                max_timestamp: 0,
            });
        }
        index
    }

    #[test]
    fn the_least_bytes_from_an_offset_have_none_from_before_it() {
        let mut index = of_runs(50, 1024);
        index.evict_before(Position(30));
        for offset in 0..=100 {
            let counted = index.bytes_at_least(Offset(offset));
            let real = 1024 * (100 - offset as u64);
            assert!(
                (counted..counted + INDEX_INTERVAL_BYTES).contains(&real),
                "{counted} from {offset}"
            );
        }
    }

    #[test]
    fn an_estimate_of_bytes_counts_no_runs_that_were_truncated() {
        let mut index = of_runs(5, 100);
        index.evict_before(Position(5));
        let offset = Offset(2);
        let entry = Position(1);
        let next = IndexEntry { offset, entry, bytes_before: u64::MAX, max_timestamp_before: 0 };
        index.release(next, Offset(10), Position(5));
        index.truncate(Position(3), 400);
        assert!(index.bytes_from(offset) <= 400);
        let retention = Retention { timestamp: None, bytes: Some(1000) };
        assert_eq!(index.retained_from(&retention, Offset(6)), None);
    }

    #[test]
    fn a_partition_that_was_busy_frees_its_memory() {
        let mut index = of_runs(10_000, INDEX_INTERVAL_BYTES as u32);
        index.evict_before(Position(u64::MAX));
        index.trim(Offset(20_000));
        assert!(index.recent.capacity() + index.index_entries.capacity() < 10);
    }
}
