//! Adds up all intervals of a log, to one histogram for each tag.

use std::path::{Path, PathBuf};

use hdrhistogram::Histogram;

use crate::error::Error;
use crate::log::{Interval, LogReader};

/// A log with its intervals added up.
pub struct Totals {
    pub path: PathBuf,
    /// In the order of their names. Intervals without a tag come first.
    pub tags: Vec<Total>,
    /// The number of the last line, if it is incomplete.
    pub torn: Option<u64>,
}

/// All intervals of one tag.
#[derive(Clone)]
pub struct Total {
    pub tag: Option<String>,
    pub histogram: Histogram<u64>,
    pub intervals: u64,
    /// When the first interval began, in seconds since the run began.
    pub from: f64,
    /// When the last interval ended, in seconds since the run began.
    pub until: f64,
    /// The sum of the intervals' lengths, in seconds.
    pub length: f64,
}

impl Totals {
    /// Reads all tags of a log, or one of them.
    ///
    /// # Errors
    /// The log can't be read, or has no such tag.
    pub fn read(path: &Path, tag: Option<&str>) -> Result<Totals, Error> {
        let mut log = LogReader::open(path)?;
        let mut tags = Vec::new();
        for interval in &mut log {
            let (interval, histogram) = interval?;
            Total::of(&interval, histogram).add_to(&mut tags);
        }
        let there = names(&tags);
        if let Some(tag) = tag {
            tags.retain(|total| total.tag.as_deref() == Some(tag));
            if tags.is_empty() {
                let path = path.to_path_buf();
                let tag = tag.to_string();
                return Err(Error::NoSuchTag { path, tag, there });
            }
        }
        Ok(Totals { path: path.to_path_buf(), tags, torn: log.torn() })
    }

    /// The warning about the log, if there is one.
    pub fn warning(&self) -> Option<String> {
        self.torn.map(|line| torn_warning(&self.path, line))
    }

    /// The tags' names as text.
    pub fn names(&self) -> String {
        names(&self.tags)
    }
}

/// The warning about a log whose last line is incomplete. `line` is that line's number.
pub fn torn_warning(path: &Path, line: u64) -> String {
    format!(
        "{}, line {line}: the last line is broken off, as when its writer was killed; \
         used what comes before",
        path.display()
    )
}

fn names(tags: &[Total]) -> String {
    if tags.is_empty() {
        return "no intervals".to_string();
    }
    tags.iter().map(Total::name).collect::<Vec<_>>().join(", ")
}

impl Total {
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// The tag's name, or words that stand for none.
    pub fn name(&self) -> &str {
        self.tag().unwrap_or("intervals without a tag")
    }

    pub fn of(interval: &Interval, histogram: Histogram<u64>) -> Total {
        Total {
            tag: interval.tag.clone(),
            histogram,
            intervals: 1,
            from: interval.offset,
            until: interval.offset + interval.length,
            length: interval.length,
        }
    }

    /// Adds this to the total of its tag. The times of both must count from the same start.
    /// `totals` stays in the order of the tags.
    pub fn add_to(self, totals: &mut Vec<Total>) {
        let total = match totals.binary_search_by(|total| total.tag.cmp(&self.tag)) {
            Ok(at) => &mut totals[at],
            Err(at) => return totals.insert(at, self),
        };
        add(&mut total.histogram, &self.histogram);
        total.intervals += self.intervals;
        total.from = total.from.min(self.from);
        total.until = total.until.max(self.until);
        total.length += self.length;
    }
}

/// Adds the values of `from` to `to`. If `from` has a wider range or more digits, `to` gets them
/// first, so nothing is lost.
pub fn add(to: &mut Histogram<u64>, from: &Histogram<u64>) {
    let finer = from.sigfig() > to.sigfig() || from.low() < to.low();
    // The last bucket of a coarse histogram may reach beyond its range.
    let high = from.high().max(from.max()).max(to.high()).max(to.max());
    if finer || high > to.high() {
        let low = to.low().min(from.low());
        let digits = to.sigfig().max(from.sigfig());
        // One of the two had as many digits, so that is possible. A smaller lowest value only makes
        // it easier.
        let mut wider = Histogram::new_with_bounds(low, high, digits).expect("it is possible");
        absorb(&mut wider, to);
        *to = wider;
    }
    absorb(to, from);
}

/// Adds all values. If the range ends with 64 bits, the crate may refuse values that it could
/// record. It does so before it changes anything, so the values are then added one by one.
fn absorb(to: &mut Histogram<u64>, from: &Histogram<u64>) {
    if to.add(from).is_err() {
        for value in from.iter_recorded() {
            to.saturating_record_n(value.value_iterated_to(), value.count_at_value());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bounds() -> impl Strategy<Value = (u64, u64, u8)> {
        let high = prop_oneof![Just(u64::MAX), 100_000u64..10_000_000_000];
        (prop_oneof![Just(1u64), 1u64..10_000], high, 0u8..=4)
    }

    proptest! {
        #[test]
        fn merged_is_what_one_histogram_would_have_counted(
            values in prop::collection::vec((0u64..10_000_000_000, 0usize..5), 1..200)
        ) {
            let new = || Histogram::<u64>::new_with_bounds(1, 60_000_000_000, 3).unwrap();
            let mut parts = vec![new(); 5];
            let mut all = new();
            for (value, part) in values {
                parts[part].record(value).unwrap();
                all.record(value).unwrap();
            }
            let mut merged = parts[0].clone();
            parts[1..].iter().for_each(|part| add(&mut merged, part));
            prop_assert_eq!(merged, all);
        }

        /// Whatever the ranges and digits are, no value is lost, and each percentile is as exact as
        /// in the coarser histogram.
        #[test]
        fn histograms_of_any_shape_can_be_added(
            shapes in prop::collection::vec(
                (bounds(), prop::collection::vec(1u64..u64::MAX, 1..20)),
                1..5,
            )
        ) {
            let mut merged: Option<Histogram<u64>> = None;
            let mut count = 0;
            for ((low, high, digits), values) in shapes {
                let mut one = Histogram::new_with_bounds(low, high, digits).unwrap();
                for value in values {
                    one.saturating_record(value % high);
                    count += 1;
                }
                match &mut merged {
                    Some(merged) => add(merged, &one),
                    None => merged = Some(one),
                }
            }
            prop_assert_eq!(merged.unwrap().len(), count);
        }
    }

    #[test]
    fn the_finer_resolution_is_kept() {
        let mut coarse = Histogram::new_with_bounds(1_000, 1_000_000, 1).unwrap();
        let mut fine = Histogram::new_with_bounds(1, 10_000_000, 4).unwrap();
        coarse.record(500_000).unwrap();
        fine.record(9_123_456).unwrap();
        add(&mut coarse, &fine);
        assert_eq!((coarse.low(), coarse.high(), coarse.sigfig()), (1, 10_000_000, 4));
        assert!(coarse.equivalent(coarse.max(), 9_123_456));
        assert_eq!(coarse.count_at(9_123_456), 1);
    }
}
