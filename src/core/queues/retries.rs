//! The due records of a lane that were delivered before, and whose turn it is among them.
//!
//! Retries go in rounds, so that records that keep failing hold up no others. A record's last
//! delivery comes alone, or one bad record would take its whole batch along. Only if last
//! deliveries pile up, more and more of them share a fetch.

use std::ops::Range;

use super::ranges::Ranges;

/// The pile of last deliveries must have shrunk after so many fetches of it and so much time.
const PILE_FETCHES: u32 = 4;
const PILE_MS: u64 = 2_000;

/// The values of the ranges are numbers of deliveries. Times are in milliseconds since 1970.
#[derive(Debug, Default)]
pub(super) struct Retries {
    pub again: Ranges<u16>,
    /// The records whose next delivery is their last one.
    pub last: Ranges<u16>,
    /// The group's limit of deliveries, by which the two are told apart.
    limit: u32,
    /// The offsets of `again` that are left of this round, and when it began.
    pub round: Range<i64>,
    round_at: i64,
    /// No record of `again` was due before this time.
    since: i64,
    pile: Pile,
}

/// The history of `last` since it was empty.
#[derive(Debug, Default)]
struct Pile {
    since: i64,
    doublings: u32,
    /// The time and the size at the last comparison, and the fetches since.
    compared: Option<(i64, u64)>,
    fetches: u32,
}

impl Retries {
    pub fn offsets(&self) -> u64 {
        self.again.offsets() + self.last.offsets()
    }

    /// Adds records that became due at a time.
    pub fn put(&mut self, offsets: Range<i64>, deliveries: u16, due: i64) {
        // With only two deliveries, every retry would come alone.
        if self.limit > 2 && u32::from(deliveries) + 1 >= self.limit {
            if self.last.count() == 0 {
                self.pile = Pile { since: due, ..Pile::default() };
            }
            return self.last.put(offsets, deliveries);
        }
        if self.again.count() == 0 {
            (self.since, self.round_at, self.round) = (due, due, 0..0);
        }
        self.again.put(offsets, deliveries);
    }

    pub fn take(&mut self, offsets: Range<i64>) -> Vec<(Range<i64>, u16)> {
        [self.again.take(offsets.clone()), self.last.take(offsets)].concat()
    }

    /// Sorts the records anew if the limit of deliveries has changed.
    pub fn follow(&mut self, limit: u32, now: i64) {
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.take(0..i64::MAX).into_iter().for_each(|(it, count)| self.put(it, count, now));
        }
    }

    /// The offsets to read for so many records of `again`.
    pub fn next(&mut self, records: u64, now: i64) -> Option<Range<i64>> {
        let end = self.again.end()?;
        self.again.near(self.round.clone(), records).or_else(|| {
            (self.round, self.since, self.round_at) = (0..end, self.round_at, now);
            self.again.near(0..end, records)
        })
    }

    /// How many last deliveries may share a fetch.
    pub fn portion(&self) -> usize {
        1 << self.pile.doublings.min(20)
    }

    /// Notes that a fetch begins to take last deliveries.
    pub fn on_last_fetch(&mut self, now: i64) {
        let (pile, size) = (&mut self.pile, self.last.offsets());
        let (at, before) = *pile.compared.get_or_insert((now, size));
        if pile.fetches >= PILE_FETCHES && now.abs_diff(at) >= PILE_MS {
            pile.doublings += u32::from(size >= before);
            (pile.compared, pile.fetches) = (Some((now, size)), 0);
        }
        pile.fetches += 1;
    }

    /// A time before which none of the records was due.
    pub fn since(&self) -> Option<i64> {
        let both = [(&self.again, self.since), (&self.last, self.pile.since)];
        both.into_iter().filter(|(it, _)| it.count() > 0).map(|(_, since)| since).min()
    }
}
