//! Ranges of offsets that don't overlap, each with a value. Adjacent ranges with equal values are
//! joined.
//!
//! An ordered queue changes several ranges for each record. So the ranges lie in short sorted
//! vectors, the *chunks*, where one search finds a range and both its neighbours. A `BTreeMap`
//! would need three searches.

use std::collections::VecDeque;
use std::ops::Range;

/// Ranges that are at most this many offsets apart are fetched by one read, together with the
/// records between them.
const NEAR_OFFSETS: i64 = 64;

/// A vector of ranges is split in two once it has this many.
const CHUNK_MAX: usize = 32;

#[derive(Clone, Debug)]
pub struct Ranges<T> {
    /// The ranges in ascending order, in short vectors. No vector is empty.
    chunks: VecDeque<Vec<(Range<i64>, T)>>,
    count: usize,
    offsets: u64,
}

/// The indexes that locate one range of offsets: of its vector, and within that vector.
#[derive(Clone, Copy)]
struct RangeIndex {
    chunk: usize,
    /// The index of the range within its vector.
    at: usize,
}

impl<T> Default for Ranges<T> {
    fn default() -> Self {
        Ranges { chunks: VecDeque::new(), count: 0, offsets: 0 }
    }
}

impl<T: PartialEq> PartialEq for Ranges<T> {
    fn eq(&self, other: &Self) -> bool {
        self.chunks.iter().flatten().eq(other.chunks.iter().flatten())
    }
}

impl<T: Eq> Eq for Ranges<T> {}

/// How many offsets a range has.
pub fn size(range: &Range<i64>) -> u64 {
    range.end.saturating_sub(range.start).max(0) as u64
}

impl<T: Copy + PartialEq> Ranges<T> {
    /// How many ranges there are.
    pub fn count(&self) -> usize {
        self.count
    }

    /// How many offsets all ranges have together.
    pub fn offsets(&self) -> u64 {
        self.offsets
    }

    /// All ranges, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Range<i64>, T)> {
        self.chunks.iter().flatten().cloned()
    }

    pub fn first(&self) -> Option<(Range<i64>, T)> {
        self.iter().next()
    }

    /// The parts of the ranges that lie within `wanted`, in ascending order.
    pub fn within(&self, wanted: Range<i64>) -> impl Iterator<Item = (Range<i64>, T)> {
        let RangeIndex { mut chunk, mut at } = self.find(wanted.start);
        std::iter::from_fn(move || {
            let ranges = self.chunks.get(chunk)?;
            let (range, value) = &ranges[at];
            at += 1;
            if at == ranges.len() {
                chunk += 1;
                at = 0;
            }
            let part = wanted.start.max(range.start)..wanted.end.min(range.end);
            (!part.is_empty()).then_some((part, *value))
        })
    }

    /// The end of the last range.
    pub fn end(&self) -> Option<i64> {
        let (last, _) = self.chunks.back()?.last()?;
        Some(last.end)
    }

    /// The offsets that one read must cover to get the first `records` offsets within `wanted`.
    /// They end early at a gap of more than `NEAR_OFFSETS`.
    pub fn near(&self, wanted: Range<i64>, records: u64) -> Option<Range<i64>> {
        let mut parts = self.within(wanted).peekable();
        let (first, _) = parts.peek()?;
        let start = first.start;
        let mut end = start;
        let mut left = records;
        for (offsets, _) in parts {
            if left == 0 || offsets.start > end + NEAR_OFFSETS {
                break;
            }
            let count = size(&offsets).min(left);
            end = offsets.start + count as i64;
            left -= count;
        }
        Some(start..end)
    }

    /// Removes what lies within `wanted`, and returns it.
    pub fn take(&mut self, mut wanted: Range<i64>) -> Vec<(Range<i64>, T)> {
        std::iter::from_fn(|| self.pop(&mut wanted)).collect()
    }

    /// Removes what lies within `wanted`.
    pub fn remove(&mut self, mut wanted: Range<i64>) {
        while self.pop(&mut wanted).is_some() {}
    }

    /// Removes and returns the first part of a range that lies within `wanted`. Moves the start of
    /// `wanted` past that part.
    pub fn pop(&mut self, wanted: &mut Range<i64>) -> Option<(Range<i64>, T)> {
        if wanted.is_empty() || self.count == 0 {
            return None;
        }
        let RangeIndex { chunk, at } = self.find(wanted.start);
        let (range, value) = &mut self.chunks.get_mut(chunk)?[at];
        let part = wanted.start.max(range.start)..wanted.end.min(range.end);
        let value = *value;
        match (range.start < part.start, part.end < range.end) {
            _ if part.is_empty() => return None,
            (false, false) => self.delete(RangeIndex { chunk, at }),
            (false, true) => range.start = part.end,
            (true, false) => range.end = part.start,
            (true, true) => {
                let rest = part.end..std::mem::replace(&mut range.end, part.start);
                self.insert(RangeIndex { chunk, at: at + 1 }, rest, value);
            }
        }
        self.offsets -= size(&part);
        wanted.start = part.end;
        Some((part, value))
    }

    /// Adds a range, none of whose offsets is there yet.
    pub fn put(&mut self, range: Range<i64>, value: T) {
        if range.is_empty() {
            return;
        }
        self.offsets += size(&range);
        let behind = self.find(range.start);
        let later = self.chunks.get_mut(behind.chunk).map(|chunk| &mut chunk[behind.at]);
        let later = later.filter(|(later, same)| later.start == range.end && *same == value);
        let joined_end = later.map(|(later, _)| {
            later.start = range.start;
            later.end
        });
        let RangeIndex { chunk, at } = match behind {
            RangeIndex { chunk: chunk @ 1.., at: 0 } => {
                RangeIndex { chunk: chunk - 1, at: self.chunks[chunk - 1].len() }
            }
            index => index,
        };
        let earlier = at.checked_sub(1).map(|at| &mut self.chunks[chunk][at]);
        match (
            earlier.filter(|(earlier, same)| earlier.end == range.start && *same == value),
            joined_end,
        ) {
            (None, None) => self.insert(RangeIndex { chunk, at }, range, value),
            (None, Some(_)) => {}
            (Some((earlier, _)), None) => earlier.end = range.end,
            (Some((earlier, _)), Some(end)) => {
                earlier.end = end;
                self.delete(behind);
            }
        }
    }

    /// Locates the first range that ends after an offset. If there is none, the result points past
    /// the last vector of ranges.
    fn find(&self, offset: i64) -> RangeIndex {
        let is_before = |(range, _): &(Range<i64>, T)| range.end <= offset;
        let chunk = self.chunks.partition_point(|ranges| ranges.last().is_some_and(is_before));
        let at = self.chunks.get(chunk).map_or(0, |ranges| ranges.partition_point(is_before));
        RangeIndex { chunk, at }
    }

    fn insert(&mut self, RangeIndex { chunk, at }: RangeIndex, range: Range<i64>, value: T) {
        self.count += 1;
        let Some(ranges) = self.chunks.get_mut(chunk) else {
            return self.chunks.push_back(vec![(range, value)]);
        };
        ranges.insert(at, (range, value));
        if ranges.len() == CHUNK_MAX {
            let mut half = Vec::with_capacity(CHUNK_MAX);
            half.extend(ranges.drain(CHUNK_MAX / 2..));
            self.chunks.insert(chunk + 1, half);
        }
    }

    fn delete(&mut self, RangeIndex { chunk, at }: RangeIndex) {
        self.count -= 1;
        self.chunks[chunk].remove(at);
        let left = self.chunks[chunk].len();
        // Drop an empty chunk, and merge a small one into its predecessor, to save memory.
        if left == 0 {
            self.chunks.remove(chunk);
        } else if chunk > 0 && self.chunks[chunk - 1].len() + left <= CHUNK_MAX / 2 {
            let rest = self.chunks.remove(chunk).expect("it is there");
            self.chunks[chunk - 1].extend(rest);
        }
    }
}
