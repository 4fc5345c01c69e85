//! The breaker's memory of recent tries: which jobs fail, which fail together, and whether other
//! jobs succeed meanwhile. A record's history outlasts its delivery.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use super::super::task::Ending;
use super::FAILED_JOBS_MAX;

/// How many records have a history.
const HISTORIES_MAX: usize = 10_000;
/// So many jobs must succeed beside a job before its failures say nothing about the endpoint.
const WITNESSES: usize = 3;
/// Jobs that begin within this time meet the same endpoint.
const SAME_MOMENT: Duration = Duration::from_millis(100);
/// For so long after it has taken a job that it had turned away, an endpoint counts as unsteady.
const UNSTEADY_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    pub partition: i32,
    pub offset: i64,
}

/// The worst way in which a record has failed together with another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Company {
    None,
    Failure,
    Crash,
}

/// What speaks for and against a job that has just failed.
#[derive(Debug)]
pub struct Blame {
    /// The record that has failed last, if that was during this try.
    pub companion: Option<RecordId>,
    /// Whether the endpoint has worked for another job since this one first failed.
    pub is_own: bool,
    /// Whether it has worked for several.
    pub is_outdone: bool,
    /// How often in this delivery another job has succeeded between two of its failures.
    pub overtaken: u32,
    /// Whether the endpoint turns sound jobs away, too.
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
    /// The different records that have failed since the last success, and the last of them.
    failed: BTreeSet<RecordId>,
    last_failed: Option<RecordId>,
    /// The last successes, and the latest time at which any success began.
    successes: VecDeque<Try>,
    worked_at: Option<Instant>,
    /// When a job that was turned away has last succeeded.
    relented_at: Option<Instant>,
}

impl Evidence {
    pub fn company(&self, record: RecordId) -> Company {
        self.histories.get(&record).map_or(Company::None, |history| history.company)
    }

    pub fn failed_at(&self, record: RecordId) -> Option<Instant> {
        self.histories.get(&record).map(|history| history.failed_at)
    }

    /// Whether a job that began after this time has succeeded. An earlier one proves nothing,
    /// because a server that stops still finishes the jobs that it has.
    pub fn has_success_after(&self, time: Instant) -> bool {
        self.worked_at.is_some_and(|began| began >= time)
    }

    pub fn on_success(&mut self, record: RecordId, began: Instant, now: Instant) {
        if self.histories.remove(&record).is_some_and(|history| history.ending.is_refusal()) {
            self.relented_at = Some(now);
        }
        self.failed.clear();
        (self.last_failed, self.worked_at) = (None, self.worked_at.max(Some(began)));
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
        let (companion, company) = self.meet(record, ending, began);
        let is_overtaken = self.failed_at(record).is_some_and(|at| self.has_success_after(at));
        let known = self.histories.remove(&record);
        let is_repeated = known.is_some();
        let first = Try { began, ended: now };
        let mut history =
            known.unwrap_or(History { first, failed_at: now, ending, company, overtaken: 0 });
        (history.failed_at, history.ending) = (now, ending);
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

    /// Finds the record that has failed together with this one, and notes that in its history.
    fn meet(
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

    /// Counts a failure against the endpoint. Returns how many different records have failed.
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
