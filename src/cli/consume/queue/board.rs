//! The state that the threads of a worker share. Nobody does I/O while it is locked.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Error, anyhow};

use super::breaker::Breaker;
use super::lease::Lease;
use super::policy::Policy;
use crate::cli::consume::ConsumeArgs;
use hutong_client::cluster::Dialer;
use hutong_client::queue::session::{Acknowledgement, Acquired};
use hutong_client::records::retry::{TICK, is_final};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::ids::TopicId;

/// Locks are renewed this often, however long they last. So the connection is never idle, and a
/// lost lock or a new leader is noticed at once.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// The default of `--outage-timeout` for a worker that is expected to end.
const OUTAGE_UNTIL_END: Duration = Duration::from_secs(600);

/// A record from its fetch until its verdict is stored. When records are printed, a job has all
/// that one fetch got from a partition.
pub struct Job {
    pub partition: i32,
    pub lease: Lease,
    pub fetched: Instant,
    pub renewed: Instant,
    /// Renewals while the job runs, and then its verdicts.
    pub to_send: Vec<Acknowledgement>,
    pub is_done: bool,
}

impl Job {
    /// The first renewal on a connection is due at once. It brings back the locks of a lost
    /// connection, and tells the broker to keep them when this one is lost.
    pub fn needs_renewal(&self, is_first: bool) -> bool {
        !self.is_done
            && (is_first || self.renewed.elapsed() >= RENEWAL_INTERVAL.min(self.lease.length / 3))
            && !self.lease.is_lost()
    }
}

/// A broker that leads partitions of the topic, or once did.
#[derive(Default)]
pub struct Broker {
    pub dialer: Option<Arc<Dialer>>,
    pub partitions: Vec<i32>,
    /// How many records its fetch under way may get.
    pub reserved: u64,
    pub last_fetch: Option<Instant>,
    /// The fetches without records since the last record or verdict.
    pub empty_fetches: u64,
    /// Whether its thread waits for a turn to fetch.
    pub is_waiting: bool,
    pub is_failing: bool,
}

pub struct State {
    /// `None` until the group has assigned the topic.
    pub topic: Option<TopicId>,
    /// The last topic that the cluster has said to be deleted.
    pub deleted_topic: Option<TopicId>,
    /// Whether the queues that haven't begun should begin at their first records.
    pub from_start: bool,
    pub brokers: BTreeMap<i32, Broker>,
    pub jobs: BTreeMap<u64, Job>,
    /// The jobs that no thread has begun.
    unbegun: VecDeque<(u64, Acquired, Lease)>,
    idle_runners: usize,
    last_job: u64,
    /// How many more records `--count` allows, with those of the running jobs.
    pub records_left: u64,
    pub lacks_leader: bool,
    pub breaker: Breaker,
    pub policy: Policy,
    outage_timeout: Option<Duration>,
    /// The last error that may pass, and the last refusal of a verdict. The main thread tells them.
    pub trouble: Option<Error>,
    pub refusal: Option<String>,
    /// The error that ends the worker.
    pub failure: Option<Error>,
    /// Whether fetching has ended, and whether the threads must end, too.
    pub is_stopping: bool,
    pub is_over: bool,
}

impl State {
    pub fn running(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().filter(|job| !job.is_done)
    }

    pub fn leaders(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().filter(|broker| !broker.partitions.is_empty())
    }

    pub fn reserved(&self) -> u64 {
        self.brokers.values().map(|broker| broker.reserved).sum()
    }

    pub fn is_failing(&self) -> bool {
        self.lacks_leader || self.leaders().any(|broker| broker.is_failing)
    }

    /// Forgets all jobs if the topic was made anew: their offsets name other records there.
    /// Returns whether it was.
    pub fn set_topic(&mut self, id: TopicId) -> bool {
        let is_anew = self.topic.replace(id).is_some_and(|old| old != id);
        if is_anew {
            self.end_jobs();
            // All its records are younger than the worker, whatever `--from` says.
            self.from_start = true;
        }
        is_anew
    }

    /// Ends all jobs if they are of this topic, whose locks are gone with it.
    pub fn note_deletion(&mut self, id: TopicId) {
        self.deleted_topic = Some(id);
        if self.topic == Some(id) {
            self.end_jobs();
        }
    }

    fn end_jobs(&mut self) {
        std::mem::take(&mut self.jobs).values().for_each(|job| job.lease.lose());
        self.breaker.forget_records();
    }

    /// Ends the worker if jobs have waited too long for the endpoint, which has just failed again.
    pub fn check_outage(&mut self, why: &str) {
        let outage = self.breaker.outage(Instant::now());
        if self.outage_timeout.is_some_and(|timeout| outage >= timeout) {
            self.fail(anyhow!(
                "no job has succeeded for {} s (--outage-timeout), so mend the endpoint or the \
                 command, unless all jobs are bad: {why}",
                outage.as_secs()
            ));
        }
    }

    pub fn note(&mut self, error: Error) {
        if is_final(&error) { self.fail(error) } else { self.trouble = Some(error) }
    }

    pub fn fail(&mut self, error: Error) {
        self.is_stopping = true;
        self.failure.get_or_insert(error);
    }
}

/// The state, and the means to wait for its changes.
pub struct Board {
    state: Mutex<State>,
    changed: Condvar,
    has_job: Condvar,
}

/// A job for a runner.
pub struct Work {
    pub id: u64,
    pub records: Acquired,
    pub lease: Lease,
    /// Whether no other runner is left for the next job.
    pub takes_last_runner: bool,
}

impl Board {
    pub fn new(args: &ConsumeArgs) -> Board {
        let state = State {
            topic: None,
            deleted_topic: None,
            from_start: false,
            brokers: BTreeMap::new(),
            jobs: BTreeMap::new(),
            unbegun: VecDeque::new(),
            idle_runners: 0,
            last_job: 0,
            records_left: args.count.unwrap_or(u64::MAX),
            lacks_leader: false,
            breaker: Breaker::new(args.jobs),
            policy: Policy::Unknown,
            outage_timeout: args.outage_timeout.or(args.until_end.then_some(OUTAGE_UNTIL_END)),
            trouble: None,
            refusal: None,
            failure: None,
            is_stopping: false,
            is_over: false,
        };
        Board { state: Mutex::new(state), changed: Condvar::new(), has_job: Condvar::new() }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics")
    }

    /// Changes the state, and wakes the threads of the brokers.
    pub fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.wake();
        result
    }

    pub fn wake(&self) {
        self.changed.notify_all();
    }

    /// Waits for a change, or for a few milliseconds.
    pub fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        self.changed.wait_timeout(state, TICK).expect("nothing panics").0
    }

    /// Adds a job whose fetch was sent at this time.
    pub fn add(&self, state: &mut State, records: Acquired, lock: Duration, sent: Instant) {
        let (partition, to_send) = (records.partition, records.all(Verdict::Renew));
        // A new leader may deliver a record that still runs here.
        if let Some(job) = state.running().find(|job| job.to_send == to_send) {
            return job.lease.extend(sent);
        }
        let (lease, fetched) = (Lease::new(lock), Instant::now());
        state.last_job += 1;
        state.unbegun.push_back((state.last_job, records, lease.clone()));
        let job = Job { partition, lease, fetched, renewed: sent, to_send, is_done: false };
        state.jobs.insert(state.last_job, job);
        self.has_job.notify_one();
    }

    /// Waits for a job to run. `None` when the worker ends.
    pub fn next_job(&self) -> Option<Work> {
        let mut state = self.lock();
        state.idle_runners += 1;
        let has_none = |state: &mut State| state.unbegun.is_empty() && !state.is_over;
        let mut state = self.has_job.wait_while(state, has_none).expect("nothing panics");
        state.idle_runners -= 1;
        let (id, records, lease) = state.unbegun.pop_front()?;
        Some(Work { id, records, lease, takes_last_runner: state.idle_runners == 0 })
    }

    /// Takes the verdicts of a job that has had so many records.
    pub fn finish(&self, id: u64, verdicts: Vec<Acknowledgement>, records: u64) {
        self.change(|state| {
            state.records_left -= records;
            state.breaker.remove(id);
            if let Some(job) = state.jobs.get_mut(&id) {
                (job.to_send, job.is_done) = (verdicts, true);
            }
        });
    }

    /// Lets all threads end.
    pub fn close(&self) {
        self.change(|state| (state.is_stopping, state.is_over) = (true, true));
        self.has_job.notify_all();
    }
}
