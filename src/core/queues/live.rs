//! A queue as its leader has it: ahead of the committed state, and with the locks of its consumers.
//!
//! A delivery has two phases, because records may have to come from the disk. [`Live::step`] says
//! which offsets to read, and locks nothing. When the bytes are there, the caller acquires those of
//! the records that are still available.

use std::ops::Range;

use super::chains::Chains;
use super::priority_level::{Bound, PriorityLevel, Unlisted};
use super::ranges::{Ranges, size};
use super::record::{Edit, RangeState};
use super::store::{Footprint, Queue};
use hutong_protocol::kafka::share::Acquired;
use hutong_protocol::limits::QueueBounds;
use hutong_protocol::model::time::{Now, Time};

/// How soon a stalled queue checks again whether the other queues of its Raft group have made room.
const SHARED_BOUND_MS: i64 = 500;

/// The share session that holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(pub u64);

/// The settings of the share group and the topic that apply to a queue.
#[derive(Clone, Copy, Debug)]
pub struct Rules<'a> {
    pub lock_ms: u32,
    pub deliveries_max: u32,
    pub locks_max: u32,
    pub may_renew: bool,
    pub backoff_ms: u32,
    pub backoff_max_ms: u32,
    /// The backoff of a record whose first delivery has ended with its consumer's session.
    pub hand_back_ms: u32,
    /// How old a batch must be before its records are delivered, in milliseconds.
    pub delay_ms: i64,
    /// Whether records may have due times of their own.
    pub has_due_times: bool,
    /// Whether the topic is configured for due times, so that its records are classified from the
    /// start, and not only once a delayed record was seen.
    pub expects_due_times: bool,
    /// Whether a record that is rejected or delivered too often gets a dead letter.
    pub has_letters: bool,
    /// Whether the records of one key are delivered one after the other.
    pub is_ordered: bool,
    pub is_paused: bool,
    /// The share group's filter: the name of a header, and the values that let a record pass.
    pub filter: Option<&'a (String, Vec<String>)>,
}

/// The time, settings, offsets and limits under which a queue makes a decision.
#[derive(Clone, Copy, Debug)]
pub struct Env<'a> {
    pub now: Now,
    pub rules: Rules<'a>,
    /// The offsets that the share group may read.
    pub log_start: i64,
    pub end: i64,
    /// The number of offset ranges and delayed ranges that all queues of the Raft group keep.
    pub places: Footprint,
    /// How many records in all queues of the Raft group wait for an earlier record with their key.
    pub parked: u64,
    pub bounds: QueueBounds,
}

/// How many more records one fetch takes from one queue, and of which kind.
#[derive(Clone, Copy, Debug, Default)]
pub struct Want {
    pub records: usize,
    /// How many of the records may be retries, as long as there are also new records.
    pub retries: usize,
    /// The priority from which the fetch already has records.
    pub level: Option<usize>,
    /// Whether the fetch already has records from any queue.
    pub has_records: bool,
    /// Whether the fetch holds records on their last allowed delivery, which no other record may
    /// join.
    pub is_alone: bool,
}

impl Want {
    /// The demand of a fetch that begins to take records from a queue. Half of them may be retries.
    pub fn new(records: usize, has_records: bool) -> Want {
        Want { records, retries: records.div_ceil(2), has_records, ..Want::default() }
    }
}

/// The purpose for which a queue's records are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// To deliver records again that have failed before.
    Again,
    /// To deliver records for their final attempt.
    Last,
    /// To deliver records for the first time, after their headers were examined.
    Fresh,
    /// To deliver unread records without classifying them, unless one turns out to have a due time.
    New,
    /// To classify unread records by priority, filter, due time and key.
    Classify,
    /// To classify the records of a delayed range again, because some of them are due.
    Wake,
    /// To learn the keys of the records that an ordered queue already tracks.
    Keys,
}

impl Kind {
    /// Whether the records go to a consumer.
    pub fn delivers(self) -> bool {
        !matches!(self, Kind::Classify | Kind::Wake | Kind::Keys)
    }
}

/// The next read for a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextRead {
    /// The catalog version that had last begun or reset the queue when the read was planned. If it
    /// differs after the read, the queue was reset meanwhile.
    pub number: u64,
    pub level: usize,
    pub kind: Kind,
    pub offsets: Range<i64>,
    /// How many records may be acquired.
    pub records: usize,
    /// Whether `offsets` reaches further than `records` records need, to get past a gap in the
    /// offsets.
    pub is_wide: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub owner: Owner,
    /// The hash of the consumer's member id, if the share session that holds the lock has lost its
    /// connection.
    pub kept_for: Option<u64>,
    pub until: Time,
    pub level: u8,
    pub deliveries: u16,
}

/// How many records were delivered, accepted and so on since this leader took over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    /// Records whose locks ran out, or ended with their session.
    pub expired: u64,
    /// Records that were finished after a rejection or too many deliveries. If the share group has
    /// a topic for dead letters, each has its letter.
    pub dead: u64,
    /// Records that were deleted before they were finished.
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

/// The leader's working state of one queue.
#[derive(Debug, Default)]
pub struct Live {
    pub(super) number: u64,
    pub(super) levels: Vec<PriorityLevel>,
    /// Each priority level's first unread offset, as the journal will have it once all changes so
    /// far are applied.
    stored_next: Vec<i64>,
    /// How many records were rejected or delivered too often before this leader took over.
    dead_before: u64,
    /// How much of `counts.dead` is already recorded in the journal.
    stored_dead: u64,
    pub(super) locks: Ranges<Lock>,
    /// No lock ends before this time.
    pub(super) next_expiry: Time,
    /// The log start up to which the queue has dropped its records.
    pub(super) log_start: i64,
    /// The leader numbers the batches of queue changes that it appends to the journal. This is the
    /// number of the one that began the queue, or 0.
    pub(super) begun_in: u64,
    pub counts: Counts,
    /// How many lost records were already reported in the node's log.
    pub lost_in_log: u64,
    /// The latest sample of the queue's oldest unfinished record. `None` if the queue was empty
    /// then.
    pub oldest: Option<Oldest>,
    /// The unread records before this offset are known to be due.
    pub screened_until: i64,
    /// Whether this leader has seen a record that wasn't due yet. From then on it classifies all
    /// records before it delivers them.
    pub has_met_due_times: bool,
    /// The offset before which retention would have deleted all records at its last check, if it
    /// didn't wait for queues to finish them.
    pub expired_until: i64,
}

impl Live {
    /// Builds the leader's working state of a queue, without locks. Records that consumers may
    /// still have from the previous leader wait until `held_until`.
    pub(crate) fn of(stored: &Queue, held_until: Option<i64>) -> Live {
        Live {
            number: stored.number,
            levels: stored
                .levels
                .iter()
                .map(|level| PriorityLevel::of(level, held_until))
                .collect(),
            stored_next: stored.levels.iter().map(|level| level.next).collect(),
            dead_before: stored.dead,
            next_expiry: Time::NEVER,
            has_met_due_times: stored.levels.iter().any(|level| !level.delayed_ranges.is_empty()),
            ..Live::default()
        }
    }

    /// The edits since the last call.
    pub(super) fn take_edits(&mut self) -> Vec<(u8, Edit)> {
        let mut edits = Vec::new();
        for ((level, stored), index) in self.levels.iter_mut().zip(&mut self.stored_next).zip(0..) {
            edits.extend(std::mem::take(&mut level.edits).into_iter().map(|edit| (index, edit)));
            if std::mem::replace(stored, level.next) != level.next {
                edits.push((index, Edit::Next(level.next)));
            }
        }
        if self.stored_dead != self.counts.dead {
            self.stored_dead = self.counts.dead;
            edits.push((0, Edit::Dead(self.dead())));
        }
        edits
    }

    /// How many records were rejected or delivered too often since the queue began.
    pub(super) fn dead(&self) -> u64 {
        self.dead_before + self.counts.dead
    }

    /// How many priorities the queue has.
    pub fn priorities(&self) -> u8 {
        self.levels.len() as u8
    }

    /// Brings the queue up to date with the time, the settings and the log start.
    pub(crate) fn follow(&mut self, env: &Env<'_>) {
        for (level, at) in self.levels.iter_mut().zip(0..) {
            level.now = env.now.wallclock.0;
            level.retries.follow(env.rules.deliveries_max, level.now);
            if !env.rules.is_ordered
                && let Some(mut chains) = level.chains.take()
            {
                level.free(&chains.unpark(i64::MAX));
            } else if env.rules.is_ordered && level.chains.is_none() {
                let locked = self.locks.iter().filter(|(_, lock)| lock.level == at);
                let mut unread = Ranges::default();
                for offsets in level.listed().chain(locked.map(|(offsets, _)| offsets)) {
                    unread.put(offsets, ());
                }
                // Records that wait for a dead letter may already be deleted, so their keys can't
                // be read.
                unread.remove(0..env.log_start);
                let long = env.bounds.unfinished / 10;
                level.chains = Some(Box::new(Chains::new(unread, env.now.time.0, long)));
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
        self.counts.lost += self.levels.iter_mut().map(|level| level.cut(start)).sum::<u64>();
        for (offsets, lock) in self.locks.take(0..start) {
            self.counts.lost += size(&offsets);
            self.levels[usize::from(lock.level)].note(offsets, None);
        }
    }

    fn first_unseen(&self) -> i64 {
        self.levels.iter().map(|level| level.next).min().expect("it has a lane")
    }

    pub(super) fn parked(&self) -> u64 {
        self.levels.iter().map(PriorityLevel::parked).sum()
    }

    /// A quick guess of how many records consumers could get now.
    pub fn offer(&self, env: &Env<'_>) -> u64 {
        let listed: u64 = self.levels.iter().map(|level| level.ready(env.now.wallclock.0)).sum();
        let is_open = |level: &PriorityLevel| {
            !level.is_held(env) && level.unfinished() < env.bounds.unfinished
        };
        let has_more = self.levels.iter().any(is_open);
        listed + if has_more { size(&(self.first_unseen()..env.end)) } else { 0 }
    }

    /// Whether a record's headers decide when it is delivered, through a priority, a due time or a
    /// filter.
    pub(super) fn sorts(&self, rules: &Rules<'_>) -> bool {
        let has_due_times =
            rules.expects_due_times || (rules.has_due_times && self.has_met_due_times);
        self.levels.len() > 1 || has_due_times || rules.filter.is_some()
    }

    /// When the next waiting record becomes due, in milliseconds since 1970.
    pub fn next_due(&self, env: &Env<'_>) -> Option<i64> {
        let times = self.levels.iter().flat_map(|level| {
            let grown = level.young.map(|young| young.saturating_add(env.rules.delay_ms));
            let is_crowded = level.stalled(env) == Some(Bound::Shared);
            let room = is_crowded.then_some(env.now.wallclock.0 + SHARED_BOUND_MS);
            [level.next_range_due(), level.next_delayed_range_due(), grown, room]
        });
        times.flatten().filter(|due| *due > env.now.wallclock.0).min()
    }

    /// The next read for a fetch. `None` if the queue has nothing more for that fetch.
    pub fn step(&mut self, env: &Env<'_>, want: &Want) -> Option<NextRead> {
        let records = want.records.min(self.free_locks(env));
        if records == 0 {
            return None;
        }
        let classifies = self.sorts(&env.rules) || env.rules.is_ordered;
        let levels = self.levels.iter_mut().enumerate().rev();
        levels.filter(|(at, _)| want.level.is_none_or(|own| own == *at)).find_map(|(at, level)| {
            level.promote(env.now.wallclock.0);
            let Turn { kind, offsets, records } = next_turn(level, env, want, classifies, records)?;
            let is_wide = level.skipped > records as u64;
            Some(NextRead { number: self.number, level: at, kind, offsets, records, is_wide })
        })
    }

    fn free_locks(&self, env: &Env<'_>) -> usize {
        u64::from(env.rules.locks_max).saturating_sub(self.locks.offsets()) as usize
    }

    /// Whether the result of a read still applies, because the queue was neither reset nor made an
    /// ordered one since `step` was planned.
    pub fn knows(&self, step: &NextRead) -> bool {
        // The queue may have been switched to order by key during the read.
        let fits = |chains: &Chains| match step.kind {
            Kind::New => false,
            kind => kind == Kind::Keys || chains.unread.count() == 0,
        };
        step.number == self.number && self.levels[step.level].chains.as_deref().is_none_or(fits)
    }

    /// Notes that the batch at an offset is newer than the queue's delay allows, and so can't be
    /// delivered yet.
    pub fn hold(&mut self, step: &NextRead, offset: i64, timestamp: i64) {
        let level = &mut self.levels[step.level];
        if level.next >= offset {
            level.young = Some(timestamp);
        }
    }

    /// How many of these offsets the planned read `step` could still deliver.
    pub fn available(&mut self, step: &NextRead, offsets: Range<i64>) -> usize {
        let level = &mut self.levels[step.level];
        (match level.source(step.kind) {
            Some(ready) => ready.within(offsets).map(|(part, _)| size(&part)).sum(),
            _ => size(&(offsets.start.max(level.next)..offsets.end)),
        }) as usize
    }

    /// Finishes those of these offsets that `step` could deliver. The caller has found that they
    /// have no record for the share group.
    pub fn skip(&mut self, step: &NextRead, offsets: Range<i64>) {
        let level = &mut self.levels[step.level];
        if offsets.is_empty() {
            return;
        }
        if step.kind == Kind::New && offsets.contains(&level.next) {
            level.skipped += size(&(level.next..offsets.end));
            level.pass(offsets.end);
        }
        // Finishing a record may make the next record of its key ready. That one may also lie among
        // these offsets, which have no records any more.
        while let Some(ready) = level.source(step.kind)
            && let gone = ready.take(offsets.clone())
            && !gone.is_empty()
        {
            for (offsets, _) in gone {
                level.skipped += size(&offsets);
                level.note(offsets, None);
            }
        }
    }

    /// Locks the available records among these offsets for a share session. The planned read `step`
    /// and the fetch's `want` both limit their number, and are reduced by it. Returns whether no
    /// available offset is left.
    pub fn acquire(
        &mut self,
        env: &Env<'_>,
        owner: Owner,
        want: &mut Want,
        step: &mut NextRead,
        offsets: Range<i64>,
        acquired: &mut Vec<Acquired>,
    ) -> bool {
        let until = env.now.time.after_ms(env.rules.lock_ms);
        loop {
            let room = step.records.min(want.records).min(self.free_locks(env));
            let level = &mut self.levels[step.level];
            let found = match level.source(step.kind) {
                Some(ready) => ready.within(offsets.clone()).next(),
                _ => offsets.contains(&level.next).then_some((level.next..offsets.end, 0)),
            };
            let Some((found, before)) = found else { return true };
            if room == 0 {
                return false;
            }
            let is_alone = step.kind == Kind::Last;
            if is_alone && !want.is_alone {
                level.retries.on_last_fetch(level.now);
                want.records = want.records.min(level.retries.portion());
            }
            let count = room.min(want.records).min(size(&found) as usize);
            let taken = found.start..found.start + count as i64;
            match level.source(step.kind) {
                Some(ready) => ready.remove(taken.clone()),
                None => level.pass(taken.end),
            }
            if step.kind == Kind::Again {
                level.retries.round.start = taken.end;
            }
            let deliveries = before.saturating_add(1).min(i16::MAX as u16);
            level.note(taken.clone(), Some(RangeState::Open { deliveries, due: 0 }));
            step.records -= count;
            want.records -= count;
            want.retries = want.retries.saturating_sub(if before > 0 { count } else { 0 });
            want.level = Some(step.level);
            want.has_records = true;
            want.is_alone = is_alone;
            level.has_given_last = is_alone;
            level.skipped = 0;
            if !is_alone {
                // Retries and new records take turns at being first in a fetch. The next turn is
                // noted now, because the limits on bytes or locks may end the fetch before it has
                // all the records that it wants.
                level.is_new_first = before > 0;
            }
            let lock = Lock { owner, kept_for: None, until, level: step.level as u8, deliveries };
            self.locks.put(taken.clone(), lock);
            self.next_expiry = self.next_expiry.min(until);
            self.counts.delivered += count as u64;
            acquired.push(Acquired { offsets: taken, deliveries });
        }
    }
}

/// The next read in one priority level.
struct Turn {
    kind: Kind,
    offsets: Range<i64>,
    /// How many records may be acquired from the read.
    records: usize,
}

/// Chooses a priority level's next read among retries, final attempts and new records. At most
/// `records` may be acquired from it.
fn next_turn(
    level: &mut PriorityLevel,
    env: &Env<'_>,
    want: &Want,
    classifies: bool,
    records: usize,
) -> Option<Turn> {
    const ALL: Range<i64> = 0..i64::MAX;
    if let Some(chains) = &level.chains
        && let Some(offsets) = chains.unread.near(ALL, u64::MAX)
    {
        return Some(Turn { kind: Kind::Keys, offsets, records: 0 });
    }
    let skipped = if level.skipped > records as u64 { level.skipped } else { 0 };
    let reach = |records: usize| records as u64 + skipped;
    let mut last = None;
    if want.is_alone || !want.has_records {
        let records = records.min(level.retries.portion());
        let offsets = level.retries.last.near(ALL, reach(records));
        last = offsets.map(|offsets| Turn { kind: Kind::Last, offsets, records });
    }
    if want.is_alone || (last.is_some() && !level.has_given_last) {
        return last;
    }
    let fresh = level.fresh.near(ALL, reach(records));
    let fresh = fresh.map(|offsets| Turn { kind: Kind::Fresh, offsets, records });
    let new = fresh.or_else(|| {
        Some(match level.next_unlisted(env).ok()?? {
            Unlisted::DelayedRange(offsets) => Turn { kind: Kind::Wake, offsets, records: 0 },
            Unlisted::Unseen(offsets) if classifies => {
                Turn { kind: Kind::Classify, offsets, records: 0 }
            }
            Unlisted::Unseen(offsets) => {
                let count = size(&offsets).min(reach(records)) as i64;
                Turn { kind: Kind::New, offsets: offsets.start..offsets.start + count, records }
            }
        })
    });
    let retries = match new {
        None => records,
        Some(_) if want.retries == 0 || (level.is_new_first && want.level.is_none()) => return new,
        Some(_) => want.retries.min(records),
    };
    let again = level.retries.next(reach(retries), level.now);
    again.map(|offsets| Turn { kind: Kind::Again, offsets, records: retries }).or(new).or(last)
}
