//! Counts a queue's records by their state, even while no consumer fetches them.
//!
//! For a record that the queue doesn't track one by one, only its bytes tell whether it is due and
//! passes the share group's filter. So the leader reads such records now and then, and keeps their
//! counts, the *tallies*, in its memory. Counting changes no queue. So a queue without consumers
//! writes nothing, and its state stays the same for a mirror.

use std::collections::BTreeMap;
use std::ops::Range;

use super::chains::KeyBacklog;
use super::classify::{Selection, each_record};
use super::live::{Env, Live};
use super::priority_level::{Bound, PriorityLevel};
use super::ranges::size;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::limits::TURN_DECOMPRESSED_BYTES;

/// How many outdated counts of records are renewed for one priority, each time that a queue is
/// sampled for the metrics.
const RECOUNTS_MAX: usize = 16;

/// The counts of a queue's records from some offset up to `end`, for records that the queue doesn't
/// track one by one. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordTally {
    end: i64,
    ready: u64,
    waiting: u64,
    /// The earliest due time of the ready records.
    since: i64,
    /// The earliest due time of the waiting records.
    wake: i64,
    bytes: usize,
}

/// The counts of one priority's records that the queue doesn't track one by one. Each is found by
/// the first offset that it covers.
#[derive(Debug, Default)]
pub(super) struct Tallies {
    pub of_delayed_ranges: BTreeMap<i64, RecordTally>,
    /// The counts of the records that the queue hasn't read yet. They follow each other without
    /// gaps, from the priority level's `next` on.
    unseen: BTreeMap<i64, RecordTally>,
    front: Option<FrontRecord>,
    rules: CountingRules,
}

/// The next record of a priority level that was never delivered. Times are in milliseconds since
/// 1970.
#[derive(Clone, Copy, Debug)]
struct FrontRecord {
    offset: i64,
    due: i64,
    /// When the record was last seen to be the next one for a first delivery.
    seen_at: i64,
}

/// The settings with which records were counted. The counts are dropped when they change.
#[derive(Debug, Default, PartialEq, Eq)]
struct CountingRules {
    delay_ms: i64,
    has_due_times: bool,
    filter: Option<(String, Vec<String>)>,
}

/// A range of a queue's offsets whose records must be counted again.
struct Recount {
    /// Since when the count is out of date, in milliseconds since 1970.
    since: i64,
    subject: Subject,
    offsets: Range<i64>,
}

/// The kind of a queue's records that are read in order to count them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    /// The next record that was never delivered.
    Front,
    /// A delayed range. The value is its `floor`: records due by that time were already taken out
    /// of the range.
    DelayedRange(i64),
    /// Unread records whose count is out of date.
    Outdated,
    /// Unread records that have no count yet.
    Uncounted,
}

/// A read of a queue's records in order to count them.
#[derive(Clone, Debug)]
pub struct CountingRead {
    pub offsets: Range<i64>,
    pub bytes_max: Option<usize>,
    number: u64,
    level: usize,
    subject: Subject,
}

impl RecordTally {
    const EMPTY: RecordTally =
        RecordTally { end: 0, ready: 0, waiting: 0, since: i64::MAX, wake: i64::MAX, bytes: 0 };

    /// A tally of `waiting` records, the first of which is due at `wake`.
    fn of(waiting: u64, wake: i64) -> RecordTally {
        RecordTally { waiting, wake, ..RecordTally::EMPTY }
    }

    fn add(&mut self, other: RecordTally) {
        self.ready += other.ready;
        self.waiting += other.waiting;
        self.since = self.since.min(other.since);
        self.wake = self.wake.min(other.wake);
        self.end = self.end.max(other.end);
        self.bytes += other.bytes;
    }

    /// The tally as of `now`. Once the earliest due time has passed, at least one more record is
    /// ready.
    fn at(self, now: i64) -> RecordTally {
        if self.wake > now || self.waiting == 0 {
            return self;
        }
        let ready = self.ready + 1;
        let waiting = self.waiting - 1;
        RecordTally { ready, waiting, since: self.since.min(self.wake), wake: i64::MAX, ..self }
    }
}

impl PriorityLevel {
    /// The first offset that is neither classified into the queue nor counted.
    fn uncounted(&self) -> i64 {
        self.tallies.unseen.last_key_value().map_or(0, |(_, tally)| tally.end).max(self.next)
    }

    /// The offset of the next record that was never delivered, unless that record was already
    /// counted among the unread ones.
    fn front(&self, env: &Env<'_>) -> Option<i64> {
        let is_next = self.next < env.end && self.uncounted() == self.next && !self.is_held(env);
        self.fresh.first().map(|(offsets, _)| offsets.start).or(is_next.then_some(self.next))
    }

    /// The counts of all records that the priority level doesn't list one by one: those in delayed
    /// ranges, and the unread ones that were counted.
    fn unlisted(&self, now: i64) -> RecordTally {
        let mut sum = RecordTally::of(self.stretched, i64::MAX);
        for (start, delayed_range) in self.due_delayed_ranges(now) {
            let counted = self.tallies.of_delayed_ranges.get(&start).copied();
            sum.waiting -= u64::from(delayed_range.count);
            sum.add(
                counted
                    .unwrap_or(RecordTally::of(delayed_range.count.into(), delayed_range.wake))
                    .at(now),
            );
        }
        for tally in self.tallies.unseen.values().filter(|tally| tally.end > self.next) {
            let left = size(&(self.next..tally.end));
            let tally = tally.at(now);
            let waiting = tally.waiting.min(left);
            sum.add(RecordTally { waiting, ready: tally.ready.min(left - waiting), ..tally });
        }
        sum
    }

    /// Up to `RECOUNTS_MAX` ranges of offsets whose counts are out of date, the longest outdated
    /// first.
    fn outdated(&self, now: i64) -> impl Iterator<Item = Recount> + use<> {
        let delayed_ranges = self.due_delayed_ranges(now).map(|(start, delayed_range)| {
            let tally = self.tallies.of_delayed_ranges.get(&start);
            Recount {
                since: tally.map_or(delayed_range.wake, |tally| tally.wake),
                subject: Subject::DelayedRange(delayed_range.floor),
                offsets: start..delayed_range.end,
            }
        });
        let unseen = self.tallies.unseen.iter().map(|(start, tally)| Recount {
            since: if *start < self.next { 0 } else { tally.wake },
            subject: Subject::Outdated,
            offsets: self.next.max(*start)..tally.end,
        });
        let cut =
            self.cut_delayed_range.and_then(|start| self.delayed_ranges.get_key_value(&start));
        let cut = cut.map(|(start, delayed_range)| Recount {
            since: 0,
            subject: Subject::DelayedRange(delayed_range.floor),
            offsets: *start..delayed_range.end,
        });
        let all = delayed_ranges.chain(unseen).chain(cut);
        let mut due = Vec::from_iter(all.filter(|recount| recount.since <= now));
        due.sort_by_key(|recount| recount.since);
        due.into_iter().take(RECOUNTS_MAX)
    }

    /// Stores the result of counting a range of a queue's records. Returns `None` and drops the
    /// result if consumers have changed those records during the read, or if too many results are
    /// stored.
    fn keep(&mut self, env: &Env<'_>, count: &CountingRead, tally: RecordTally) -> Option<()> {
        let start = count.offsets.start;
        let is_next = count.offsets.start == self.uncounted();
        let Tallies { of_delayed_ranges, unseen, front, .. } = &mut self.tallies;
        match count.subject {
            Subject::Front => {
                let due = tally.since.min(tally.wake);
                *front = Some(FrontRecord { offset: start, due, seen_at: env.now.wallclock.0 });
            }
            Subject::DelayedRange(floor) => {
                let delayed_range = self.delayed_ranges.get(&start)?;
                if delayed_range.floor != floor || delayed_range.end != tally.end {
                    return None;
                }
                of_delayed_ranges.insert(start, tally);
            }
            Subject::Outdated => {
                let (&old, _) =
                    unseen.range(..=start).next_back().filter(|(_, old)| old.end == tally.end)?;
                unseen.remove(&old);
                unseen.insert(start, tally);
            }
            Subject::Uncounted if !is_next || unseen.len() >= env.bounds.delayed_ranges => {
                return None;
            }
            Subject::Uncounted => match unseen.values_mut().next_back() {
                Some(last) if last.bytes + tally.bytes <= env.bounds.delayed_range_bytes => {
                    last.add(tally)
                }
                _ => drop(unseen.insert(start, tally)),
            },
        }
        Some(())
    }
}

impl Live {
    /// Counts the queue's unfinished records by their state. The start offset and the lag are left
    /// at 0, since they come from the committed state.
    pub fn count_records(&self, env: &Env<'_>) -> QueueState {
        let now = env.now.wallclock.0;
        let mut state = QueueState::default();
        let mut all = 0;
        let mut ready = 0;
        let mut uncounted = 0;
        let mut offered = 0;
        for level in &self.levels {
            let unlisted = level.unlisted(now);
            let rest = size(&(level.uncounted()..env.end));
            all += level.unfinished() - level.dying.offsets() + unlisted.ready + unlisted.waiting;
            ready += level.ready(now);
            uncounted = rest.max(uncounted);
            if level.stalled(env).is_none() {
                ready += unlisted.ready;
                offered = if level.is_held(env) { offered } else { rest.max(offered) };
            }
            state.dying += level.dying.offsets() as i64;
            let front = level.tallies.front.zip(level.front(env));
            let front = front.map(|(known, front)| {
                let until = if known.offset == front { now } else { known.seen_at };
                until.saturating_sub(known.due)
            });
            let dues = [Some(unlisted.since), level.retries.since(), level.next_range_due()];
            let waits = dues.into_iter().flatten().map(|due| now.saturating_sub(due));
            state.wait_ms = waits.chain(front).fold(state.wait_ms, i64::max);
        }
        let ready = if env.rules.is_paused { 0 } else { ready + offered };
        if let Some(backlog) = self.longest_backlog() {
            state.key_backlog = backlog.records as i64;
            state.key_offset = backlog.first;
        }
        QueueState {
            ready: ready as i64,
            waiting: (all + uncounted - ready) as i64,
            locked: self.locks.offsets() as i64,
            dead: self.dead() as i64,
            lost: self.counts.lost as i64,
            stalled: self.stalled(env).is_some().into(),
            ..state
        }
    }

    /// The limit that keeps the queue from taking new records, if one does.
    pub fn stalled(&self, env: &Env<'_>) -> Option<Bound> {
        self.levels.iter().find_map(|level| level.stalled(env))
    }

    /// In an ordered queue, the key with the most unfinished records, if they are enough to be
    /// reported.
    pub fn longest_backlog(&self) -> Option<KeyBacklog> {
        self.levels.iter().filter_map(|level| level.chains.as_ref()?.longest()).max()
    }

    /// Whether unread records must be read to be counted, because a priority, a filter or a delay
    /// may hold them back.
    pub fn needs_tallies(&self, env: &Env<'_>) -> bool {
        self.sorts(&env.rules) || env.rules.delay_ms > 0
    }

    /// The reads that are needed to bring the queue's counts up to date.
    pub fn survey(&mut self, env: &Env<'_>) -> Vec<CountingRead> {
        let now = env.now.wallclock.0;
        let number = self.number;
        let mut all = Vec::new();
        let needs_tallies = self.needs_tallies(env);
        for (at, level) in self.levels.iter_mut().enumerate() {
            if let Some(chains) = &mut level.chains {
                chains.shrink();
            }
            let rules = CountingRules {
                delay_ms: env.rules.delay_ms,
                has_due_times: env.rules.has_due_times,
                filter: env.rules.filter.cloned(),
            };
            if level.tallies.rules != rules {
                level.tallies = Tallies { rules, ..Tallies::default() };
            }
            level.tallies.unseen.retain(|_, tally| tally.end > level.next);
            let mut add = |subject, offsets, bytes_max| {
                all.push(CountingRead { offsets, bytes_max, number, level: at, subject });
            };
            match (level.front(env), &mut level.tallies.front) {
                (Some(front), Some(known)) if front == known.offset => known.seen_at = now,
                (Some(front), _) => add(Subject::Front, front..env.end, Some(1)),
                (None, known) => *known = None,
            }
            for recount in level.outdated(now) {
                add(recount.subject, recount.offsets, None);
            }
            if needs_tallies && level.uncounted() < env.end && !level.is_held(env) {
                let offsets = level.uncounted()..env.end;
                add(Subject::Uncounted, offsets, Some(env.bounds.delayed_range_bytes));
            }
        }
        all
    }

    /// Counts the records in the batches that were read, which are all batches up to offset `end`.
    /// Returns how many bytes were examined, and the next read if counting must continue.
    pub fn count<'a>(
        &mut self,
        env: &Env<'_>,
        count: CountingRead,
        end: i64,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
    ) -> (usize, Option<CountingRead>) {
        let now = env.now.wallclock.0;
        let rules = &env.rules;
        let highest = self.levels.len() - 1;
        let mut tally = RecordTally { end: end.min(count.offsets.end), ..RecordTally::EMPTY };
        if count.number != self.number || count.level > highest || tally.end <= count.offsets.start
        {
            return (0, None);
        }
        let floor =
            if let Subject::DelayedRange(floor) = count.subject { Some(floor) } else { None };
        let selection = Selection {
            level: count.level,
            highest_level: highest,
            floor,
            has_due_times: rules.has_due_times,
        };
        let mut met = 0;
        for (batch, header) in batches.filter(|(_, header)| !header.is_control()) {
            if count.subject == Subject::Uncounted && tally.bytes as u64 >= TURN_DECOMPRESSED_BYTES
            {
                tally.end = header.base_offset;
                break;
            }
            let written = if header.max_timestamp < 0 { now } else { header.max_timestamp };
            let is_delayed = rules.delay_ms > 0 && floor.is_none();
            let grown =
                if is_delayed { written.saturating_add(rules.delay_ms) } else { written.min(now) };
            let (bytes, _) = each_record(batch, &header, |record| {
                let has_front = count.subject == Subject::Front && tally.ready + tally.waiting > 0;
                if count.offsets.contains(&record.offset)
                    && !has_front
                    && let Some(due) = selection.due_if_selected(record)
                {
                    met += 1;
                    self.has_met_due_times |= due > now;
                    if rules.passes(record) {
                        tally.add(RecordTally::of(1, due.max(grown)).at(now));
                    }
                }
            });
            tally.bytes += bytes as usize;
        }
        let is_kept = self.levels[count.level].keep(env, &count, tally).is_some();
        if is_kept && floor.is_some() {
            self.counts.lost += self.levels[count.level].recount(count.offsets.clone(), met);
        }
        let rest = CountingRead { offsets: tally.end..count.offsets.end, ..count };
        let goes_on = is_kept && rest.subject == Subject::Uncounted && !rest.offsets.is_empty();
        (tally.bytes, goes_on.then_some(rest))
    }
}
