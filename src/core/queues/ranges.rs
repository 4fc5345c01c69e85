//! Ranges of offsets that don't overlap, each with a value. Neighbours with equal values are one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

/// One read takes listed records that are this close together, with those between them.
const NEAR_OFFSETS: i64 = 64;

/// The ranges by their first offsets, each with its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranges<T> {
    all: BTreeMap<i64, (i64, T)>,
    offsets: u64,
}

impl<T> Default for Ranges<T> {
    fn default() -> Self {
        Ranges { all: BTreeMap::new(), offsets: 0 }
    }
}

/// How many offsets a range has.
pub fn size(range: &Range<i64>) -> u64 {
    range.end.saturating_sub(range.start).max(0) as u64
}

impl<T: Copy + PartialEq> Ranges<T> {
    /// How many ranges there are.
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// How many offsets they have together.
    pub fn offsets(&self) -> u64 {
        self.offsets
    }

    /// All ranges, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Range<i64>, T)> {
        self.all.iter().map(|(start, (end, value))| (*start..*end, *value))
    }

    pub fn first(&self) -> Option<(Range<i64>, T)> {
        self.iter().next()
    }

    /// The parts of the ranges that lie within `wanted`, in ascending order.
    pub fn within(&self, wanted: Range<i64>) -> impl Iterator<Item = (Range<i64>, T)> {
        let before = self.all.range(..=wanted.start).next_back();
        let from = before.map_or(wanted.start, |(start, _)| *start);
        self.all
            .range(from..wanted.end.max(from))
            .map(move |(start, (end, value))| {
                (wanted.start.max(*start)..wanted.end.min(*end), *value)
            })
            .filter(|(part, _)| !part.is_empty())
    }

    /// The end of the last range.
pub fn end(&self) -> Option<i64> { self.all.last_key_value().map(|(_, (end, _))| *end) }

/// The offsets to read for its first `records` within `wanted`, up to a wide gap.
pub fn near(&self, wanted: Range<i64>, records: u64) -> Option<Range<i64>> {
    if self.all.is_empty() { return None; }
    let mut parts = self.within(wanted).peekable();
    let start = parts.peek()?.0.start;
    let (mut end, mut left) = (start, records);
    for (offsets, _) in parts {
        if left == 0 || offsets.start > end + NEAR_OFFSETS { break; }
        let count = size(&offsets).min(left);
        (end, left) = (offsets.start + count as i64, left - count);
    }
    Some(start..end)
}

/// Removes what lies within `wanted`, and returns it.
    pub fn take(&mut self, wanted: Range<i64>) -> Vec<(Range<i64>, T)> {
        if self.all.is_empty() { return Vec::new(); }
// Mostly a range goes as it came, and one search is enough.
if let Entry::Occupied(entry) = self.all.entry(wanted.start) && entry.get().0 == wanted.end {
    self.offsets -= size(&wanted);
    return vec![(wanted, entry.remove().1)];
}
let taken: Vec<_> = self.within(wanted).collect();
        for (part, value) in &taken {
            let whole = self.all.range_mut(..=part.start).next_back();
            let (&start, (end, _)) = whole.expect("it was just found");
            let end = std::mem::replace(end, part.start);
            if start == part.start {
                self.all.remove(&start);
            }
            if part.end < end {
                self.all.insert(part.end, (end, *value));
            }
            self.offsets -= size(part);
        }
        taken
    }

    /// Adds a range, none of whose offsets is there yet.
    pub fn put(&mut self, range: Range<i64>, value: T) {
        if range.is_empty() {
            return;
        }
        self.offsets += size(&range);
        let mut end = range.end;
        if let Some(&(later_end, _)) = self.all.get(&end).filter(|(_, later)| *later == value) {
            self.all.remove(&end);
            end = later_end;
        }
        match self.all.range_mut(..range.start).next_back() {
            Some((_, earlier)) if *earlier == (range.start, value) => earlier.0 = end,
            _ => drop(self.all.insert(range.start, (end, value))),
        }
    }
}
