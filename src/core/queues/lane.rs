//! One priority of a queue, as its leader has it: the records that no consumer has, sorted by what
//! they wait for. Each change leaves the edits that lead the store to the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::census::Tallies;
use super::chains::Chains;
use super::live::{Env, Kind};
use super::ranges::{Ranges, size};
use super::record::{Cause, Edit, GIVEN_BACK, Span, Stretch};
use super::retries::Retries;
use super::store::StoredLane;

/// A bound at which a lane takes no new records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    Unfinished,
    Stretches,
    /// That of all queues of the Raft group.
    Shared,
}

/// A consumer's right to get a lock back that has ended with its connection or its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    /// The hash of the member's id. A new leader doesn't know it.
    pub member: Option<u64>,
    pub deliveries: u16,
    /// When others may get the records.
    pub due: i64,
}

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The first offset that was never looked at.
    pub next: i64,
    /// Due records that were never delivered. Their value is 0.
    pub fresh: Ranges<u16>,
    pub retries: Retries,
    /// Records that aren't due yet, by their due time and first offset.
    later: BTreeMap<(i64, i64), (i64, u16)>,
    later_offsets: u64,
    pub dying: Ranges<(u16, Cause)>,
    pub stretches: BTreeMap<i64, Stretch>,
    /// When each stretch must be read again, and where it begins.
    wakes: BTreeSet<(i64, i64)>,
    /// How many records wait in the stretches.
    pub stretched: u64,
    /// The timestamp of the batch at `next`, if it was too young for a delay.
    pub young: Option<i64>,
    /// Whether retries have filled the last fetch. New records then have the next turn.
    pub is_new_first: bool,
    /// Whether the last fetch got last deliveries. Other records then have the next turn.
    pub has_given_last: bool,
    /// Whether a stretch was sifted last. Records from `next` on then have the next turn.
    pub has_woken: bool,
    /// How many offsets without a record it has met since the last delivery. A read goes that much
    /// further, so that a gap takes few reads.
    pub skipped: u64,
    pub claims: Ranges<Claim>,
    /// Only an ordered queue has them.
    pub chains: Option<Box<Chains>>,
    pub tallies: Tallies,
    /// The stretch that the log start has cut. Only a read tells how many records it has lost.
    pub cut_stretch: Option<i64>,
    /// The time of day at its last use.
    pub now: i64,
    pub edits: Vec<Edit>,
}

impl Lane {
    /// With `held_until`, the records that consumers may still have can be claimed, and nobody else
    /// gets them before that time.
    pub fn of(stored: &StoredLane, held_until: Option<i64>) -> Lane {
        let mut lane = Lane { next: stored.next, ..Lane::default() };
        for (offsets, span) in stored.spans.iter() {
            match (span, held_until) {
                (Span::Open { deliveries: deliveries @ 1.., due: 0 }, Some(due)) => {
                    lane.put(offsets.clone(), Some(Span::Open { deliveries, due }));
                    lane.claims.put(offsets, Claim { member: None, deliveries, due });
                }
                _ => lane.put(offsets, Some(span)),
            }
        }
        stored.stretches.iter().for_each(|(at, it)| lane.put_stretch(*at, Some(*it)));
        lane.edits = Vec::new();
        lane
    }

    /// Gives offsets that the lane doesn't list a state, or finishes them.
    pub fn put(&mut self, offsets: Range<i64>, span: Option<Span>) {
        self.note(offsets.clone(), span);
        match span {
            Some(Span::Open { deliveries, due: ..=GIVEN_BACK }) => {
                self.on_due(offsets, deliveries, self.now)
            }
            Some(Span::Open { deliveries, due }) => self.put_later(offsets, deliveries, due),
            Some(Span::Dying { deliveries, cause }) => self.dying.put(offsets, (deliveries, cause)),
            None => {}
        }
    }

    /// Only tells the store of a state, as for records that a consumer has.
    pub fn note(&mut self, offsets: Range<i64>, span: Option<Span>) {
        self.claims.remove(offsets.clone());
        if let (Some(chains), None) = (&mut self.chains, span) {
            let freed = chains.finish(offsets.clone());
            self.free(&freed);
        }
        match self.edits.last_mut() {
            Some(Edit::Span(last, same)) if last.end == offsets.start && *same == span => {
                last.end = offsets.end;
            }
            _ => self.edits.push(Edit::Span(offsets, span)),
        }
    }

    fn put_later(&mut self, offsets: Range<i64>, deliveries: u16, due: i64) {
        if !offsets.is_empty() {
            self.later_offsets += size(&offsets);
            self.later.insert((due, offsets.start), (offsets.end, deliveries));
        }
    }

    /// Makes due records ready, unless they must wait for others with their keys.
    pub fn on_due(&mut self, mut offsets: Range<i64>, deliveries: u16, due: i64) {
        if let Some(chains) = self.chains.as_mut().filter(|it| it.has_followers()) {
            for parked in Vec::from_iter(offsets.clone().filter(|it| chains.park(*it, deliveries)))
            {
                self.claims.remove(parked..parked + 1);
                self.make_ready(offsets.start..parked, deliveries, due);
                offsets.start = parked + 1;
            }
        }
        self.make_ready(offsets, deliveries, due);
    }

    /// Makes records ready that have waited for others with their keys.
    pub fn free(&mut self, records: &[(i64, u16)]) {
        for run in records.chunk_by(|a, b| (a.0 + 1, a.1) == *b) {
            let (first, deliveries) = run[0];
            self.make_ready(first..first + run.len() as i64, deliveries, self.now);
        }
    }

    fn make_ready(&mut self, offsets: Range<i64>, deliveries: u16, due: i64) {
        match deliveries {
            0 => self.fresh.put(offsets, 0),
            _ => self.retries.put(offsets, deliveries, due),
        }
    }

    /// The ready records from which a step delivers, unless it takes unlisted ones.
    pub fn source(&mut self, kind: Kind) -> Option<&mut Ranges<u16>> {
        match kind {
            Kind::Again => Some(&mut self.retries.again),
            Kind::Last => Some(&mut self.retries.last),
            Kind::Fresh => Some(&mut self.fresh),
            _ => None,
        }
    }

    /// Takes the ready ones of these offsets, with their numbers of deliveries.
    pub fn take_ready(&mut self, offsets: Range<i64>) -> Vec<(Range<i64>, u16)> {
        [self.fresh.take(offsets.clone()), self.retries.take(offsets)].concat()
    }

    /// Takes those of these offsets that wait for this time.
    pub fn take_later(&mut self, offsets: Range<i64>, due: i64) {
        while let Some((&(_, start), &(end, deliveries))) =
            self.later.range((due, 0)..(due, offsets.end)).next_back()
            && end > offsets.start
        {
            self.later.remove(&(due, start));
            self.later_offsets -= size(&(start..end));
            self.put_later(start..offsets.start, deliveries, due);
            self.put_later(offsets.end..end, deliveries, due);
        }
    }

    /// Makes the records ready that are due by this time.
    pub fn promote(&mut self, now: i64) {
        while let Some(entry) = self.later.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((due, start), (end, deliveries)) = entry.remove_entry();
            self.later_offsets -= size(&(start..end));
            self.on_due(start..end, deliveries, due);
        }
    }

    /// Moves `next` forward. The edit is made when the edits are taken.
    pub fn pass(&mut self, to: i64) {
        if to > self.next {
            (self.next, self.young) = (to, None);
        }
    }

    /// Replaces or removes the stretch that begins at an offset.
    pub fn put_stretch(&mut self, start: i64, stretch: Option<Stretch>) {
        if let Some(old) = self.stretches.remove(&start) {
            self.wakes.remove(&(old.wake, start));
            self.tallies.of_stretches.remove(&start);
            self.stretched -= u64::from(old.count);
        }
        if let Some(new) = stretch {
            self.stretches.insert(start, new);
            self.wakes.insert((new.wake, start));
            self.stretched += u64::from(new.count);
        }
        self.edits.push(Edit::Stretch(start, stretch));
    }

    /// The stretches that are due by this time, the earliest first.
    pub fn due_stretches(&self, now: i64) -> impl Iterator<Item = (i64, Stretch)> {
        let due = self.wakes.iter().take_while(move |(wake, _)| *wake <= now);
        due.map(|(_, start)| (*start, self.stretches[start]))
    }

    /// The times at which a span and a stretch are due next.
    pub fn due_times(&self) -> [Option<i64>; 2] {
        [self.later.keys().next().map(|(due, _)| *due), self.wakes.first().map(|(wake, _)| *wake)]
    }

    /// How many records it lists one by one.
    pub fn unfinished(&self) -> u64 {
        let waiting = self.later_offsets + self.parked() + self.dying.offsets();
        self.fresh.offsets() + self.retries.offsets() + waiting
    }

    /// How many records only wait for others with their keys.
    pub fn parked(&self) -> u64 {
        self.chains.as_ref().map_or(0, |chains| chains.parked)
    }

    /// The offsets that it lists, as long as it has no chains.
    pub fn listed(&self) -> impl Iterator<Item = Range<i64>> {
        let ready = [&self.fresh, &self.retries.again, &self.retries.last];
        let ready = ready.into_iter().flat_map(|it| it.iter().map(|(offsets, _)| offsets));
        let later = self.later.iter().map(|((_, start), (end, _))| *start..*end);
        ready.chain(later).chain(self.dying.iter().map(|(offsets, _)| offsets))
    }

    /// How many listed records are due by a time.
    pub fn ready(&self, now: i64) -> u64 {
        let due = self.later.range(..=(now, i64::MAX));
        let due: u64 = due.map(|((_, start), (end, _))| size(&(*start..*end))).sum();
        self.fresh.offsets() + self.retries.offsets() + due
    }

    /// Whether the batch at `next` is known to be too young.
    pub fn is_held(&self, env: &Env<'_>) -> bool {
        let latest = env.now.wallclock.0.saturating_sub(env.rules.delay_ms);
        env.rules.delay_ms > 0 && self.young.is_some_and(|young| young > latest)
    }

    /// The unlisted offsets to look at next, and whether they are a stretch.
    ///
    /// # Errors
    /// The bound that forbids it.
    pub fn next_unlisted(&self, env: &Env<'_>) -> Result<Option<(Range<i64>, bool)>, Bound> {
        let stretch = self.due_stretches(env.now.wallclock.0).next();
        let has_unseen = self.next < env.end && !self.is_held(env);
        if stretch.is_none() && !has_unseen {
            return Ok(None);
        }
        let ((spans, stretches), bounds) = (env.places, &env.bounds);
        let (listed, own) = (self.unfinished(), self.stretches.len());
        // A queue that lists nothing always goes on, so that others can't hold it up.
        let parks_many = self.parked() > bounds.unfinished / 100;
        if listed >= bounds.unfinished {
            return Err(Bound::Unfinished);
        } else if (listed > 0 && spans >= bounds.places)
            || (parks_many && env.parked >= bounds.places as u64)
        {
            return Err(Bound::Shared);
        }
        let full = match own {
            _ if own >= bounds.stretches => Some(Bound::Stretches),
            1.. if stretches >= bounds.places => Some(Bound::Shared),
            _ => None,
        };
        match stretch {
            Some((start, it)) if !self.has_woken || !has_unseen || full.is_some() => {
                Ok(Some((start..it.end, true)))
            }
            _ => full.map_or(Ok(Some((self.next..env.end, false))), Err),
        }
    }

    /// The bound that keeps new records from a free consumer, if one does.
    pub fn stalled(&self, env: &Env<'_>) -> Option<Bound> {
        self.next_unlisted(env).err().filter(|_| self.fresh.count() == 0)
    }

    /// Finishes those of these offsets that are ready or wait for a time.
    pub fn finish(&mut self, all: &Ranges<()>) {
        let later = self.later.iter().flat_map(|(&(due, start), &(end, _))| {
            all.within(start..end).map(move |(offsets, ())| (offsets, due))
        });
        for (offsets, due) in Vec::from_iter(later) {
            self.take_later(offsets.clone(), due);
            self.note(offsets, None);
        }
        for (offsets, ()) in all.iter() {
            self.take_ready(offsets).into_iter().for_each(|(offsets, _)| self.note(offsets, None));
        }
    }

    /// Notes how many records wait in the stretch with these offsets. If the log start has cut it,
    /// returns how many were lost.
    pub fn recount(&mut self, offsets: Range<i64>, count: u32) -> u64 {
        let old = self.stretches.get(&offsets.start).copied().filter(|it| it.end == offsets.end);
        let Some(old) = old.filter(|_| self.cut_stretch == Some(offsets.start)) else { return 0 };
        self.cut_stretch = None;
        self.put_stretch(offsets.start, (count > 0).then_some(Stretch { count, ..old }));
        old.count.saturating_sub(count).into()
    }

    /// Finishes the records before a new log start. Dying ones stay, since a letter can do without
    /// its record. Returns how many of the listed ones are lost.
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
        while let Some((&first, &old)) = self.stretches.range(..start).next() {
            self.put_stretch(first, None);
            if start < old.end {
                let count = u64::from(old.count).min(size(&(start..old.end))) as u32;
                self.put_stretch(start, Some(Stretch { count, ..old }));
                self.cut_stretch = Some(start);
            }
        }
        self.pass(start);
        before - self.unfinished() - self.stretched
    }
}
