//! Sorts records by their headers: by priority, by the group's filter, and by their due times.
//!
//! The log is the store of delayed records. Those that are due within a second become spans. The
//! others are only summed up in a stretch, which is sifted again when its earliest record is due.
//! This is exact because a due time follows from a record's bytes alone, and a floor never falls.

use std::ops::Range;

use super::lane::Lane;
use super::live::{Env, Kind, Live, Rules, Step};
use super::record::{Span, Stretch};
use hutong_protocol::kafka::queue_headers::{due_of, priority_of};
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::unpack::{Record, Unpacked};
use hutong_protocol::limits::{
    PRODUCE_DECOMPRESSED_BYTES_MAX, QueueBounds, TURN_DECOMPRESSED_BYTES,
};

/// Records that are due within this time become spans. So a stretch is read once a second at most.
const HORIZON_MS: i64 = 1_000;

/// One pass over some records, for one lane.
struct Sieve<'a> {
    lane: &'a mut Lane,
    rules: &'a Rules<'a>,
    bounds: QueueBounds,
    /// The lane's index, and that of the highest one.
    priority: (usize, usize),
    /// The offsets that count. The end moves closer if the lane gets too many spans.
    offsets: Range<i64>,
    now: i64,
    /// The floor of the stretch that is sifted again.
    floor: Option<i64>,
    /// The new floor.
    horizon: i64,
    /// Neighbours with one due time that aren't a span yet.
    run: Option<(Range<i64>, i64)>,
    /// The first offset that goes on waiting, when the earliest is due, and how many there are.
    waiting: Option<(i64, i64, u32)>,
    /// How many records it has met that had waited in the stretch.
    met: u32,
}

impl Live {
    /// Sifts the batches that were read for a step. `covered` are the offsets of which they have
    /// all records. Returns how many bytes it has looked at.
    pub fn sift<'a>(
        &mut self,
        env: &Env<'_>,
        step: &Step,
        covered: Range<i64>,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
    ) -> u64 {
        let priority = (step.lane, self.lanes.len() - 1);
        let (lane, now) = (&mut self.lanes[step.lane], env.now.wallclock.0);
        let soon = now.saturating_add(HORIZON_MS);
        let is_wake = step.kind == Kind::Wake;
        let start = if is_wake { step.offsets.start } else { lane.next };
        // The stretch that is replaced: the one that wakes, or the last one if it may grow.
        let old = match is_wake {
            true => lane.stretches.get_key_value(&start),
            false => lane
                .stretches
                .last_key_value()
                .filter(|(_, it)| it.end == start && it.wake > soon && env.rules.has_due_times),
        };
        let old = old.map(|(first, stretch)| (*first, *stretch));
        let woken = old.map(|(_, stretch)| stretch).filter(|_| is_wake);
        // Another fetch may have been faster.
        if !covered.contains(&start) || (is_wake && woken.is_none_or(|it| it.wake > now)) {
            return 0;
        }
        let mut sieve = Sieve {
            lane,
            rules: &env.rules,
            bounds: env.bounds,
            priority,
            offsets: start..woken.map_or(covered.end, |it| it.end.min(covered.end)),
            now,
            floor: woken.map(|it| it.floor),
            horizon: old.map_or(soon, |(_, it)| it.floor.max(soon)),
            run: None,
            waiting: None,
            met: 0,
        };
        let (mut stored, mut looked_at) = (0, 0);
        for (batch, header) in batches.filter(|(_, it)| !it.is_control()) {
            if looked_at >= TURN_DECOMPRESSED_BYTES {
                sieve.offsets.end = sieve.offsets.end.min(header.base_offset);
            }
            if header.base_offset < sieve.offsets.end && header.last_offset() >= start {
                stored += batch.len() as u32;
                looked_at += batch.len() as u64 + sieve.batch(batch, &header);
            }
        }
        sieve.finish(old, stored);
        looked_at
    }
}

impl Sieve<'_> {
    /// Returns how many bytes were decompressed.
    fn batch(&mut self, batch: &[u8], header: &BatchHeader) -> u64 {
        let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
        let own = header.base_offset..header.last_offset() + 1;
        match Unpacked::new(batch, &mut bytes_left).ok().filter(|it| is_sound(it, own.clone())) {
            Some(unpacked) => unpacked.records().flatten().for_each(|it| self.record(&it)),
            // Only a topic that doesn't check compressed batches has such. The consumer decides.
            None if self.floor.is_none() && self.priority.0 == 0 => {
                self.open(own.start.max(self.offsets.start)..own.end.min(self.offsets.end), 0);
            }
            None => {}
        }
        PRODUCE_DECOMPRESSED_BYTES_MAX - bytes_left
    }

    fn record(&mut self, record: &Record<'_>) {
        let (own, highest) = self.priority;
        if !self.offsets.contains(&record.offset)
            || (highest > 0 && priority_of(record).min(highest) != own)
        {
            return;
        }
        let has_due = self.floor.is_some() || self.rules.has_due_times;
        let due = if has_due { due_of(record) } else { 0 };
        if self.floor.is_some_and(|floor| due <= floor) {
            return;
        }
        self.met += 1;
        if due > self.horizon {
            let (_, wake, count) = self.waiting.get_or_insert((record.offset, due, 0));
            (*wake, *count) = (due.min(*wake), *count + 1);
        } else if self.passes(record) {
            self.open(record.offset..record.offset + 1, if due <= self.now { 0 } else { due });
        }
    }

    fn passes(&self, record: &Record<'_>) -> bool {
        self.rules.filter.is_none_or(|(name, values)| {
            let is_listed = |value: &[u8]| values.iter().any(|it| it.as_bytes() == value);
            let mut headers = record.headers;
            headers.any(|(key, value)| key == name.as_bytes() && value.is_some_and(is_listed))
        })
    }

    fn open(&mut self, offsets: Range<i64>, due: i64) {
        match &mut self.run {
            Some((run, same)) if run.end == offsets.start && *same == due => run.end = offsets.end,
            _ => {
                self.end_run();
                self.run = Some((offsets.clone(), due));
            }
        }
        let run = self.run.as_ref().map_or(0, |(run, _)| (run.end - run.start) as u64);
        if self.lane.unfinished() + run >= self.bounds.unfinished {
            self.offsets.end = offsets.end;
        }
    }

    fn end_run(&mut self) {
        if let Some((offsets, due)) = self.run.take() {
            self.lane.put(offsets, Some(Span::Open { deliveries: 0, due }));
        }
    }

    /// Replaces the `old` stretch, after batches of so many bytes were sifted.
    fn finish(mut self, old: Option<(i64, Stretch)>, bytes: u32) {
        self.end_run();
        let (end, floor, lane) = (self.offsets.end, self.horizon, self.lane);
        let mut new = self
            .waiting
            .map(|(first, wake, count)| (first, Stretch { end, floor, wake, count, bytes }));
        match old {
            Some((first, old)) if self.floor.is_some() => {
                lane.put_stretch(first, None);
                if end < old.end {
                    let count = old.count.saturating_sub(self.met);
                    lane.put_stretch(end, Some(Stretch { count, ..old }));
                }
            }
            Some((first, old)) if (old.bytes + bytes) as usize <= self.bounds.stretch_bytes => {
                let (wake, count) = new.map_or((old.wake, 0), |(_, it)| (it.wake, it.count));
                let (wake, count) = (old.wake.min(wake), old.count + count);
                new = Some((first, Stretch { end, floor, wake, count, bytes: old.bytes + bytes }));
            }
            _ => {}
        }
        new.into_iter().for_each(|(first, stretch)| lane.put_stretch(first, Some(stretch)));
        lane.pass(end);
    }
}

/// Whether all records can be read, and their offsets rise within those of the batch.
fn is_sound(batch: &Unpacked<'_>, mut offsets: Range<i64>) -> bool {
    batch.records().all(|record| {
        let offset = record.ok().map(|it| it.offset).filter(|it| offsets.contains(it));
        offset.inspect(|offset| offsets.start = offset + 1).is_some()
    })
}
