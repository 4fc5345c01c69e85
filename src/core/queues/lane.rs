//! One priority of a queue, as its leader has it: the records that no consumer has, sorted by what
//! they wait for. Each change leaves the edits that lead the store to the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::ranges::{Ranges, size};
use super::record::{Cause, Edit, Span, Stretch};
use super::store::StoredLane;

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The first offset that was never looked at.
    pub next: i64,
    /// Due records that were never delivered. Their value is 0.
    pub fresh: Ranges<u16>,
    /// Due records that were, with their number of deliveries.
    pub again: Ranges<u16>,
    /// Records that aren't due yet, by their due time and first offset.
    later: BTreeMap<(i64, i64), (i64, u16)>,
    later_offsets: u64,
    pub dying: Ranges<(u16, Cause)>,
    pub stretches: BTreeMap<i64, Stretch>,
    /// When each stretch must be read again, and where it begins.
    wakes: BTreeSet<(i64, i64)>,
    /// How many records wait in the stretches.
    stretched: u64,
    /// The timestamp of the batch at `next`, if it was too young for a delay.
    pub young: Option<i64>,
    /// Whether retries have filled the last fetch. New records then have the next turn.
    pub is_new_first: bool,
    pub edits: Vec<Edit>,
}

impl Lane {
    pub fn of(stored: &StoredLane) -> Lane {
        let mut lane = Lane { next: stored.next, ..Lane::default() };
        stored.spans.iter().for_each(|(offsets, span)| lane.put(offsets, Some(span)));
        stored.stretches.iter().for_each(|(at, it)| lane.put_stretch(*at, Some(*it)));
        lane.edits = Vec::new();
        lane
    }

    /// Gives offsets that the lane doesn't list a state, or finishes them.
    pub fn put(&mut self, offsets: Range<i64>, span: Option<Span>) {
        self.note(offsets.clone(), span);
        match span {
            Some(Span::Open { deliveries, due: ..=0 }) => self.make_ready(offsets, deliveries),
            Some(Span::Open { deliveries, due }) => {
                self.later_offsets += size(&offsets);
                self.later.insert((due, offsets.start), (offsets.end, deliveries));
            }
            Some(Span::Dying { deliveries, cause }) => self.dying.put(offsets, (deliveries, cause)),
            None => {}
        }
    }

    /// Only tells the store of a state, as for records that a consumer has.
    pub fn note(&mut self, offsets: Range<i64>, span: Option<Span>) {
        match self.edits.last_mut() {
            Some(Edit::Span(last, same)) if last.end == offsets.start && *same == span => {
                last.end = offsets.end;
            }
            _ => self.edits.push(Edit::Span(offsets, span)),
        }
    }

    fn make_ready(&mut self, offsets: Range<i64>, deliveries: u16) {
        let ready = if deliveries == 0 { &mut self.fresh } else { &mut self.again };
        ready.put(offsets, deliveries);
    }

    /// Makes the records ready that are due by this time.
    pub fn promote(&mut self, now: i64) {
        while let Some(entry) = self.later.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((_, start), (end, deliveries)) = entry.remove_entry();
            self.later_offsets -= size(&(start..end));
            self.make_ready(start..end, deliveries);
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
            self.stretched -= u64::from(old.count);
        }
        if let Some(new) = stretch {
            self.stretches.insert(start, new);
            self.wakes.insert((new.wake, start));
            self.stretched += u64::from(new.count);
        }
        self.edits.push(Edit::Stretch(start, stretch));
    }

    /// The offsets of the stretch that is due first, if it is by this time.
    pub fn due_stretch(&self, now: i64) -> Option<Range<i64>> {
        let (_, start) = self.wakes.first().filter(|(wake, _)| *wake <= now)?;
        Some(*start..self.stretches[start].end)
    }

    /// The times at which a span and a stretch are due next.
    pub fn due_times(&self) -> [Option<i64>; 2] {
        [self.later.keys().next().map(|(due, _)| *due), self.wakes.first().map(|(wake, _)| *wake)]
    }

    /// How many records it lists one by one.
    pub fn unfinished(&self) -> u64 {
        self.fresh.offsets() + self.again.offsets() + self.later_offsets + self.dying.offsets()
    }

    /// How many listed records are due by a time, and how many aren't.
    pub fn ready_and_waiting(&self, now: i64) -> (u64, u64) {
        let due = self.later.range(..=(now, i64::MAX));
        let due: u64 = due.map(|((_, start), (end, _))| size(&(*start..*end))).sum();
        (
            self.fresh.offsets() + self.again.offsets() + due,
            self.later_offsets - due + self.stretched,
        )
    }

    /// Finishes the records before a new log start. Dying ones stay, since a letter can do without
    /// its record. Returns how many of the listed ones are lost.
    pub fn cut(&mut self, start: i64) -> u64 {
        let before = self.unfinished() + self.stretched;
        let mut gone = self.fresh.take(0..start);
        gone.extend(self.again.take(0..start));
        for ((due, first), (end, deliveries)) in
            self.later.extract_if(.., |(_, first), _| *first < start).collect::<Vec<_>>()
        {
            gone.push((first..end.min(start), deliveries));
            self.later_offsets -= size(&(first..end.min(start)));
            self.later.extend((start < end).then_some(((due, start), (end, deliveries))));
        }
        gone.into_iter().for_each(|(offsets, _)| self.note(offsets, None));
        while let Some((&first, &old)) = self.stretches.range(..start).next() {
            self.put_stretch(first, None);
            if start < old.end {
                let count = u64::from(old.count).min(size(&(start..old.end))) as u32;
                self.put_stretch(start, Some(Stretch { count, ..old }));
            }
        }
        self.pass(start);
        before - self.unfinished() - self.stretched
    }
}
