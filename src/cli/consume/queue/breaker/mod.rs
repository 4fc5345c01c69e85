//! The worker's circuit breaker. It tells a bad job from a broken endpoint, and so decides when a
//! job runs, when its record is released, and how many jobs the worker may fetch. *Endpoint* also
//! stands for the command of `--exec` here.
//!
//! A single answer can't tell a bad job from a broken endpoint: only the other jobs can. If they
//! succeed, the failure is the job's own. If many fail and none succeeds, the breaker *opens*, and
//! one job at a time *probes* the endpoint. A job that waits keeps its record's lock, so several
//! *tries* use up only one delivery. A *slot* is one of the `--jobs` jobs that may run at a time.
//!
//! The breaker does no I/O, and is given the time. `evidence` remembers the results of the tries.

mod evidence;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::task::{Ending, JobOutcome};
use crate::limits::WORKER_WAITING_JOBS_MAX;
pub use evidence::RecordId;
use evidence::{Blame, Company, Evidence};

/// The circuit breaker opens when this many different jobs have failed since the last success.
pub const FAILED_JOBS_MAX: usize = 5;
/// The longest pause between two attempts of one job, and between two jobs that test whether a
/// broken endpoint works again.
const PAUSE_MAX: Duration = Duration::from_secs(4);
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// If no new job has arrived within this time, the breaker assumes that the queue has none.
const FETCH_TIME: Duration = Duration::from_millis(500);
/// How long a job that has failed in its last delivery waits for the results of other running jobs,
/// before its record is given up.
const DOUBT_MAX: Duration = Duration::from_secs(30);
/// A job that the endpoint refuses counts against the limit of `--jobs` for this many attempts.
/// After that, other jobs may run during its pauses. Their results show whether the job or the
/// endpoint is at fault.
const TRIES_IN_SLOT: u32 = 4;
/// A job that the endpoint refuses while it accepts other jobs is released after this many tries.
const TRIES_PER_DELIVERY: u32 = 5;
/// How long the worker keeps running fewer jobs at a time after the endpoint has reported an
/// overload.
const CALM_TIME: Duration = Duration::from_secs(1);

/// One delivery of a record.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub record: RecordId,
    /// Which delivery of the record this is, counted from 1.
    pub number: u32,
    /// The group's limit of deliveries for a record.
    pub limit: u32,
}

impl Delivery {
    pub fn is_last(self) -> bool {
        self.number >= self.limit
    }

    /// Whether the worker may release the record, and so use up this delivery, while the endpoint
    /// is down. That holds for the first half of the deliveries that the group allows, so that
    /// other workers get a chance to process the record.
    fn is_spare(self) -> bool {
        self.number <= self.limit / 2
    }
}

/// The circuit breaker's decision on what a job does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Run,
    Wait,
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The job may run from this time on, as soon as the circuit breaker allows it.
    Due(Instant),
    /// The job's current try began at this time.
    Running(Instant),
    /// The job has failed at this time. Its record will be released, unless the next jobs fail too
    /// and open the breaker.
    InDoubt(Instant),
    Released,
}

/// A job that this worker has locked.
#[derive(Debug)]
struct LockedJob {
    delivery: Delivery,
    stage: Stage,
    tries: u32,
    /// How many attempts of the job got no answer from the endpoint while no other job failed.
    unanswered: u32,
    /// Whether another job may run in this job's place, within the limit of `--jobs`, until this
    /// job's next attempt is due.
    steps_aside: bool,
    /// Whether the job must run alone, to show whether it causes the failures of other jobs.
    is_alone: bool,
}

impl LockedJob {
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

/// The state of an open circuit breaker. The endpoint is taken as broken, and only one job at a
/// time runs, to test whether it works again.
#[derive(Debug)]
struct OpenBreaker {
    since: Instant,
    next_probe: Instant,
    /// Whether a newly fetched job should be the next to test the broken endpoint, since all
    /// waiting jobs may be bad.
    wants_new: bool,
}

/// A job's rank in the choice of the job that tests a broken endpoint next. The lowest is chosen,
/// and the fields compare in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ProbeRank {
    was_tried: bool,
    due: Instant,
    id: u64,
}

#[derive(Debug, Default)]
pub struct Breaker {
    /// The most jobs that may run at a time, from `--jobs`.
    slots: u64,
    /// How many jobs may run at a time now. It falls below `--jobs` while the endpoint is
    /// overloaded.
    concurrency: u64,
    lowered_at: Option<Instant>,
    /// The last record for which the endpoint answered with HTTP status 429 or 503.
    last_shed: Option<RecordId>,
    jobs: BTreeMap<u64, LockedJob>,
    evidence: Evidence,
    open: Option<OpenBreaker>,
    is_port_down: bool,
    /// Since when jobs have waited for the endpoint without any success.
    waiting_since: Option<Instant>,
    last_end: Option<Instant>,
}

impl Breaker {
    pub fn new(slots: u64) -> Breaker {
        Breaker { slots, concurrency: slots, ..Breaker::default() }
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub fn is_port_down(&self) -> bool {
        self.is_port_down
    }

    /// How long jobs have waited for the endpoint without any success.
    pub fn outage(&self, now: Instant) -> Duration {
        let waits = |job: &LockedJob| job.tries > 0 && matches!(job.stage, Stage::Due(_));
        let lasts = self.is_open() || self.is_port_down || self.jobs.values().any(waits);
        match self.waiting_since {
            Some(since) if lasts => now - since,
            _ => Duration::ZERO,
        }
    }

    /// Notes whether the endpoint's port refuses connections. The worker tests that without a job.
    pub fn set_port_down(&mut self, is_down: bool, now: Instant) {
        self.is_port_down = is_down;
        if is_down {
            self.waiting_since.get_or_insert(now);
        }
        self.end_waiting();
    }

    /// Forgets the failures of all records, because their topic is deleted and its offsets may be
    /// used again.
    pub fn forget_records(&mut self) {
        self.evidence = Evidence::default();
    }

    /// Adds a newly fetched job, which is due at once.
    pub fn add(&mut self, id: u64, delivery: Delivery, now: Instant) {
        let is_alone = self.needs_to_be_alone(delivery);
        let stage = Stage::Due(now);
        let job =
            LockedJob { delivery, stage, tries: 0, unanswered: 0, steps_aside: false, is_alone };
        self.jobs.insert(id, job);
    }

    /// Removes a job whose record has been accepted, released or rejected.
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

    /// How many jobs the worker may hold now, including those that it already holds.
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
        wanted.min(self.slots + WORKER_WAITING_JOBS_MAX)
    }

    fn running(&self) -> u64 {
        self.jobs.values().filter(|job| job.is_running()).count() as u64
    }

    /// Whether a job that must run without other jobs keeps them from starting, because it runs or
    /// is due. While the circuit breaker is open, a job that is only due holds up no other: it
    /// competes with them to test the endpoint next.
    fn is_reserved(&self, now: Instant) -> bool {
        let reserves = |job: &LockedJob| job.is_running() || (job.is_due(now) && !self.is_open());
        self.jobs.values().any(|job| job.is_alone && reserves(job))
    }

    /// Whether a record's job must run without other jobs, to show whether it causes their
    /// failures. That holds for each job that was involved in a possible crash of the endpoint.
    /// Jobs often fail together in other ways, and then only a record's last delivery runs alone.
    fn needs_to_be_alone(&self, delivery: Delivery) -> bool {
        match self.evidence.company(delivery.record) {
            Company::None => false,
            Company::Failure => delivery.is_last(),
            Company::Crash => true,
        }
    }

    /// Decides whether a job runs, waits or is released. After `Run`, the caller must report the
    /// try's outcome with `on_outcome`.
    pub fn turn(&mut self, id: u64, now: Instant) -> Turn {
        let job = &self.jobs[&id];
        match job.stage {
            Stage::Released => return Turn::Release,
            Stage::InDoubt(since) if self.is_doubt_over(job, since, now) => {
                return Turn::Release;
            }
            Stage::Due(at) if at <= now && self.may_run(id, now) => {}
            _ => return Turn::Wait,
        }
        let job = self.jobs.get_mut(&id).expect("it was just seen");
        if let Some(open) = &mut self.open {
            let pause = ((now - open.since) / 8).clamp(PROBE_PAUSE_MIN, PAUSE_MAX);
            open.next_probe = now + pause;
            open.wants_new = job.tries > 0;
        }
        job.stage = Stage::Running(now);
        job.tries += 1;
        Turn::Run
    }

    fn is_doubt_over(&self, job: &LockedJob, since: Instant, now: Instant) -> bool {
        if self.evidence.has_success_after(since) {
            return true;
        }
        if !job.delivery.is_last() {
            return now >= since + FETCH_TIME;
        }
        let is_quiet = self.running() == 0 && self.last_end.is_none_or(|at| now >= at + FETCH_TIME);
        is_quiet || now >= since + DOUBT_MAX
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
        // A job that has failed and must now run alone need not wait for a job that has been
        // running since before that failure: the running job was not affected by it.
        let failed_at = self.evidence.failed_at(job.delivery.record);
        self.jobs.values().all(|other| match other.stage {
            Stage::Running(began) => !other.is_alone && failed_at.is_some_and(|at| began < at),
            _ => true,
        })
    }

    /// The job that may run now to test whether the broken endpoint works again: one that was never
    /// tried, or else the one that has been due for longest.
    fn probe(&self, open: &OpenBreaker, now: Instant) -> Option<u64> {
        if now < open.next_probe {
            return None;
        }
        let due = self.jobs.iter().filter_map(|(id, job)| match job.stage {
            Stage::Due(at) if at <= now => {
                Some(ProbeRank { was_tried: job.tries > 0, due: at, id: *id })
            }
            _ => None,
        });
        let ProbeRank { was_tried, id, .. } = due.min()?;
        (!was_tried || !open.wants_new || now >= open.next_probe + FETCH_TIME).then_some(id)
    }

    /// Updates the breaker with the outcome of a job's try.
    pub fn on_outcome(&mut self, id: u64, outcome: &JobOutcome, now: Instant) {
        let job = self.jobs.get_mut(&id).expect("it runs");
        let Stage::Running(began) = std::mem::replace(&mut job.stage, Stage::Released) else {
            unreachable!("only a job that runs has an outcome")
        };
        let record = job.delivery.record;
        self.last_end = Some(now);
        match outcome.ending {
            Ending::Abandoned => {}
            // An endpoint that rejects a record is working, so the breaker takes that as a success.
            Ending::Accepted | Ending::Rejected => {
                self.evidence.on_success(record, began, now);
                self.open = None;
                self.waiting_since = None;
                if self.lowered_at.is_none_or(|at| now >= at + CALM_TIME) {
                    self.concurrency = self.slots.min(self.concurrency + 1);
                }
            }
            _ => self.on_failure(id, outcome, began, now),
        }
    }

    fn on_failure(&mut self, id: u64, outcome: &JobOutcome, began: Instant, now: Instant) {
        let ending = outcome.ending;
        let record = self.jobs[&id].delivery.record;
        let others = self.running();
        let is_shed = matches!(ending, Ending::Unavailable | Ending::Throttled);
        // The worker only lowers the number of jobs at a time when different records get HTTP
        // status 429 or 503. One job that is always refused says nothing about the endpoint's load.
        if is_shed && self.last_shed.replace(record).is_some_and(|last| last != record) {
            self.concurrency = others.clamp(1, self.concurrency);
            self.lowered_at = Some(now);
        }
        let blame = self.evidence.on_failure(record, ending, began, now);
        // An endpoint that refuses a job while it works on others is full, and not broken.
        let is_full = is_shed && others > 0;
        if is_full {
            self.waiting_since = None;
        }
        // A request that couldn't even be sent doesn't count towards opening the circuit breaker,
        // since testing the endpoint with other jobs wouldn't help.
        let speaks_against_endpoint = !is_full && ending != Ending::Unreached && !blame.is_outdone;
        if speaks_against_endpoint && self.evidence.count(record) >= FAILED_JOBS_MAX {
            self.trip(now);
        }
        if let Some((open, pause)) = self.open.as_mut().zip(outcome.retry_after) {
            open.next_probe = open.next_probe.max(now + pause);
        }
        self.plan(id, outcome, &blame, now);
        // If this job and an earlier one have failed together, either may now have to run alone.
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
        self.open.get_or_insert(OpenBreaker { since: now, next_probe, wants_new: true });
        self.waiting_since.get_or_insert(now);
        for job in self.jobs.values_mut().filter(|job| matches!(job.stage, Stage::InDoubt(_))) {
            job.stage = Stage::Due(now);
            job.steps_aside = false;
        }
    }

    /// Decides whether a failed job's record is released, or the job is tried again while the
    /// record stays locked.
    fn plan(&mut self, id: u64, outcome: &JobOutcome, blame: &Blame, now: Instant) {
        let is_open = self.is_open();
        let job = self.jobs.get_mut(&id).expect("it has run");
        let is_spent = !is_open && !blame.is_unsteady && job.tries >= TRIES_PER_DELIVERY;
        let has_failed = match outcome.ending {
            Ending::Failed => true,
            // The first request of a job that gets no answer isn't taken as the job's fault: the
            // server may have stopped, or closed an idle connection.
            Ending::Unanswered if blame.companion.is_none() => {
                job.unanswered += 1;
                job.unanswered >= 2
            }
            Ending::BadGateway => is_spent && blame.is_own && blame.companion.is_none(),
            // Other workers may overload the endpoint. So HTTP status 503 is only taken as a job's
            // own fault if some other job has succeeded in every pause between this job's attempts.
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
        let may_be_at_fault =
            job.tries >= TRIES_IN_SLOT || (blame.is_own && outcome.ending.may_be_crash());
        job.steps_aside = outcome.ending != Ending::Unreached && asked < pause && may_be_at_fault;
        self.waiting_since.get_or_insert(now);
    }
}
