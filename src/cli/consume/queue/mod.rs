//! `hutong consume --queue`: a consumer of a share group, called a *worker*. A *job* is a record
//! that the worker has locked.
//!
//! Each activity that can block has a thread of its own, so that nothing keeps record locks from
//! being renewed. The threads share the state in `board`. The main thread sends heartbeats, and
//! decides when to stop.
//!
//! - `start` sets the offsets at which a group begins a topic
//! - `routes` finds the leaders, and `link` talks to one of them
//! - `printing` prints records, or `runner` makes a `task` of each, which may run as long as its
//!   `lease`
//! - `breaker` decides when a job is tried, and whether a failure is the job's own
//! - `policy` knows what the group does with a job that keeps failing
//! - `exec` runs a command for a task, `process_tree` finds the command's processes, and `guard`
//!   ends the commands of a killed worker
//! - `post` sends a task to an endpoint

mod board;
mod breaker;
mod exec;
pub mod guard;
mod lease;
mod link;
mod policy;
pub mod post;
mod printing;
mod process_tree;
mod routes;
mod runner;
mod start;
mod task;

use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result};

use super::ConsumeArgs;
use super::pipe::check_reader;
use super::printer::RecordPrinter;
use super::topics::ConsumedTopics;
use crate::complain;
use crate::output::{StdoutClosed, plural};
use board::Board;
use hutong_client::cluster::Cluster;
use hutong_client::connection::ClientError;
use hutong_client::queue::describe::{Queues, queues, sum};
use hutong_client::queue::member::QueueConsumer;
use hutong_client::records::retry::{Interrupted, RetryTimeout, TICK, is_final};
use link::BrokerLink;
use policy::Policy;
use post::url::Url;
use printing::Printing;
use runner::Runner;

/// With `--until-end`, the user is warned when this many checks of the queue have found records
/// whose dead letters aren't written yet.
const DYING_ROUNDS: u32 = 10;
/// How long a stopping worker tries to send the acknowledgements of its last jobs. The election of
/// a new leader takes less.
const LAST_VERDICTS: Duration = Duration::from_secs(5);
/// How often the group's settings are read again.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);

struct QueueWorker<'a> {
    args: &'a ConsumeArgs,
    board: &'a Board,
    cluster: Cluster,
    retry_timeout: RetryTimeout,
    member: QueueConsumer<'a>,
    /// How many times in a row all brokers had answered a fetch without records, when the worker
    /// last checked whether it is finished.
    empty_rounds: u64,
    /// How many checks of the queue have found records that wait for their dead letters.
    dying_rounds: u32,
    policy_read: Instant,
}

/// Consumes until the options or a signal end the worker. Running jobs are finished first.
pub fn run(
    args: &ConsumeArgs,
    group: &str,
    endpoint: Option<&Url>,
    printer: RecordPrinter,
    mut cluster: Cluster,
    retry_timeout: RetryTimeout,
) -> Result<()> {
    let (mut topics, _) = ConsumedTopics::wait_for(args, &mut cluster, &retry_timeout)?;
    let (_, leaders) = topics.found.pop_first().expect("it has waited for one");
    let begun = start::begin(args, group, &mut cluster, &leaders, &retry_timeout);
    begun.map_err(|error| match error.downcast_ref() {
        Some(ClientError::Unsupported { .. }) => error.context("queues need Hutong, or Kafka 4.2"),
        _ => error,
    })?;
    let board = &Board::new(args);
    let name = &args.topics[0];
    if args.runs_jobs() {
        let policy = retry_timeout.retry(|| Policy::ask(&mut cluster, group, name))?;
        if let Some(warning) = policy.warning(group) {
            complain(&warning);
        }
        board.lock().policy = policy;
    }
    let (runner, printer) = match args.runs_jobs() {
        true => (Some(Runner::new(args, endpoint, printer, board)?), None),
        false => (None, Some(printer)),
    };
    let pipe = printer.as_ref().and_then(RecordPrinter::pipe);
    let post = runner.as_ref().and_then(|runner| runner.post.as_ref());
    if let Some(post) = post {
        post.wait_for_port(&retry_timeout)?;
    }
    let member = QueueConsumer::new(group, name)?;
    let routing_client = retry_timeout.retry(|| cluster.another())?;
    let id = &member.id.clone();
    let slots = args.runs_jobs().then_some(args.jobs);
    let mut worker = QueueWorker {
        args,
        board,
        cluster,
        retry_timeout,
        member,
        empty_rounds: 0,
        dying_rounds: 0,
        policy_read: Instant::now(),
    };
    thread::scope(|scope| {
        let link = move |broker| BrokerLink { board, broker, group, member: id, slots };
        let start_link = move |broker| spawn(scope, board, move || link(broker).run());
        spawn(scope, board, move || routes::follow(board, routing_client, name, start_link));
        if let Some(runner) = &runner {
            runner.start(scope);
        }
        if let Some(printer) = printer {
            spawn(scope, board, move || Printing::run(board, name, printer));
        }
        if let Some(post) = post {
            spawn(scope, board, || post.keep_trying_port());
            spawn(scope, board, || post.keep_watching());
        }
        worker.work(runner.as_ref()).unwrap_or_else(|error| board.lock().fail(error));
        worker.drain();
        board.close();
    });
    let is_cut_off = board.lock().failure.as_ref().is_some_and(|error| error.is::<StdoutClosed>());
    let is_finished = !is_cut_off || worker.was_at_its_end();
    worker.member.leave(&mut worker.cluster);
    let mut state = board.lock();
    let unanswered = (!state.jobs.is_empty()).then(|| "their broker doesn't answer".into());
    tell_refusal(state.refusal.take().or(unanswered));
    match state.failure.take() {
        Some(error) if !is_cut_off && !error.is::<Interrupted>() => Err(error),
        _ => pipe.map_or(Ok(()), |pipe| pipe.check_end(group, is_finished)),
    }
}

fn spawn<'s>(scope: &'s Scope<'s, '_>, board: &Board, work: impl FnOnce() + Send + 's) {
    if let Err(error) = thread::Builder::new().spawn_scoped(scope, work) {
        board.lock().fail(Error::new(error).context("can't start a thread: lower --jobs"));
    }
}

fn tell_refusal(why: Option<String>) {
    if let Some(why) = why {
        complain(&format!("records may be delivered again: {why}"));
    }
}

impl QueueWorker<'_> {
    fn work(&mut self, runner: Option<&Runner<'_>>) -> Result<()> {
        let mut records_left = self.board.lock().records_left;
        loop {
            self.retry_timeout.check_stop()?;
            runner.map_or_else(check_reader, Runner::check_guard)?;
            let mut retriable_error = self.member.keep_up(&mut self.cluster).err();
            self.follow_topic();
            self.follow_policy();
            match self.is_finished() {
                Ok(true) => return Ok(()),
                finished => retriable_error = retriable_error.or(finished.err()),
            }
            let mut state = self.board.lock();
            let retriable_error = retriable_error.or(state.retriable_error.take());
            let refusal = state.refusal.take();
            let has_finished_records = state.records_left < records_left;
            records_left = state.records_left;
            let is_busy = has_finished_records || state.running().next().is_some();
            let is_failing = state.is_failing() || self.member.is_failing();
            drop(state);
            tell_refusal(refusal);
            match retriable_error {
                Some(error) if !is_busy || is_final(&error) => {
                    self.retry_timeout.on_failure(error)?
                }
                None if is_failing && !is_busy => {}
                _ => self.retry_timeout.reset(),
            }
            thread::sleep(TICK);
        }
    }

    fn follow_topic(&mut self) {
        let (id, partitions) = &self.member.assigned;
        if !partitions.is_empty() && self.board.change(|state| state.set_topic(*id)) {
            let is_back = self.board.lock().former_topics.contains(id);
            complain(match is_back {
                true => {
                    "the deleted topic is back; the share group goes on with its unfinished jobs"
                }
                false => {
                    "the topic was made anew; the share group begins where its \
                     share.auto.offset.reset says, and without one at the first record (Kafka: at \
                     the end)"
                }
            });
        }
        let state = self.board.lock();
        if state.topic.is_some() && state.topic == state.deleted_topic {
            self.member.hurry();
        }
    }

    /// Finds out again from time to time what becomes of failed jobs.
    fn follow_policy(&mut self) {
        if !self.args.runs_jobs() || self.policy_read.elapsed() < POLICY_INTERVAL {
            return;
        }
        let mut policy = self.board.lock().policy.clone();
        policy.refresh(&mut self.cluster, self.member.group, &self.args.topics[0]);
        self.board.lock().policy = policy;
        self.policy_read = Instant::now();
    }

    /// Stops fetching, and waits until the running jobs have ended and their acknowledgements are
    /// sent.
    fn drain(&mut self) {
        self.board.lock().is_stopping = true;
        let running = self.board.lock().running().count();
        if running > 0 && self.args.runs_jobs() && self.retry_timeout.check_stop().is_err() {
            complain(&format!("finishing {}; a second signal ends all", plural(running, "job")));
        }
        let mut busy_at = Instant::now();
        loop {
            let state = self.board.lock();
            if state.reserved() > 0 || state.running().next().is_some() {
                busy_at = Instant::now();
            } else if state.jobs.is_empty() || busy_at.elapsed() >= LAST_VERDICTS {
                return;
            }
            drop(state);
            // A failed heartbeat is ignored: it is tried again, and no record lock depends on it.
            let _ = self.member.keep_up(&mut self.cluster);
            thread::sleep(TICK);
        }
    }

    /// Whether the worker should stop. With `--until-end`, the group must have finished all records
    /// of the topic. Kafka doesn't report that, so with Kafka the worker stops after two rounds of
    /// empty fetches.
    fn is_finished(&mut self) -> Result<bool> {
        let rounds = match &*self.board.lock() {
            state if state.is_stopping || (state.records_left == 0 && state.jobs.is_empty()) => {
                return Ok(true);
            }
            state if !self.args.until_end || !state.jobs.is_empty() || state.is_failing() => 0,
            state => state.leaders().map(|broker| broker.empty_fetches).min().unwrap_or(0),
        };
        if std::mem::replace(&mut self.empty_rounds, rounds) == rounds || rounds == 0 {
            return Ok(false);
        }
        let own = self.own_queues()?;
        if own.is_empty() || own.values().any(|queue| queue.start.is_none()) {
            return Ok(false);
        }
        let Some(state) = sum(own.values()) else { return Ok(rounds >= 2) };
        self.dying_rounds += u32::from(state.dying > 0);
        if state.dying > 0 && self.dying_rounds == DYING_ROUNDS {
            complain("records wait for their dead letters; the broker's log says what is missing");
        }
        Ok(state.lag == 0)
    }

    /// Whether a worker whose output was closed would have ended at that point anyway.
    fn was_at_its_end(&mut self) -> bool {
        let is_empty = |own: Queues| sum(own.values()).is_some_and(|state| state.lag == 0);
        let has_enough = self.board.lock().records_left == 0;
        has_enough
            || self.retry_timeout.check_stop().is_err()
            || (self.args.until_end && self.own_queues().is_ok_and(is_empty))
    }

    fn own_queues(&mut self) -> Result<Queues> {
        let mut own = queues(&mut self.cluster, self.member.group).context("can't read the lag")?;
        own.retain(|(name, _), _| name.as_str() == self.args.topics[0]);
        Ok(own)
    }
}
