//! The state that the threads of a worker share. Nobody does I/O while it is locked.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::Error;

use super::lease::Lease;
use hutong_client::cluster::Dialer;
use hutong_client::queue::session::{Acknowledgement, Acquired};
use hutong_client::records::retry::{TICK, is_final};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::ids::TopicId;

/// Locks are renewed this often, however long they last. So the connection is never idle, and a
/// lost lock or a new leader is noticed at once.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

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
    pub fn needs_renewal(&self) -> bool {
        !self.is_done
            && self.renewed.elapsed() >= RENEWAL_INTERVAL.min(self.lease.length / 3)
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

#[derive(Default)]
pub struct State {
    /// `None` until the group has assigned the topic.
    pub topic: Option<TopicId>,
    pub brokers: BTreeMap<i32, Broker>,
    pub jobs: BTreeMap<u64, Job>,
    /// The jobs that no thread has begun.
    unbegun: VecDeque<(u64, Acquired, Lease)>,
    last_job: u64,
    /// How many more records `--count` allows, with those of the running jobs.
    pub records_left: u64,
    pub lacks_leader: bool,
    pub is_endpoint_down: bool,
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
    pub fn set_topic(&mut self, id: TopicId) {
        if self.topic.replace(id) != Some(id) {
            std::mem::take(&mut self.jobs).values().for_each(|job| job.lease.lose());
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
#[derive(Default)]
pub struct Board {
    state: Mutex<State>,
    changed: Condvar,
    has_job: Condvar,
}

impl Board {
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
    pub fn next_job(&self) -> Option<(u64, Acquired, Lease)> {
        let state = self.has_job.wait_while(self.lock(), |it| it.unbegun.is_empty() && !it.is_over);
        state.expect("nothing panics").unbegun.pop_front()
    }

    /// Takes the verdicts of a job that has had so many records.
    pub fn finish(&self, id: u64, verdicts: Vec<Acknowledgement>, records: u64) {
        self.change(|state| {
            state.records_left -= records;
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
