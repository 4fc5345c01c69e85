//! `hutong consume --queue`: a consumer of a share group.
//!
//! Whatever can be held up has a thread of its own, so that nothing keeps locks from being renewed.
//! The threads meet in `board`. The main thread sends heartbeats, and decides when to stop.
//!
//! - `routes` finds the leaders, and `link` talks to one of them
//! - `runner` prints records, or makes a `task` of each, which may run as long as its `lease`
//! - `breaker` decides when a job is tried, and whether a failure is the job's own
//! - `policy` knows what the group does with a job that keeps failing
//! - `exec` runs a command for a task, `family` finds the command's processes, and `guard` ends the
//!   commands of a killed worker
//! - `post` sends a task to an endpoint

mod board;
mod breaker;
mod exec;
mod family;
pub mod guard;
mod lease;
mod link;
mod policy;
pub mod post;
mod routes;
mod runner;
mod task;

use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail};

use super::ConsumeArgs;
use super::printer::check_reader;
use super::topics::Topics;
use crate::cli::complain;
use crate::cli::output::{StdoutClosed, plural};
use crate::cli::position::Position;
use board::Board;
use hutong_client::cluster::{Cluster, metadata_request, topic};
use hutong_client::connection::{ClientError, code_of};
use hutong_client::group::settings::settings;
use hutong_client::queue::describe::{alter_starts, queues, sum};
use hutong_client::queue::member::Member;
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::{Interrupted, Patience, TICK, is_final};
use hutong_protocol::kafka::admin_fields::UP_TO_DATE_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use link::Link;
use policy::Policy;
use runner::Runner;

/// After this many looks at a queue in which dead letters are missing, the user is told.
const DYING_ROUNDS: u32 = 10;
/// How long a worker that stops tries to send its last verdicts. An election takes less.
const LAST_VERDICTS: Duration = Duration::from_secs(5);
/// How often the group's settings are read again.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);

struct Worker<'a> {
    args: &'a ConsumeArgs,
    board: &'a Board,
    cluster: Cluster,
    patience: Patience,
    member: Member<'a>,
    /// The rounds of fetches without records at the last look at the queue.
    empty_rounds: u64,
    dying_rounds: u32,
    policy_read: Instant,
}

/// Consumes until the options or a signal end it. The jobs that run then are finished first.
pub fn run(
    args: &ConsumeArgs,
    group: &str,
    mut cluster: Cluster,
    patience: Patience,
) -> Result<()> {
    let (mut topics, _) = Topics::wait_for(args, &mut cluster, &patience)?;
    let (_, leaders) = topics.found.pop_first().expect("it has waited for one");
    let begun = patience.retry(|| begin(args, group, &mut cluster, &leaders));
    let is_placed = begun.map_err(|error| match error.downcast_ref() {
        Some(ClientError::Unsupported { .. }) => error.context(
            "queues need level 3 of a Hutong cluster ('hutong cluster upgrade'), or Kafka 4.2",
        ),
        _ => error,
    })?;
    let (board, name) = (&Board::new(args), &args.topics[0]);
    if args.runs_jobs() {
        let policy = patience.retry(|| Policy::ask(&mut cluster, group, name))?;
        policy.warning(group).iter().for_each(|warning| complain(warning));
        board.lock().policy = policy;
    }
    let runner = &Runner::new(args, board)?;
    runner.post.iter().try_for_each(|post| post.wait_for_port(&patience))?;
    let from_start = args.from == Position::BEGINNING
        && patience.retry(|| is_unread(&mut cluster, group, name))?;
    board.lock().from_start = from_start;
    if !is_placed && patience.retry(|| would_skip(args, &mut cluster, &leaders))? {
        check_start(args, group, &mut cluster, &patience)?;
    }
    let (member, second) = (Member::new(group, name)?, patience.retry(|| cluster.another())?);
    let (id, places) = (&member.id.clone(), args.runs_jobs().then_some(args.jobs));
    let (empty_rounds, dying_rounds, policy_read) = (0, 0, Instant::now());
    let mut worker =
        Worker { args, board, cluster, patience, member, empty_rounds, dying_rounds, policy_read };
    thread::scope(|scope| {
        let link = move |broker| Link { board, broker, group, member: id, places };
        let start = move |broker| spawn(scope, board, move || link(broker).run());
        spawn(scope, board, move || routes::follow(board, second, name, start));
        runner.start(scope);
        if let Some(post) = &runner.post {
            spawn(scope, board, || post.keep_trying_port());
            spawn(scope, board, || post.keep_watching());
        }
        worker.work(runner).unwrap_or_else(|error| board.lock().fail(error));
        worker.drain();
        board.close();
    });
    worker.member.leave(&mut worker.cluster);
    let mut state = board.lock();
    let unanswered = (!state.jobs.is_empty()).then(|| "their broker doesn't answer".into());
    tell_refusal(state.refusal.take().or(unanswered));
    let failure = state.failure.take();
    failure.filter(|it| !it.is::<Interrupted>() && !it.is::<StdoutClosed>()).map_or(Ok(()), Err)
}

fn spawn<'s>(scope: &'s Scope<'s, '_>, board: &Board, work: impl FnOnce() + Send + 's) {
    if let Err(error) = thread::Builder::new().spawn_scoped(scope, work) {
        board.lock().fail(Error::new(error).context("can't start a thread: lower --jobs"));
    }
}

fn tell_refusal(why: Option<String>) {
    why.iter().for_each(|why| complain(&format!("records may be delivered again: {why}")));
}

/// Lets a group that is new to the topic begin at `--from`, unless its settings say where. Returns
/// false if the group's members prevent that.
fn begin(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    leaders: &Leaders,
) -> Result<bool> {
    if queues(cluster, group)?.keys().any(|(name, _)| name.as_str() == args.topics[0]) {
        return Ok(true);
    }
    match settings(cluster, group)? {
        Some(own) if own.iter().any(|it| it.name.as_str() == "share.auto.offset.reset") => {
            return Ok(true);
        }
        Some(_) => {}
        // Without that setting, a group begins at the end anyway.
        None if args.from == Position::END => return Ok(true),
        None => complain(
            "without DESCRIBE_CONFIGS on the group, --from counts, and not its \
             share.auto.offset.reset; --from end leaves the start to that setting",
        ),
    }
    let partitions = Vec::from_iter(0..leaders.count());
    let starts = args.from.find(cluster, &args.topics[0], &partitions, false)?;
    let starts =
        starts.into_iter().map(|(number, start)| ((topic(&args.topics[0]), number), start));
    let Err(error) = alter_starts(cluster, group, &starts.collect()) else { return Ok(true) };
    if code_of(&error) != Some(ErrorCode::NON_EMPTY_GROUP) {
        return Err(error);
    }
    // Unless another consumer of this topic was faster, the members read other topics, or have
    // read a deleted one.
    Ok(queues(cluster, group)?.keys().any(|(name, _)| name.as_str() == args.topics[0]))
}

/// Whether the group has begun none of the topic's queues. Other members may have subscribed to a
/// topic that was made anew, so that its start can't be set any more.
fn is_unread(cluster: &mut Cluster, group: &str, topic: &str) -> Result<bool> {
    let all = queues(cluster, group)?;
    Ok(all.iter().all(|((name, _), queue)| name.as_str() != topic || queue.start.is_none()))
}

/// Whether `--from` asks for records that a group misses if it begins at the end.
fn would_skip(args: &ConsumeArgs, cluster: &mut Cluster, leaders: &Leaders) -> Result<bool> {
    let partitions = Vec::from_iter(0..leaders.count());
    let mut find = |it: Position| it.find(cluster, &args.topics[0], &partitions, false);
    Ok(args.from != Position::END && find(args.from)? != find(Position::END)?)
}

/// Fails unless the first fetch will begin at `--from`, in a group that has no other topic. The
/// group's members are then left over from a topic that is deleted.
fn check_start(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    patience: &Patience,
) -> Result<()> {
    let all = patience.retry(|| queues(cluster, group))?;
    let why = if all.keys().any(|(name, _)| name.as_str() != args.topics[0]) {
        "the group's members read other topics, so it can't begin this one at --from: stop them \
         once"
    } else if args.from == Position::BEGINNING && patience.retry(|| knows_from_start(cluster))? {
        return Ok(());
    } else {
        "the group has members, so it can't begin this topic at --from: stop them once (a killed \
         one counts until its session ends)"
    };
    bail!(
        "{why}, or run 'hutong group alter {group} --config share.auto.offset.reset=earliest', or \
         leave the start to that setting with --from end"
    )
}

/// Whether all brokers know `FROM_START_TAG`. None tells that, but the same release has brought
/// `UP_TO_DATE_TAG`, which gets an answer.
fn knows_from_start(cluster: &mut Cluster) -> Result<bool> {
    let request = metadata_request(Some(&[]), false)
        .with_unknown_tagged_field(UP_TO_DATE_TAG, bytes::Bytes::new());
    for broker in cluster.metadata(Some(&[]))?.brokers {
        let answer = cluster.broker(*broker.node_id)?.send(&request)?;
        if !answer.unknown_tagged_fields.contains_key(&UP_TO_DATE_TAG) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Worker<'_> {
    fn work(&mut self, runner: &Runner<'_>) -> Result<()> {
        let mut records_left = self.board.lock().records_left;
        loop {
            self.patience.check_stop()?;
            runner.check_guard()?;
            if !self.args.runs_jobs() {
                check_reader()?;
            }
            let mut trouble = self.member.keep_up(&mut self.cluster).err();
            self.follow_topic();
            self.follow_policy();
            match self.is_finished() {
                Ok(true) => return Ok(()),
                finished => trouble = trouble.or(finished.err()),
            }
            let mut state = self.board.lock();
            let (trouble, refusal) = (trouble.or(state.trouble.take()), state.refusal.take());
            let is_busy = std::mem::replace(&mut records_left, state.records_left) > records_left
                || state.running().next().is_some();
            let is_failing = state.is_failing() || self.member.is_failing();
            drop(state);
            tell_refusal(refusal);
            match trouble {
                Some(error) if !is_busy || is_final(&error) => self.patience.bear(error)?,
                None if is_failing && !is_busy => {}
                _ => self.patience.reset(),
            }
            thread::sleep(TICK);
        }
    }

    fn follow_topic(&mut self) {
        let (id, partitions) = &self.member.assigned;
        if !partitions.is_empty() && self.board.change(|state| state.set_topic(*id)) {
            complain(
                "the topic was made anew; the group begins where its share.auto.offset.reset says, \
                 and without one at the first record (Kafka: at the end)",
            );
        }
        let state = self.board.lock();
        if state.topic.is_some() && state.topic == state.deleted_topic {
            self.member.hurry();
        }
    }

    /// Reads the settings again, unless the broker has refused them. Old ones do while it fails.
    fn follow_policy(&mut self) {
        if self.policy_read.elapsed() < POLICY_INTERVAL
            || matches!(self.board.lock().policy, Policy::Unknown)
        {
            return;
        }
        let asked = Policy::ask(&mut self.cluster, self.member.group, &self.args.topics[0]);
        if let Ok(policy @ Policy::Known { .. }) = asked {
            self.board.lock().policy = policy;
        }
        self.policy_read = Instant::now();
    }

    /// Fetches no more, and waits for the running jobs and their verdicts.
    fn drain(&mut self) {
        self.board.lock().is_stopping = true;
        let running = self.board.lock().running().count();
        if running > 0 && self.args.runs_jobs() && self.patience.check_stop().is_err() {
            complain(&format!("finishing {}; a second signal ends all", plural(running, "job")));
        }
        let mut busy_at = Instant::now();
        loop {
            match &*self.board.lock() {
                it if it.reserved() > 0 || it.running().next().is_some() => {
                    busy_at = Instant::now()
                }
                it if it.jobs.is_empty() || busy_at.elapsed() >= LAST_VERDICTS => return,
                _ => {}
            }
            // A heartbeat that fails is tried again, and no lock depends on it.
            let _ = self.member.keep_up(&mut self.cluster);
            thread::sleep(TICK);
        }
    }

    /// Whether it is time to stop. With `--until-end`, the group must have finished all records of
    /// the topic. Kafka doesn't tell, so there two rounds without records count.
    fn is_finished(&mut self) -> Result<bool> {
        let rounds = match &*self.board.lock() {
            it if it.is_stopping || (it.records_left == 0 && it.jobs.is_empty()) => {
                return Ok(true);
            }
            it if !self.args.until_end || !it.jobs.is_empty() || it.is_failing() => 0,
            it => it.leaders().map(|broker| broker.empty_fetches).min().unwrap_or(0),
        };
        if std::mem::replace(&mut self.empty_rounds, rounds) == rounds || rounds == 0 {
            return Ok(false);
        }
        let mut own = queues(&mut self.cluster, self.member.group).context("can't read the lag")?;
        own.retain(|(name, _), _| name.as_str() == self.args.topics[0]);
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
}
