//! A first-fit bitmap allocator for the units of an arena, with one bit for each unit.
//!
//! A request gets the first gap that is long enough, and exactly the units that it needs. The
//! journal cache holds gigabytes of buffers of any size, so rounding them up would waste much.

use std::ops::Range;

const WORD_BITS: usize = u64::BITS as usize;

/// The units of an arena.
#[derive(Clone, Debug)]
pub(crate) struct Units {
    /// A set bit is a unit in use.
    words: Box<[u64]>,
    in_use: usize,
    /// All units before this one are in use.
    first_free: usize,
    /// No gap is longer than this. So the search skips a full arena at once.
    longest_gap: usize,
}

impl Units {
    /// This many free units. The number must be a multiple of 64.
    pub fn new(count: usize) -> Units {
        let words = vec![0; count / WORD_BITS].into();
        Units { words, in_use: 0, first_free: 0, longest_gap: count }
    }

    /// Whether no unit is in use.
    pub fn is_unused(&self) -> bool {
        self.in_use == 0
    }

    /// How many units are in use.
    pub fn in_use(&self) -> usize {
        self.in_use
    }

    /// Whether none of these units is in use. Both ends must be multiples of 64.
    pub fn are_free(&self, units: Range<usize>) -> bool {
        self.words[units.start / WORD_BITS..units.end / WORD_BITS].iter().all(|word| *word == 0)
    }

    /// Takes this many units in a row, and returns the first one.
    #[inline]
    pub fn take(&mut self, count: usize) -> Option<usize> {
        if count > self.longest_gap { None } else { self.search(count) }
    }

    fn search(&mut self, count: usize) -> Option<usize> {
        let all = self.words.len() * WORD_BITS;
        self.first_free = self.next(self.first_free..all, false);
        let mut start = self.first_free;
        let mut longest = 0;
        while start < all {
            let end = self.next(start..all.min(start + count), true);
            if end - start == count {
                self.take_exactly(start..end);
                return Some(start);
            }
            longest = longest.max(end - start);
            start = self.next(end..all, false);
        }
        self.longest_gap = longest;
        None
    }

    /// Takes these units, which must be free.
    #[inline]
    pub fn take_exactly(&mut self, units: Range<usize>) {
        self.in_use += units.len();
        self.flip(units);
    }

    /// Frees units that were taken.
    pub fn give_back(&mut self, units: Range<usize>) {
        self.in_use -= units.len();
        self.first_free = self.first_free.min(units.start);
        self.longest_gap = self.words.len() * WORD_BITS;
        self.flip(units);
    }

    /// The first of these units that is in use if `is_used` is set, and the first free one
    /// otherwise. If there is none, the end of the range.
    #[inline]
    fn next(&self, units: Range<usize>, is_used: bool) -> usize {
        let mut at = units.start;
        while at < units.end {
            let word = self.words[at / WORD_BITS];
            let wanted = (if is_used { word } else { !word }) >> (at % WORD_BITS);
            if wanted != 0 {
                return units.end.min(at + wanted.trailing_zeros() as usize);
            }
            at += WORD_BITS - at % WORD_BITS;
        }
        units.end
    }

    #[inline]
    fn flip(&mut self, mut units: Range<usize>) {
        while !units.is_empty() {
            let shift = units.start % WORD_BITS;
            let bits = units.len().min(WORD_BITS - shift);
            self.words[units.start / WORD_BITS] ^= u64::MAX >> (WORD_BITS - bits) << shift;
            units.start += bits;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn each_request_gets_the_first_gap_that_is_long_enough_and_all_units_come_back(
            words in 1..40_usize,
            steps in prop::collection::vec(
                (1..300_usize, any::<prop::sample::Index>(), any::<bool>()), 1..200),
        ) {
            let mut units = Units::new(words * WORD_BITS);
            let mut used = vec![false; words * WORD_BITS];
            let mut taken: Vec<Range<usize>> = Vec::new();
            for (count, which, gives_back) in steps {
                if gives_back && !taken.is_empty() {
                    let range = taken.swap_remove(which.index(taken.len()));
                    used[range.clone()].fill(false);
                    units.give_back(range);
                    continue;
                }
                let first = used.windows(count).position(|gap| !gap.contains(&true));
                prop_assert_eq!(units.take(count), first);
                if let Some(first) = first {
                    used[first..first + count].fill(true);
                    taken.push(first..first + count);
                }
            }
            taken.into_iter().for_each(|range| units.give_back(range));
            prop_assert!(units.is_unused() && units.are_free(0..used.len()));
        }
    }
}
