//! Sorts records by their headers: by priority, by the group's filter, and by their due times.
//!
//! The log is the store of delayed records. Those that are due within a second become spans. The
//! others are only summed up in a stretch, which is sifted again when its earliest record is due.
//! This is exact because a due time follows from a record's bytes alone, and a floor never falls.
//!
//! An ordered queue makes no stretches: a delayed record holds up the later ones of its key.

use std::ops::Range;

use super::lane::Lane;
use super::live::{Env, Kind, Live, Rules, Step};
use super::ranges::Ranges;
use super::record::{Span, Stretch};
use hutong_protocol::kafka::queue_headers::{due_of, priority_of};
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::unpack::{Record, Unpacked};
use hutong_protocol::limits::{
    PRODUCE_DECOMPRESSED_BYTES_MAX, QueueBounds, TURN_DECOMPRESSED_BYTES,
};

/// Records that are due within this time become spans. So a stretch is read once a second at most.
const HORIZON_MS: i64 = 1_000;

/// The more stretches a lane has, the larger it makes new ones. Each size is twice the one before.
const STRETCH_SIZES: usize = 5;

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
    /// How many more records may become spans.
    room: u64,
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
        if step.kind == Kind::Keys {
            return self.lanes[step.lane].read_keys(covered, batches);
        }
        let priority = (step.lane, self.lanes.len() - 1);
        let (lane, now) = (&mut self.lanes[step.lane], env.now.wallclock.0);
        let soon = now.saturating_add(HORIZON_MS);
        let is_wake = step.kind == Kind::Wake;
        let start = if is_wake { step.offsets.start } else { lane.next };
        // The stretch that is replaced.
        let old =
            if is_wake { lane.stretches.get_key_value(&start) } else { lane.growing(env, soon) };
        let old = old.map(|(first, stretch)| (*first, *stretch));
        let woken = old.map(|(_, stretch)| stretch).filter(|_| is_wake);
        // Another fetch may have been faster.
        if !covered.contains(&start) || (is_wake && woken.is_none_or(|it| it.wake > now)) {
            return 0;
        }
        let horizon = match old {
            Some((_, it)) if is_wake => it.floor.max(soon),
            // The floor of a stretch that grows must stay below the records that wait in it.
            Some((_, it)) => it.floor.max(soon.min(it.wake.saturating_sub(1))),
            None if env.rules.is_ordered => i64::MAX,
            None => soon,
        };
        lane.has_woken = is_wake;
        // To stop right at the bound would split a stretch for each record that makes room.
        let room = (env.bounds.unfinished / 4 * 5).saturating_sub(lane.unfinished());
        let mut sieve = Sieve {
            lane,
            rules: &env.rules,
            bounds: env.bounds,
            priority,
            offsets: start..woken.map_or(covered.end, |it| it.end.min(covered.end)),
            now,
            floor: woken.map(|it| it.floor),
            horizon,
            room,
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
                looked_at += sieve.batch(batch, &header);
            }
        }
        if is_wake {
            self.counts.lost += sieve.lane.recount(sieve.offsets.clone(), sieve.met);
        }
        sieve.finish(old, stored);
        looked_at
    }
}

impl Sieve<'_> {
    /// Returns how many bytes it has looked at.
    fn batch(&mut self, batch: &[u8], header: &BatchHeader) -> u64 {
        let (bytes, rest) = each_record(batch, header, |record| self.record(record));
        let rest = rest.start.max(self.offsets.start)..rest.end.min(self.offsets.end);
        // The consumer decides about records that can't be read.
        if !rest.is_empty() && self.floor.is_none() && self.priority.0 == 0 {
            self.open(rest, 0);
        }
        bytes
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
        } else if self.rules.passes(record) {
            if let (Some(chains), Some(key)) = (&mut self.lane.chains, record.key) {
                chains.append(record.offset, key);
            }
            self.open(record.offset..record.offset + 1, if due <= self.now { 0 } else { due });
        }
    }

    fn open(&mut self, offsets: Range<i64>, due: i64) {
        match &mut self.run {
            Some((run, same)) if run.end == offsets.start && *same == due => run.end = offsets.end,
            _ => {
                self.end_run();
                self.run = Some((offsets.clone(), due));
            }
        }
        self.room = self.room.saturating_sub((offsets.end - offsets.start) as u64);
        if self.room == 0 {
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
        let size = STRETCH_SIZES * lane.stretches.len() / self.bounds.stretches;
        let bytes_max = self.bounds.stretch_bytes << size.min(STRETCH_SIZES - 1);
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
            Some((first, old)) if (old.bytes + bytes) as usize <= bytes_max => {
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

impl Lane {
    /// The last stretch, if it may take the records from `next` on.
    fn growing(&self, env: &Env<'_>, soon: i64) -> Option<(&i64, &Stretch)> {
        // A small stretch is cheap to read again. So one that wakes soon only grows beside many.
        let has_many = self.stretches.len() > env.bounds.stretches / 16;
        let makes_any = env.rules.has_due_times && !env.rules.is_ordered;
        let last = self.stretches.last_key_value();
        last.filter(|(_, it)| makes_any && it.end == self.next && (it.wake > soon || has_many))
    }

    /// Puts listed records into their chains. Returns how many bytes it has looked at.
    fn read_keys<'a>(
        &mut self,
        mut covered: Range<i64>,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
    ) -> u64 {
        let is_next =
            |unread: &Ranges<()>| unread.first().is_some_and(|it| covered.contains(&it.0.start));
        let Some(chains) = self.chains.as_mut().filter(|it| is_next(&it.unread)) else { return 0 };
        let (mut looked_at, mut followers, mut gone) = (0, Ranges::default(), Ranges::default());
        for (batch, header) in batches.filter(|(_, it)| !it.is_control()) {
            if looked_at >= TURN_DECOMPRESSED_BYTES {
                covered.end = header.base_offset;
                break;
            }
            let (bytes, rest) = each_record(batch, &header, |record| {
                let own = record.offset..record.offset + 1;
                let is_listed = !chains.unread.take(own.clone()).is_empty();
                if is_listed && record.key.is_some_and(|key| chains.append(record.offset, key)) {
                    followers.put(own, ());
                }
            });
            chains.unread.take(rest);
            looked_at += bytes;
        }
        chains.unread.take(covered).into_iter().for_each(|(offsets, ())| gone.put(offsets, ()));
        for (offsets, ()) in followers.iter() {
            for (offsets, deliveries) in self.take_ready(offsets) {
                self.on_due(offsets, deliveries, self.now);
            }
        }
        // A later leader may not have compacted them yet, and would deliver them out of order.
        if gone.count() > 0 {
            self.finish(&gone);
        }
        looked_at
    }
}

impl Rules<'_> {
    /// Whether the group's filter lets a record through.
    pub(super) fn passes(&self, record: &Record<'_>) -> bool {
        self.filter.is_none_or(|(name, values)| {
            let is_listed = |value: &[u8]| values.iter().any(|it| it.as_bytes() == value);
            let mut headers = record.headers;
            headers.any(|(key, value)| key == name.as_bytes() && value.is_some_and(is_listed))
        })
    }
}

/// Shows the records of a batch. Returns how many bytes it has looked at, and the offsets from the
/// first record on that can't be read. Only a topic that doesn't check compressed batches has such.
pub(super) fn each_record(
    batch: &[u8],
    header: &BatchHeader,
    mut show: impl FnMut(&Record<'_>),
) -> (u64, Range<i64>) {
    let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
    let mut rest = header.base_offset..header.last_offset() + 1;
    let is_sound = Unpacked::new(batch, &mut bytes_left).is_ok_and(|unpacked| {
        unpacked.records().all(|record| match record {
            Ok(record) if rest.contains(&record.offset) => {
                rest.start = record.offset + 1;
                show(&record);
                true
            }
            _ => false,
        })
    });
    let bytes = batch.len() as u64 + PRODUCE_DECOMPRESSED_BYTES_MAX - bytes_left;
    (bytes, if is_sound { 0..0 } else { rest })
}
