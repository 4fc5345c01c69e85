//! The state that the threads of a queue's worker share, called the *board*. No thread does I/O
//! while it holds the board's lock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Error, anyhow};

use super::breaker::Breaker;
use super::lease::Lease;
use super::policy::Policy;
use crate::consume::ConsumeArgs;
use hutong_client::cluster::Dialer;
use hutong_client::queue::session::{Acknowledgement, Acquired};
use hutong_client::records::retry::{TICK, is_final};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::ids::TopicId;

/// Record locks are renewed at least this often, however long they last. So the connection to the
/// broker is never idle, and a lost lock or a new leader is noticed at once.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// The default of `--outage-timeout` for a worker with `--until-end`.
const OUTAGE_UNTIL_END: Duration = Duration::from_secs(600);

/// A record that the worker holds, from its fetch until the broker has stored its acknowledgement.
/// When records are only printed, one job has all records that a fetch got from a partition.
pub struct Job {
    pub partition: i32,
    pub lease: Lease,
    pub fetched: Instant,
    pub renewed: Instant,
    /// The acknowledgements for the broker: lock renewals while the job runs, and its final
    /// verdicts (accept, release or reject) when it is done.
    pub to_send: Vec<Acknowledgement>,
    pub is_done: bool,
    /// How many records the job has, once they are all printed and wait for the reader of a pipe.
    pub unread: Option<u64>,
}

impl Job {
    /// Whether the lock on the job's record must be renewed now. The first renewal on a new
    /// connection is due at once. It takes over the record locks that the worker held over a lost
    /// connection, and tells the broker to keep them if the new connection is lost too.
    pub fn needs_renewal(&self, is_first: bool) -> bool {
        let interval = RENEWAL_INTERVAL.min(self.lease.length / 3);
        let is_due = is_first || self.renewed.elapsed() >= interval;
        !self.is_done && is_due && !self.lease.is_lost()
    }
}

/// A broker that leads partitions of the topic, or once did.
#[derive(Default)]
pub struct Broker {
    pub dialer: Option<Arc<Dialer>>,
    pub partitions: Vec<i32>,
    /// How many records the fetch in progress at this broker may return.
    pub reserved: u64,
    pub last_fetch: Option<Instant>,
    /// How many fetches from this broker were empty since it last sent a record, or answered the
    /// acknowledgement of a finished job.
    pub empty_fetches: u64,
    /// Whether the worker's thread for this broker waits until it may fetch. The threads of all
    /// brokers take turns at fetching jobs.
    pub is_waiting: bool,
    pub is_failing: bool,
}

/// A fetched job that none of the threads which run jobs has taken yet.
struct PendingJob {
    id: u64,
    records: Acquired,
    lease: Lease,
}
#[derive(Default)]
pub struct BoardState {
    /// The id of the worker's topic. `None` until the group has assigned the topic.
    pub topic: Option<TopicId>,
    /// The id of the last topic that the cluster has reported as deleted, unless it is back.
    pub deleted_topic: Option<TopicId>,
    /// The ids that the worker's topic had earlier. Each may come back from the trash.
    pub former_topics: Vec<TopicId>,
    pub brokers: BTreeMap<i32, Broker>,
    pub jobs: BTreeMap<u64, Job>,
    /// The fetched jobs that wait for a thread to run them, oldest first.
    pending: VecDeque<PendingJob>,
    idle_runners: usize,
    last_job: u64,
    /// How many more records `--count` allows, including those of the running jobs.
    pub records_left: u64,
    pub lacks_leader: bool,
    pub breaker: Breaker,
    pub policy: Policy,
    outage_timeout: Option<Duration>,
    /// The last retriable error. The main thread takes and handles it.
    pub retriable_error: Option<Error>,
    /// The broker's reason for its last refusal to accept or reject a record as the worker asked.
    /// The main thread prints it.
    pub refusal: Option<String>,
    /// The error that ends the worker.
    pub failure: Option<Error>,
    /// Whether the worker fetches no more, and only finishes the jobs that it has.
    pub is_stopping: bool,
    /// Whether all threads must end.
    pub is_over: bool,
}

impl BoardState {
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

    /// Notes the id of the worker's topic, and returns whether another topic has its name now.
    /// All jobs are then dropped, since their offsets name other records in that topic.
    pub fn set_topic(&mut self, id: TopicId) -> bool {
        let former = self.topic.replace(id).filter(|old| *old != id);
        if let Some(former) = former {
            self.former_topics.push(former);
            self.end_jobs();
        }
        former.is_some()
    }

    /// Notes that a topic is deleted. If it is the worker's topic, all jobs end, since their locks
    /// are gone.
    pub fn note_deletion(&mut self, id: TopicId) {
        self.deleted_topic = Some(id);
        if self.topic == Some(id) {
            self.end_jobs();
        }
    }

    /// Notes that a topic exists. It may have been deleted, and be back from the trash.
    pub fn note_existence(&mut self, id: TopicId) {
        self.deleted_topic.take_if(|deleted| *deleted == id);
    }

    fn take_job(&mut self) -> Option<RunnableJob> {
        let PendingJob { id, records, lease } = self.pending.pop_front()?;
        Some(RunnableJob { id, records, lease, takes_last_runner: self.idle_runners == 0 })
    }

    fn end_jobs(&mut self) {
        for job in std::mem::take(&mut self.jobs).values() {
            job.lease.lose();
        }
        self.breaker.forget_records();
    }

    /// Ends the worker if jobs have waited for the endpoint for `--outage-timeout`. `why` is the
    /// endpoint's latest failure.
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
        if is_final(&error) { self.fail(error) } else { self.retriable_error = Some(error) }
    }

    pub fn fail(&mut self, error: Error) {
        self.is_stopping = true;
        self.failure.get_or_insert(error);
    }
}

/// The shared state of a worker's threads, with the condition variables on which they wait.
pub struct Board {
    state: Mutex<BoardState>,
    changed: Condvar,
    has_job: Condvar,
}

/// A job as it is handed to the thread that runs it.
pub struct RunnableJob {
    pub id: u64,
    pub records: Acquired,
    pub lease: Lease,
    /// Whether this job takes the last idle one of the threads that run jobs, so that the next job
    /// needs a new thread.
    pub takes_last_runner: bool,
}

impl Board {
    pub fn new(args: &ConsumeArgs) -> Board {
        let state = BoardState {
            records_left: args.count.unwrap_or(u64::MAX),
            breaker: Breaker::new(args.jobs),
            outage_timeout: args.outage_timeout.or(args.until_end.then_some(OUTAGE_UNTIL_END)),
            ..BoardState::default()
        };
        Board { state: Mutex::new(state), changed: Condvar::new(), has_job: Condvar::new() }
    }

    pub fn lock(&self) -> MutexGuard<'_, BoardState> {
        self.state.lock().expect("nothing panics")
    }

    /// Changes the worker's shared state, and wakes the threads that talk to the brokers.
    pub fn change<T>(&self, change: impl FnOnce(&mut BoardState) -> T) -> T {
        let result = change(&mut self.lock());
        self.wake();
        result
    }

    pub fn wake(&self) {
        self.changed.notify_all();
    }

    /// Releases the state's lock until the state changes, or for a few milliseconds.
    pub fn wait<'a>(&self, state: MutexGuard<'a, BoardState>) -> MutexGuard<'a, BoardState> {
        let (state, _) = self.changed.wait_timeout(state, TICK).expect("nothing panics");
        state
    }

    /// Adds a job for fetched records. `lock` is how long they are locked, and `sent` is when the
    /// fetch was sent.
    pub fn add(&self, state: &mut BoardState, records: Acquired, lock: Duration, sent: Instant) {
        let partition = records.partition;
        let to_send = records.all(Verdict::Renew);
        // A partition's new leader may deliver a record again whose job still runs in this worker.
        // That job then goes on under the new lock, and no second one is started.
        if let Some(job) = state.running().find(|job| job.to_send == to_send) {
            return job.lease.extend(sent);
        }
        state.last_job += 1;
        let id = state.last_job;
        let lease = Lease::new(lock);
        let fetched = Instant::now();
        state.pending.push_back(PendingJob { id, records, lease: lease.clone() });
        let job =
            Job { partition, lease, fetched, renewed: sent, to_send, is_done: false, unread: None };
        state.jobs.insert(id, job);
        self.has_job.notify_one();
    }

    /// Waits for a job to run. `None` when the worker ends.
    pub fn next_job(&self) -> Option<RunnableJob> {
        let mut state = self.lock();
        state.idle_runners += 1;
        let has_none = |state: &mut BoardState| state.pending.is_empty() && !state.is_over;
        let mut state = self.has_job.wait_while(state, has_none).expect("nothing panics");
        state.idle_runners -= 1;
        state.take_job()
    }

    /// Waits for a job to run, but no longer than `time`.
    pub fn next_job_within(&self, time: Duration) -> Option<RunnableJob> {
        let has_none = |state: &mut BoardState| state.pending.is_empty();
        let waited = self.has_job.wait_timeout_while(self.lock(), time, has_none);
        waited.expect("nothing panics").0.take_job()
    }

    /// Notes that a job is printed, and that so many records of it wait for the reader of a pipe.
    pub fn set_unread(&self, id: u64, records: u64) {
        self.change(|state| {
            state.jobs.entry(id).and_modify(|job| job.unread = Some(records));
        });
    }

    /// Marks a job as done, with the acknowledgements (accept, release or reject) to send to the
    /// broker. `records` is how many records the job has used up of `--count`.
    pub fn finish(&self, id: u64, verdicts: Vec<Acknowledgement>, records: u64) {
        self.change(|state| {
            state.records_left -= records;
            state.breaker.remove(id);
            if let Some(job) = state.jobs.get_mut(&id) {
                job.to_send = verdicts;
                job.is_done = true;
            }
        });
    }

    /// Tells all threads of the worker to end.
    pub fn close(&self) {
        self.change(|state| {
            state.is_stopping = true;
            state.is_over = true;
        });
        self.has_job.notify_all();
    }
}
