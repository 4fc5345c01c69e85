//! One priority level of a queue, as its leader has it: the records that no consumer holds, sorted
//! by what they wait for. Each change is also noted as an `Edit`, which brings the replicated state
//! up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::chains::{Chains, Parked};
use super::count::Tallies;
use super::live::{Env, Kind};
use super::ranges::{Ranges, size};
use super::record::{DelayedRange, Edit, GIVEN_BACK, LetterCause, RangeState};
use super::retries::Retries;
use super::store::{Footprint, StoredLevel};

/// A limit at which a queue stops taking new records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The priority level tracks too many unfinished records one by one.
    Unfinished,
    /// There are too many delayed ranges.
    DelayedRanges,
    /// All queues of the Raft group together have too many offset ranges or delayed ranges.
    Shared,
}

/// A consumer's right to get a lock back that has ended with its connection or its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LostLock {
    /// The hash of the id of the member that had the lock. `None` after a change of leader, when
    /// any member may take the lock back.
    pub member: Option<u64>,
    pub deliveries: u16,
    /// When other consumers may get the records, in milliseconds since 1970.
    pub due: i64,
}

/// Sorts records by when they are due, and then by their first offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DueKey {
    /// In milliseconds since 1970.
    due: i64,
    start: i64,
}

/// Consecutive records that aren't due yet. Their first offset is in their [`DueKey`].
#[derive(Clone, Copy, Debug)]
struct Delayed {
    end: i64,
    deliveries: u16,
}

/// The number of deliveries and the cause of failure of records that wait for their dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeliveryFailure {
    pub deliveries: u16,
    pub cause: LetterCause,
}

/// Offsets whose records the priority level doesn't list one by one.
pub(super) enum Unlisted {
    /// A delayed range whose earliest record is due.
    DelayedRange(Range<i64>),
    /// The records that were never read.
    Unseen(Range<i64>),
}

/// The unfinished records of one priority that no consumer holds.
#[derive(Debug, Default)]
pub(super) struct PriorityLevel {
    /// The first offset that was never read for this priority.
    pub next: i64,
    /// Due records that were never delivered. The value of each range is its number of deliveries,
    /// which is 0.
    pub fresh: Ranges<u16>,
    pub retries: Retries,
    /// Records that aren't due yet, by their due time and first offset.
    later: BTreeMap<DueKey, Delayed>,
    later_offsets: u64,
    /// The records that wait for their dead letters.
    pub dying: Ranges<DeliveryFailure>,
    pub delayed_ranges: BTreeMap<i64, DelayedRange>,
    /// When each delayed range must be read again, and where it begins.
    wakes: BTreeSet<DueKey>,
    /// How many delayed records wait in all delayed ranges.
    pub stretched: u64,
    /// The timestamp of the batch at `next`, if that batch was too new to be delivered under the
    /// topic's or share group's delay.
    pub young: Option<i64>,
    /// Whether the previous fetch ended with retries. New records then have the next turn.
    pub is_new_first: bool,
    /// Whether the previous fetch took records for their last allowed delivery. Other records then
    /// have the next turn.
    pub has_given_last: bool,
    /// Whether the previous read was of delayed records that had become due. Unread records then
    /// have the next turn.
    pub has_woken: bool,
    /// How many offsets without a record the queue has met since its last delivery. The next read
    /// goes that much further, so that a gap in the offsets takes few reads.
    pub skipped: u64,
    pub lost_locks: Ranges<LostLock>,
    /// The order of the records by key. Only an ordered queue has it.
    pub chains: Option<Box<Chains>>,
    pub tallies: Tallies,
    /// The first offset of a delayed range that the log start has moved into. Only a read tells how
    /// many of its records were deleted.
    pub cut_delayed_range: Option<i64>,
    /// The time of the priority level's last use, in milliseconds since 1970.
    pub now: i64,
    pub edits: Vec<Edit>,
}

impl PriorityLevel {
    /// Builds a priority level from its committed state. With `held_until`, consumers can get back
    /// the locks that they may have had under the previous leader, and no other consumer gets those
    /// records before that time.
    pub fn of(stored: &StoredLevel, held_until: Option<i64>) -> PriorityLevel {
        let mut level = PriorityLevel { next: stored.next, ..PriorityLevel::default() };
        for (offsets, state) in stored.ranges.iter() {
            match (state, held_until) {
                (RangeState::Open { deliveries: deliveries @ 1.., due: 0 }, Some(due)) => {
                    level.put(offsets.clone(), Some(RangeState::Open { deliveries, due }));
                    level.lost_locks.put(offsets, LostLock { member: None, deliveries, due });
                }
                _ => level.put(offsets, Some(state)),
            }
        }
        for (start, delayed_range) in &stored.delayed_ranges {
            level.put_delayed_range(*start, Some(*delayed_range));
        }
        level.edits = Vec::new();
        level
    }

    /// Gives a state to offsets that the priority level doesn't track yet, or marks their records
    /// as finished if `state` is `None`.
    pub fn put(&mut self, offsets: Range<i64>, state: Option<RangeState>) {
        self.note(offsets.clone(), state);
        match state {
            Some(RangeState::Open { deliveries, due: ..=GIVEN_BACK }) => {
                self.on_due(offsets, deliveries, self.now)
            }
            Some(RangeState::Open { deliveries, due }) => self.put_later(offsets, deliveries, due),
            Some(RangeState::Dying { deliveries, cause }) => {
                self.dying.put(offsets, DeliveryFailure { deliveries, cause })
            }
            None => {}
        }
    }

    /// Records a change of state for the journal, without listing the offsets in the priority
    /// level. Used for records that a consumer holds, and for finished ones.
    pub fn note(&mut self, offsets: Range<i64>, state: Option<RangeState>) {
        self.lost_locks.remove(offsets.clone());
        if let (Some(chains), None) = (&mut self.chains, state) {
            let freed = chains.finish(offsets.clone());
            self.free(&freed);
        }
        match self.edits.last_mut() {
            Some(Edit::Range(last, same)) if last.end == offsets.start && *same == state => {
                last.end = offsets.end;
            }
            _ => self.edits.push(Edit::Range(offsets, state)),
        }
    }

    fn put_later(&mut self, offsets: Range<i64>, deliveries: u16, due: i64) {
        if !offsets.is_empty() {
            self.later_offsets += size(&offsets);
            self.later.insert(
                DueKey { due, start: offsets.start },
                Delayed { end: offsets.end, deliveries },
            );
        }
    }

    /// Makes due records ready, unless they must wait for others with their keys.
    pub fn on_due(&mut self, mut offsets: Range<i64>, deliveries: u16, due: i64) {
        if let Some(chains) = self.chains.as_mut().filter(|chains| chains.has_followers()) {
            for parked in
                Vec::from_iter(offsets.clone().filter(|offset| chains.park(*offset, deliveries)))
            {
                self.lost_locks.remove(parked..parked + 1);
                self.make_ready(offsets.start..parked, deliveries, due);
                offsets.start = parked + 1;
            }
        }
        self.make_ready(offsets, deliveries, due);
    }

    /// Makes records ready that have waited for others with their keys.
    pub fn free(&mut self, records: &[Parked]) {
        let is_same_run = |record: &Parked, next: &Parked| {
            record.offset + 1 == next.offset && record.deliveries == next.deliveries
        };
        for run in records.chunk_by(is_same_run) {
            let Parked { offset: first, deliveries } = run[0];
            self.make_ready(first..first + run.len() as i64, deliveries, self.now);
        }
    }

    fn make_ready(&mut self, offsets: Range<i64>, deliveries: u16, due: i64) {
        match deliveries {
            0 => self.fresh.put(offsets, 0),
            _ => self.retries.put(offsets, deliveries, due),
        }
    }

    /// The due records from which a read of this kind delivers. `None` if the read is for another
    /// purpose, or for records that the priority level doesn't track one by one.
    pub fn source(&mut self, kind: Kind) -> Option<&mut Ranges<u16>> {
        match kind {
            Kind::Again => Some(&mut self.retries.again),
            Kind::Last => Some(&mut self.retries.last),
            Kind::Fresh => Some(&mut self.fresh),
            _ => None,
        }
    }

    /// Removes those of these offsets whose records are ready for delivery. Returns them with their
    /// numbers of deliveries.
    pub fn take_ready(&mut self, offsets: Range<i64>) -> Vec<(Range<i64>, u16)> {
        [self.fresh.take(offsets.clone()), self.retries.take(offsets)].concat()
    }

    /// Removes those of these offsets that wait for exactly this due time.
    pub fn take_later(&mut self, offsets: Range<i64>, due: i64) {
        let keys = DueKey { due, start: 0 }..DueKey { due, start: offsets.end };
        while let Some((&DueKey { start, .. }, &Delayed { end, deliveries })) =
            self.later.range(keys.clone()).next_back()
            && end > offsets.start
        {
            self.later.remove(&DueKey { due, start });
            self.later_offsets -= size(&(start..end));
            self.put_later(start..offsets.start, deliveries, due);
            self.put_later(offsets.end..end, deliveries, due);
        }
    }

    /// Makes the records ready that are due by this time.
    pub fn promote(&mut self, now: i64) {
        while let Some(entry) = self.later.first_entry().filter(|entry| entry.key().due <= now) {
            let (DueKey { due, start }, Delayed { end, deliveries }) = entry.remove_entry();
            self.later_offsets -= size(&(start..end));
            self.on_due(start..end, deliveries, due);
        }
    }

    /// Moves the first unread offset forward. The edit for the journal is made later, when the
    /// edits are collected.
    pub fn pass(&mut self, to: i64) {
        if to > self.next {
            self.next = to;
            self.young = None;
        }
    }

    /// Replaces or removes the delayed range that begins at an offset.
    pub fn put_delayed_range(&mut self, start: i64, delayed_range: Option<DelayedRange>) {
        if let Some(old) = self.delayed_ranges.remove(&start) {
            self.wakes.remove(&DueKey { due: old.wake, start });
            self.tallies.of_delayed_ranges.remove(&start);
            self.stretched -= u64::from(old.count);
        }
        if let Some(new) = delayed_range {
            self.delayed_ranges.insert(start, new);
            self.wakes.insert(DueKey { due: new.wake, start });
            self.stretched += u64::from(new.count);
        }
        self.edits.push(Edit::DelayedRange(start, delayed_range));
    }

    /// The delayed ranges that have a record due by this time, the earliest first.
    pub fn due_delayed_ranges(&self, now: i64) -> impl Iterator<Item = (i64, DelayedRange)> {
        let due = self.wakes.iter().take_while(move |key| key.due <= now);
        due.map(|key| (key.start, self.delayed_ranges[&key.start]))
    }

    /// When the next of the records that are tracked one by one becomes due.
    pub fn next_range_due(&self) -> Option<i64> {
        self.later.keys().next().map(|key| key.due)
    }

    /// When the next record in a delayed range becomes due.
    pub fn next_delayed_range_due(&self) -> Option<i64> {
        self.wakes.first().map(|key| key.due)
    }

    /// How many unfinished records the priority level tracks one by one.
    pub fn unfinished(&self) -> u64 {
        let waiting = self.later_offsets + self.parked() + self.dying.offsets();
        self.fresh.offsets() + self.retries.offsets() + waiting
    }

    /// How many records only wait for others with their keys.
    pub fn parked(&self) -> u64 {
        self.chains.as_ref().map_or(0, |chains| chains.parked)
    }

    /// The offsets that the priority level tracks one by one. Records that wait for an earlier one
    /// with their key are left out.
    pub fn listed(&self) -> impl Iterator<Item = Range<i64>> {
        let ready = [&self.fresh, &self.retries.again, &self.retries.last];
        let ready = ready.into_iter().flat_map(|ranges| ranges.iter().map(|(offsets, _)| offsets));
        let later = self.later().map(|(offsets, ..)| offsets);
        ready.chain(later).chain(self.dying.iter().map(|(offsets, _)| offsets))
    }

    /// The records that aren't due yet, with their numbers of deliveries and their due times.
    pub fn later(&self) -> impl Iterator<Item = (Range<i64>, u16, i64)> {
        self.later.iter().map(|(key, later)| (key.start..later.end, later.deliveries, key.due))
    }

    /// How many of the records that are tracked one by one are due by `now`.
    pub fn ready(&self, now: i64) -> u64 {
        let due = self.later.range(..=DueKey { due: now, start: i64::MAX });
        let due: u64 = due.map(|(key, delayed)| size(&(key.start..delayed.end))).sum();
        self.fresh.offsets() + self.retries.offsets() + due
    }

    /// Whether the next unread batch is known to be younger than the queue's delay.
    pub fn is_held(&self, env: &Env<'_>) -> bool {
        let latest = env.now.wallclock.0.saturating_sub(env.rules.delay_ms);
        env.rules.delay_ms > 0 && self.young.is_some_and(|young| young > latest)
    }

    /// The offsets to read next among those that the priority level doesn't track one by one, if
    /// there are any.
    ///
    /// # Errors
    /// The limit that keeps the priority level from taking more records.
    pub fn next_unlisted(&self, env: &Env<'_>) -> Result<Option<Unlisted>, Bound> {
        let delayed_range = self.due_delayed_ranges(env.now.wallclock.0).next();
        let has_unseen = self.next < env.end && !self.is_held(env);
        if delayed_range.is_none() && !has_unseen {
            return Ok(None);
        }
        let Footprint { ranges, delayed_ranges } = env.places;
        let bounds = &env.bounds;
        let listed = self.unfinished();
        let own = self.delayed_ranges.len();
        // A priority level that tracks no waiting records one by one ignores the limit that all
        // queues of the Raft group share, so that other queues can't hold it up.
        let parks_many = self.parked() > bounds.unfinished / 100;
        if listed >= bounds.unfinished {
            return Err(Bound::Unfinished);
        } else if (listed > 0 && ranges >= bounds.places)
            || (parks_many && env.parked >= bounds.places as u64)
        {
            return Err(Bound::Shared);
        }
        let full = match own {
            _ if own >= bounds.delayed_ranges => Some(Bound::DelayedRanges),
            1.. if delayed_ranges >= bounds.places => Some(Bound::Shared),
            _ => None,
        };
        match delayed_range {
            Some((start, delayed_range)) if !self.has_woken || !has_unseen || full.is_some() => {
                Ok(Some(Unlisted::DelayedRange(start..delayed_range.end)))
            }
            _ => full.map_or(Ok(Some(Unlisted::Unseen(self.next..env.end))), Err),
        }
    }

    /// The limit that keeps the priority level from taking new records, if it has none ready for a
    /// first delivery.
    pub fn stalled(&self, env: &Env<'_>) -> Option<Bound> {
        if self.fresh.count() == 0 { self.next_unlisted(env).err() } else { None }
    }

    /// Finishes those of these offsets that are ready, or wait for their due time.
    pub fn finish(&mut self, all: &Ranges<()>) {
        let later = self.later.iter().flat_map(|(&DueKey { due, start }, &Delayed { end, .. })| {
            all.within(start..end).map(move |(offsets, ())| (offsets, due))
        });
        for (offsets, due) in Vec::from_iter(later) {
            self.take_later(offsets.clone(), due);
            self.note(offsets, None);
        }
        for (offsets, ()) in all.iter() {
            for (ready, _) in self.take_ready(offsets) {
                self.note(ready, None);
            }
        }
    }

    /// Corrects the number of records in the delayed range with these offsets, if the log start has
    /// moved into that range. Returns how many of its records were lost.
    pub fn recount(&mut self, offsets: Range<i64>, count: u32) -> u64 {
        let Some(&old) = self.delayed_ranges.get(&offsets.start) else { return 0 };
        if old.end != offsets.end || self.cut_delayed_range != Some(offsets.start) {
            return 0;
        }
        self.cut_delayed_range = None;
        self.put_delayed_range(offsets.start, (count > 0).then_some(DelayedRange { count, ..old }));
        old.count.saturating_sub(count).into()
    }

    /// Finishes the records before a new log start. Those that wait for a dead letter stay, since
    /// the letter can be written without its record. Returns how many of the listed records are
    /// lost.
    pub fn cut(&mut self, start: i64) -> u64 {
        let before = self.unfinished() + self.stretched;
        if let Some(chains) = &mut self.chains {
            chains.unread.remove(0..start);
            let parked = chains.unpark(start);
            self.free(&parked);
        }
        let mut gone = Ranges::default();
        gone.put(0..start, ());
        self.finish(&gone);
        while let Some((&first, &old)) = self.delayed_ranges.range(..start).next() {
            self.put_delayed_range(first, None);
            if start < old.end {
                let count = u64::from(old.count).min(size(&(start..old.end))) as u32;
                self.put_delayed_range(start, Some(DelayedRange { count, ..old }));
                self.cut_delayed_range = Some(start);
            }
        }
        self.pass(start);
        before - self.unfinished() - self.stretched
    }
}
