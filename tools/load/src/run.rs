//! Runs clients: spreads them over threads, gives them what they need, and waits for the results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::Context;

use crate::args::{OutputArgs, PlaceArgs, ReportArgs};
use crate::clock::Clock;
use crate::cpus;
use crate::report::{Description, IntervalLog, LogFile, Run, Span, Summary, collect};
use crate::worker::{Plan, Slot, Worker, connect};

/// How long before the first request the clock starts. The threads of the workers start in this
/// time.
const SET_UP: Duration = Duration::from_millis(200);

/// The CPUs, the output and the stop flag of a load run. They are prepared before any topic is, so
/// that wrong arguments are found early.
pub struct RunEnvironment {
    cpus: Option<Vec<usize>>,
    spin: bool,
    log: Option<LogFile>,
    interval: Duration,
    pub stop: Arc<AtomicBool>,
}

impl RunEnvironment {
    /// Checks the arguments, creates the log, and handles signals. It must be called before any
    /// thread is started.
    ///
    /// # Errors
    /// A message.
    pub fn prepare(target: &PlaceArgs, output: &OutputArgs) -> anyhow::Result<RunEnvironment> {
        let cpus = target.cpus()?;
        let log = output.open_log()?;
        let stop = Arc::new(AtomicBool::new(false));
        hutong_client::command_line::signals::stop_on_signal(stop.clone())?;
        Ok(RunEnvironment { cpus, spin: target.spin, log, interval: output.interval, stop })
    }

    /// Begins the log, if there is one, for a measurement that starts after `wait`.
    ///
    /// # Errors
    /// A message with the file's name.
    pub fn begin_log(&mut self, wait: Duration) -> anyhow::Result<Option<IntervalLog>> {
        let log = self.log.take().map(|log| log.begin(SystemTime::now() + wait)).transpose();
        log.map_err(|error| anyhow::anyhow!("{error}"))
    }

    /// Starts the thread of the worker with this number, on its CPU.
    ///
    /// # Errors
    /// The system can't start a thread.
    pub fn start(&self, number: usize, work: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
        let cpu = self.cpus.as_ref().map(|cpus| cpus[number % cpus.len()]);
        let thread = thread::Builder::new().name(format!("worker-{number}")).spawn(move || {
            cpus::pin(cpu);
            work();
        });
        thread.map(drop).context("can't start a thread")
    }
}

/// Everything that a run needs besides its clients.
pub struct Setup {
    pub warmup: Duration,
    /// `None` means until all clients are done.
    pub duration: Option<Duration>,
    /// Whether this run writes the log. Only one run can.
    pub keeps_log: bool,
    pub description: Description,
}

impl Setup {
    /// A run that takes as long as the arguments say.
    pub fn new(args: &ReportArgs, description: Description) -> Setup {
        Setup { warmup: args.warmup, duration: Some(args.duration), keeps_log: true, description }
    }
}

/// Stands for a run without an end. It is longer than any run, and short enough to be counted in
/// nanoseconds.
const NO_END: Duration = Duration::from_secs(86_400 * 365);

/// Runs the clients. Client number n runs on worker n mod the number of threads.
///
/// # Errors
/// A message, if the run couldn't begin.
pub fn run(
    place: &mut RunEnvironment,
    setup: Setup,
    clients: Vec<Slot>,
) -> anyhow::Result<Summary> {
    let threads = setup.description.threads;
    let (reports, inbox) = channel();
    let paced = |slots: &[Slot]| -> Vec<_> {
        slots.iter().map(|slot| slot.window.pace).filter(|pace| pace.rate().is_some()).collect()
    };
    let paced_all = paced(&clients).len() as f64;
    let mut shares: Vec<Vec<Slot>> = (0..threads).map(|_| Vec::new()).collect();
    for (number, slot) in clients.into_iter().enumerate() {
        shares[number % threads].push(slot);
    }
    let links = shares.iter_mut().map(|slots| connect(slots));
    let links = links.collect::<anyhow::Result<Vec<_>>>()?;
    // Requests are due from `begin` on. If they were due while clients still connect, their
    // latencies would contain the time for that.
    let clock = Clock::start();
    let begin = clock.nanos() + SET_UP.as_nanos() as u64;
    let duration = setup.duration.unwrap_or(NO_END);
    let span = Span::new(begin, setup.warmup, duration, place.interval);
    let sending = Arc::new(AtomicUsize::new(threads));
    let mut workers = Vec::new();
    for (worker, (links, slots)) in links.into_iter().zip(shares).enumerate() {
        let paced = paced(&slots);
        let part = paced.len() as f64 / paced_all;
        let plan = Plan {
            arrivals: paced.first().and_then(|pace| pace.arrivals(part, span.begin(), worker)),
            span,
            spin: place.spin,
            clock,
            reports: reports.clone(),
            stop: place.stop.clone(),
            sending: sending.clone(),
        };
        workers.push(Worker::new(plan, links, slots));
    }
    drop(reports);
    let wait = Duration::from_nanos(span.measure_from().saturating_sub(clock.nanos()));
    let log = if setup.keeps_log { place.begin_log(wait)? } else { None };
    for (number, worker) in workers.into_iter().enumerate() {
        place.start(number, move || worker.run())?;
    }
    let description = setup.description;
    let stop = place.stop.clone();
    Ok(collect(Run { description, span, workers: threads, log, stop, inbox }))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use hutong_client::connection::Endpoint;

    use super::*;
    use crate::leaders::Leaders;
    use crate::net::connection::Connection;
    use crate::pace::{Pace, Spacing, Window};
    use crate::routes::Share;
    use crate::worker::{Client, Turn};

    const CONNECTS_IN: Duration = Duration::from_secs(1);

    /// A client that takes long to connect, and sends nothing.
    struct Slow;

    impl Client for Slow {
        fn assign(&mut self, _: Vec<u32>) {
            thread::sleep(CONNECTS_IN);
        }

        fn fill(&mut self, _: &mut Connection, _: &mut Turn<'_>) {}

        fn take(&mut self, _: &mut Connection, _: &mut Turn<'_>) -> anyhow::Result<()> {
            Ok(())
        }

        fn cut_off(&mut self, _: &mut Window) -> usize {
            0
        }
    }

    #[test]
    fn no_request_is_due_before_all_clients_are_connected() {
        let broker = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = broker.local_addr().unwrap().port();
        let leaders = Leaders::fixed("", &Endpoint { host: "127.0.0.1".into(), port });
        let pace = Pace::Open { rate: 1000.0, spacing: Spacing::Even, seed: 1 };
        let slot = Slot::new(Slow, &leaders, Share::All { client: 0 }, pace);
        let setup = Setup {
            warmup: Duration::ZERO,
            duration: Some(Duration::from_millis(100)),
            keeps_log: false,
            description: Description { threads: 1, ..Description::default() },
        };
        let mut place = RunEnvironment {
            cpus: None,
            spin: false,
            log: None,
            interval: CONNECTS_IN,
            stop: Arc::default(),
        };
        let summary = run(&mut place, setup, vec![slot]).unwrap();
        let lag = summary.generator_lag;
        assert!(lag.count > 0 && lag.max_ns < CONNECTS_IN.as_nanos() as f64 / 2.0, "{lag:?}");
    }
}
