//! Lists a queue's unfinished records for its operators. Also finishes records for a *bookmark*:
//! the share group that remembers which dead letters of another one were sent back.

use std::collections::BTreeMap;
use std::ops::Range;

use super::acknowledge::QueueRefusal;
use super::live::{Env, Live};
use super::record::{LetterCause, RangeState};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::job_fields::{JobRange, JobState, RANGES_MAX};

/// Collects the first offset ranges of a queue for a listing, in the order in which they are shown.
#[derive(Debug)]
pub struct FirstRanges {
    from: Option<i64>,
    max: usize,
    /// The ranges kept so far. The key is the sort order: whether the range comes after the
    /// delivered ones, its first offset, and a serial number. Ranges of records that aren't tracked
    /// one by one overlap with others, so the first two values aren't unique.
    kept: BTreeMap<(bool, i64, usize), JobRange>,
    /// How many offset ranges were offered.
    pub offered: usize,
}

impl FirstRanges {
    /// Keeps at most `max` ranges. With `from`, these are the ones with the lowest offsets from
    /// there on. Without it, ranges that were delivered at least once come first.
    pub fn new(from: Option<i64>, max: usize) -> FirstRanges {
        FirstRanges { from, max: max.min(RANGES_MAX), kept: BTreeMap::new(), offered: 0 }
    }

    /// Keeps an offset range, if it is among the first ones so far.
    pub fn offer(&mut self, offsets: Range<i64>, deliveries: u16, state: JobState) {
        let offsets = offsets.start.max(self.from.unwrap_or(0))..offsets.end;
        if offsets.is_empty() {
            return;
        }
        self.offered += 1;
        let key = (self.from.is_none() && deliveries == 0, offsets.start, self.offered);
        if self.kept.len() == self.max {
            if self.kept.last_key_value().is_none_or(|(last, _)| *last < key) {
                return;
            }
            self.kept.pop_last();
        }
        self.kept.insert(key, JobRange { offsets, deliveries, state });
    }

    /// The offset ranges, and whether any were left out.
    pub fn finish(self) -> (Vec<JobRange>, bool) {
        (self.kept.into_values().collect(), self.offered > self.max)
    }
}

impl Live {
    /// Passes the queue's unfinished records to `first`. The work grows with the records that the
    /// queue tracks one by one, which are bounded, and not with those that wait in the log.
    pub fn list(&self, env: &Env<'_>, first: &mut FirstRanges) {
        let now = env.now.wallclock.0;
        let wanted = first.from.unwrap_or(0)..i64::MAX;
        let enough = first.max + 1;
        for (offsets, lock) in self.locks.within(wanted.clone()).take(enough) {
            let left = lock.until.max(env.now.time).since(env.now.time).as_millis() as i64;
            first.offer(offsets, lock.deliveries, JobState::Locked { until: now + left });
        }
        for (level, priority) in self.levels.iter().zip(0..) {
            for ready in [&level.retries.last, &level.retries.again, &level.fresh] {
                for (offsets, deliveries) in ready.within(wanted.clone()).take(enough) {
                    first.offer(offsets, deliveries, JobState::Ready);
                }
            }
            for (offsets, why) in level.dying.within(wanted.clone()).take(enough) {
                let is_rejected = why.cause == LetterCause::Rejected;
                first.offer(offsets, why.deliveries, JobState::Dying { is_rejected });
            }
            for (offsets, deliveries, due) in level.later() {
                let state = if due > now { JobState::Delayed { due } } else { JobState::Ready };
                first.offer(offsets, deliveries, state);
            }
            for (record, oldest) in level.chains.iter().flat_map(|chains| chains.all_parked()) {
                let state = JobState::BehindKey { first: oldest };
                first.offer(record.offset..record.offset + 1, record.deliveries, state);
            }
            for (start, delayed_range) in &level.delayed_ranges {
                let state = JobState::Unlisted { priority, floor: Some(delayed_range.floor) };
                first.offer(*start..delayed_range.end, 0, state);
            }
            first.offer(level.next..env.end, 0, JobState::Unlisted { priority, floor: None });
        }
    }

    /// Finishes records without delivering them. The unread records before them stay unfinished.
    ///
    /// # Errors
    /// If the queue has priorities or an order by key, since it would then have to read the earlier
    /// records to classify them. Also if it already has too many gaps.
    pub fn finish_sent(&mut self, env: &Env<'_>, all: &[Range<i64>]) -> Result<(), QueueRefusal> {
        let level = match &mut self.levels[..] {
            [level] if level.chains.is_none() => level,
            _ => {
                let why = "Letters with priorities or an order can only be sent all together.";
                return Err((ErrorCode::INVALID_REQUEST, why));
            }
        };
        if level.fresh.count() >= RANGES_MAX {
            let why = "Too many letters were sent one by one: reset the bookmark's offsets.";
            return Err((ErrorCode::POLICY_VIOLATION, why));
        }
        let existing = all.iter().map(|offsets| offsets.start..offsets.end.min(env.end));
        for offsets in existing.filter(|offsets| !offsets.is_empty()) {
            if level.next < offsets.start {
                level.put(
                    level.next..offsets.start,
                    Some(RangeState::Open { deliveries: 0, due: 0 }),
                );
            }
            level.pass(offsets.end);
            for (ready, _) in level.take_ready(offsets) {
                level.note(ready, None);
            }
        }
        Ok(())
    }
}
