//! Classifies records by their headers: by priority, by the share group's filter, and by their due
//! times.
//!
//! Delayed records stay in the partition's log, and aren't copied. Those that are due within a
//! second are tracked one by one. The others are only summed up in a delayed range, which is
//! classified again when its earliest record is due. A delayed range's `floor` is the due time up
//! to which its records were taken out. This is exact because a due time follows from a record's
//! bytes alone, and `floor` never falls.
//!
//! An ordered queue makes no delayed ranges: it tracks each delayed record, since that record holds
//! up the later ones of its key.

use std::ops::Range;

use super::live::{Env, Kind, Live, NextRead, Rules};
use super::priority_level::PriorityLevel;
use super::ranges::Ranges;
use super::record::{DelayedRange, RangeState};
use hutong_protocol::kafka::queue_headers::{due_of, passes, priority_of};
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::unpack::{Record, Unpacked};
use hutong_protocol::limits::{
    PRODUCE_DECOMPRESSED_BYTES_MAX, QueueBounds, TURN_DECOMPRESSED_BYTES,
};

/// Records that are due within this time are tracked one by one. So a delayed range is read at most
/// once a second.
const HORIZON_MS: i64 = 1_000;

/// How many sizes of delayed ranges there are, each twice the one before. The more delayed ranges a
/// priority level has, the larger it makes new ones.
const DELAYED_RANGE_SIZES: usize = 5;

/// Tells which records belong to one priority level, or to one delayed range of it. Classifying and
/// counting both use it, so that they agree.
#[derive(Clone, Copy)]
pub(super) struct Selection {
    pub level: usize,
    pub highest_level: usize,
    /// Set when a delayed range is read again. Its records due by this time were already taken.
    pub floor: Option<i64>,
    pub has_due_times: bool,
}

impl Selection {
    /// The due time of a record in milliseconds since 1970, or 0 if it has none. `None` if the
    /// record has another priority, or was already taken out of the delayed range.
    #[inline]
    pub fn due_if_selected(&self, record: &Record<'_>) -> Option<i64> {
        if self.highest_level > 0 && priority_of(record).min(self.highest_level) != self.level {
            return None;
        }
        let due = if self.floor.is_some() || self.has_due_times { due_of(record) } else { 0 };
        self.floor.is_none_or(|floor| due > floor).then_some(due)
    }
}

/// The records that were read and aren't due soon. They are only summed up, in a delayed range.
#[derive(Clone, Copy)]
struct DelayedRecords {
    first: i64,
    /// When the earliest of the records is due.
    wake: i64,
    count: u32,
}

/// Classifies the records of one read by their headers, and adds them to a priority level.
struct Sieve<'a> {
    level: &'a mut PriorityLevel,
    rules: &'a Rules<'a>,
    bounds: QueueBounds,
    selection: Selection,
    /// The offsets whose records are being classified. Their end is lowered if the priority level
    /// would track too many records one by one.
    offsets: Range<i64>,
    now: i64,
    /// Records that are due after this time go on waiting in a delayed range. Earlier ones are
    /// tracked one by one.
    horizon: i64,
    /// How many more records may be tracked one by one.
    room: u64,
    /// Consecutive offsets with one due time, which aren't added to the priority level yet.
    run: Option<(Range<i64>, i64)>,
    waiting: Option<DelayedRecords>,
    /// How many of the priority level's records were found so far, whether they are due or not.
    met: u32,
}

impl Live {
    /// Classifies the records that were read for `step` by their headers. `batches` has all records
    /// of the `covered` offsets. Returns how many bytes were examined.
    pub fn classify<'a>(
        &mut self,
        env: &Env<'_>,
        step: &NextRead,
        covered: Range<i64>,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
    ) -> u64 {
        if step.kind == Kind::Keys {
            return self.levels[step.level].read_keys(covered, batches);
        }
        let highest_level = self.levels.len() - 1;
        let level = &mut self.levels[step.level];
        let now = env.now.wallclock.0;
        let soon = now.saturating_add(HORIZON_MS);
        let is_wake = step.kind == Kind::Wake;
        let start = if is_wake { step.offsets.start } else { level.next };
        // The delayed range that this call replaces or extends.
        let old = if is_wake {
            level.delayed_ranges.get_key_value(&start)
        } else {
            level.growing(env, soon)
        };
        let old = old.map(|(first, delayed_range)| (*first, *delayed_range));
        let woken = if is_wake { old.map(|(_, delayed_range)| delayed_range) } else { None };
        // Another fetch may have classified these records during the read.
        if !covered.contains(&start)
            || (is_wake && woken.is_none_or(|delayed_range| delayed_range.wake > now))
        {
            return 0;
        }
        let horizon = match old {
            Some((_, delayed_range)) if is_wake => delayed_range.floor.max(soon),
            // Records due by a delayed range's `floor` count as taken out of it. So when a delayed
            // range grows, its floor must stay below the due times of the records that wait in it.
            Some((_, delayed_range)) => {
                delayed_range.floor.max(soon.min(delayed_range.wake.saturating_sub(1)))
            }
            None if env.rules.is_ordered => i64::MAX,
            None => soon,
        };
        level.has_woken = is_wake;
        // Classifying may exceed the limit on a priority level's unfinished records by a quarter.
        // Stopping right at the limit would split a delayed range each time that a record is
        // finished.
        let room = (env.bounds.unfinished / 4 * 5).saturating_sub(level.unfinished());
        let mut sieve = Sieve {
            level,
            rules: &env.rules,
            bounds: env.bounds,
            selection: Selection {
                level: step.level,
                highest_level,
                floor: woken.map(|delayed_range| delayed_range.floor),
                has_due_times: env.rules.has_due_times,
            },
            offsets: start
                ..woken.map_or(covered.end, |delayed_range| delayed_range.end.min(covered.end)),
            now,
            horizon,
            room,
            run: None,
            waiting: None,
            met: 0,
        };
        let mut stored = 0;
        let mut looked_at = 0;
        for (batch, header) in batches.filter(|(_, header)| !header.is_control()) {
            if looked_at >= TURN_DECOMPRESSED_BYTES {
                sieve.offsets.end = sieve.offsets.end.min(header.base_offset);
            }
            if header.base_offset < sieve.offsets.end && header.last_offset() >= start {
                stored += batch.len() as u32;
                looked_at += sieve.batch(batch, &header);
            }
        }
        if is_wake {
            self.counts.lost += sieve.level.recount(sieve.offsets.clone(), sieve.met);
        }
        sieve.finish(old, stored);
        looked_at
    }
}

impl Sieve<'_> {
    /// Classifies the records of one batch. Returns how many bytes were examined.
    fn batch(&mut self, batch: &[u8], header: &BatchHeader) -> u64 {
        let (bytes, rest) = each_record(batch, header, |record| self.record(record));
        let rest = rest.start.max(self.offsets.start)..rest.end.min(self.offsets.end);
        // Records that can't be decoded are delivered at the lowest priority, so that the consumer
        // decides about them.
        if !rest.is_empty() && self.selection.floor.is_none() && self.selection.level == 0 {
            self.open(rest, 0);
        }
        bytes
    }

    fn record(&mut self, record: &Record<'_>) {
        if !self.offsets.contains(&record.offset) {
            return;
        }
        let Some(due) = self.selection.due_if_selected(record) else { return };
        self.met += 1;
        if due > self.horizon {
            let first = DelayedRecords { first: record.offset, wake: due, count: 0 };
            let waiting = self.waiting.get_or_insert(first);
            waiting.wake = waiting.wake.min(due);
            waiting.count += 1;
        } else if self.rules.passes(record) {
            if let (Some(chains), Some(key)) = (&mut self.level.chains, record.key) {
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
            self.level.put(offsets, Some(RangeState::Open { deliveries: 0, due }));
        }
    }

    /// Ends the classification: replaces or extends the `old` delayed range. `bytes` is the size of
    /// the classified batches.
    fn finish(mut self, old: Option<(i64, DelayedRange)>, bytes: u32) {
        self.end_run();
        let end = self.offsets.end;
        let floor = self.horizon;
        let level = self.level;
        let size = DELAYED_RANGE_SIZES * level.delayed_ranges.len() / self.bounds.delayed_ranges;
        let bytes_max = self.bounds.delayed_range_bytes << size.min(DELAYED_RANGE_SIZES - 1);
        let mut new = self.waiting.map(|DelayedRecords { first, wake, count }| {
            (first, DelayedRange { end, floor, wake, count, bytes })
        });
        match old {
            Some((first, old)) if self.selection.floor.is_some() => {
                level.put_delayed_range(first, None);
                if end < old.end {
                    let count = old.count.saturating_sub(self.met);
                    level.put_delayed_range(end, Some(DelayedRange { count, ..old }));
                }
            }
            Some((first, old)) if (old.bytes + bytes) as usize <= bytes_max => {
                let (wake, count) = new.map_or((old.wake, 0), |(_, new)| (new.wake, new.count));
                let wake = old.wake.min(wake);
                let count = old.count + count;
                new = Some((
                    first,
                    DelayedRange { end, floor, wake, count, bytes: old.bytes + bytes },
                ));
            }
            _ => {}
        }
        if let Some((first, delayed_range)) = new {
            level.put_delayed_range(first, Some(delayed_range));
        }
        level.pass(end);
    }
}

impl PriorityLevel {
    /// The last delayed range, if it may be extended by the unread records.
    fn growing(&self, env: &Env<'_>, soon: i64) -> Option<(&i64, &DelayedRange)> {
        // A small delayed range is cheap to read again. So a delayed range that is due soon is only
        // extended if the priority level already has many.
        let has_many = self.delayed_ranges.len() > env.bounds.delayed_ranges / 16;
        let makes_any = env.rules.has_due_times && !env.rules.is_ordered;
        let last = self.delayed_ranges.last_key_value();
        last.filter(|(_, delayed_range)| {
            makes_any && delayed_range.end == self.next && (delayed_range.wake > soon || has_many)
        })
    }

    /// Reads the keys of the records that are tracked one by one, and links the records by key.
    /// Returns how many bytes were examined.
    fn read_keys<'a>(
        &mut self,
        mut covered: Range<i64>,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
    ) -> u64 {
        let is_next = |unread: &Ranges<()>| {
            unread.first().is_some_and(|(first, _)| covered.contains(&first.start))
        };
        let Some(chains) = self.chains.as_mut().filter(|chains| is_next(&chains.unread)) else {
            return 0;
        };
        let mut looked_at = 0;
        let mut followers = Ranges::default();
        let mut gone = Ranges::default();
        for (batch, header) in batches.filter(|(_, header)| !header.is_control()) {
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
        for (offsets, ()) in chains.unread.take(covered) {
            gone.put(offsets, ());
        }
        for (offsets, ()) in followers.iter() {
            for (offsets, deliveries) in self.take_ready(offsets) {
                self.on_due(offsets, deliveries, self.now);
            }
        }
        // Finish the tracked records that compaction has removed on this node. A later leader may
        // still have them, and would deliver them out of order.
        if gone.count() > 0 {
            self.finish(&gone);
        }
        looked_at
    }
}

impl Rules<'_> {
    /// Whether the share group's filter lets a record through.
    pub(super) fn passes(&self, record: &Record<'_>) -> bool {
        self.filter.is_none_or(|filter| passes(record, filter))
    }
}

/// Calls `show` for each record of a batch. Returns how many bytes were examined, and the offsets
/// from the first undecodable record on. Only a topic that doesn't check compressed batches can
/// have undecodable records.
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
