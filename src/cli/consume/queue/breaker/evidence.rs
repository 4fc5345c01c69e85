//! The circuit breaker's memory of recent tries: which jobs fail, which fail together, and whether
//! other jobs succeed meanwhile. A record's history of failures is kept across its deliveries.
//!
//! Two records *fail together* if one fails while the try of the other runs, and that try fails
//! too. A *witness* is a job that succeeds while another keeps failing, and so shows that the
//! endpoint works.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use super::super::task::Ending;
use super::FAILED_JOBS_MAX;

/// The circuit breaker remembers the failures of at most this many records.
const HISTORIES_MAX: usize = 10_000;
/// When this many other jobs have succeeded while one job keeps failing, the circuit breaker stops
/// taking that job's failures as a sign of a broken endpoint.
const WITNESSES: usize = 3;
/// The circuit breaker assumes that jobs which begin within this time of each other find the
/// endpoint in the same state, working or broken.
const SAME_MOMENT: Duration = Duration::from_millis(100);
/// After an endpoint has accepted a job that it had refused before, the circuit breaker assumes for
/// this long that the endpoint refuses good jobs too.
const UNSTEADY_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    pub partition: i32,
    pub offset: i64,
}

/// Whether a record's job has failed at the same time as another record's job, and if so, whether
/// the endpoint may have crashed then. One job can cause such a crash for all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Company {
    None,
    Failure,
    Crash,
}

/// The facts from which the circuit breaker decides whether a job that has just failed is at fault,
/// or the endpoint.
#[derive(Debug)]
pub struct Blame {
    /// The record of the last other job that has failed, if that job failed while this job's
    /// attempt was running.
    pub companion: Option<RecordId>,
    /// Whether the endpoint has worked for another job since this job first failed.
    pub is_own: bool,
    /// Whether this job has failed repeatedly while several other jobs have succeeded.
    pub is_outdone: bool,
    /// How often, during this delivery, another job has succeeded between two failures of this job.
    pub overtaken: u32,
    /// Whether the endpoint has lately refused a job and then accepted it, so it refuses good jobs
    /// too.
    pub is_unsteady: bool,
}

#[derive(Clone, Copy, Debug)]
struct Try {
    began: Instant,
    ended: Instant,
}

#[derive(Debug)]
struct History {
    first: Try,
    failed_at: Instant,
    ending: Ending,
    company: Company,
    overtaken: u32,
}

#[derive(Debug, Default)]
pub struct Evidence {
    histories: BTreeMap<RecordId, History>,
    /// The different records whose jobs have failed since any job last succeeded.
    failed: BTreeSet<RecordId>,
    /// The record whose job has last failed or may have crashed the endpoint. `None` if a job has
    /// succeeded since.
    last_failed: Option<RecordId>,
    /// The latest attempts in which a job has succeeded, at most [`WITNESSES`].
    successes: VecDeque<Try>,
    /// The latest time at which a successful try began.
    worked_at: Option<Instant>,
    /// When the endpoint last accepted a job that it had refused before.
    relented_at: Option<Instant>,
}

impl Evidence {
    pub fn company(&self, record: RecordId) -> Company {
        self.histories.get(&record).map_or(Company::None, |history| history.company)
    }

    pub fn failed_at(&self, record: RecordId) -> Option<Instant> {
        self.histories.get(&record).map(|history| history.failed_at)
    }

    /// Whether a job that began after this time has succeeded. A job that began earlier proves
    /// nothing, because a server that shuts down still finishes the jobs that it has.
    pub fn has_success_after(&self, time: Instant) -> bool {
        self.worked_at.is_some_and(|began| began >= time)
    }

    pub fn on_success(&mut self, record: RecordId, began: Instant, now: Instant) {
        if self.histories.remove(&record).is_some_and(|history| history.ending.is_refusal()) {
            self.relented_at = Some(now);
        }
        self.failed.clear();
        self.last_failed = None;
        self.worked_at = self.worked_at.max(Some(began));
        if self.successes.len() == WITNESSES {
            self.successes.pop_front();
        }
        self.successes.push_back(Try { began, ended: now });
    }

    pub fn on_failure(
        &mut self,
        record: RecordId,
        ending: Ending,
        began: Instant,
        now: Instant,
    ) -> Blame {
        let (companion, company) = self.find_companion(record, ending, began);
        let is_overtaken = self.failed_at(record).is_some_and(|at| self.has_success_after(at));
        let known = self.histories.remove(&record);
        let is_repeated = known.is_some();
        let first = Try { began, ended: now };
        let mut history =
            known.unwrap_or(History { first, failed_at: now, ending, company, overtaken: 0 });
        history.failed_at = now;
        history.ending = ending;
        history.company = history.company.max(company);
        history.overtaken += u32::from(is_overtaken);
        let is_witness = |success: &&Try| {
            success.ended >= history.first.began
                && success.began + SAME_MOMENT >= history.first.began
        };
        let is_outdone =
            is_repeated && self.successes.iter().filter(is_witness).count() == WITNESSES;
        let blame = Blame {
            companion,
            is_own: is_outdone || self.has_success_after(history.first.ended),
            is_outdone,
            overtaken: history.overtaken,
            is_unsteady: self.relented_at.is_some_and(|at| now < at + UNSTEADY_TIME),
        };
        if self.histories.len() == HISTORIES_MAX {
            self.histories.pop_first();
        }
        self.histories.insert(record, history);
        blame
    }

    /// Looks for another record whose job failed while this record's job was running and failing,
    /// and notes in that record's history that both failed together. Returns the other record, and
    /// whether this record's failure may have been a crash of the endpoint.
    fn find_companion(
        &mut self,
        record: RecordId,
        ending: Ending,
        began: Instant,
    ) -> (Option<RecordId>, Company) {
        let company = match ending {
            Ending::Failed => Company::Failure,
            _ if ending.may_be_crash() => Company::Crash,
            _ => return (None, Company::None),
        };
        let last = self.last_failed.replace(record).filter(|last| *last != record);
        match last.and_then(|last| self.histories.get_mut(&last)) {
            Some(other) if other.failed_at > began => {
                let own = if other.ending.may_be_crash() { company } else { Company::Failure };
                other.company = other.company.max(own);
                (last, company)
            }
            _ => (None, Company::None),
        }
    }

    /// Counts a record's failure as evidence that the endpoint is broken. Returns how many
    /// different records have failed since the last success.
    pub fn count(&mut self, record: RecordId) -> usize {
        if self.failed.len() < FAILED_JOBS_MAX {
            self.failed.insert(record);
        }
        self.failed.len()
    }

    pub fn on_release(&mut self, record: RecordId) {
        self.histories.entry(record).and_modify(|history| history.overtaken = 0);
    }

    pub fn forget(&mut self, record: RecordId) {
        self.histories.remove(&record);
    }
}
