//! A queue as its leader has it: ahead of the store, and with the locks of its consumers.
//!
//! Delivering has two halves, because records may have to come from the disk. [`Live::step`] says
//! what to read, and changes nothing. When the bytes are there, the caller acquires whatever of
//! them is still available.

use std::ops::Range;

use super::lane::Lane;
use super::ranges::{Ranges, size};
use super::record::{Edit, Span};
use super::store::Queue;
use hutong_protocol::kafka::share::Acquired;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::limits::QueueBounds;
use hutong_protocol::model::time::{Now, Time};

/// One read takes listed records that are this close together, with those between them.
const NEAR_OFFSETS: i64 = 64;

/// The share session that holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(pub u64);

/// What the settings of the share group and the topic say.
#[derive(Clone, Copy, Debug)]
pub struct Rules<'a> {
    pub lock_ms: u32,
    pub deliveries_max: u32,
    pub locks_max: u32,
    pub may_renew: bool,
    pub backoff_ms: u32,
    pub backoff_max_ms: u32,
    /// How old a batch must be.
    pub delay_ms: i64,
    /// Whether records may have due times of their own.
    pub has_due_times: bool,
    /// Whether a record that ends badly gets a dead letter.
    pub has_letters: bool,
    /// The name of a header, and the values that pass.
    pub filter: Option<&'a (String, Vec<String>)>,
}

/// All that a queue needs to know of its surroundings.
#[derive(Clone, Copy, Debug)]
pub struct Env<'a> {
    pub now: Now,
    pub rules: Rules<'a>,
    /// The offsets that the share group may read.
    pub log_start: i64,
    pub end: i64,
    /// How many spans and stretches all queues of the Raft group have.
    pub places: (usize, usize),
    pub bounds: QueueBounds,
}

/// What a fetch still takes from one queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Want {
    pub records: usize,
    /// How many of them may be retries, as long as there are new records.
    pub retries: usize,
    /// The lane from which it has records.
    pub lane: Option<usize>,
    /// Whether it has records from any queue.
    pub has_records: bool,
    /// Whether it has a record in its last delivery, which must stay alone.
    pub is_alone: bool,
}

impl Want {
    /// The start of a fetch's turn at a queue.
    pub fn new(records: usize, has_records: bool) -> Want {
        Want { records, retries: records.div_ceil(2), has_records, ..Want::default() }
    }
}

/// What records are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// To deliver them again.
    Again,
    /// To deliver them for the first time, after they were sifted.
    Fresh,
    /// To deliver them from `next` on, without a look at them.
    New,
    /// To sift them from `next` on.
    Sift,
    /// To sift a stretch again.
    Wake,
}

/// The next read for a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The queue's number. If it has another one after the read, it has begun again.
    pub number: u64,
    pub lane: usize,
    pub kind: Kind,
    pub offsets: Range<i64>,
    /// How many records may be acquired.
    pub records: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub owner: Owner,
    pub until: Time,
    pub lane: u8,
    pub deliveries: u16,
}

/// How many records have met each fate under this leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    /// Their locks ended with their time or with their session.
    pub expired: u64,
    /// They were rejected or delivered too often, and are finished. With a topic for dead letters,
    /// each has its letter.
    pub dead: u64,
    /// They were deleted before they were finished.
    pub lost: u64,
}

impl Counts {
    /// Each count, with its name in the metrics.
    pub fn by_name(&self) -> [(&'static str, u64); 7] {
        let Counts { delivered, accepted, released, rejected, expired, dead, lost } = *self;
        [
            ("delivered", delivered),
            ("accepted", accepted),
            ("released", released),
            ("rejected", rejected),
            ("expired", expired),
            ("dead", dead),
            ("lost", lost),
        ]
    }
}

/// The record at a queue's start offset. The times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Oldest {
    pub offset: i64,
    pub timestamp: i64,
    pub seen_at: i64,
}

/// A queue that its leader has used.
#[derive(Debug)]
pub struct Live {
    pub(super) number: u64,
    pub(super) lanes: Vec<Lane>,
    /// Where each lane's `next` is for the store, once it has all records so far.
    stored_next: Vec<i64>,
    pub(super) locks: Ranges<Lock>,
    /// No lock ends before this time.
    pub(super) next_expiry: Time,
    /// The log start to which it was last cut.
    pub(super) log_start: i64,
    /// The leader's batch that has its beginning, or 0.
    pub(super) begun_in: u64,
    pub counts: Counts,
    /// The last look at the record at the start offset, unless the queue was empty then.
    pub oldest: Option<Oldest>,
}

impl Live {
    /// A queue without locks.
    pub(crate) fn of(stored: &Queue) -> Live {
        Live {
            number: stored.number,
            lanes: stored.lanes.iter().map(Lane::of).collect(),
            stored_next: stored.lanes.iter().map(|lane| lane.next).collect(),
            locks: Ranges::default(),
            next_expiry: Time::NEVER,
            log_start: 0,
            begun_in: 0,
            counts: Counts::default(),
            oldest: None,
        }
    }

    /// The edits since the last call.
    pub(super) fn take_edits(&mut self) -> Vec<(u8, Edit)> {
        let mut edits = Vec::new();
        for ((lane, stored), index) in self.lanes.iter_mut().zip(&mut self.stored_next).zip(0..) {
            edits.extend(std::mem::take(&mut lane.edits).into_iter().map(|edit| (index, edit)));
            if std::mem::replace(stored, lane.next) != lane.next {
                edits.push((index, Edit::Next(lane.next)));
            }
        }
        edits
    }

    /// Finishes the records before the log start.
    pub(super) fn cut(&mut self, start: i64) {
        if start <= self.log_start {
            return;
        }
        self.log_start = start;
        self.counts.lost += size(&(self.first_unseen()..start));
        self.counts.lost += self.lanes.iter_mut().map(|lane| lane.cut(start)).sum::<u64>();
        for (offsets, lock) in self.locks.take(0..start) {
            self.lanes[usize::from(lock.lane)].note(offsets, None);
        }
    }

    fn first_unseen(&self) -> i64 {
        self.lanes.iter().map(|lane| lane.next).min().expect("it has a lane")
    }

    /// What its unfinished records wait for. Start and lag are left to the store.
    pub fn census(&self, env: &Env<'_>) -> QueueState {
        let mut state = QueueState::default();
        for lane in &self.lanes {
            let (ready, waiting) = lane.ready_and_waiting(env.now.wallclock.0);
            state.ready += ready as i64;
            state.waiting += waiting as i64;
            state.dying += lane.dying.offsets() as i64;
        }
        let is_held = self.lanes.iter().all(|lane| is_held(lane, env));
        let unseen = if is_held { &mut state.waiting } else { &mut state.ready };
        *unseen += size(&(self.first_unseen()..env.end)) as i64;
        QueueState { locked: self.locks.offsets() as i64, dead: self.counts.dead as i64, ..state }
    }

    /// When a record that isn't due yet will be, in milliseconds since 1970.
    pub fn next_due(&self, env: &Env<'_>) -> Option<i64> {
        let times = self.lanes.iter().flat_map(|lane| {
            let grown = lane.young.map(|young| young.saturating_add(env.rules.delay_ms));
            lane.due_times().into_iter().chain([grown])
        });
        times.flatten().filter(|due| *due > env.now.wallclock.0).min()
    }

    /// What a fetch should read next. `None` if the queue has nothing more for it.
    pub fn step(&mut self, env: &Env<'_>, want: &Want) -> Option<Step> {
        let records = want.records.min(self.free_locks(env));
        if records == 0 {
            return None;
        }
        let rules = &env.rules;
        let sifts = self.lanes.len() > 1 || rules.has_due_times || rules.filter.is_some();
        let lanes = self.lanes.iter_mut().enumerate().rev();
        lanes.filter(|(at, _)| want.lane.is_none_or(|own| own == *at)).find_map(|(at, lane)| {
            lane.promote(env.now.wallclock.0);
            let new = next_new(lane, env, sifts, records);
            let may_retry = |(_, count): &(_, u16)| !(want.has_records && is_last(*count, rules));
            let retries = match new {
                None => records,
                Some(_) if lane.is_new_first => 0,
                Some(_) => want.retries.min(records),
            };
            let ((kind, offsets), records) = match lane.again.first().filter(may_retry) {
                Some(_) if retries > 0 => ((Kind::Again, near(&lane.again, retries)?), retries),
                _ => (new?, records),
            };
            Some(Step { number: self.number, lane: at, kind, offsets, records })
        })
    }

    fn free_locks(&self, env: &Env<'_>) -> usize {
        u64::from(env.rules.locks_max).saturating_sub(self.locks.offsets()) as usize
    }

    /// Whether the queue is still the one that this step was for.
    pub fn knows(&self, step: &Step) -> bool {
        step.number == self.number
    }

    /// Notes that the batch at an offset is too young for the delay.
    pub fn hold(&mut self, step: &Step, offset: i64, timestamp: i64) {
        let lane = &mut self.lanes[step.lane];
        if lane.next >= offset {
            lane.young = Some(timestamp);
        }
    }

    /// How many of these offsets are available for a step that delivers.
    pub fn available(&self, step: &Step, offsets: Range<i64>) -> usize {
        let lane = &self.lanes[step.lane];
        (match step.kind {
            Kind::Again => lane.again.within(offsets).map(|(part, _)| size(&part)).sum(),
            Kind::Fresh => lane.fresh.within(offsets).map(|(part, _)| size(&part)).sum(),
            _ => size(&(offsets.start.max(lane.next)..offsets.end)),
        }) as usize
    }

    /// Finishes the available ones of these offsets, which have no record for the share group.
    pub fn skip(&mut self, step: &Step, offsets: Range<i64>) {
        let lane = &mut self.lanes[step.lane];
        let gone = match step.kind {
            Kind::Again => lane.again.take(offsets),
            Kind::Fresh => lane.fresh.take(offsets),
            _ if offsets.contains(&lane.next) => return lane.pass(offsets.end),
            _ => return,
        };
        gone.into_iter().for_each(|(offsets, _)| lane.note(offsets, None));
    }

    /// Locks the available ones of these offsets, as far as `step` and `want` allow, and counts
    /// both down. Returns whether it has left none of them.
    pub fn acquire(
        &mut self,
        env: &Env<'_>,
        (owner, want): (Owner, &mut Want),
        step: &mut Step,
        offsets: Range<i64>,
        acquired: &mut Vec<Acquired>,
    ) -> bool {
        let until = env.now.time.after_ms(env.rules.lock_ms);
        loop {
            let room = step.records.min(want.records).min(self.free_locks(env));
            let lane = &mut self.lanes[step.lane];
            let found = match step.kind {
                Kind::Again => lane.again.within(offsets.clone()).next(),
                Kind::Fresh => lane.fresh.within(offsets.clone()).next(),
                _ => offsets.contains(&lane.next).then_some((lane.next..offsets.end, 0)),
            };
            let Some((found, before)) = found else { return true };
            let is_alone = is_last(before, &env.rules);
            if room == 0 || (is_alone && want.has_records) {
                return false;
            }
            let count = if is_alone { 1 } else { room.min(size(&found) as usize) };
            let taken = found.start..found.start + count as i64;
            match step.kind {
                Kind::Again => drop(lane.again.take(taken.clone())),
                Kind::Fresh => drop(lane.fresh.take(taken.clone())),
                _ => lane.pass(taken.end),
            }
            let deliveries = before.saturating_add(1).min(i16::MAX as u16);
            lane.note(taken.clone(), Some(Span::Open { deliveries, due: 0 }));
            step.records -= count;
            want.records = if is_alone { 0 } else { want.records - count };
            want.retries = want.retries.saturating_sub(if before > 0 { count } else { 0 });
            (want.lane, want.has_records, want.is_alone) = (Some(step.lane), true, is_alone);
            lane.is_new_first = before > 0 && want.records == 0;
            self.locks.put(taken.clone(), Lock { owner, until, lane: step.lane as u8, deliveries });
            self.next_expiry = self.next_expiry.min(until);
            self.counts.delivered += count as u64;
            acquired.push(Acquired { offsets: taken, deliveries });
        }
    }
}

/// Whether the next delivery is a record's last one, and must go alone. Otherwise one bad record
/// would take its whole batch along. With only two deliveries, that would make every retry slow.
fn is_last(deliveries: u16, rules: &Rules<'_>) -> bool {
    rules.deliveries_max > 2 && u32::from(deliveries) + 1 >= rules.deliveries_max
}

/// Whether the batch at a lane's `next` is known to be too young.
fn is_held(lane: &Lane, env: &Env<'_>) -> bool {
    let latest = env.now.wallclock.0.saturating_sub(env.rules.delay_ms);
    env.rules.delay_ms > 0 && lane.young.is_some_and(|young| young > latest)
}

/// Where a lane has records that were never delivered.
fn next_new(lane: &Lane, env: &Env<'_>, sifts: bool, records: usize) -> Option<(Kind, Range<i64>)> {
    if let Some(offsets) = near(&lane.fresh, records) {
        return Some((Kind::Fresh, offsets));
    }
    // A queue that lists nothing always goes on, so that others can't hold it up.
    let (spans, stretches) = env.places;
    let listed = lane.unfinished();
    if listed >= env.bounds.unfinished || (listed > 0 && spans >= env.bounds.places) {
        return None;
    }
    if let Some(offsets) = lane.due_stretch(env.now.wallclock.0) {
        return Some((Kind::Wake, offsets));
    }
    let own = lane.stretches.len();
    let is_full = own >= env.bounds.stretches || (own > 0 && stretches >= env.bounds.places);
    match sifts {
        _ if lane.next >= env.end || is_full || is_held(lane, env) => None,
        true => Some((Kind::Sift, lane.next..env.end)),
        false => Some((Kind::New, lane.next..env.end.min(lane.next + records as i64))),
    }
}

/// The offsets to read for the first `records` of those that are ready, up to a wide gap.
fn near(ready: &Ranges<u16>, records: usize) -> Option<Range<i64>> {
    let (first, _) = ready.first()?;
    let (mut end, mut left) = (first.start, records as u64);
    for (offsets, _) in ready.iter() {
        if left == 0 || offsets.start > end + NEAR_OFFSETS {
            break;
        }
        let count = size(&offsets).min(left);
        (end, left) = (offsets.start + count as i64, left - count);
    }
    Some(first.start..end)
}
