//! A queue as its leader has it: ahead of the store, and with the locks of its consumers.
//!
//! Delivering has two halves, because records may have to come from the disk. [`Live::step`] says
//! what to read, and changes nothing. When the bytes are there, the caller acquires whatever of
//! them is still available.

use std::ops::Range;

use super::chains::Chains;
use super::lane::{Bound, Lane};
use super::ranges::{Ranges, size};
use super::record::{Edit, Span};
use super::store::Queue;
use hutong_protocol::kafka::share::Acquired;
use hutong_protocol::limits::QueueBounds;
use hutong_protocol::model::time::{Now, Time};

/// How soon a queue looks again whether the other queues of its Raft group have made room.
const SHARED_BOUND_MS: i64 = 500;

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
    /// Whether the records of a key come one after the other.
    pub is_ordered: bool,
    pub is_paused: bool,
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
    /// How many of their records wait for others with their keys.
    pub parked: u64,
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
    /// Whether it has last deliveries, which no other record may join.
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
    /// To deliver them for the last time.
    Last,
    /// To deliver them for the first time, after they were sifted.
    Fresh,
    /// To deliver them from `next` on, without a look at them.
    New,
    /// To sift them from `next` on.
    Sift,
    /// To sift a stretch again.
    Wake,
    /// To learn the keys of listed records.
    Keys,
}

impl Kind {
    /// Whether the records go to a consumer.
    pub fn delivers(self) -> bool {
        !matches!(self, Kind::Sift | Kind::Wake | Kind::Keys)
    }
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
    /// Whether the offsets reach further than these need, to get past a gap.
    pub is_wide: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub owner: Owner,
    /// The hash of the member's id, if the owner has lost its connection.
    pub kept_for: Option<u64>,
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
    /// How many of the lost records the log has told of.
    pub lost_in_log: u64,
    /// The last look at the record at the start offset, unless the queue was empty then.
    pub oldest: Option<Oldest>,
}

impl Live {
    /// A queue without locks. Records that consumers may still have wait until `held_until`.
    pub(crate) fn of(stored: &Queue, held_until: Option<i64>) -> Live {
        Live {
            number: stored.number,
            lanes: stored.lanes.iter().map(|lane| Lane::of(lane, held_until)).collect(),
            stored_next: stored.lanes.iter().map(|lane| lane.next).collect(),
            locks: Ranges::default(),
            next_expiry: Time::NEVER,
            log_start: 0,
            begun_in: 0,
            counts: Counts::default(),
            lost_in_log: 0,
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

    /// Follows the time, the settings and the log start.
    pub(crate) fn follow(&mut self, env: &Env<'_>) {
        for (lane, at) in self.lanes.iter_mut().zip(0..) {
            lane.now = env.now.wallclock.0;
            lane.retries.follow(env.rules.deliveries_max, lane.now);
            if let Some(mut chains) = lane.chains.take_if(|_| !env.rules.is_ordered) {
                lane.free(&chains.unpark(i64::MAX));
            } else if env.rules.is_ordered && lane.chains.is_none() {
                let locked = self.locks.iter().filter(|(_, lock)| lock.lane == at);
                let mut unread = Ranges::default();
                lane.listed().chain(locked.map(|it| it.0)).for_each(|it| unread.put(it, ()));
                // Dying records may be deleted already.
                unread.remove(0..env.log_start);
                let long = env.bounds.unfinished / 10;
                lane.chains = Some(Box::new(Chains::new(unread, env.now.time.0, long)));
            }
        }
        self.cut(env.log_start);
    }

    /// Finishes the records before the log start.
    fn cut(&mut self, start: i64) {
        if start <= self.log_start {
            return;
        }
        self.log_start = start;
        self.counts.lost += size(&(self.first_unseen()..start));
        self.counts.lost += self.lanes.iter_mut().map(|lane| lane.cut(start)).sum::<u64>();
        for (offsets, lock) in self.locks.take(0..start) {
            self.counts.lost += size(&offsets);
            self.lanes[usize::from(lock.lane)].note(offsets, None);
        }
    }

    fn first_unseen(&self) -> i64 {
        self.lanes.iter().map(|lane| lane.next).min().expect("it has a lane")
    }

    pub(super) fn parked(&self) -> u64 {
        self.lanes.iter().map(Lane::parked).sum()
    }

    /// A quick guess of how many records consumers could get now.
    pub fn offer(&self, env: &Env<'_>) -> u64 {
        let listed: u64 = self.lanes.iter().map(|lane| lane.ready(env.now.wallclock.0)).sum();
        let is_open = |lane: &Lane| !lane.is_held(env) && lane.unfinished() < env.bounds.unfinished;
        let has_more = self.lanes.iter().any(is_open);
        listed + if has_more { size(&(self.first_unseen()..env.end)) } else { 0 }
    }

    /// Whether the headers of records decide about their turn.
    pub(super) fn sorts(&self, rules: &Rules<'_>) -> bool {
        self.lanes.len() > 1 || rules.has_due_times || rules.filter.is_some()
    }

    /// When a record that isn't due yet will be, in milliseconds since 1970.
    pub fn next_due(&self, env: &Env<'_>) -> Option<i64> {
        let times = self.lanes.iter().flat_map(|lane| {
            let grown = lane.young.map(|young| young.saturating_add(env.rules.delay_ms));
            let is_crowded = lane.stalled(env) == Some(Bound::Shared);
            let room = is_crowded.then_some(env.now.wallclock.0 + SHARED_BOUND_MS);
            lane.due_times().into_iter().chain([grown, room])
        });
        times.flatten().filter(|due| *due > env.now.wallclock.0).min()
    }

    /// What a fetch should read next. `None` if the queue has nothing more for it.
    pub fn step(&mut self, env: &Env<'_>, want: &Want) -> Option<Step> {
        let records = want.records.min(self.free_locks(env));
        if records == 0 {
            return None;
        }
        let sifts = self.sorts(&env.rules) || env.rules.is_ordered;
        let lanes = self.lanes.iter_mut().enumerate().rev();
        lanes.filter(|(at, _)| want.lane.is_none_or(|own| own == *at)).find_map(|(at, lane)| {
            lane.promote(env.now.wallclock.0);
            let (kind, offsets, records) = next_turn(lane, env, want, sifts, records)?;
            let is_wide = lane.skipped > records as u64;
            Some(Step { number: self.number, lane: at, kind, offsets, records, is_wide })
        })
    }

    fn free_locks(&self, env: &Env<'_>) -> usize {
        u64::from(env.rules.locks_max).saturating_sub(self.locks.offsets()) as usize
    }

    /// Whether the queue is still the one that this step was for.
    pub fn knows(&self, step: &Step) -> bool {
        // Order may have been switched on during the read.
        let fits = |chains: &Chains| match step.kind {
            Kind::New => false,
            kind => kind == Kind::Keys || chains.unread.count() == 0,
        };
        step.number == self.number && self.lanes[step.lane].chains.as_deref().is_none_or(fits)
    }

    /// Notes that the batch at an offset is too young for the delay.
    pub fn hold(&mut self, step: &Step, offset: i64, timestamp: i64) {
        let lane = &mut self.lanes[step.lane];
        if lane.next >= offset {
            lane.young = Some(timestamp);
        }
    }

    /// How many of these offsets are available for a step that delivers.
    pub fn available(&mut self, step: &Step, offsets: Range<i64>) -> usize {
        let lane = &mut self.lanes[step.lane];
        (match lane.source(step.kind) {
            Some(ready) => ready.within(offsets).map(|(part, _)| size(&part)).sum(),
            _ => size(&(offsets.start.max(lane.next)..offsets.end)),
        }) as usize
    }

    /// Finishes the available ones of these offsets, which have no record for the share group.
    pub fn skip(&mut self, step: &Step, offsets: Range<i64>) {
        let lane = &mut self.lanes[step.lane];
        if offsets.is_empty() {
            return;
        }
        if step.kind == Kind::New && offsets.contains(&lane.next) {
            lane.skipped += size(&(lane.next..offsets.end));
            lane.pass(offsets.end);
        }
        // The end of a record may make the next one of its key ready, which is gone as well.
        while let Some(ready) = lane.source(step.kind)
            && let gone = ready.take(offsets.clone())
            && !gone.is_empty()
        {
            for (offsets, _) in gone {
                lane.skipped += size(&offsets);
                lane.note(offsets, None);
            }
        }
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
            let found = match lane.source(step.kind) {
                Some(ready) => ready.within(offsets.clone()).next(),
                _ => offsets.contains(&lane.next).then_some((lane.next..offsets.end, 0)),
            };
            let Some((found, before)) = found else { return true };
            if room == 0 {
                return false;
            }
            let is_alone = step.kind == Kind::Last;
            if is_alone && !want.is_alone {
                lane.retries.on_last_fetch(lane.now);
                want.records = want.records.min(lane.retries.portion());
            }
            let count = room.min(want.records).min(size(&found) as usize);
            let taken = found.start..found.start + count as i64;
            match lane.source(step.kind) {
                Some(ready) => ready.remove(taken.clone()),
                None => lane.pass(taken.end),
            }
            if step.kind == Kind::Again {
                lane.retries.round.start = taken.end;
            }
            let deliveries = before.saturating_add(1).min(i16::MAX as u16);
            lane.note(taken.clone(), Some(Span::Open { deliveries, due: 0 }));
            step.records -= count;
            want.records -= count;
            want.retries = want.retries.saturating_sub(if before > 0 { count } else { 0 });
            (want.lane, want.has_records, want.is_alone) = (Some(step.lane), true, is_alone);
            (lane.has_given_last, lane.skipped) = (is_alone, 0);
            if !is_alone {
                // Its bytes or the locks may end the fetch before it has all records that it wants.
                lane.is_new_first = before > 0;
            }
            let lock = Lock { owner, kept_for: None, until, lane: step.lane as u8, deliveries };
            self.locks.put(taken.clone(), lock);
            self.next_expiry = self.next_expiry.min(until);
            self.counts.delivered += count as u64;
            acquired.push(Acquired { offsets: taken, deliveries });
        }
    }
}

/// The next read in a lane, and how many of at most `records` may be acquired from it.
fn next_turn(
    lane: &mut Lane,
    env: &Env<'_>,
    want: &Want,
    sifts: bool,
    records: usize,
) -> Option<(Kind, Range<i64>, usize)> {
    const ALL: Range<i64> = 0..i64::MAX;
    if let Some(offsets) = lane.chains.as_ref().and_then(|it| it.unread.near(ALL, u64::MAX)) {
        return Some((Kind::Keys, offsets, 0));
    }
    let skipped = if lane.skipped > records as u64 { lane.skipped } else { 0 };
    let reach = |records: usize| records as u64 + skipped;
    let portion = records.min(lane.retries.portion());
    let last = lane.retries.last.near(ALL, reach(portion)).map(|it| (Kind::Last, it, portion));
    let last = last.filter(|_| want.is_alone || !want.has_records);
    if want.is_alone || (last.is_some() && !lane.has_given_last) {
        return last;
    }
    let fresh = lane.fresh.near(ALL, reach(records)).map(|it| (Kind::Fresh, it, records));
    let new = fresh.or_else(|| {
        Some(match lane.next_unlisted(env).ok()?? {
            (offsets, true) => (Kind::Wake, offsets, 0),
            (offsets, _) if sifts => (Kind::Sift, offsets, 0),
            (offsets, _) => {
                let count = size(&offsets).min(reach(records)) as i64;
                (Kind::New, offsets.start..offsets.start + count, records)
            }
        })
    });
    let retries = match new {
        None => records,
        Some(_) if want.retries == 0 || (lane.is_new_first && want.lane.is_none()) => return new,
        Some(_) => want.retries.min(records),
    };
    let again = lane.retries.next(reach(retries), lane.now);
    again.map(|offsets| (Kind::Again, offsets, retries)).or(new).or(last)
}
