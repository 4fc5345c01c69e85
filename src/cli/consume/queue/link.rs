//! A worker's *link* to one broker: the thread that keeps the share session there. It renews record
//! locks, sends verdicts (accept, release or reject), and fetches.
//!
//! A job belongs to its partition, and not to a session. So the thread for a new leader takes the
//! job over, even while the old leader hangs.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use super::board::{Board, BoardState, Broker, Job};
use crate::limits::CONSOLE_FETCH_BYTES;
use hutong_client::cluster::Dialer;
use hutong_client::queue::session::{Acknowledgement, ShareSession};
use hutong_client::records::retry::{TICK, is_final};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::ids::TopicId;

/// How long an idle worker waits for records when it fetches once from each broker. The time is
/// divided among the brokers.
const ROUND_WAIT: Duration = Duration::from_millis(300);
/// The shortest time that an idle worker's fetch waits at one broker, however many brokers there
/// are.
const BROKER_WAIT_MIN: Duration = Duration::from_millis(20);
/// The bounds on how long a fetch waits for records while jobs run. A waiting fetch delays the
/// acknowledgements of those jobs, which use the same connection.
const BUSY_WAIT_MIN: Duration = Duration::from_millis(2);
const BUSY_WAIT_MAX: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The most records that one fetch asks for when records are printed.
const RECORDS_PER_FETCH: u64 = 500;

/// The partitions of the worker's topic that one broker leads.
struct LedPartitions {
    topic: TopicId,
    /// The partitions' numbers, in ascending order.
    numbers: Vec<i32>,
}

impl LedPartitions {
    /// The topic and the partitions in the form that a share session takes.
    fn for_session(&self) -> (TopicId, Vec<i32>) {
        (self.topic, self.numbers.clone())
    }

    fn are_open_in(&self, session: &ShareSession) -> bool {
        session.is_open_for(&self.for_session())
    }
}

/// The acknowledgements to send for one job: either renewals of its records' locks, or the final
/// accept, release or reject.
struct Report {
    job: u64,
    acknowledgements: Vec<Acknowledgement>,
}

impl Report {
    fn partition(&self) -> Option<i32> {
        self.acknowledgements.first().map(|range| range.partition)
    }

    fn verdicts(&self) -> impl Iterator<Item = Verdict> {
        self.acknowledgements.iter().map(|range| range.verdict)
    }
}

#[derive(Clone, Copy)]
enum ReportKind {
    Renewals,
    Verdicts,
}

#[derive(Clone, Copy)]
pub struct BrokerLink<'a> {
    pub board: &'a Board,
    pub broker: i32,
    pub group: &'a str,
    pub member: &'a str,
    /// How many jobs run at a time. `None` if records are printed.
    pub slots: Option<u64>,
}

impl BrokerLink<'_> {
    /// Renews record locks, acknowledges finished jobs and fetches new ones at one broker, until
    /// the worker ends.
    pub fn run(self) {
        let mut session = None;
        while let Some((dialer, partitions)) = self.wait_for_work(session.as_ref()) {
            let outcome = self.turn(&mut session, &dialer, &partitions);
            self.own(&mut self.board.lock()).is_failing = outcome.is_err();
            if let Err(error) = outcome {
                // After an error, the connection is only closed if it is broken, because closing a
                // share session would release all its records.
                session.take_if(|session| session.is_broken());
                self.board.change(|state| state.note(error));
                thread::sleep(RETRY_PAUSE);
            }
        }
        if let Some(session) = session {
            session.close();
        }
    }

    fn own<'s>(&self, state: &'s mut BoardState) -> &'s mut Broker {
        state.brokers.entry(self.broker).or_default()
    }

    fn wait_for_work(
        &self,
        session: Option<&ShareSession>,
    ) -> Option<(Arc<Dialer>, LedPartitions)> {
        let mut state = self.board.lock();
        self.own(&mut state).is_waiting = true;
        while !state.is_over {
            let own = &state.brokers[&self.broker];
            if let Some((dialer, topic)) = own.dialer.clone().zip(state.topic)
                && !own.partitions.is_empty()
            {
                let partitions = LedPartitions { topic, numbers: own.partitions.clone() };
                let is_first = session.is_some_and(|session| !session.has_renewed);
                let is_due = |job: &Job| job.is_done || job.needs_renewal(is_first);
                if !session.is_some_and(|session| partitions.are_open_in(session))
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

    fn turn(
        &self,
        kept: &mut Option<ShareSession>,
        dialer: &Dialer,
        led: &LedPartitions,
    ) -> Result<()> {
        let session = match kept {
            Some(session) => session,
            None => kept.insert(ShareSession::new(dialer.open()?, self.group, self.member)),
        };
        // An error in one partition must not hold up the others, so the first error is only
        // returned at the end.
        let mut outcome = Ok(());
        if !led.are_open_in(session) {
            outcome = self.fetch(session, led, 0, Duration::ZERO);
        }
        for kind in [ReportKind::Renewals, ReportKind::Verdicts] {
            let reports = self.reports(session, led, kind);
            if !reports.is_empty() && led.are_open_in(session) {
                outcome = outcome.and(self.report(session, &reports));
            }
        }
        if led.are_open_in(session)
            && let Some((records, wait)) = self.reserve(led)
        {
            outcome = outcome.and(self.fetch(session, led, records, wait));
        }
        outcome
    }

    /// The final acknowledgements of all finished jobs, or the lock renewals of all running jobs if
    /// any renewal is due.
    fn reports(
        &self,
        session: &ShareSession,
        led: &LedPartitions,
        kind: ReportKind,
    ) -> Vec<Report> {
        let state = self.board.lock();
        let renews = jobs_in(&state, led).any(|(_, job)| job.needs_renewal(!session.has_renewed));
        let due = jobs_in(&state, led).filter(|(_, job)| match kind {
            ReportKind::Verdicts => job.is_done,
            ReportKind::Renewals => renews && !job.is_done && !job.lease.is_lost(),
        });
        due.map(|(id, job)| Report { job: *id, acknowledgements: job.to_send.clone() }).collect()
    }

    fn report(&self, session: &mut ShareSession, reports: &[Report]) -> Result<()> {
        let mut all =
            Vec::from_iter(reports.iter().flat_map(|report| &report.acknowledgements).copied());
        all.sort_unstable_by_key(|range| (range.partition, range.first_offset));
        let sent = Instant::now();
        let errors = session.acknowledge_each(&all)?;
        let mut outcome = Ok(());
        for report in reports {
            match report.partition().and_then(|partition| errors.get(&partition)) {
                Some(error) if !is_final(error) => {}
                // If one record's lock is lost, the broker refuses all acknowledgements for its
                // partition in that request. So those of each job are sent again in a request of
                // their own.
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

    /// Applies the broker's final answer to a job's acknowledgements, which renew its locks or
    /// finish it. `refusal` is `None` if the broker has accepted them.
    fn settle(&self, report: &Report, sent: Instant, refusal: Option<&Error>) {
        let mut state = self.board.lock();
        let Some(job) = state.jobs.get_mut(&report.job) else { return };
        if report.verdicts().any(|verdict| verdict == Verdict::Renew) {
            job.renewed = sent;
            return match refusal {
                None => job.lease.extend(sent),
                Some(error) if forbids_renewals(error) => {}
                Some(_) => job.lease.lose(),
            };
        }
        state.jobs.remove(&report.job);
        // The broker may have records again after a job is acknowledged: the released record
        // itself, or the next record with the same key.
        self.own(&mut state).empty_fetches = 0;
        if let Some(error) = refusal
            && report.verdicts().any(|verdict| verdict != Verdict::Release)
        {
            state.refusal = Some(format!("{error:#}"));
        }
    }

    /// How many records this broker may be asked for now. The worker never locks a record that it
    /// can't start at once, since another worker could process it meanwhile. So the brokers take
    /// turns at supplying the jobs that `--jobs` still allows.
    fn room(&self, state: &BoardState) -> u64 {
        let own = &state.brokers[&self.broker];
        let is_idle = is_idle(state);
        let is_due = |broker: &Broker| {
            is_idle
                || broker.empty_fetches == 0
                || broker.last_fetch.is_none_or(|at| at.elapsed() >= TICK)
        };
        let is_before = |broker: &Broker| {
            broker.is_waiting && is_due(broker) && broker.last_fetch < own.last_fetch
        };
        if state.is_stopping
            || !is_due(own)
            || state.leaders().any(is_before)
            // Nothing is fetched while a job runs whose record lock has expired, since the fetch
            // could return the same record again.
            || state.running().any(|job| job.lease.is_lost())
        {
            return 0;
        }
        let Some(slots) = self.slots else {
            // The next records are fetched while the reader of a pipe reads the last ones.
            return match state.running().map(|job| job.unread).sum::<Option<u64>>() {
                Some(unread @ ..=RECORDS_PER_FETCH) if state.reserved() == 0 => {
                    RECORDS_PER_FETCH.min(state.records_left.saturating_sub(unread))
                }
                _ => 0,
            };
        };
        let taken = state.running().count() as u64 + state.reserved();
        let sharers = if own.empty_fetches == 0 { 1 } else { state.leaders().count().max(1) };
        let capacity = state.breaker.capacity(Instant::now()).min(state.records_left);
        capacity.saturating_sub(taken).min(slots.div_ceil(sharers as u64))
    }

    /// Reserves for one fetch some of the jobs that the worker may still start, so that no fetch at
    /// another broker takes them. Returns how many records the fetch may ask for, and how long it
    /// may wait for them.
    fn reserve(&self, led: &LedPartitions) -> Option<(u64, Duration)> {
        self.board.change(|state| {
            let records = self.room(state);
            if records == 0 {
                return None;
            }
            let wait = match jobs_in(state, led).map(|(_, job)| job.fetched.elapsed()).min() {
                _ if !is_idle(state) => Duration::ZERO,
                // A fetch that waits for records delays the acknowledgements of running jobs. So it
                // waits for about a quarter of the time that the youngest job has run.
                Some(age) => (age / 4).clamp(BUSY_WAIT_MIN, BUSY_WAIT_MAX),
                None => (ROUND_WAIT / state.leaders().count().max(1) as u32).max(BROKER_WAIT_MIN),
            };
            self.own(state).reserved = records;
            Some((records, wait))
        })
    }

    fn fetch(
        &self,
        session: &mut ShareSession,
        led: &LedPartitions,
        most: u64,
        wait: Duration,
    ) -> Result<()> {
        let sent = Instant::now();
        let fetched = session.fetch(led.for_session(), (most as i32, CONSOLE_FETCH_BYTES), wait);
        let has_records = fetched.as_ref().is_ok_and(|all| !all.is_empty());
        self.board.change(|state| {
            let is_same_topic = state.topic == Some(led.topic);
            let own = self.own(state);
            if std::mem::take(&mut own.reserved) > 0 {
                own.last_fetch = Some(Instant::now());
                own.empty_fetches = if has_records { 0 } else { own.empty_fetches + 1 };
            }
            let fetched = fetched?;
            if !is_same_topic {
                return Ok(());
            }
            for records in fetched {
                let mut add = |job| self.board.add(state, job, session.lock, sent);
                match self.slots {
                    Some(_) => records.singles().take(RECORDS_PER_FETCH as usize).for_each(add),
                    None => add(records),
                }
            }
            anyhow::Ok(())
        })?;
        // Kafka and Hutong 0.3.0 choose a fetch's first partition by the session's epoch. If the
        // epoch always grew by two, for a fetch and an acknowledgement, every second partition
        // would starve. An empty acknowledgement now and then breaks that pattern.
        if has_records && led.numbers.len() > 1 && fastrand::u8(..4) == 0 {
            session.acknowledge(&[])?;
        }
        Ok(())
    }
}

fn jobs_in<'s>(
    state: &'s BoardState,
    led: &LedPartitions,
) -> impl Iterator<Item = (&'s u64, &'s Job)> {
    let is_own = |job: &Job| {
        state.topic == Some(led.topic) && led.numbers.binary_search(&job.partition).is_ok()
    };
    state.jobs.iter().filter(move |(_, job)| is_own(job))
}

/// Whether no broker has records to deliver. Only then may a fetch wait for records, since the jobs
/// that it has reserved can't be fetched from another broker meanwhile.
fn is_idle(state: &BoardState) -> bool {
    state.leaders().all(|broker| broker.empty_fetches > 0 || broker.is_failing)
}

/// Whether a renewal was refused because the group's `share.renew.acknowledge.enable` is false. The
/// lock then still holds. Only the error's text tells that case from a lost lock, and few workers
/// may read the group's settings.
fn forbids_renewals(refusal: &Error) -> bool {
    refusal.to_string().contains("enable")
}
