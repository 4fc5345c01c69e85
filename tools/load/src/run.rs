//! Runs clients: spreads them over threads, gives them what they need, and waits for the results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::Context;

use crate::args::{OutputArgs, PlaceArgs, SendArgs};
use crate::clock::Clock;
use crate::cpus;
use crate::pace::{Arrivals, Spacing};
use crate::report::{Description, IntervalLog, LogFile, Run, Span, Summary, collect};
use crate::router::{Ask, start_router};
use crate::routes::TopicWish;
use crate::worker::{Connected, Job, Plan, Worker};

/// How long before the first request the clock starts. The threads of the workers start in this
/// time.
const SET_UP: Duration = Duration::from_millis(200);

/// The part of the preparation that needs no topic. Wrong arguments are found here.
pub struct Place {
    cpus: Option<Vec<usize>>,
    log: Option<LogFile>,
    pub stop: Arc<AtomicBool>,
}

impl Place {
    /// Checks the arguments, creates the log, and handles signals. It must be called before any
    /// thread is started.
    ///
    /// # Errors
    /// A message.
    pub fn prepare(target: &PlaceArgs, output: &OutputArgs) -> anyhow::Result<Place> {
        let cpus = target.cpus()?;
        let log = output.open_log()?;
        let stop = Arc::new(AtomicBool::new(false));
        hutong_client::command_line::signals::stop_on_signal(stop.clone())?;
        Ok(Place { cpus, log, stop })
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

/// The rate of an open loop, for all its clients together.
#[derive(Clone, Copy, Debug)]
pub struct Rate {
    pub per_second: f64,
    pub spacing: Spacing,
    pub seed: u64,
}

impl Rate {
    /// This many requests per second, spread over time as the arguments say.
    pub fn new(per_second: f64, args: &SendArgs) -> Rate {
        Rate { per_second, spacing: args.spacing, seed: args.seed }
    }

    /// The requests that are due for a worker. `part` is its part of the clients that send at a
    /// rate.
    fn arrivals(self, part: f64, begin: u64, worker: usize) -> Option<Arrivals> {
        let seed = self.seed.wrapping_add(worker as u64);
        let mine = self.per_second * part;
        (mine > 0.0).then(|| Arrivals::new(mine, self.spacing, begin, seed))
    }
}

/// Everything that a run needs.
pub struct Setup {
    pub wishes: Vec<TopicWish>,
    pub threads: usize,
    pub spin: bool,
    pub rate: Option<Rate>,
    pub warmup: Duration,
    /// `None` means until all clients are done.
    pub duration: Option<Duration>,
    pub interval: Duration,
    /// Whether this run writes the log. Only one run can.
    pub keeps_log: bool,
    pub description: Description,
}

/// Stands for a run without an end. It is longer than any run, and short enough to be counted in
/// nanoseconds.
const NO_END: Duration = Duration::from_secs(86_400 * 365);

/// Runs the clients that `jobs` makes. `jobs` gets the sender of requests to the router, because
/// some clients need it. Client number n runs on worker n mod `threads`.
///
/// # Errors
/// A message, if the run couldn't begin.
pub fn run(
    place: &mut Place,
    setup: Setup,
    jobs: impl FnOnce(&Sender<Ask>) -> Vec<Job>,
) -> anyhow::Result<Summary> {
    let threads = setup.threads;
    let (reports, inbox) = channel();
    let (repliers, replies): (Vec<_>, Vec<_>) = (0..threads).map(|_| channel()).unzip();
    // All topics of a run have the same login. A run without topics doesn't speak Kafka.
    let login = setup.wishes.first().map(|wish| wish.login.clone()).unwrap_or_default();
    let router = start_router(setup.wishes, repliers)?;
    let mut shares: Vec<Vec<Job>> = (0..threads).map(|_| Vec::new()).collect();
    for (number, job) in jobs(&router).into_iter().enumerate() {
        shares[number % threads].push(job);
    }
    let paced = |jobs: &[Job]| jobs.iter().filter(|job| job.client.is_paced()).count();
    let paced: Vec<usize> = shares.iter().map(|jobs| paced(jobs)).collect();
    let paced_all = paced.iter().sum::<usize>();
    let connected = shares.into_iter().map(|jobs| Connected::open(jobs, &login));
    let connected = connected.collect::<anyhow::Result<Vec<Connected>>>()?;
    // Requests are due from `begin` on. If they were due while clients still connect, their
    // latencies would contain the time for that.
    let clock = Clock::start();
    let begin = clock.nanos() + SET_UP.as_nanos() as u64;
    let duration = setup.duration.unwrap_or(NO_END);
    let span = Span::new(begin, setup.warmup, duration, setup.interval);
    let sending = Arc::new(AtomicUsize::new(threads));
    let mut workers = Vec::new();
    for (worker, (connected, replies)) in connected.into_iter().zip(replies).enumerate() {
        let part = paced[worker] as f64 / paced_all.max(1) as f64;
        let plan = Plan {
            worker,
            arrivals: setup.rate.and_then(|rate| rate.arrivals(part, span.begin(), worker)),
            span,
            spin: setup.spin,
            clock,
            router: router.clone(),
            replies,
            reports: reports.clone(),
            stop: place.stop.clone(),
            sending: sending.clone(),
        };
        workers.push(Worker::new(plan, connected));
    }
    drop((reports, router));
    let wait = Duration::from_nanos(span.measure_from().saturating_sub(clock.nanos()));
    let log = if setup.keeps_log { place.begin_log(wait)? } else { None };
    for (number, worker) in workers.into_iter().enumerate() {
        place.start(number, move || worker.run())?;
    }
    let (description, stop) = (setup.description, place.stop.clone());
    Ok(collect(Run { description, span, workers: threads, log, stop, inbox }))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::TcpListener;

    use hutong_client::connection::Endpoint;

    use super::*;
    use crate::net::connection::Connection;
    use crate::report::Interval;
    use crate::routes::{Routes, Share};
    use crate::worker::{Client, Leads};

    const CONNECTS_IN: Duration = Duration::from_secs(1);

    /// A client that takes long to connect, and sends nothing.
    struct Slow;

    impl Client for Slow {
        fn assign(&mut self, _: Vec<u32>) {
            thread::sleep(CONNECTS_IN);
        }

        fn fill(&mut self, _: &mut Connection, _: u64, _: bool, _: &mut Interval) {}

        fn take(&mut self, _: &mut Connection, _: u64, _: &mut Interval) -> io::Result<Leads> {
            Ok(Leads::AsBefore)
        }

        fn cut_off(&mut self) -> usize {
            0
        }

        fn is_paced(&self) -> bool {
            true
        }

        fn is_waiting(&self) -> bool {
            false
        }
    }

    #[test]
    fn no_request_is_due_before_all_clients_are_connected() {
        let broker = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = broker.local_addr().unwrap().port();
        let routes = Arc::new(Routes::to_one(Endpoint { host: "127.0.0.1".into(), port }));
        let job = Job {
            client: Box::new(Slow),
            topic: 0,
            routes: routes.clone(),
            share: Share::All { client: 0 },
        };
        let setup = Setup {
            wishes: Vec::new(),
            threads: 1,
            spin: false,
            rate: Some(Rate { per_second: 1000.0, spacing: Spacing::Even, seed: 1 }),
            warmup: Duration::ZERO,
            duration: Some(Duration::from_millis(100)),
            interval: CONNECTS_IN,
            keeps_log: false,
            description: Description {
                workload: "produce",
                brokers: Vec::new(),
                topic: String::new(),
                partitions: 1,
                connections: 1,
                threads: 1,
                pace: String::new(),
                rate: None,
                settings: serde_json::Value::Null,
                says: String::new(),
                command: Vec::new(),
            },
        };
        let mut place = Place { cpus: None, log: None, stop: Arc::default() };
        let summary = run(&mut place, setup, |_| vec![job]).unwrap();
        let lag = summary.generator_lag;
        assert!(lag.count > 0 && lag.max_ns < CONNECTS_IN.as_nanos() as f64 / 2.0, "{lag:?}");
    }
}
