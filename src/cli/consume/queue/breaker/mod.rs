//! The circuit breaker. It tells a job that fails from an endpoint that is broken, and so decides
//! when a job runs, when it is released, and how many jobs the worker may fetch. The command of
//! `--exec` counts as an endpoint.
//!
//! No single answer tells the two apart: only the other jobs do. If they succeed, the failure is
//! the job's own. If many fail and none succeeds, the breaker *opens*, and one job at a time probes
//! the endpoint. A job that waits keeps its lock, so waiting costs no delivery.
//!
//! The breaker does no I/O, and is told the time. `evidence` keeps what the tries have shown.

mod evidence;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::task::{Ending, Outcome};
use crate::cli::limits::WORKER_WAITING_JOBS_MAX;
pub use evidence::RecordId;
use evidence::{Blame, Company, Evidence};

/// The breaker opens when so many different jobs have failed, and none has succeeded since.
pub const FAILED_JOBS_MAX: usize = 5;
/// The pauses between probes, and between the tries of one job, grow up to this.
const PAUSE_MAX: Duration = Duration::from_secs(4);
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// After so long without a new job, the queue seems to have none.
const FETCH_TIME: Duration = Duration::from_millis(500);
/// How long a failed last delivery waits for the result of other jobs that still run.
const DOUBT_MAX: Duration = Duration::from_secs(30);
/// A job that is turned away keeps its place for so many tries. Then other jobs show whose fault
/// it is.
const TRIES_IN_PLACE: u32 = 4;
/// A job that alone is turned away is released after so many tries.
const TRIES_PER_DELIVERY: u32 = 5;
/// How long the concurrency stays down after the endpoint has had too much.
const CALM_TIME: Duration = Duration::from_secs(1);

/// One delivery of a record.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub record: RecordId,
    /// Its number, from 1, and the group's limit.
    pub number: u32,
    pub limit: u32,
}

impl Delivery {
    pub fn is_last(self) -> bool {
        self.number >= self.limit
    }

    /// An outage may use up half of a record's deliveries, so that other workers can take it.
    fn is_spare(self) -> bool {
        self.number <= self.limit / 2
    }
}

/// The next step of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Run,
    Wait,
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It runs from this time on, when it has its turn.
    Due(Instant),
    /// It has run since this time.
    Running(Instant),
    /// It has failed at this time, and is released unless the next jobs open the breaker.
    InDoubt(Instant),
    Released,
}

/// A job that this worker has locked.
#[derive(Debug)]
struct Job {
    delivery: Delivery,
    stage: Stage,
    tries: u32,
    /// How many of its tries got no answer, while no other job failed.
    unanswered: u32,
    /// Whether it leaves its place to another job until it is due.
    steps_aside: bool,
    is_alone: bool,
}

impl Job {
    fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }

    fn is_due(&self, now: Instant) -> bool {
        matches!(self.stage, Stage::Due(at) if at <= now)
    }

    fn is_aside(&self, now: Instant) -> bool {
        match self.stage {
            Stage::Due(at) => self.steps_aside && now < at,
            Stage::InDoubt(_) => true,
            Stage::Running(_) | Stage::Released => false,
        }
    }
}

/// The state of an open breaker.
#[derive(Debug)]
struct Open {
    since: Instant,
    next_probe: Instant,
    /// Whether the next probe should be a new job, since all that wait here may be bad.
    wants_new: bool,
}

#[derive(Debug)]
pub struct Breaker {
    /// `--jobs`, and how many of those the endpoint takes now.
    places: u64,
    concurrency: u64,
    lowered_at: Option<Instant>,
    /// The last record that got 429 or 503.
    last_shed: Option<RecordId>,
    jobs: BTreeMap<u64, Job>,
    evidence: Evidence,
    open: Option<Open>,
    is_port_down: bool,
    /// Since when jobs have waited for the endpoint without any success.
    waiting_since: Option<Instant>,
    last_end: Option<Instant>,
}

impl Breaker {
    pub fn new(places: u64) -> Breaker {
        Breaker {
            places,
            concurrency: places,
            lowered_at: None,
            last_shed: None,
            jobs: BTreeMap::new(),
            evidence: Evidence::default(),
            open: None,
            is_port_down: false,
            waiting_since: None,
            last_end: None,
        }
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub fn is_port_down(&self) -> bool {
        self.is_port_down
    }

    /// How long jobs have waited for the endpoint without any success.
    pub fn outage(&self, now: Instant) -> Duration {
        let waits = |job: &Job| job.tries > 0 && matches!(job.stage, Stage::Due(_));
        let lasts = self.is_open() || self.is_port_down || self.jobs.values().any(waits);
        self.waiting_since.filter(|_| lasts).map_or(Duration::ZERO, |since| now - since)
    }

    /// Notes whether the endpoint's port takes connections. That takes no job to find out.
    pub fn set_port_down(&mut self, is_down: bool, now: Instant) {
        self.is_port_down = is_down;
        if is_down {
            self.waiting_since.get_or_insert(now);
        }
        self.end_waiting();
    }

    /// Forgets what it knows about records, because their offsets name others now.
    pub fn forget_records(&mut self) {
        self.evidence = Evidence::default();
    }

    /// Takes a job that was fetched.
    pub fn add(&mut self, id: u64, delivery: Delivery, now: Instant) {
        let is_alone = self.needs_to_be_alone(delivery);
        let stage = Stage::Due(now);
        let job = Job { delivery, stage, tries: 0, unanswered: 0, steps_aside: false, is_alone };
        self.jobs.insert(id, job);
    }

    /// Drops a job that has its verdict.
    pub fn remove(&mut self, id: u64) {
        if let Some(job) = self.jobs.remove(&id).filter(|job| job.delivery.is_last()) {
            self.evidence.forget(job.delivery.record);
        }
        self.end_waiting();
    }

    fn end_waiting(&mut self) {
        if !self.is_open() && !self.is_port_down && self.jobs.values().all(|job| job.tries == 0) {
            self.waiting_since = None;
        }
    }

    /// How many jobs the worker may have now, with those that it has.
    pub fn capacity(&self, now: Instant) -> u64 {
        let all = || self.jobs.values();
        if self.is_port_down || self.is_reserved(now) {
            return 0;
        }
        let wanted = match &self.open {
            None => self.concurrency + all().filter(|job| job.is_aside(now)).count() as u64,
            Some(open) => {
                let has_probe = all().any(|job| job.is_due(now) && !open.wants_new);
                let is_wanted = now >= open.next_probe
                    && !has_probe
                    && all().all(|job| job.tries > 0)
                    && self.running() < self.concurrency;
                if is_wanted { self.jobs.len() as u64 + 1 } else { 0 }
            }
        };
        wanted.min(self.places + WORKER_WAITING_JOBS_MAX)
    }

    fn running(&self) -> u64 {
        self.jobs.values().filter(|job| job.is_running()).count() as u64
    }

    /// Whether a job runs alone, or waits for that. While the breaker is open, the order of the
    /// probes decides instead who is next.
    fn is_reserved(&self, now: Instant) -> bool {
        let reserves = |job: &Job| job.is_running() || (job.is_due(now) && !self.is_open());
        self.jobs.values().any(|job| job.is_alone && reserves(job))
    }

    /// After a crash, each of its jobs runs alone. Other failures are too common for that: there
    /// it is only the last delivery.
    fn needs_to_be_alone(&self, delivery: Delivery) -> bool {
        match self.evidence.company(delivery.record) {
            Company::None => false,
            Company::Failure => delivery.is_last(),
            Company::Crash => true,
        }
    }

    /// The next step of a job. After `Run`, its outcome must follow.
    pub fn turn(&mut self, id: u64, now: Instant) -> Turn {
        let job = &self.jobs[&id];
        match job.stage {
            Stage::Released => return Turn::Release,
            Stage::InDoubt(since) if self.is_doubt_over(job, since, now) => return Turn::Release,
            Stage::Due(at) if at <= now && self.may_run(id, now) => {}
            _ => return Turn::Wait,
        }
        let job = self.jobs.get_mut(&id).expect("it was just seen");
        if let Some(open) = &mut self.open {
            let pause = ((now - open.since) / 8).clamp(PROBE_PAUSE_MIN, PAUSE_MAX);
            (open.next_probe, open.wants_new) = (now + pause, job.tries > 0);
        }
        (job.stage, job.tries) = (Stage::Running(now), job.tries + 1);
        Turn::Run
    }

    fn is_doubt_over(&self, job: &Job, since: Instant, now: Instant) -> bool {
        let is_quiet =
            || self.running() == 0 && self.last_end.is_none_or(|at| now >= at + FETCH_TIME);
        self.evidence.has_success_after(since)
            || match job.delivery.is_last() {
                true => is_quiet() || now >= since + DOUBT_MAX,
                false => now >= since + FETCH_TIME,
            }
    }

    fn may_run(&self, id: u64, now: Instant) -> bool {
        if self.is_port_down
            || self.open.as_ref().is_some_and(|open| self.probe(open, now) != Some(id))
            || self.running() >= self.concurrency
        {
            return false;
        }
        let job = &self.jobs[&id];
        if !job.is_alone {
            return !self.is_reserved(now);
        }
        // A job that has outlasted the failure had no part in it.
        let failed_at = self.evidence.failed_at(job.delivery.record);
        self.jobs.values().all(|other| match other.stage {
            Stage::Running(began) => !other.is_alone && failed_at.is_some_and(|at| began < at),
            _ => true,
        })
    }

    /// The job that probes now: a new one, or else the one that has been due for longest.
    fn probe(&self, open: &Open, now: Instant) -> Option<u64> {
        if now < open.next_probe {
            return None;
        }
        let due = self.jobs.iter().filter_map(|(id, job)| match job.stage {
            Stage::Due(at) if at <= now => Some((job.tries > 0, at, *id)),
            _ => None,
        });
        let (was_tried, _, id) = due.min()?;
        (!was_tried || !open.wants_new || now >= open.next_probe + FETCH_TIME).then_some(id)
    }

    /// Takes the outcome of a job's try.
    pub fn on_outcome(&mut self, id: u64, outcome: &Outcome, now: Instant) {
        let job = self.jobs.get_mut(&id).expect("it runs");
        let Stage::Running(began) = std::mem::replace(&mut job.stage, Stage::Released) else {
            unreachable!("only a job that runs has an outcome")
        };
        let record = job.delivery.record;
        self.last_end = Some(now);
        match outcome.ending {
            Ending::Abandoned => {}
            // A rejection is the answer of an endpoint that works.
            Ending::Accepted | Ending::Rejected => {
                self.evidence.on_success(record, began, now);
                (self.open, self.waiting_since) = (None, None);
                if self.lowered_at.is_none_or(|at| now >= at + CALM_TIME) {
                    self.concurrency = self.places.min(self.concurrency + 1);
                }
            }
            _ => self.on_failure(id, outcome, began, now),
        }
    }

    fn on_failure(&mut self, id: u64, outcome: &Outcome, began: Instant, now: Instant) {
        let (ending, record, others) =
            (outcome.ending, self.jobs[&id].delivery.record, self.running());
        let is_shed = matches!(ending, Ending::Unavailable | Ending::Throttled);
        // One job that is always turned away says nothing about the load.
        if is_shed && self.last_shed.replace(record).is_some_and(|last| last != record) {
            (self.concurrency, self.lowered_at) = (others.clamp(1, self.concurrency), Some(now));
        }
        let blame = self.evidence.on_failure(record, ending, began, now);
        // An endpoint that works on other jobs is full, and not broken. And no other job would
        // reach an endpoint that this one doesn't reach.
        let is_full = is_shed && others > 0;
        self.waiting_since.take_if(|_| is_full);
        let counts = !is_full && ending != Ending::Unreached;
        if counts && !blame.is_outdone && self.evidence.count(record) >= FAILED_JOBS_MAX {
            self.trip(now);
        }
        if let Some((open, pause)) = self.open.as_mut().zip(outcome.retry_after) {
            open.next_probe = open.next_probe.max(now + pause);
        }
        self.plan(id, outcome, &blame, now);
        // This failure may have shown that an earlier one had company.
        for record in blame.companion.into_iter().chain([record]) {
            let waiting = self.jobs.iter().find(|(_, job)| job.delivery.record == record);
            if let Some((&id, job)) = waiting.filter(|(_, job)| !job.is_running()) {
                let is_alone = self.needs_to_be_alone(job.delivery);
                self.jobs.entry(id).and_modify(|job| job.is_alone = is_alone);
            }
        }
    }

    fn trip(&mut self, now: Instant) {
        let next_probe = now + PROBE_PAUSE_MIN;
        self.open.get_or_insert(Open { since: now, next_probe, wants_new: true });
        self.waiting_since.get_or_insert(now);
        for job in self.jobs.values_mut().filter(|job| matches!(job.stage, Stage::InDoubt(_))) {
            (job.stage, job.steps_aside) = (Stage::Due(now), false);
        }
    }

    /// Decides whether a job that has failed is released, or tried again under its lock.
    fn plan(&mut self, id: u64, outcome: &Outcome, blame: &Blame, now: Instant) {
        let is_open = self.is_open();
        let job = self.jobs.get_mut(&id).expect("it has run");
        let is_spent = !is_open && !blame.is_unsteady && job.tries >= TRIES_PER_DELIVERY;
        let has_failed = match outcome.ending {
            Ending::Failed => true,
            // The first time, the server may have stopped, or closed a kept connection.
            Ending::Unanswered if blame.companion.is_none() => {
                job.unanswered += 1;
                job.unanswered >= 2
            }
            Ending::BadGateway => is_spent && blame.is_own && blame.companion.is_none(),
            // Other workers may fill the endpoint, so each of the tries needs its own proof.
            Ending::Unavailable => is_spent && blame.overtaken + 1 >= TRIES_PER_DELIVERY,
            _ => false,
        };
        if has_failed && (job.delivery.is_spare() || !is_open) {
            self.evidence.on_release(job.delivery.record);
            job.stage = if job.delivery.is_spare() { Stage::Released } else { Stage::InDoubt(now) };
            return;
        }
        let pause = (RETRY_PAUSE_MIN * (1 << (job.tries - 1).min(8))).min(PAUSE_MAX);
        let asked = outcome.retry_after.unwrap_or_default();
        job.stage = Stage::Due(now + pause.max(asked));
        job.steps_aside = outcome.ending != Ending::Unreached
            && asked < pause
            && (job.tries >= TRIES_IN_PLACE || (blame.is_own && outcome.ending.may_be_crash()));
        self.waiting_since.get_or_insert(now);
    }
}
