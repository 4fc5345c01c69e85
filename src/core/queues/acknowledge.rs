//! The ways in which a delivery ends: an acknowledgement, a lock that runs out, and a session that
//! is lost.
//!
//! A lock that has ended with its connection or its leader is remembered as a *lost lock*. Until
//! the record is delivered again, its consumer's next acknowledgement or renewal brings the lock
//! back. The locks of a consumer that renews them outlast its connection by two seconds, so that no
//! other consumer gets the records first.

use std::ops::Range;

use super::live::{Env, Live, Lock, Owner};
use super::priority_level::LostLock;
use super::ranges::size;
use super::record::{GIVEN_BACK, LetterCause, RangeState};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::time::Time;

/// A queue's locks are searched for expired ones at most this often.
const EXPIRY_INTERVAL_MS: u32 = 50;

/// How long locks outlast their connection, if the consumer is one that renews its locks.
const RECONNECT_MS: u32 = 2_000;

/// A range of offsets, and whether a consumer accepts, releases or rejects them, or renews their
/// locks.
pub type Acknowledgement = (Range<i64>, Verdict);

/// The error code and message with which a request about a queue is refused. None of its
/// acknowledgements for that partition has taken effect.
pub type QueueRefusal = (ErrorCode, &'static str);

const fn invalid(why: &'static str) -> QueueRefusal {
    (ErrorCode::INVALID_REQUEST, why)
}

const NOT_LOCKED: QueueRefusal = (
    ErrorCode::INVALID_RECORD_STATE,
    "A record isn't locked for this member: it is finished, or its lock has run out. Renew locks, \
     or raise share.record.lock.duration.ms.",
);

/// An acknowledgement batch as a request has it, before any check.
#[derive(Clone, Copy, Debug)]
pub struct AcknowledgementBatch<'a> {
    pub first: i64,
    pub last: i64,
    /// Kafka's acknowledge types: one for all offsets, or one for each.
    pub types: &'a [i8],
}

/// Checks a request's acknowledgement batches for one partition. Returns the acknowledgements in
/// ascending order.
///
/// Acknowledgements of the type `Gap` may come in any order, because franz-go sends them after the
/// others.
pub fn acknowledgements<'a>(
    batches: impl Iterator<Item = AcknowledgementBatch<'a>>,
    is_renewal: bool,
) -> Result<Vec<Acknowledgement>, QueueRefusal> {
    let mut all = Vec::<Acknowledgement>::new();
    let mut reached = 0;
    for AcknowledgementBatch { first, last, types: numbers } in batches {
        if first < 0 || first > last || last == i64::MAX {
            return Err(invalid("An acknowledgement has a wrong range of offsets."));
        }
        if numbers.len() != 1 && numbers.len() as i64 != last - first + 1 {
            return Err(invalid("An acknowledgement needs one type, or one for each offset."));
        }
        if numbers != [Verdict::Gap as i8] && std::mem::replace(&mut reached, last + 1) > first {
            return Err(invalid("Acknowledgements must be in ascending order."));
        }
        let mut start = first;
        for run in numbers.chunk_by(|number, next| number == next) {
            let verdict = Verdict::from_repr(run[0]);
            let verdict = verdict.ok_or(invalid("An acknowledgement has an unknown type."))?;
            if verdict == Verdict::Renew && !is_renewal {
                return Err(invalid("A request that renews locks must have IsRenewAck."));
            }
            let end = if numbers.len() == 1 { last + 1 } else { start + run.len() as i64 };
            all.push((std::mem::replace(&mut start, end)..end, verdict));
        }
    }
    all.sort_unstable_by_key(|(offsets, _)| offsets.start);
    match all.is_sorted_by(|(offsets, _), (next, _)| offsets.end <= next.start) {
        true => Ok(all),
        false => Err(invalid("An offset is acknowledged twice.")),
    }
}

impl Live {
    /// Carries out all acknowledgements, or none. Offsets before `start`, the queue's committed
    /// start offset, are ignored, but can't be renewed. Returns whether the response must wait
    /// until the change is committed.
    ///
    /// # Errors
    /// If the session may not acknowledge one of the offsets.
    pub fn acknowledge(
        &mut self,
        env: &Env<'_>,
        owner: Owner,
        member: u64,
        start: i64,
        all: &[Acknowledgement],
    ) -> Result<bool, QueueRefusal> {
        let start = start.max(self.log_start);
        // A renewal before the start is refused, so that the consumer ends its job. The record is
        // finished or deleted, and the next record of its key may already be delivered.
        if all.iter().any(|(offsets, verdict)| *verdict == Verdict::Renew && offsets.start < start)
        {
            return Err(NOT_LOCKED);
        }
        let is_own = |lock: &Lock| lock.owner == owner || lock.kept_for == Some(member);
        let live =
            all.iter().map(|(offsets, verdict)| (offsets.start.max(start)..offsets.end, *verdict));
        let live = live.filter(|(offsets, _)| !offsets.is_empty());
        let seen = self.levels.iter().map(|level| level.next).fold(0, i64::max);
        let mut has_lost_locks = false;
        for (offsets, verdict) in live.clone() {
            let own = self.locks.within(offsets.clone()).filter(|(_, lock)| is_own(lock));
            let missing = size(&offsets) - own.map(|(part, _)| size(&part)).sum::<u64>();
            has_lost_locks |= missing > 0;
            if offsets.end > seen && self.locks.count() > 0 {
                return Err(invalid("An acknowledgement names records that weren't delivered."));
            } else if missing > 0 && missing != self.lost_by(member, &offsets) {
                return Err(NOT_LOCKED);
            } else if verdict == Verdict::Renew && !env.rules.may_renew {
                let why = "The share group's share.renew.acknowledge.enable is false.";
                return Err((ErrorCode::INVALID_RECORD_STATE, why));
            }
        }
        for (mut offsets, verdict) in live.clone() {
            if has_lost_locks {
                self.lock_again(owner, &offsets);
            }
            while let Some((offsets, lock)) = self.locks.pop(&mut offsets) {
                self.judge(env, offsets, Lock { owner, kept_for: None, ..lock }, verdict);
            }
        }
        Ok(live.into_iter().any(|(_, verdict)| verdict != Verdict::Renew))
    }

    /// How many of these offsets had a lock that ended with a connection or a leader, and that this
    /// member of a share group may get back.
    fn lost_by(&self, member: u64, offsets: &Range<i64>) -> u64 {
        let all = self.levels.iter().flat_map(|level| level.lost_locks.within(offsets.clone()));
        let own = all.filter(|(_, lost)| lost.member.is_none_or(|loser| loser == member));
        own.map(|(part, _)| size(&part)).sum()
    }

    /// Locks these offsets again where their locks ended with a connection or a leader, so that the
    /// consumer's acknowledgement can be carried out.
    fn lock_again(&mut self, owner: Owner, offsets: &Range<i64>) {
        for (level, at) in self.levels.iter_mut().zip(0..) {
            for (offsets, LostLock { deliveries, due, .. }) in
                level.lost_locks.take(offsets.clone())
            {
                level.take_ready(offsets.clone());
                level.take_later(offsets.clone(), due);
                level.note(offsets.clone(), Some(RangeState::Open { deliveries, due: 0 }));
                let lock = Lock { owner, kept_for: None, until: Time(0), level: at, deliveries };
                self.locks.put(offsets, lock);
            }
        }
    }

    fn judge(&mut self, env: &Env<'_>, offsets: Range<i64>, lock: Lock, verdict: Verdict) {
        let count = size(&offsets);
        let state = match verdict {
            Verdict::Gap => None,
            Verdict::Accept => {
                self.counts.accepted += count;
                None
            }
            Verdict::Release => {
                self.counts.released += count;
                self.after_failure(env, count, lock, GIVEN_BACK)
            }
            Verdict::Reject => {
                self.counts.rejected += count;
                self.after_last(env, count, lock, LetterCause::Rejected)
            }
            Verdict::Renew => {
                let until = env.now.time.after_ms(env.rules.lock_ms);
                self.next_expiry = self.next_expiry.min(until);
                return self.locks.put(offsets, Lock { until, ..lock });
            }
        };
        self.levels[usize::from(lock.level)].put(offsets, state);
    }

    /// The state of records after a failed delivery. They are retried with exponential backoff,
    /// until the limit of deliveries is reached. If the share group has no backoff, their due time
    /// is `at_once`.
    fn after_failure(
        &mut self,
        env: &Env<'_>,
        count: u64,
        lock: Lock,
        at_once: i64,
    ) -> Option<RangeState> {
        let rules = &env.rules;
        let deliveries = lock.deliveries;
        if u32::from(deliveries) >= rules.deliveries_max {
            return self.after_last(env, count, lock, LetterCause::DeliveredTooOften);
        }
        let doubled = i64::from(rules.backoff_ms) << (deliveries - 1).min(31);
        let backoff = doubled.min(rules.backoff_max_ms.into());
        // Add 1 ms, since a part of the current millisecond has passed already.
        let due = if backoff > 0 { env.now.wallclock.0 + backoff + 1 } else { at_once };
        Some(RangeState::Open { deliveries, due })
    }

    fn after_last(
        &mut self,
        env: &Env<'_>,
        count: u64,
        lock: Lock,
        cause: LetterCause,
    ) -> Option<RangeState> {
        self.counts.dead += if env.rules.has_letters { 0 } else { count };
        env.rules.has_letters.then_some(RangeState::Dying { deliveries: lock.deliveries, cause })
    }

    /// Ends the locks whose time is up.
    pub fn expire(&mut self, env: &Env<'_>) {
        self.unlock(env, None, |lock| lock.until <= env.now.time);
        let next = self.locks.iter().map(|(_, lock)| lock.until).fold(Time::NEVER, Time::min);
        self.next_expiry = next.max(env.now.time.after_ms(EXPIRY_INTERVAL_MS));
    }

    /// Ends the locks of a share session. If its connection was lost, the share group's `member`
    /// may get them back until the records are delivered again.
    pub fn release_all(&mut self, env: &Env<'_>, owner: Owner, member: Option<u64>) {
        self.unlock(env, member, |lock| lock.owner == owner);
    }

    /// Shortens the locks of a share session whose connection was lost. They end soon, unless the
    /// share group's `member` connects again and uses them.
    pub fn keep_for(&mut self, env: &Env<'_>, owner: Owner, member: u64) {
        let soon = env.now.time.after_ms(RECONNECT_MS);
        let own = Vec::from_iter(self.locks.iter().filter(|(_, lock)| lock.owner == owner));
        for (offsets, lock) in own {
            let until = lock.until.min(soon);
            self.locks.remove(offsets.clone());
            self.locks.put(offsets, Lock { kept_for: Some(member), until, ..lock });
            self.next_expiry = self.next_expiry.min(until);
        }
    }

    fn unlock(&mut self, env: &Env<'_>, member: Option<u64>, ends: impl Fn(&Lock) -> bool) {
        for (offsets, lock) in self.locks.iter().filter(|(_, lock)| ends(lock)).collect::<Vec<_>>()
        {
            self.locks.remove(offsets.clone());
            self.counts.expired += size(&offsets);
            let member = member.or(lock.kept_for);
            let at_once = if member.is_some() { 0 } else { GIVEN_BACK };
            let mut env = *env;
            let has_lost_session = lock.until > env.now.time || lock.kept_for.is_some();
            if has_lost_session && lock.deliveries == 1 {
                env.rules.backoff_ms = env.rules.hand_back_ms;
            }
            let state = self.after_failure(&env, size(&offsets), lock, at_once);
            let level = &mut self.levels[usize::from(lock.level)];
            let parked = level.parked();
            level.put(offsets.clone(), state);
            // A record that was delivered before order by key was switched on may now have to wait
            // for an earlier record with its key. Its consumer can't get the lock back then.
            if let Some(RangeState::Open { deliveries, due }) = state
                && member.is_some()
                && level.parked() == parked
            {
                level.lost_locks.put(offsets, LostLock { member, deliveries, due });
            }
        }
    }
}
