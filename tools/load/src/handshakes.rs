//! The `hutong-load handshakes` command: what new connections and idle ones cost a broker.
//!
//! A connection counts once the broker has answered on it. In TLS 1.3 a client is done with its
//! handshake before the broker is, so the handshake alone would prove nothing.

use std::io::{Write, stdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use kafka_protocol::messages::MetadataRequest;
use nix::libc::linger;
use nix::sys::socket::{setsockopt, sockopt};
use serde::Serialize;

use crate::args::{Bootstrap, UsageError, at_least_one, rate, time};
use crate::process::{cpu_of, memory_of};
use crate::report::histogram;
use crate::topic::ANSWER_TIMEOUT;
use hutong_client::connection::{Connection, Endpoint};
use hutong_client::login::{Login, LoginArgs};
use hutong_hlog::summary::Summary as Percentiles;
use hutong_hlog::units::{count, duration};

/// How often a thread that sleeps looks whether the run is over.
const LOOK: Duration = Duration::from_millis(50);

#[derive(Args, Debug)]
#[command(
    about = "Make connections with full TLS handshakes, or hold many idle ones",
    long_about = "Make connections with full TLS handshakes, or hold many idle ones.\n\n\
                  Each connection asks for the API versions, logs in if there is a user, and is \
                  closed. The addresses of --bootstrap take turns.\n\n  \
                  hutong-load handshakes --ssl-ca ca.crt --rate 2000 --pid $(pidof hutong)"
)]
pub struct HandshakesArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Connections a second, evenly spaced; each counts from when it was due [default: as fast as
    /// it goes]
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,
    /// Threads, each with one handshake under way
    #[arg(long, value_name = "N", default_value = "8", value_parser = at_least_one)]
    threads: usize,
    /// Make this many connections, and keep them open and idle for --duration
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    hold: Option<u64>,
    /// Offer only this key exchange: X25519MLKEM768, X25519, secp256r1 or secp384r1 [default: all,
    /// in this order]
    #[arg(long, value_name = "NAME")]
    key_exchange: Option<String>,
    /// How long
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time)]
    duration: Duration,
    /// The broker's process id, to tell its CPU time for a connection, and with --hold its memory
    #[arg(long, value_name = "PID")]
    pid: Option<u32>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    login: LoginArgs,
}

impl HandshakesArgs {
    fn login(&self) -> Result<Login, UsageError> {
        let login = self.login.login()?;
        let Some(name) = &self.key_exchange else { return Ok(login) };
        let tls = login.tls().context("--key-exchange needs TLS: name the CA with --ssl-ca");
        let tls = tls.and_then(|tls| tls.with_key_exchange(name));
        Ok(login.with_tls(tls.map_err(|error| UsageError(error.to_string()))?))
    }
}

/// The result of a run.
#[derive(Serialize)]
struct Outcome {
    protocol: &'static str,
    /// The cipher suite and the key exchange of TLS.
    algorithms: Option<String>,
    connections: u64,
    connections_per_second: f64,
    latency: Percentiles,
    /// How many connections still worked after they had been idle.
    held: usize,
    broker_cpu_ns_each: Option<f64>,
    broker_bytes_each: Option<u64>,
}

/// What the threads share.
struct Run<'a> {
    args: &'a HandshakesArgs,
    login: Login,
    began: Instant,
    /// The number of the next connection.
    next: AtomicU64,
    stop: Arc<AtomicBool>,
}

/// How long connections took, and those that are still open.
type Made = (Histogram<u64>, Vec<Connection>);

/// Makes the connections and prints the result.
///
/// # Errors
/// A message about the first connection that failed.
pub fn handshakes(args: &HandshakesArgs) -> anyhow::Result<()> {
    let login = args.login()?;
    let stop = Arc::<AtomicBool>::default();
    hutong_client::command_line::signals::stop_on_signal(stop.clone())?;
    // What either side sets up only once is not the cost of a connection.
    let first = Connection::open_first_as(&args.bootstrap.brokers, ANSWER_TIMEOUT, &login)?;
    let algorithms = first.into_stream().into_parts().1.and_then(|tls| tls.algorithms());
    let cpu = || args.pid.map(cpu_of).transpose();
    let memory = || args.hold.and(args.pid).map(memory_of).transpose();
    let cpu_before = cpu()?;
    let memory_before = memory()?;
    let run = Run { args, login, began: Instant::now(), next: AtomicU64::new(0), stop };
    let (times, mut held) = run.on_all_threads()?;
    let took = run.began.elapsed();
    let connections = times.len();
    ensure!(connections > 0, "it ended before the first connection: nothing was measured");
    let used = cpu()?.zip(cpu_before).map(|(after, before)| after.saturating_sub(before));
    if args.hold.is_some() {
        run.sleep_until(took.saturating_add(args.duration));
    }
    let grown = memory()?.zip(memory_before).map(|(after, before)| after.saturating_sub(before));
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    for connection in &mut held {
        connection.send(&request).context("an idle connection was not kept")?;
    }
    let outcome = Outcome {
        protocol: run.login.protocol().name(),
        algorithms,
        connections,
        connections_per_second: connections as f64 / took.as_secs_f64(),
        latency: Percentiles::of(&times),
        held: held.len(),
        broker_cpu_ns_each: used.map(|used| used.as_nanos() as f64 / connections as f64),
        broker_bytes_each: grown.map(|bytes| bytes / connections),
    };
    let text = if args.json { serde_json::to_string_pretty(&outcome)? } else { outcome.text() };
    writeln!(stdout(), "{text}").context("can't write the result")
}

impl Run<'_> {
    fn on_all_threads(&self) -> anyhow::Result<Made> {
        let stop = || self.stop.store(true, Ordering::Relaxed);
        let work = || self.connect().inspect_err(|_| stop());
        thread::scope(|scope| {
            let start = |_| thread::Builder::new().spawn_scoped(scope, work);
            let threads: Result<Vec<_>, _> = (0..self.args.threads).map(start).collect();
            let mut all_times = histogram();
            let mut all_held = Vec::new();
            for thread in threads.inspect_err(|_| stop()).context("can't start a thread")? {
                let (times, held) =
                    thread.join().map_err(|_| anyhow!("a thread has panicked"))??;
                all_times.add(times).expect("the bounds are alike");
                all_held.extend(held);
            }
            Ok((all_times, all_held))
        })
    }

    /// Makes one connection after the other.
    fn connect(&self) -> anyhow::Result<Made> {
        let mut times = histogram();
        let mut held = Vec::new();
        while let Some((at, due)) = self.wait_for_next() {
            let connection = Connection::open_as(at, ANSWER_TIMEOUT, &self.login)?;
            times.saturating_record(self.began.elapsed().saturating_sub(due).as_nanos() as u64);
            if self.args.hold.is_some() {
                held.push(connection);
            } else {
                // An orderly close keeps the local port for a minute, so ports would run out.
                let reset = linger { l_onoff: 1, l_linger: 0 };
                setsockopt(connection.into_stream().socket(), sockopt::Linger, &reset)
                    .context("can't close a connection")?;
            }
        }
        Ok((times, held))
    }

    /// Where the next connection goes, and when it was due. `None` once the run is over.
    fn wait_for_next(&self) -> Option<(&Endpoint, Duration)> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let end = match self.args.hold {
            Some(wanted) if number >= wanted => return None,
            Some(_) => Duration::MAX,
            None => self.args.duration,
        };
        let due = match self.args.rate {
            Some(rate) => Duration::try_from_secs_f64(number as f64 / rate).unwrap_or(end),
            None => self.began.elapsed(),
        };
        self.sleep_until(due.min(end));
        let brokers = &self.args.bootstrap.brokers;
        let goes_on = self.began.elapsed() < end && !self.stop.load(Ordering::Relaxed);
        goes_on.then(|| (&brokers[number as usize % brokers.len()], due))
    }

    /// Sleeps until the run is this old, or is stopped.
    fn sleep_until(&self, age: Duration) {
        while let Some(left) = age.checked_sub(self.began.elapsed())
            && !self.stop.load(Ordering::Relaxed)
        {
            thread::sleep(left.min(LOOK));
        }
    }
}

impl Outcome {
    fn text(&self) -> String {
        let mut text = format!(
            "{} {} connections, {} a second  p50 {}  p99 {}  max {}",
            count(self.connections),
            self.protocol,
            count(self.connections_per_second.round() as u64),
            duration(self.latency.p50),
            duration(self.latency.p99),
            duration(self.latency.max_ns)
        );
        if let Some(algorithms) = &self.algorithms {
            text += &format!("\nthey used {algorithms}");
        }
        if let Some(nanos) = self.broker_cpu_ns_each {
            text += &format!("\nthe broker used {} of CPU time for each", duration(nanos));
        }
        if let Some(bytes) = self.broker_bytes_each {
            text += &format!("\nthe broker's memory grew by {} bytes for each", count(bytes));
        }
        text
    }
}
