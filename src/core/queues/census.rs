//! Counts a queue's records by what they wait for, also while no consumer asks for them.
//!
//! Only their bytes tell whether unlisted records are due and wanted. So the leader reads them now
//! and then, and keeps *tallies* in its memory. That changes no queue, so one without consumers
//! writes nothing, and stays the same for a mirror.

use std::collections::BTreeMap;
use std::ops::Range;

use super::chains::Backlog;
use super::lane::{Bound, Lane};
use super::live::{Env, Live};
use super::ranges::size;
use super::sift::each_record;
use hutong_protocol::kafka::queue_headers::{due_of, priority_of};
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::limits::TURN_DECOMPRESSED_BYTES;

/// How many outdated tallies of a lane one survey renews.
const RECOUNTS_MAX: usize = 16;

/// The unlisted records from some offset up to `end`. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tally {
    end: i64,
    ready: u64,
    waiting: u64,
    /// The earliest due time of the ready records, and that of the waiting ones.
    since: i64,
    wake: i64,
    bytes: usize,
}

/// The tallies of a lane, by their first offsets.
#[derive(Debug, Default)]
pub(super) struct Tallies {
    pub of_stretches: BTreeMap<i64, Tally>,
    /// They follow each other, from the lane's `next` on.
    unseen: BTreeMap<i64, Tally>,
    /// The offset of the next new record, when it became due, and when it was last seen there.
    front: Option<(i64, i64, i64)>,
    /// The delay, the use of due times and the filter with which they were counted.
    rules: (i64, bool, Option<(String, Vec<String>)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Front,
    /// A stretch with this floor.
    Stretch(i64),
    Outdated,
    Uncounted,
}

/// A read for a tally.
#[derive(Clone, Debug)]
pub struct Count {
    pub offsets: Range<i64>,
    pub bytes_max: Option<usize>,
    number: u64,
    lane: usize,
    subject: Subject,
}

impl Tally {
    const EMPTY: Tally =
        Tally { end: 0, ready: 0, waiting: 0, since: i64::MAX, wake: i64::MAX, bytes: 0 };

    /// So many records, of which the first is due at `wake`.
    fn of(waiting: u64, wake: i64) -> Tally {
        Tally { waiting, wake, ..Tally::EMPTY }
    }

    fn add(&mut self, other: Tally) {
        (self.ready, self.waiting) = (self.ready + other.ready, self.waiting + other.waiting);
        (self.since, self.wake) = (self.since.min(other.since), self.wake.min(other.wake));
        (self.end, self.bytes) = (self.end.max(other.end), self.bytes + other.bytes);
    }

    /// Once its `wake` has passed, at least one more record is ready.
    fn at(self, now: i64) -> Tally {
        if self.wake > now || self.waiting == 0 {
            return self;
        }
        let (ready, waiting) = (self.ready + 1, self.waiting - 1);
        Tally { ready, waiting, since: self.since.min(self.wake), wake: i64::MAX, ..self }
    }
}

impl Lane {
    /// The offset from which on records are neither sifted nor counted.
    fn uncounted(&self) -> i64 {
        self.tallies.unseen.last_key_value().map_or(0, |(_, it)| it.end).max(self.next)
    }

    /// The next new record, unless a tally has it.
    fn front(&self, env: &Env<'_>) -> Option<i64> {
        let is_next = self.next < env.end && self.uncounted() == self.next && !self.is_held(env);
        self.fresh.first().map(|(it, _)| it.start).or(is_next.then_some(self.next))
    }

    /// The sum of its stretches and its tallies.
    fn unlisted(&self, now: i64) -> Tally {
        let mut sum = Tally::of(self.stretched, i64::MAX);
        for (start, stretch) in self.due_stretches(now) {
            let counted = self.tallies.of_stretches.get(&start).copied();
            sum.waiting -= u64::from(stretch.count);
            sum.add(counted.unwrap_or(Tally::of(stretch.count.into(), stretch.wake)).at(now));
        }
        for tally in self.tallies.unseen.values().filter(|it| it.end > self.next) {
            let (tally, left) = (tally.at(now), size(&(self.next..tally.end)));
            let waiting = tally.waiting.min(left);
            sum.add(Tally { waiting, ready: tally.ready.min(left - waiting), ..tally });
        }
        sum
    }

    /// The tallies that are most out of date.
    fn outdated(&self, now: i64) -> impl Iterator<Item = (Subject, Range<i64>)> + use<> {
        let stretches = self.due_stretches(now).map(|(start, it)| {
            let wake = self.tallies.of_stretches.get(&start).map_or(it.wake, |tally| tally.wake);
            (wake, Subject::Stretch(it.floor), start..it.end)
        });
        let unseen = self.tallies.unseen.iter().map(|(start, it)| {
            let wake = if *start < self.next { 0 } else { it.wake };
            (wake, Subject::Outdated, self.next.max(*start)..it.end)
        });
        let cut = self.cut_stretch.and_then(|start| self.stretches.get_key_value(&start));
        let cut = cut.map(|(start, it)| (0, Subject::Stretch(it.floor), *start..it.end));
        let mut all =
            Vec::from_iter(stretches.chain(unseen).chain(cut).filter(|(wake, ..)| *wake <= now));
        all.sort_by_key(|(wake, ..)| *wake);
        all.into_iter().take(RECOUNTS_MAX).map(|(_, subject, offsets)| (subject, offsets))
    }

    /// Keeps a tally, unless consumers have changed its records during the read.
    fn keep(&mut self, env: &Env<'_>, count: &Count, tally: Tally) -> Option<()> {
        let (start, is_next) = (count.offsets.start, count.offsets.start == self.uncounted());
        let Tallies { of_stretches, unseen, front, .. } = &mut self.tallies;
        match count.subject {
            Subject::Front => {
                *front = Some((start, tally.since.min(tally.wake), env.now.wallclock.0));
            }
            Subject::Stretch(floor) => {
                self.stretches.get(&start).filter(|it| (it.floor, it.end) == (floor, tally.end))?;
                of_stretches.insert(start, tally);
            }
            Subject::Outdated => {
                let (&old, _) =
                    unseen.range(..=start).next_back().filter(|it| it.1.end == tally.end)?;
                unseen.remove(&old);
                unseen.insert(start, tally);
            }
            Subject::Uncounted if !is_next || unseen.len() >= env.bounds.stretches => return None,
            Subject::Uncounted => match unseen.values_mut().next_back() {
                Some(last) if last.bytes + tally.bytes <= env.bounds.stretch_bytes => {
                    last.add(tally)
                }
                _ => drop(unseen.insert(start, tally)),
            },
        }
        Some(())
    }
}

impl Live {
    /// What its unfinished records wait for. Start and lag are left to the store.
    pub fn census(&self, env: &Env<'_>) -> QueueState {
        let (now, mut state) = (env.now.wallclock.0, QueueState::default());
        let (mut all, mut ready, mut uncounted, mut offered) = (0, 0, 0, 0);
        for lane in &self.lanes {
            let (unlisted, rest) = (lane.unlisted(now), size(&(lane.uncounted()..env.end)));
            all += lane.unfinished() - lane.dying.offsets() + unlisted.ready + unlisted.waiting;
            ready += lane.ready(now);
            uncounted = rest.max(uncounted);
            if lane.stalled(env).is_none() {
                ready += unlisted.ready;
                offered = if lane.is_held(env) { offered } else { rest.max(offered) };
            }
            state.dying += lane.dying.offsets() as i64;
            let front = lane.tallies.front.zip(lane.front(env));
            let front = front.map(|((offset, since, seen_at), front)| {
                (if offset == front { now } else { seen_at }).saturating_sub(since)
            });
            let dues = [Some(unlisted.since), lane.retries.since(), lane.due_times()[0]];
            let waits = dues.into_iter().flatten().map(|due| now.saturating_sub(due));
            state.wait_ms = waits.chain(front).fold(state.wait_ms, i64::max);
        }
        let ready = if env.rules.is_paused { 0 } else { ready + offered };
        let backlog = self.longest_backlog().map(|it| (it.records as i64, it.first));
        (state.key_backlog, state.key_offset) = backlog.unwrap_or_default();
        QueueState {
            ready: ready as i64,
            waiting: (all + uncounted - ready) as i64,
            locked: self.locks.offsets() as i64,
            dead: self.counts.dead as i64,
            lost: self.counts.lost as i64,
            stalled: self.stalled(env).is_some().into(),
            ..state
        }
    }

    /// The bound that holds up records, if one does.
    pub fn stalled(&self, env: &Env<'_>) -> Option<Bound> {
        self.lanes.iter().find_map(|lane| lane.stalled(env))
    }

    /// The key with the most records in an ordered queue, if they are many.
    pub fn longest_backlog(&self) -> Option<Backlog> {
        self.lanes.iter().filter_map(|lane| lane.chains.as_ref()?.longest()).max()
    }

    /// Whether some offsets that no lane has looked at may not be ready.
    pub fn needs_tallies(&self, env: &Env<'_>) -> bool {
        self.sorts(&env.rules) || env.rules.delay_ms > 0
    }

    /// The reads that bring the tallies up to date.
    pub fn survey(&mut self, env: &Env<'_>) -> Vec<Count> {
        let (now, number, mut all) = (env.now.wallclock.0, self.number, Vec::new());
        let needs_tallies = self.needs_tallies(env);
        for (at, lane) in self.lanes.iter_mut().enumerate() {
            lane.chains.iter_mut().for_each(|chains| chains.shrink());
            let rules = (env.rules.delay_ms, env.rules.has_due_times, env.rules.filter.cloned());
            if lane.tallies.rules != rules {
                lane.tallies = Tallies { rules, ..Tallies::default() };
            }
            lane.tallies.unseen.retain(|_, it| it.end > lane.next);
            let mut add = |subject, offsets, bytes_max| {
                all.push(Count { offsets, bytes_max, number, lane: at, subject });
            };
            match (lane.front(env), &mut lane.tallies.front) {
                (Some(front), Some((offset, _, seen_at))) if front == *offset => *seen_at = now,
                (Some(front), _) => add(Subject::Front, front..env.end, Some(1)),
                (None, known) => *known = None,
            }
            lane.outdated(now).for_each(|(subject, offsets)| add(subject, offsets, None));
            if needs_tallies && lane.uncounted() < env.end && !lane.is_held(env) {
                add(Subject::Uncounted, lane.uncounted()..env.end, Some(env.bounds.stretch_bytes));
            }
        }
        all
    }

    /// Counts the batches that were read, which are all up to `end`. Returns how many bytes it has
    /// looked at, and the read that goes on behind them.
    pub fn count<'a>(
        &mut self,
        env: &Env<'_>,
        count: Count,
        end: i64,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
    ) -> (usize, Option<Count>) {
        let (now, rules, highest) = (env.now.wallclock.0, &env.rules, self.lanes.len() - 1);
        let mut tally = Tally { end: end.min(count.offsets.end), ..Tally::EMPTY };
        if count.number != self.number || count.lane > highest || tally.end <= count.offsets.start {
            return (0, None);
        }
        let floor = if let Subject::Stretch(floor) = count.subject { Some(floor) } else { None };
        let mut met = 0;
        for (batch, header) in batches.filter(|(_, it)| !it.is_control()) {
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
                let due = if floor.is_some() || rules.has_due_times { due_of(record) } else { 0 };
                if count.offsets.contains(&record.offset)
                    && (count.subject != Subject::Front || tally.ready + tally.waiting == 0)
                    && (highest == 0 || priority_of(record).min(highest) == count.lane)
                    && floor.is_none_or(|floor| due > floor)
                {
                    met += 1;
                    if rules.passes(record) {
                        tally.add(Tally::of(1, due.max(grown)).at(now));
                    }
                }
            });
            tally.bytes += bytes as usize;
        }
        let is_kept = self.lanes[count.lane].keep(env, &count, tally).is_some();
        if is_kept && floor.is_some() {
            self.counts.lost += self.lanes[count.lane].recount(count.offsets.clone(), met);
        }
        let rest = Count { offsets: tally.end..count.offsets.end, ..count };
        let goes_on = is_kept && rest.subject == Subject::Uncounted && !rest.offsets.is_empty();
        (tally.bytes, goes_on.then_some(rest))
    }
}
