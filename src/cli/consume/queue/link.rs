//! The thread that keeps the session at one broker: it renews locks, sends verdicts and fetches.
//!
//! A job belongs to its partition, and not to a session. So the thread of a new leader takes it
//! over, even while the old leader hangs.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use super::board::{Board, Broker, Job, State};
use crate::cli::limits::CONSOLE_FETCH_BYTES;
use hutong_client::cluster::Dialer;
use hutong_client::queue::session::{Acknowledgement, Session};
use hutong_client::records::retry::{TICK, is_final};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::ids::TopicId;

/// How long all brokers together wait for records in one round, and each of them at least.
const ROUND_WAIT: Duration = Duration::from_millis(300);
const BROKER_WAIT_MIN: Duration = Duration::from_millis(20);
/// How long a fetch waits at least and at most while it may hold up a verdict.
const BUSY_WAIT_MIN: Duration = Duration::from_millis(2);
const BUSY_WAIT_MAX: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How many records are printed for one acknowledgement at most.
const RECORDS_PER_FETCH: u64 = 500;

type Partitions = (TopicId, Vec<i32>);
/// A job's id, and its renewals or verdicts.
type Report = (u64, Vec<Acknowledgement>);

#[derive(Clone, Copy)]
pub struct Link<'a> {
    pub board: &'a Board,
    pub broker: i32,
    pub group: &'a str,
    pub member: &'a str,
    /// How many jobs run at a time. `None` if records are printed.
    pub places: Option<u64>,
}

impl Link<'_> {
    /// Works until the worker ends.
    pub fn run(self) {
        let mut session = None;
        while let Some((dialer, partitions)) = self.wait_for_work(session.as_ref()) {
            let outcome = self.turn(&mut session, &dialer, &partitions);
            self.own(&mut self.board.lock()).is_failing = outcome.is_err();
            if let Err(error) = outcome {
                // A connection that works stays, because its end would release all its records.
                session.take_if(|session| session.is_broken());
                self.board.change(|state| state.note(error));
                thread::sleep(RETRY_PAUSE);
            }
        }
        session.into_iter().for_each(Session::close);
    }

    fn own<'s>(&self, state: &'s mut State) -> &'s mut Broker {
        state.brokers.entry(self.broker).or_default()
    }

    fn wait_for_work(&self, session: Option<&Session>) -> Option<(Arc<Dialer>, Partitions)> {
        let mut state = self.board.lock();
        self.own(&mut state).is_waiting = true;
        while !state.is_over {
            let own = &state.brokers[&self.broker];
            if let Some((dialer, topic)) = own.dialer.clone().zip(state.topic)
                && !own.partitions.is_empty()
            {
                let partitions = (topic, own.partitions.clone());
                let is_first = session.is_some_and(|session| !session.has_renewed);
                let is_due = |job: &Job| job.is_done || job.needs_renewal(is_first);
                if !session.is_some_and(|session| session.is_open_for(&partitions))
                    || jobs_in(&state, &partitions).any(|(_, job)| is_due(job))
                    || self.room(&state) > 0
                {
                    self.own(&mut state).is_waiting = false;
                    return Some((dialer, partitions));
                }
            }
            state = self.board.wait(state);
        }
        None
    }

    fn turn(&self, kept: &mut Option<Session>, dialer: &Dialer, of: &Partitions) -> Result<()> {
        let session = match kept {
            Some(session) => session,
            None => kept.insert(Session::new(dialer.open()?, self.group, self.member)),
        };
        // The error of one partition holds up no other.
        let mut outcome = Ok(());
        if !session.is_open_for(of) {
            outcome = self.fetch(session, of, 0, Duration::ZERO);
        }
        for are_verdicts in [false, true] {
            let reports = self.reports(session, of, are_verdicts);
            if !reports.is_empty() && session.is_open_for(of) {
                outcome = outcome.and(self.report(session, &reports));
            }
        }
        if session.is_open_for(of)
            && let Some((records, wait)) = self.reserve(of)
        {
            outcome = outcome.and(self.fetch(session, of, records, wait));
        }
        outcome
    }

    /// All verdicts, or all renewals if one is due.
    fn reports(&self, session: &Session, of: &Partitions, are_verdicts: bool) -> Vec<Report> {
        let state = self.board.lock();
        let renews = jobs_in(&state, of).any(|(_, job)| job.needs_renewal(!session.has_renewed));
        let due = jobs_in(&state, of).filter(|(_, job)| match are_verdicts {
            true => job.is_done,
            false => renews && !job.is_done && !job.lease.is_lost(),
        });
        due.map(|(id, job)| (*id, job.to_send.clone())).collect()
    }

    fn report(&self, session: &mut Session, reports: &[Report]) -> Result<()> {
        let mut all = Vec::from_iter(reports.iter().flat_map(|it| &it.1).copied());
        all.sort_unstable_by_key(|it| (it.partition, it.first_offset));
        let sent = Instant::now();
        let (errors, mut outcome) = (session.acknowledge_each(&all)?, Ok(()));
        for report in reports {
            match report.1.first().and_then(|it| errors.get(&it.partition)) {
                Some(error) if !is_final(error) => {}
                // One lost lock makes the broker refuse all records of its partition.
                Some(error) if reports.len() > 1 && !forbids_renewals(error) => {
                    if session.is_open() {
                        outcome = outcome.and(self.report(session, std::slice::from_ref(report)));
                    }
                }
                refusal => self.settle(report, sent, refusal),
            }
        }
        errors.into_values().find(|error| !is_final(error)).map_or(outcome, Err)
    }

    /// Takes the broker's last word on a report.
    fn settle(&self, (id, said): &Report, sent: Instant, refusal: Option<&Error>) {
        let mut state = self.board.lock();
        let Some(job) = state.jobs.get_mut(id) else { return };
        if said.iter().any(|it| it.verdict == Verdict::Renew) {
            job.renewed = sent;
            return match refusal {
                None => job.lease.extend(sent),
                Some(error) if forbids_renewals(error) => {}
                Some(_) => job.lease.lose(),
            };
        }
        state.jobs.remove(id);
        // A verdict can make a record ready: the same one, or the next one of its key.
        self.own(&mut state).empty_fetches = 0;
        if let Some(error) =
            refusal.filter(|_| said.iter().any(|it| it.verdict != Verdict::Release))
        {
            state.refusal = Some(format!("{error:#}"));
        }
    }

    /// How many records this broker may be asked for now. The worker never locks a record that it
    /// can't begin, since another worker could have had it. So the brokers take turns.
    fn room(&self, state: &State) -> u64 {
        let (own, is_idle) = (&state.brokers[&self.broker], is_idle(state));
        let is_due = |it: &Broker| {
            is_idle || it.empty_fetches == 0 || it.last_fetch.is_none_or(|at| at.elapsed() >= TICK)
        };
        let is_before = |it: &Broker| it.is_waiting && is_due(it) && it.last_fetch < own.last_fetch;
        if state.is_stopping
            || !is_due(own)
            || state.leaders().any(is_before)
            // Its record could come again before the job has ended.
            || state.running().any(|job| job.lease.is_lost())
        {
            return 0;
        }
        let taken = state.running().count() as u64 + state.reserved();
        let Some(places) = self.places else {
            return if taken == 0 { RECORDS_PER_FETCH.min(state.records_left) } else { 0 };
        };
        let sharers = if own.empty_fetches == 0 { 1 } else { state.leaders().count().max(1) };
        let capacity = state.breaker.capacity(Instant::now()).min(state.records_left);
        capacity.saturating_sub(taken).min(places.div_ceil(sharers as u64))
    }

    /// Takes places for a fetch, and says how long that may wait.
    fn reserve(&self, of: &Partitions) -> Option<(u64, Duration)> {
        self.board.change(|state| {
            let records = Some(self.room(state)).filter(|records| *records > 0)?;
            let wait = match jobs_in(state, of).map(|(_, job)| job.fetched.elapsed()).min() {
                _ if !is_idle(state) => Duration::ZERO,
                // A verdict then only waits for a small part of the time that its job took.
                Some(age) => (age / 4).clamp(BUSY_WAIT_MIN, BUSY_WAIT_MAX),
                None => (ROUND_WAIT / state.leaders().count().max(1) as u32).max(BROKER_WAIT_MIN),
            };
            self.own(state).reserved = records;
            Some((records, wait))
        })
    }

    fn fetch(
        &self,
        session: &mut Session,
        of: &Partitions,
        most: u64,
        wait: Duration,
    ) -> Result<()> {
        session.from_start = self.board.lock().from_start;
        let sent = Instant::now();
        let fetched = session.fetch(of.clone(), (most as i32, CONSOLE_FETCH_BYTES), wait);
        let has_records = fetched.as_ref().is_ok_and(|all| !all.is_empty());
        self.board.change(|state| {
            let (is_same_topic, own) = (state.topic == Some(of.0), self.own(state));
            if std::mem::take(&mut own.reserved) > 0 {
                own.last_fetch = Some(Instant::now());
                own.empty_fetches = if has_records { 0 } else { own.empty_fetches + 1 };
            }
            for records in fetched?.into_iter().filter(|_| is_same_topic) {
                let mut add = |job| self.board.add(state, job, session.lock, sent);
                match self.places {
                    Some(_) => records.singles().take(RECORDS_PER_FETCH as usize).for_each(add),
                    None => add(records),
                }
            }
            anyhow::Ok(())
        })?;
        // Kafka and release 0.3.0 choose a fetch's first partition by the session's epoch. If that
        // always grew by two, every second partition would starve.
        if has_records && of.1.len() > 1 && fastrand::u8(..4) == 0 {
            session.acknowledge(&[])?;
        }
        Ok(())
    }
}

fn jobs_in<'s>(state: &'s State, of: &Partitions) -> impl Iterator<Item = (&'s u64, &'s Job)> {
    let is_own =
        |job: &Job| state.topic == Some(of.0) && of.1.binary_search(&job.partition).is_ok();
    state.jobs.iter().filter(move |(_, job)| is_own(job))
}

/// Whether no broker has records, so that a fetch may keep its places while it waits.
fn is_idle(state: &State) -> bool {
    state.leaders().all(|broker| broker.empty_fetches > 0 || broker.is_failing)
}

/// Whether the group's `share.renew.acknowledge.enable` is false, so that the lock still holds.
/// Only the message tells that from a lost lock, and few workers may read the group's settings.
fn forbids_renewals(refusal: &Error) -> bool {
    refusal.to_string().contains("enable")
}
