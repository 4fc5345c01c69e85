//! The timers of a coordinator. It aborts overdue transactions, repeats outcomes, and forgets
//! unused ids.
//!
//! A leader measures with the monotonic clock. Only a new leader asks the wall clock how much time
//! is left.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::coordinator::{EndDecision, LiveId};
use super::id_state::Phase;
use super::leader::{Context, TransactionLeader};
use super::message::Message;
use super::record::TransactionRecord;
use super::store::StoredId;
use hutong_protocol::limits::{RETENTION_INTERVAL, TRANSACTION_TIMERS_PER_TURN_MAX};
use hutong_protocol::model::time::{Now, Time};

/// How often a message is sent while it has no answer.
pub(super) const REPEAT_MS: u32 = 250;
/// The time that a new leader gives an overdue transaction. Its client couldn't end it without a
/// leader, and the wall clock may be wrong.
const EXTENSION_MS: i64 = 3000;
/// A new leader keeps an unused id at least this long. The id's client couldn't use it without a
/// leader, and the wall clock may be wrong.
const ID_EXTENSION_MS: i64 = 600_000;

/// The timers of the transactional ids. An id's timer is never later than its earliest deadline,
/// but may be earlier, so that the timer of a busy producer seldom has to be moved.
#[derive(Debug, Default)]
pub(super) struct Timers {
    due: BTreeSet<(Time, Rc<str>)>,
    /// The value of `transactional.id.expiration.ms` with which the timers were set.
    id_expiration_ms: i64,
}

/// How long an id has been in its phase.
#[derive(Debug)]
pub(super) struct Clock {
    started: Time,
    /// The time that the id had spent in its phase before this leader's term.
    earlier_ms: i64,
    timer: Time,
    /// The transaction number of the newest unconfirmed outcome when the timer last ran.
    owed_then: u64,
}

impl Clock {
    pub(super) fn new(now: Time) -> Clock {
        Clock { started: now, earlier_ms: 0, timer: Time::NEVER, owed_then: 0 }
    }

    pub(super) fn restart(&mut self, now: Time) {
        (self.started, self.earlier_ms) = (now, 0);
    }
}

impl Timers {
    pub(super) fn arm(&mut self, live: &mut LiveId, at: Time) {
        if at < live.clock.timer {
            self.due.remove(&(live.clock.timer, live.id.clone()));
            self.due.insert((at, live.id.clone()));
            live.clock.timer = at;
        }
    }

    /// When an id's transaction times out, or when the id expires if it has none.
    fn deadline(&self, live: &LiveId) -> Time {
        let (limit, at_least) = match live.state.phase {
            Phase::Ongoing => (live.state.timeout_ms.into(), 0),
            _ => (self.id_expiration_ms, ID_EXTENSION_MS.min(self.id_expiration_ms)),
        };
        let left = (limit - live.clock.earlier_ms).max(at_least);
        live.clock.started + Duration::from_millis(left as u64)
    }
}

impl TransactionLeader {
    /// Takes over an id from the last leader.
    pub(super) fn inherit(&mut self, id: &Rc<str>, stored: &StoredId, now: Now) {
        let mut live = LiveId::new(id.clone(), stored.state.clone(), now);
        live.parts.extend(&stored.parts);
        self.parts += live.parts.len();
        let state = &mut live.state;
        let others = state.groups.iter().filter(|group| **group != self.outbox.own.group);
        let owed = state.unconfirmed.iter().map(|(group, outcome)| (*group, outcome.number));
        for (group, number) in others.map(|group| (*group, state.number)).chain(owed) {
            live.admissions.take_over(group, number, now.time);
        }
        live.clock.owed_then = state.number;
        // If the wall clock was set back, record the earlier start time. Otherwise each new leader
        // would grant the whole time-out again.
        live.has_new_confirmation = state.since > now.wallclock;
        state.since = state.since.min(now.wallclock);
        live.clock.earlier_ms = now.wallclock.0 - state.since.0;
        let latest = (i64::from(state.timeout_ms) - EXTENSION_MS).max(0);
        if state.phase == Phase::Ongoing && !state.is_extended && live.clock.earlier_ms > latest {
            (live.clock.earlier_ms, state.is_extended, live.has_new_confirmation) =
                (latest, true, true);
        }
        self.timers.arm(&mut live, now.time);
        self.ids.insert(id.clone(), live);
    }

    /// When `expire` must be called next.
    pub fn next_deadline(&self) -> Option<Time> {
        let first = self.timers.due.first().map(|(at, _)| *at);
        first.into_iter().chain(self.participant.next_look).min()
    }

    /// Runs the timers that are due, up to a limit for each turn.
    pub fn expire(&mut self, context: &mut Context<'_>) {
        let now = context.now.time;
        if self.timers.id_expiration_ms != context.id_expiration_ms {
            self.timers.id_expiration_ms = context.id_expiration_ms;
            self.ids.values_mut().for_each(|live| self.timers.arm(live, now));
        }
        if self.participant.next_look.is_some_and(|at| at <= now) {
            self.participant.look(now, &mut self.outbox);
        }
        for _ in 0..TRANSACTION_TIMERS_PER_TURN_MAX {
            if self.timers.due.first().is_none_or(|(at, _)| *at > now) {
                break;
            }
            let (_, id) = self.timers.due.pop_first().expect("it was just seen");
            self.on_timer(id, context);
        }
    }

    fn on_timer(&mut self, id: Rc<str>, context: &mut Context<'_>) {
        let Some(live) = self.ids.get_mut(&id) else { return };
        let now = context.now.time;
        let deadline = self.timers.deadline(live);
        live.clock.timer = Time::NEVER;
        live.waiters.retain(|waiter| waiter.until > now);
        live.drop_outcomes(&mut self.outbox, |to, _| (context.is_given_up)(to));
        let is_open = live.state.phase == Phase::Ongoing;
        let owes = live.state.unconfirmed.len();
        let is_durable = self.outbox.is_applied(live.recorded);
        // The timer may run just after a decision. Only repeat an outcome that was already owed at
        // the timer's last run, or is older than `REPEAT_MS`. A newer one is still on its way.
        let newest = live.state.unconfirmed.last().map_or(0, |(_, outcome)| outcome.number);
        let owed_then = std::mem::replace(&mut live.clock.owed_then, newest);
        let old = if live.clock.started.after_ms(REPEAT_MS) <= now { newest } else { owed_then };
        for (to, outcome) in
            live.state.unconfirmed.iter().filter(|(_, outcome)| outcome.number <= old)
        {
            let message = Message::Outcome { number: outcome.number, commit: outcome.commit };
            if is_durable {
                self.outbox.send(*to, &id, outcome.producer, message);
            } else if self.outbox.has_room() {
                self.outbox.then_send(*to, &id, outcome.producer, message);
            }
        }
        if deadline <= now && is_open {
            return self.decide(&id, EndDecision::Forced { timed_out: true }, context);
        }
        if Some(deadline) <= context.confirmed_at && owes == 0 {
            self.ids.remove(&id);
            self.outbox.record(&TransactionRecord::Expired { id });
            return;
        }
        if live.has_new_confirmation {
            live.record(&mut self.outbox);
        }
        self.timers.arm(live, if deadline > now { deadline } else { now + RETENTION_INTERVAL });
        if owes > 0 {
            self.timers.arm(live, now.after_ms(REPEAT_MS));
        }
    }
}
