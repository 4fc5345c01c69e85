//! The due records of a priority level that were delivered before, and the order in which they are
//! retried.
//!
//! Retries go round-robin, so that records that keep failing hold up no others. A record's final
//! attempt is delivered alone, or one bad record would make all records of its fetch fail for good.
//! Only if final attempts pile up do more and more of them share a fetch.

use std::ops::Range;

use super::ranges::Ranges;

/// If the backlog of final attempts hasn't shrunk after this many fetches and `PILE_MS`, twice as
/// many of them may share a fetch.
const PILE_FETCHES: u32 = 4;
const PILE_MS: u64 = 2_000;

/// The due records that were delivered before. The value of each range is its number of deliveries.
/// Times are in milliseconds since 1970.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// The records that have more than one attempt left.
    pub again: Ranges<u16>,
    /// The records whose next delivery is their last one.
    pub last: Ranges<u16>,
    /// The share group's limit of deliveries. It decides whether a record's next delivery is an
    /// ordinary retry (`again`) or its final attempt (`last`).
    limit: u32,
    /// The offsets that are left of the current round of retries. A round goes once through the
    /// records that have more than one attempt left.
    pub round: Range<i64>,
    /// When the current round of retries began.
    round_at: i64,
    /// No record that has more than one attempt left was due before this time.
    since: i64,
    pile: Pile,
}

/// How the backlog of final attempts has developed since it was last empty.
#[derive(Debug, Default)]
struct Pile {
    since: i64,
    /// How often the number of final attempts in one fetch was doubled.
    doublings: u32,
    compared: Option<PileSample>,
    /// How many fetches have taken final attempts since the size of their backlog was last noted.
    fetches: u32,
}

/// The size of the backlog of final attempts at some time.
#[derive(Clone, Copy, Debug)]
struct PileSample {
    at: i64,
    records: u64,
}

impl Retries {
    pub fn offsets(&self) -> u64 {
        self.again.offsets() + self.last.offsets()
    }

    /// Adds records that became due at a time.
    pub fn put(&mut self, offsets: Range<i64>, deliveries: u16, due: i64) {
        // With a limit of two deliveries or fewer, final attempts aren't set apart, since every
        // retry would then be delivered alone.
        if self.limit > 2 && u32::from(deliveries) + 1 >= self.limit {
            if self.last.count() == 0 {
                self.pile = Pile { since: due, ..Pile::default() };
            }
            return self.last.put(offsets, deliveries);
        }
        if self.again.count() == 0 {
            self.since = due;
            self.round_at = due;
            self.round = 0..0;
        }
        self.again.put(offsets, deliveries);
    }

    pub fn take(&mut self, offsets: Range<i64>) -> Vec<(Range<i64>, u16)> {
        [self.again.take(offsets.clone()), self.last.take(offsets)].concat()
    }

    /// Divides the records anew between `again` and `last`, if the limit of deliveries has changed.
    pub fn follow(&mut self, limit: u32, now: i64) {
        if std::mem::replace(&mut self.limit, limit) != limit {
            for (offsets, deliveries) in self.take(0..i64::MAX) {
                self.put(offsets, deliveries, now);
            }
        }
    }

    /// The offsets to read for the next `records` retries. Begins a new round when the current one
    /// is over.
    pub fn next(&mut self, records: u64, now: i64) -> Option<Range<i64>> {
        let end = self.again.end()?;
        self.again.near(self.round.clone(), records).or_else(|| {
            self.round = 0..end;
            self.since = self.round_at;
            self.round_at = now;
            self.again.near(0..end, records)
        })
    }

    /// How many final attempts may share a fetch.
    pub fn portion(&self) -> usize {
        1 << self.pile.doublings.min(20)
    }

    /// Notes that a fetch begins to take final attempts, and lets more of them share a fetch if
    /// their backlog doesn't shrink.
    pub fn on_last_fetch(&mut self, now: i64) {
        let pile = &mut self.pile;
        let size = self.last.offsets();
        let sample = PileSample { at: now, records: size };
        let before = *pile.compared.get_or_insert(sample);
        if pile.fetches >= PILE_FETCHES && now.abs_diff(before.at) >= PILE_MS {
            pile.doublings += u32::from(size >= before.records);
            pile.compared = Some(sample);
            pile.fetches = 0;
        }
        pile.fetches += 1;
    }

    /// A time before which none of the waiting retries was due.
    pub fn since(&self) -> Option<i64> {
        let both = [(&self.again, self.since), (&self.last, self.pile.since)];
        both.into_iter().filter(|(ranges, _)| ranges.count() > 0).map(|(_, since)| since).min()
    }
}
