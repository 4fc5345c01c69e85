//! One thread that runs its share of the producers, and reports what it measures.

use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use anyhow::ensure;

use super::TransactionsArgs;
use crate::clock::{Clock, thread_cpu_nanos};
use crate::leaders::Leaders;
use crate::payload::Pool;
use crate::report::{Interval, Kind, Report, Span};
use crate::transactional::{Application, Call, Driver, Failure, Producer, Settings, Version};

/// How long to wait for sockets before the clock is checked again.
const IDLE_WAIT: Duration = Duration::from_millis(5);
/// How long the last transactions may take after the end of the run.
const DRAIN: Duration = Duration::from_secs(10);

/// What all workers have in common.
pub struct Shared {
    pub args: TransactionsArgs,
    pub version: Version,
    pub settings: Settings,
    pub pool: Pool,
    pub leaders: Arc<Leaders>,
    pub stop: Arc<AtomicBool>,
}

/// A thread's producers.
pub struct Worker {
    driver: Driver,
    load: Load,
    /// How much CPU time the thread had used when the interval began.
    cpu_nanos: u64,
}

/// Lets each producer run one transaction after the other.
struct Load {
    shared: Arc<Shared>,
    loops: Vec<Loop>,
    clock: Clock,
    interval: Interval,
    random: fastrand::Rng,
    is_over: bool,
}

/// What is kept for one producer.
#[derive(Default)]
struct Loop {
    /// Its number among the producers of all threads.
    number: usize,
    /// The partitions that it writes to. They are chosen when its coordinator is known.
    partitions: Vec<u32>,
    /// When the transaction began, and when its end was asked for.
    began: u64,
    ending: u64,
}

impl Worker {
    /// Connects, and gets an epoch for each producer of the worker with this number.
    ///
    /// # Errors
    /// A message, if a producer can't begin.
    pub fn prepare(worker: usize, shared: &Arc<Shared>) -> anyhow::Result<Worker> {
        let args = &shared.args;
        let share = |all: usize| (worker..all).step_by(args.threads());
        let numbers = share(args.producers as usize);
        let producer = |n| Producer::new(format!("{}{n}", args.id_prefix), shared.version);
        let mut driver = Driver::new(
            shared.settings.clone(),
            shared.leaders.clone(),
            numbers.clone().map(producer).collect(),
            share(args.connections()).count(),
        )?;
        let mut load = Load {
            shared: shared.clone(),
            loops: numbers.map(|number| Loop { number, ..Loop::default() }).collect(),
            clock: Clock::start(),
            interval: Interval::default(),
            random: fastrand::Rng::with_seed(worker as u64),
            is_over: false,
        };
        driver.connect()?;
        driver.wake();
        while driver.busy() > 0 {
            ensure!(!shared.stop.load(Ordering::Relaxed), "it was stopped before it had begun");
            driver.turn(&mut load, IDLE_WAIT)?;
        }
        // A coordinator that had to load first is no error of the run.
        driver.tally = Interval::default();
        Ok(Worker { driver, load, cpu_nanos: 0 })
    }

    /// Runs until the span ends, and reports the results.
    pub fn run(mut self, clock: Clock, span: Span, reports: &Sender<Report>) {
        (self.load.clock, self.cpu_nanos) = (clock, thread_cpu_nanos());
        let timeout = if self.load.shared.args.place.spin { Duration::ZERO } else { IDLE_WAIT };
        let stop = self.load.shared.stop.clone();
        let goes_on = |result: &anyhow::Result<()>| result.is_ok() && !stop.load(Ordering::Relaxed);
        self.driver.wake();
        // Each producer runs at least one transaction, however late this thread has started.
        let mut end = 0;
        let mut result = self.driver.turn(&mut self.load, timeout);
        while goes_on(&result) && end < span.end() {
            end = span.interval_end(end);
            while goes_on(&result) && clock.nanos() < end {
                result = self.driver.turn(&mut self.load, timeout);
            }
            // If nobody receives a report, the process is ending.
            let _ = reports.send(self.end_interval(end));
        }
        let sent_until = clock.nanos();
        let result = result.and_then(|()| self.drain(sent_until + DRAIN.as_nanos() as u64));
        let _ = reports.send(self.end_interval(u64::MAX));
        let _ = reports.send(Report::Done { sent_until, result });
    }

    /// Ends the open transactions, which would otherwise hold up the topic's consumers.
    fn drain(&mut self, deadline: u64) -> anyhow::Result<()> {
        self.load.is_over = true;
        while self.driver.busy() > 0 {
            ensure!(
                self.load.clock.nanos() < deadline,
                "transactions were still open {} seconds after the end; is the cluster up?",
                DRAIN.as_secs()
            );
            self.driver.turn(&mut self.load, IDLE_WAIT)?;
        }
        Ok(())
    }

    fn end_interval(&mut self, end: u64) -> Report {
        let mut interval = Box::new(take(&mut self.load.interval));
        interval.produced = take(&mut self.driver.tally.produced);
        interval.troubles = take(&mut self.driver.tally.troubles);
        let cpu_nanos = thread_cpu_nanos();
        let used = cpu_nanos - replace(&mut self.cpu_nanos, cpu_nanos);
        // A thread that never sleeps uses a whole CPU, which says nothing about its limit.
        interval.cpu_nanos = if self.load.shared.args.place.spin { 0 } else { used };
        Report::Interval { end, interval }
    }
}

impl Application for Load {
    fn next(
        &mut self,
        number: usize,
        producer: &mut Producer,
        last: Call,
        result: Result<(), Failure>,
    ) -> anyhow::Result<Call> {
        result.map_err(|failure| failure.fatal(producer))?;
        let now = self.clock.nanos();
        let it = &mut self.loops[number];
        match last {
            Call::Rest if it.partitions.is_empty() => return Ok(Call::Init),
            Call::Init => {
                it.partitions = choose_partitions(&self.shared, it.number, producer)?;
                return Ok(Call::Rest);
            }
            Call::Send(_) => {
                it.ending = now;
                let commit = self.random.u8(..100) >= self.shared.args.abort_percent;
                return Ok(Call::End { commit });
            }
            Call::End { commit } => {
                self.interval.done(Kind::Produce, it.ending, it.began, 1);
                self.interval.done(Kind::End, now, it.ending, 1);
                self.interval.done(Kind::Transaction, now, it.began, 1);
                self.interval.aborted += u64::from(!commit);
            }
            _ => {}
        }
        if self.is_over {
            return Ok(Call::Rest);
        }
        it.began = now;
        let batches = it.partitions.iter().map(|&partition| {
            let plain = self.shared.pool.pick(partition as usize, self.random.usize(..));
            producer.batch(partition, plain.expect("records have no keys").to_vec())
        });
        Ok(Call::Send(batches.collect()))
    }
}

/// The partitions of a producer. They follow those of the producer before it.
fn choose_partitions(
    shared: &Shared,
    number: usize,
    producer: &Producer,
) -> anyhow::Result<Vec<u32>> {
    let routes = shared.leaders.routes();
    let wanted = shared.args.transaction_partitions;
    let all = routes.partitions();
    let avoids = shared.args.avoid_coordinator;
    let in_turn = (0..all).map(|step| ((number * wanted + step) % all) as u32);
    let allowed = in_turn.filter(|&it| !avoids || routes.leader(it) != producer.coordinator());
    let chosen: Vec<u32> = allowed.take(wanted).collect();
    ensure!(
        chosen.len() == wanted,
        "topic {} has {} of the {wanted} partitions that a transaction needs{}; choose another \
         --topic with more --partitions",
        shared.args.topic,
        chosen.len(),
        if avoids { " on other brokers than its coordinator" } else { "" },
    );
    Ok(chosen)
}
