//! One run from beginning to end: it produces and consumes, lets everything settle, reads the whole
//! log, and compares.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use kafka_protocol::messages::InitProducerIdRequest;

use super::Progress;
use super::args::VerifyArgs;
use super::checker::check_all;
use super::evidence::{Told, Transaction, View};
use super::isolation::Undecided;
use super::producer::{Plan, Producer};
use super::reader::Reader;
use super::report::Report;
use super::settle::settle;
use super::state::State;
use super::transactor::Transactor;
use crate::args::NewTopicArgs;
use crate::leaders::Leaders;
use crate::offsets::End;
use crate::topic::{RETRY_PAUSE, patiently};
use crate::transactional::{self, Driver, Settings, Version};
use hutong_client::cluster::topic;
use hutong_client::connection::{Connection, explained};
use hutong_client::login::Login;

/// How long to try to get a producer id.
const ID_TIMEOUT: Duration = Duration::from_secs(10);
/// How long consumers continue to read after everything has settled.
const CATCH_UP: Duration = Duration::from_secs(2);

/// What the threads of a run share.
struct Session<'a> {
    args: &'a VerifyArgs,
    run: u64,
    leaders: Arc<Leaders>,
    progress: &'a Arc<Progress>,
    undecided: Arc<Undecided>,
}

/// Does what the arguments say.
///
/// # Errors
/// A message, if the run couldn't begin or finish.
pub fn run(
    args: &VerifyArgs,
    login: Login,
    progress: &Arc<Progress>,
    stop: &Arc<AtomicBool>,
) -> anyhow::Result<Report> {
    match &args.check {
        Some(file) => check_later(args, login, progress, State::load(file)?),
        None => produce_and_check(args, login, progress, stop),
    }
}

fn produce_and_check(
    args: &VerifyArgs,
    login: Login,
    progress: &Arc<Progress>,
    stop: &Arc<AtomicBool>,
) -> anyhow::Result<Report> {
    let run = fastrand::u64(..);
    let mut state = State {
        topic: args.topic.clone(),
        run,
        idempotent: args.idempotent || args.transactions,
        answers_asked_for: args.acks.0 != 0,
        told: Vec::new(),
        transactions: Vec::new(),
    };
    if let Some(file) = &args.state {
        // If the file can't be written, it is better to know that now than after an hour.
        state.save(file)?;
    }
    let session = Session::begin(args, login, progress, &state, args.created.partitions)?;
    // The consumers' start offsets are read before the first record of this run is written.
    let begins = patiently(|| session.leaders.offsets(End::End))?;
    let consumers_stop = Arc::new(AtomicBool::new(false));
    let consumers: Vec<_> = (0..args.consumers)
        .map(|_| session.start_consumer(&begins, &consumers_stop, stop))
        .collect::<anyhow::Result<_>>()?;
    stop_on_error(session.produce(&mut state, stop), &consumers_stop)?;
    let saved = args.state.as_ref().map_or(Ok(()), |file| state.save(file));
    let mut report = session.finish(&state, || {
        thread::sleep(if args.consumers > 0 { CATCH_UP } else { Duration::ZERO });
        consumers_stop.store(true, Ordering::Relaxed);
        consumers.into_iter().map(joined).collect()
    })?;
    report.failures.extend(saved.err().map(|error| format!("{error:#}")));
    Ok(report)
}

fn check_later(
    args: &VerifyArgs,
    login: Login,
    progress: &Arc<Progress>,
    state: State,
) -> anyhow::Result<Report> {
    let Some(told) = state.told.first() else {
        bail!("the run that kept this state did not get to the end of its sending");
    };
    let partitions = Some(told.len() as i32);
    let session = Session::begin(args, login, progress, &state, partitions)?;
    session.finish(&state, || Ok(Vec::new()))
}

/// Tells other threads to stop if one has failed, because the run can't have a result any more.
fn stop_on_error<T>(result: anyhow::Result<T>, stop: &AtomicBool) -> anyhow::Result<T> {
    result.inspect_err(|_| stop.store(true, Ordering::Relaxed))
}

fn joined<T>(thread: JoinHandle<anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread has panicked"))?
}

/// A thread that will give a `T`, or why it couldn't be started.
type Started<T> = anyhow::Result<JoinHandle<anyhow::Result<T>>>;

/// Starts all threads, and then waits for each.
fn all_joined<T>(threads: impl Iterator<Item = Started<T>>) -> anyhow::Result<Vec<T>> {
    threads.collect::<anyhow::Result<Vec<_>>>()?.into_iter().map(joined).collect()
}

/// Starts a thread that sets `stop` if it fails.
fn spawn<T: Send + 'static>(
    name: String,
    stop: &Arc<AtomicBool>,
    run: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Started<T> {
    let stop = stop.clone();
    thread::Builder::new()
        .name(name)
        .spawn(move || stop_on_error(run(), &stop))
        .context("can't start a thread")
}

impl<'a> Session<'a> {
    fn begin(
        args: &'a VerifyArgs,
        login: Login,
        progress: &'a Arc<Progress>,
        state: &State,
        partitions: Option<i32>,
    ) -> anyhow::Result<Session<'a>> {
        let topic = args.bootstrap.topic(&state.topic, login);
        let leaders = Leaders::prepare(topic, Some(NewTopicArgs { partitions, ..args.created }))?;
        let undecided = match args.transactions && args.check.is_none() {
            true => Arc::new(Undecided::new(args.producers, leaders.partitions)),
            false => Arc::default(),
        };
        Ok(Session { args, run: state.run, leaders, progress, undecided })
    }

    /// Runs all producers to their end, and adds what they were told to `state`.
    fn produce(&self, state: &mut State, stop: &Arc<AtomicBool>) -> anyhow::Result<()> {
        let numbers = 0..self.args.producers as u32;
        if !self.args.transactions {
            state.told = all_joined(numbers.map(|number| self.start_producer(number, stop)))?;
            return Ok(());
        }
        let wanted = self.args.transaction_version;
        let highest = Version::agree(wanted, &self.leaders.topic)?;
        let versions = [highest, wanted.unwrap_or(Version::One)].into_iter().cycle();
        let start = |(number, version)| self.start_transactor(number, version, stop);
        state.transactions = all_joined(numbers.zip(versions).map(start))?;
        let told =
            state.transactions.iter().map(|it| Told::of_transactions(it, self.leaders.partitions));
        state.told = told.collect();
        Ok(())
    }

    fn start_producer(&self, number: u32, stop: &Arc<AtomicBool>) -> Started<Vec<Told>> {
        let producer_id = self.args.idempotent.then(|| self.producer_id()).transpose()?;
        let producer = Producer::new(self.plan(number, stop), producer_id)?;
        spawn(format!("producer-{number}"), stop, move || producer.run())
    }

    fn start_transactor(
        &self,
        number: u32,
        version: Version,
        stop: &Arc<AtomicBool>,
    ) -> Started<Vec<Transaction>> {
        let settings = Settings {
            topic: topic(&self.leaders.topic.name),
            transaction_timeout: self.args.transaction_timeout,
            request_timeout: self.args.request_timeout,
            patience: self.args.delivery_timeout,
            retry_backoff: RETRY_PAUSE,
        };
        let id = format!("verify-{:016x}-{number}", self.run);
        let producers = vec![transactional::Producer::new(id, version)];
        let driver = Driver::new(settings, self.leaders.clone(), producers, 1)?;
        let transactor = Transactor::new(self.plan(number, stop), self.undecided.clone());
        spawn(format!("producer-{number}"), stop, move || transactor.run(driver))
    }

    fn plan(&self, number: u32, stop: &Arc<AtomicBool>) -> Plan {
        let args = self.args;
        Plan {
            number,
            run: self.run,
            args: args.clone(),
            leaders: self.leaders.clone(),
            progress: self.progress.clone(),
            rate: args.rate.map(|rate| rate / args.producers as f64),
            end: Instant::now() + args.duration,
            stop: stop.clone(),
        }
    }

    /// Gets a new producer id from any broker.
    fn producer_id(&self) -> anyhow::Result<i64> {
        let deadline = Instant::now() + ID_TIMEOUT;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(ID_TIMEOUT.as_millis() as i32);
        for broker in self.leaders.topic.brokers.iter().cycle() {
            let answer = Connection::open_as(broker, ID_TIMEOUT, &self.leaders.topic.login)
                .and_then(|mut connection| connection.send(&request));
            let failure = match answer {
                Ok(answer) if answer.error_code == 0 => return Ok(*answer.producer_id),
                Ok(answer) => anyhow!("{broker}: {}", explained(answer.error_code)),
                Err(error) => error.into(),
            };
            if Instant::now() > deadline {
                return Err(failure.context("can't get a producer id"));
            }
            thread::sleep(RETRY_PAUSE);
        }
        bail!("no broker is named")
    }

    fn start_consumer(
        &self,
        begins: &[i64],
        stop: &Arc<AtomicBool>,
        stop_sending: &Arc<AtomicBool>,
    ) -> Started<Vec<View>> {
        let mut reader = self.reader(begins, vec![i64::MAX; self.leaders.partitions])?;
        let stop = stop.clone();
        let progress = self.progress.clone();
        spawn("consumer".into(), stop_sending, move || {
            while !stop.load(Ordering::Relaxed) {
                progress.consumed(reader.turn()?);
            }
            Ok(reader.finish())
        })
    }

    fn reader(&self, begins: &[i64], ends: Vec<i64>) -> anyhow::Result<Reader> {
        let timeout = self.args.request_timeout;
        let undecided = self.undecided.clone();
        Reader::new(self.run, self.leaders.clone(), timeout, begins, ends, undecided)
    }

    /// Lets everything settle, stops the consumers, reads the whole log, and compares.
    fn finish(
        &self,
        state: &State,
        end_consumers: impl FnOnce() -> anyhow::Result<Vec<Vec<View>>>,
    ) -> anyhow::Result<Report> {
        let mut report = Report::new(state);
        self.progress.next_phase();
        let acked_ends = state.acked_ends(self.leaders.partitions);
        let settled = settle(&self.leaders, &acked_ends, self.args.settle);
        let live = end_consumers()?;
        report.consumed(&live);
        self.progress.next_phase();
        let at_rest = match settled {
            Ok(span) => self.read_all(&span.begins, span.ends)?,
            Err(error) => {
                report.failures.push(format!("nothing could be compared: {error:#}"));
                return Ok(report);
            }
        };
        self.progress.next_phase();
        report.found(&check_all(state, &at_rest, &live), &at_rest);
        Ok(report)
    }

    /// Reads the log from beginning to end. Stops early if it makes no progress for too long.
    fn read_all(&self, begins: &[i64], ends: Vec<i64>) -> anyhow::Result<Vec<View>> {
        let mut reader = self.reader(begins, ends)?;
        let mut moved = Instant::now();
        let mut at = reader.position();
        while !reader.is_done() && moved.elapsed() < self.args.settle {
            reader.turn()?;
            if reader.position() != at {
                (at, moved) = (reader.position(), Instant::now());
            }
        }
        Ok(reader.finish())
    }
}
