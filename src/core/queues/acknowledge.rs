//! The ends of deliveries: a consumer's verdict, a lock that runs out, and a session that is lost.
//!
//! A lock that has ended with its connection or its leader leaves a *claim*. Until the record is
//! delivered again, its consumer's next verdict or renewal brings the lock back. The locks of a
//! consumer that renews them outlast its connection by a moment, so that nobody else is faster.

use std::ops::Range;

use super::lane::Claim;
use super::live::{Env, Live, Lock, Owner};
use super::ranges::size;
use super::record::{Cause, GIVEN_BACK, Span};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::time::Time;

/// A queue's locks are searched for expired ones at most this often.
const EXPIRY_INTERVAL_MS: u32 = 50;

/// How long the locks of a lost connection are kept for a consumer that renews.
const RECONNECT_MS: u32 = 2_000;

/// A consumer's verdict on some offsets.
pub type Acknowledgement = (Range<i64>, Verdict);

/// Why the acknowledgements for a partition are refused. None of them has counted.
pub type Refusal = (ErrorCode, &'static str);

const fn invalid(why: &'static str) -> Refusal {
    (ErrorCode::INVALID_REQUEST, why)
}

const NOT_LOCKED: Refusal = (
    ErrorCode::INVALID_RECORD_STATE,
    "A record isn't locked for this member: it is finished, or its lock has run out. Renew locks, \
     or raise share.record.lock.duration.ms.",
);

/// Checks what a request says about one partition: a first and a last offset, and a verdict for all
/// of them or for each. Returns it in ascending order.
///
/// Gaps may come in any order, because franz-go sends them behind the others.
pub fn acknowledgements<'a>(
    batches: impl Iterator<Item = (i64, i64, &'a [i8])>,
    is_renewal: bool,
) -> Result<Vec<Acknowledgement>, Refusal> {
    let (mut all, mut reached) = (Vec::<Acknowledgement>::new(), 0);
    for (first, last, numbers) in batches {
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
        for run in numbers.chunk_by(|a, b| a == b) {
            let verdict = Verdict::from_number(run[0]);
            let verdict = verdict.ok_or(invalid("An acknowledgement has an unknown type."))?;
            if verdict == Verdict::Renew && !is_renewal {
                return Err(invalid("A request that renews locks must have IsRenewAck."));
            }
            let end = if numbers.len() == 1 { last + 1 } else { start + run.len() as i64 };
            all.push((std::mem::replace(&mut start, end)..end, verdict));
        }
    }
    all.sort_unstable_by_key(|(offsets, _)| offsets.start);
    match all.is_sorted_by(|(a, _), (b, _)| a.end <= b.start) {
        true => Ok(all),
        false => Err(invalid("An offset is acknowledged twice.")),
    }
}

impl Live {
    /// Carries out all acknowledgements, or none. Offsets before `start`, the queue's committed
    /// start offset, are ignored, but can't be renewed. Returns whether the answer must wait for a
    /// record.
    ///
    /// # Errors
    /// If one of them isn't the owner's to give.
    pub fn acknowledge(
        &mut self,
        env: &Env<'_>,
        (owner, member): (Owner, u64),
        start: i64,
        all: &[Acknowledgement],
    ) -> Result<bool, Refusal> {
        let start = start.max(self.log_start);
        // The job must end: its record is finished or deleted, and the next one of its key is out.
        if all.iter().any(|(offsets, verdict)| *verdict == Verdict::Renew && offsets.start < start)
        {
            return Err(NOT_LOCKED);
        }
        let is_own = |lock: &Lock| lock.owner == owner || lock.kept_for == Some(member);
        let counted = all.iter().map(|(it, verdict)| (it.start.max(start)..it.end, *verdict));
        let counted = counted.filter(|(offsets, _)| !offsets.is_empty());
        let seen = self.lanes.iter().map(|lane| lane.next).fold(0, i64::max);
        let mut has_claims = false;
        for (offsets, verdict) in counted.clone() {
            let own = self.locks.within(offsets.clone()).filter(|(_, lock)| is_own(lock));
            let missing = size(&offsets) - own.map(|(part, _)| size(&part)).sum::<u64>();
            has_claims |= missing > 0;
            if offsets.end > seen && self.locks.count() > 0 {
                return Err(invalid("An acknowledgement names records that weren't delivered."));
            } else if missing > 0 && missing != self.claimed(member, &offsets) {
                return Err(NOT_LOCKED);
            } else if verdict == Verdict::Renew && !env.rules.may_renew {
                let why = "The group's share.renew.acknowledge.enable is false.";
                return Err((ErrorCode::INVALID_RECORD_STATE, why));
            }
        }
        for (mut offsets, verdict) in counted.clone() {
            if has_claims {
                self.lock_again(owner, &offsets);
            }
            while let Some((offsets, lock)) = self.locks.pop(&mut offsets) {
                self.judge(env, offsets, Lock { owner, kept_for: None, ..lock }, verdict);
            }
        }
        Ok(counted.into_iter().any(|(_, verdict)| verdict != Verdict::Renew))
    }

    /// On how many of these offsets a member has a claim.
    fn claimed(&self, member: u64, offsets: &Range<i64>) -> u64 {
        let claims = self.lanes.iter().flat_map(|lane| lane.claims.within(offsets.clone()));
        let own = claims.filter(|(_, claim)| claim.member.is_none_or(|it| it == member));
        own.map(|(part, _)| size(&part)).sum()
    }

    /// Turns the claims on these offsets into locks, for the verdict that follows.
    fn lock_again(&mut self, owner: Owner, offsets: &Range<i64>) {
        for (lane, at) in self.lanes.iter_mut().zip(0..) {
            for (offsets, Claim { deliveries, due, .. }) in lane.claims.take(offsets.clone()) {
                lane.take_ready(offsets.clone());
                lane.take_later(offsets.clone(), due);
                lane.note(offsets.clone(), Some(Span::Open { deliveries, due: 0 }));
                let lock = Lock { owner, kept_for: None, until: Time(0), lane: at, deliveries };
                self.locks.put(offsets, lock);
            }
        }
    }

    fn judge(&mut self, env: &Env<'_>, offsets: Range<i64>, lock: Lock, verdict: Verdict) {
        let count = size(&offsets);
        let span = match verdict {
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
                self.after_last(env, count, lock, Cause::Rejected)
            }
            Verdict::Renew => {
                let until = env.now.time.after_ms(env.rules.lock_ms);
                self.next_expiry = self.next_expiry.min(until);
                return self.locks.put(offsets, Lock { until, ..lock });
            }
        };
        self.lanes[usize::from(lock.lane)].put(offsets, span);
    }

    /// The state of records after a failed delivery. Without a backoff, they are due `at_once`.
    fn after_failure(
        &mut self,
        env: &Env<'_>,
        count: u64,
        lock: Lock,
        at_once: i64,
    ) -> Option<Span> {
        let (rules, deliveries) = (&env.rules, lock.deliveries);
        if u32::from(deliveries) >= rules.deliveries_max {
            return self.after_last(env, count, lock, Cause::DeliveredTooOften);
        }
        let doubled = i64::from(rules.backoff_ms) << (deliveries - 1).min(31);
        let backoff = doubled.min(rules.backoff_max_ms.into());
        // A part of this millisecond has passed already.
        let due = if backoff > 0 { env.now.wallclock.0 + backoff + 1 } else { at_once };
        Some(Span::Open { deliveries, due })
    }

    fn after_last(&mut self, env: &Env<'_>, count: u64, lock: Lock, cause: Cause) -> Option<Span> {
        self.counts.dead += if env.rules.has_letters { 0 } else { count };
        env.rules.has_letters.then_some(Span::Dying { deliveries: lock.deliveries, cause })
    }

    /// Ends the locks whose time is up.
    pub fn expire(&mut self, env: &Env<'_>) {
        self.unlock(env, None, |lock| lock.until <= env.now.time);
        let next = self.locks.iter().map(|(_, lock)| lock.until).fold(Time::NEVER, Time::min);
        self.next_expiry = next.max(env.now.time.after_ms(EXPIRY_INTERVAL_MS));
    }

    /// Ends the locks of a session. If its connection was lost, `member` may claim them.
    pub fn release_all(&mut self, env: &Env<'_>, owner: Owner, member: Option<u64>) {
        self.unlock(env, member, |lock| lock.owner == owner);
    }

    /// Lets the locks of a lost session end soon, unless `member` comes back for them.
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
        for (offsets, lock) in self.locks.iter().filter(|(_, it)| ends(it)).collect::<Vec<_>>() {
            self.locks.remove(offsets.clone());
            self.counts.expired += size(&offsets);
            let member = member.or(lock.kept_for);
            let at_once = if member.is_some() { 0 } else { GIVEN_BACK };
            let span = self.after_failure(env, size(&offsets), lock, at_once);
            let lane = &mut self.lanes[usize::from(lock.lane)];
            let parked = lane.parked();
            lane.put(offsets.clone(), span);
            // A record from before order was switched on may have to wait for its key.
            if let (Some(_), Some(Span::Open { deliveries, due })) = (member, span)
                && lane.parked() == parked
            {
                lane.claims.put(offsets, Claim { member, deliveries, due });
            }
        }
    }
}
