//! The journal cache as a whole: the `recent` entries, and the `older` ones before them.
//!
//! The shard decides how many older entries each journal keeps (`shard/storage/cache`). Consumers,
//! followers and jobs read them in place of the disk. The scrub and repairs never do, since they
//! must see what the disk has.

use std::ops::Range;
use std::time::Duration;

use hutong_memory::borrowed::{Lender, lend};

use crate::journal::Journal;
use crate::journal::buffer::Buffer;
use crate::journal::format::{Entry, EntryHead};
use crate::journal::lent::{LentEntries, overlay};
use crate::journal::older::OlderEntry;
use crate::journal::recent::RecentEntry;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// A job borrows at most this many entries, since the shard lists them in one turn.
const LENT_ENTRIES_MAX: usize = 1 << 16;

/// The entries of a journal that should stay in the cache. A field that is `None` covers no
/// entries, not even future ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntriesToKeep {
    /// A reader, such as a consumer or a follower, is known to need the entries from this position
    /// on.
    pub needed_from: Option<Position>,
    /// The entries from this position on are worth keeping if there is memory to spare.
    pub spare_from: Option<Position>,
}

impl Default for EntriesToKeep {
    fn default() -> EntriesToKeep {
        EntriesToKeep { needed_from: None, spare_from: Some(Position(0)) }
    }
}

impl EntriesToKeep {
    #[inline]
    pub fn is_any(self) -> bool {
        self.needed_from.is_some() || self.spare_from.is_some()
    }
}

/// An entry's priority for staying in the cache, from lowest to highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    None,
    Spare,
    Needed,
}

/// Cached entries that a job on another thread has borrowed. `from` is the position of the first
/// one.
#[derive(Debug)]
pub(super) struct Lending {
    from: Position,
    lender: Lender,
}

/// An entry anywhere in the cache.
pub(crate) struct CachedEntry<'a> {
    pub position: Position,
    pub buffer: &'a Buffer,
    /// The entry's bytes in the buffer. They may lack its padding, which is all zeros.
    pub place: Range<usize>,
}

impl<'a> From<&'a OlderEntry> for CachedEntry<'a> {
    fn from(OlderEntry { position, buffer, at, bytes, .. }: &'a OlderEntry) -> Self {
        CachedEntry { position: *position, buffer, place: *at as usize..(at + bytes) as usize }
    }
}

impl<'a> From<&'a RecentEntry> for CachedEntry<'a> {
    fn from(RecentEntry { position, buffer, .. }: &'a RecentEntry) -> Self {
        CachedEntry { position: *position, buffer, place: 0..buffer.bytes().len() }
    }
}

impl<'a> CachedEntry<'a> {
    fn bytes(&self) -> &'a [u8] {
        &self.buffer.bytes()[self.place.clone()]
    }
}

/// Looks up journal positions in the cache. The positions must be asked for in ascending order.
pub(crate) struct CacheCursor<'a> {
    journal: &'a Journal,
    /// The index of the older entry that was found last.
    older: usize,
}

impl<'a> CacheCursor<'a> {
    /// The buffer with the byte at this position, and the byte's index in that buffer.
    pub fn find(&mut self, position: Position) -> Option<(&'a Buffer, usize)> {
        let Journal { older, recent, .. } = self.journal;
        self.older = older.find(position, self.older);
        let entry = match older.get(self.older) {
            Some(entry) => CachedEntry::from(entry),
            None => CachedEntry::from(recent.ending_behind(position).next()?),
        };
        let within = position.0.checked_sub(entry.position.0)?;
        Some((entry.buffer, entry.place.start + within as usize))
    }
}

impl Journal {
    /// Evicts recent entries until the rest is within its limit. Entries that end after `keep_from`
    /// stay. An evicted entry joins the older entries if those are wanted and the shard
    /// `has_memory`, and leaves the cache otherwise. Returns the number of runs in the evicted
    /// entries, or `None` if none was evicted.
    #[inline]
    pub fn evict_recent(
        &mut self,
        keep_from: Position,
        has_memory: bool,
        now: Time,
    ) -> Option<usize> {
        self.recent.date(now);
        let added = std::mem::take(&mut self.recent.added_bytes);
        let is_wanted = self.wanted().is_any();
        self.older.wanted_bytes += if is_wanted { added } else { 0 };
        let mut runs = None;
        self.recent.evict(keep_from.min(self.flush.flushed()), |entry| {
            let count = Entry::of_buffer(entry.buffer.bytes(), entry.position).header.run_count;
            *runs.get_or_insert(0) += count as usize;
            // The cache must have no gap. So while any older entry is left, this one must join
            // them, even if it isn't wanted.
            match (has_memory && is_wanted) || self.older.first().is_some() {
                true => self.older.push(entry),
                false => self.cached_since = Some(entry.time),
            }
        });
        runs
    }

    /// Evicts the oldest of the older entries, and returns the number of its runs.
    pub(crate) fn evict_older(&mut self) -> usize {
        let Some(entry) = self.older.pop() else { return 0 };
        self.cached_since = Some(entry.time);
        entry.runs as usize
    }

    /// Empties the cache.
    pub(super) fn clear_cache(&mut self) {
        let newest = self.recent.from(Position(0)).map(|entry| entry.time).max();
        self.cached_since = self.cached_since.max(newest);
        self.recent.truncate(Position(0));
        self.older = Default::default();
        self.lendings.iter().for_each(|lending| lending.lender.recall());
    }

    /// The memory that the older entries take.
    pub(crate) fn older_bytes(&self) -> usize {
        self.older.bytes()
    }

    /// The memory that the recent entries take.
    pub(crate) fn recent_bytes(&self) -> usize {
        self.recent.bytes()
    }

    /// The size of all entries that have come into the cache while older entries were wanted.
    pub(crate) fn wanted_bytes(&self) -> u64 {
        self.older.wanted_bytes
    }

    /// The entries that should stay in the cache.
    #[inline]
    pub(crate) fn wanted(&self) -> EntriesToKeep {
        self.older.wanted
    }

    /// Sets which entries should stay in the cache.
    pub(crate) fn want(&mut self, wanted: EntriesToKeep) {
        self.older.wanted = wanted;
    }

    /// How much the oldest of the older entries is wanted, and when it came into the cache.
    pub(crate) fn oldest(&self) -> Option<(Claim, Time)> {
        let entry = self.older.first()?;
        let EntriesToKeep { needed_from, spare_from } = self.wanted();
        let reaches = |from: Option<Position>| from.is_some_and(|from| from < entry.end());
        let claim = match (reaches(needed_from), reaches(spare_from)) {
            (true, _) => Claim::Needed,
            (false, true) => Claim::Spare,
            (false, false) => Claim::None,
        };
        Some((claim, entry.time))
    }

    /// About how much memory the needed older entries take, and when the first of them came into
    /// the cache. `None` if there are none.
    pub(crate) fn needed_older(&self) -> Option<(usize, Time)> {
        let first = self.older.ending_behind(self.wanted().needed_from?).next()?;
        let length = |from: Position| u128::from(self.recent_start().0.saturating_sub(from.0));
        let all = length(self.older_start()?).max(1);
        Some(((self.older.bytes() as u128 * length(first.position) / all) as usize, first.time))
    }

    /// When the first cached entry that ends after `position` came into the cache.
    pub(crate) fn time_at(&self, position: Position) -> Option<Time> {
        let older = self.older.ending_behind(position).next().map(|entry| entry.time);
        older.or_else(|| self.recent.ending_behind(position).next().map(|entry| entry.time))
    }

    /// The position of the first older entry that entered the cache at `time - span` or later. If
    /// there is none, the start of the recent entries.
    pub(crate) fn position_before(&self, time: Time, span: Duration) -> Position {
        let since = Time(time.0.saturating_sub(span.as_nanos() as u64));
        self.older.first_since(since).map_or(self.recent_start(), |entry| entry.position)
    }

    /// The time since the oldest of the recent entries entered the cache.
    pub(crate) fn recent_time(&self, now: Time) -> Duration {
        self.recent.first().map_or(Duration::ZERO, |entry| now.since(entry.time))
    }

    /// Copies the entries that end after `from` out of arenas that are draining, which means that
    /// the shard must give their memory back. Stops after about `budget` bytes, and then returns
    /// the position at which to continue.
    pub(crate) fn leave_draining(&mut self, from: Position, budget: usize) -> Option<Position> {
        self.older.leave_draining(from, budget).or_else(|| self.recent.leave_draining(from, budget))
    }

    /// A time after which all appended entries are still in the cache. `None` if no entry has left
    /// the cache yet.
    pub(crate) fn cached_since(&self) -> Option<Time> {
        self.cached_since
    }

    /// The position of the oldest of the older entries, if there is one. Everything after it is in
    /// memory.
    #[inline]
    pub(crate) fn older_start(&self) -> Option<Position> {
        self.older.first().map(|entry| entry.position)
    }

    /// The beginning of the cache. Everything after it is in memory.
    pub fn cache_start(&self) -> Position {
        self.older_start().unwrap_or_else(|| self.recent_start())
    }

    /// A cursor at the beginning of the cache.
    pub(crate) fn cache_cursor(&self) -> CacheCursor<'_> {
        CacheCursor { journal: self, older: 0 }
    }

    fn cached_behind(&self, position: Position) -> impl Iterator<Item = CachedEntry<'_>> {
        let older = self.older.ending_behind(position).map(CachedEntry::from);
        older.chain(self.recent.ending_behind(position).map(CachedEntry::from))
    }

    /// Whether the cache has older entries, and holds the successor of the entry that ends at `end`
    /// and has the checksum `crc`.
    pub(crate) fn caches_entry_behind(&self, end: Position, crc: u32) -> bool {
        let at = self.entry_start(end);
        self.older_start().is_some_and(|start| start <= at)
            && self.cached_behind(end).next().is_some_and(|entry| {
                let head = EntryHead::read(entry.bytes(), entry.position);
                (entry.position == at || entry.position == self.next_segment_start(at))
                    && head.is_some_and(|head| head.header.previous_crc == crc)
            })
    }

    /// A copy of this many bytes of the journal, with zeros where it has no entry. `None` unless
    /// the older entries reach back to `position`.
    pub(crate) fn read_cached(&self, position: Position, bytes: usize) -> Option<Buffer> {
        self.older_start().filter(|start| *start <= position)?;
        let entries = self.cached_behind(position).map(|entry| (entry.position, entry.bytes()));
        Some(Buffer::build(bytes, |into| overlay(entries, position, into)))
    }

    /// Lets a job read the cached entries at these positions, for as long as they stay in the
    /// cache. `None` if the journal has no older entries, or if no cached entry lies in the range.
    pub(crate) fn lend(&mut self, positions: Range<Position>) -> Option<LentEntries> {
        self.older_start()?;
        let mut entries = self.cached_behind(positions.start).peekable();
        let mut starts = Vec::new();
        let mut parts = Vec::new();
        while let Some(entry) = entries
            .next_if(|entry| entry.position < positions.end && parts.len() < LENT_ENTRIES_MAX)
        {
            starts.push(entry.position);
            parts.push((entry.buffer.clone().into_buffer(), entry.place));
        }
        let end = entries.next().map_or(self.append, |entry| entry.position);
        drop(entries);
        let from = *starts.first()?;
        let (lender, borrowed) = lend(parts);
        self.lendings.push(Lending { from, lender });
        Some(LentEntries::new(borrowed, starts, end, self.segment_bytes()))
    }

    /// Polls the entries that jobs have borrowed. A job's entries are recalled once the first of
    /// them has left the cache, and freed once the job has stopped reading them. Returns whether
    /// some are still lent.
    pub(crate) fn poll_lendings(&mut self) -> bool {
        let start = self.cache_start();
        self.lendings.retain(|Lending { from, lender }| {
            if *from < start {
                lender.recall();
            }
            !lender.is_over()
        });
        !self.lendings.is_empty()
    }
}
