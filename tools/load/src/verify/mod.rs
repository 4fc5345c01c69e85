//! The `hutong-load verify` command: sends records while anything may happen to the broker, and
//! then says what became of each.
//!
//! Each producer and consumer has its own thread. It records what it was told and what it saw
//! (`evidence`). At the end, one more reader reads everything, and the `checker` compares.
//! `queue` adds the consumers of a share group.

pub(crate) mod args;
mod checker;
mod evidence;
mod isolation;
mod outbox;
mod producer;
mod queue;
mod reader;
mod record;
mod report;
mod runs;
mod session;
mod settle;
mod state;
mod transactor;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Parser;

use args::VerifyArgs;
pub use checker::{Anomaly, Example, Found};
use hutong_client::command_line::bootstrap;
use hutong_client::login::Login;
use hutong_hlog::units::count;
pub use queue::Queue;
pub use report::{Report, Transactions};

/// How often the progress line is updated.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// How far a run has come. It is updated during the run.
#[derive(Debug, Default)]
pub struct Progress {
    acknowledged: AtomicU64,
    unknown: AtomicU64,
    read: AtomicU64,
    phase: AtomicU64,
    failure: OnceLock<String>,
}

/// The phases of a run.
const PHASES: [&str; 4] = ["sending", "settling", "reading", "comparing"];

impl Progress {
    /// How many records have been acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// How many records all consumers together have read so far.
    pub fn read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    /// Why the run has ended without a result, if it has.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    fn count(&self, acknowledged: u64, unknown: u64) {
        self.acknowledged.fetch_add(acknowledged, Ordering::Relaxed);
        self.unknown.fetch_add(unknown, Ordering::Relaxed);
    }

    fn consumed(&self, records: u64) {
        self.read.fetch_add(records, Ordering::Relaxed);
    }

    fn next_phase(&self) {
        self.phase.fetch_add(1, Ordering::Relaxed);
    }
}

/// A run in progress, for callers that want to do something to the broker meanwhile.
#[derive(Debug)]
pub struct Running {
    pub progress: Arc<Progress>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<anyhow::Result<Report>>,
}

#[derive(Debug, Parser)]
#[command(name = "verify", no_binary_name = true)]
struct Line {
    #[command(flatten)]
    args: VerifyArgs,
}

impl Running {
    /// Begins a run with the arguments of `hutong-load verify`.
    ///
    /// # Errors
    /// A message, if the arguments are wrong or the run can't begin.
    pub fn start<'a>(line: impl IntoIterator<Item = &'a str>) -> anyhow::Result<Running> {
        let args = bootstrap::parse::<Line>(line)?.args;
        let login = args.login.login()?;
        Running::begin(args, login, Arc::default())
    }

    fn begin(args: VerifyArgs, login: Login, stop: Arc<AtomicBool>) -> anyhow::Result<Running> {
        args.validate()?;
        let progress = Arc::new(Progress::default());
        let of_run = progress.clone();
        let stop_run = stop.clone();
        let thread = thread::Builder::new()
            .name("verify".into())
            .spawn(move || {
                let topic = args.bootstrap.topic(&args.topic, login.clone());
                let verify = || session::run(&args, login, &of_run, &stop_run);
                let report =
                    if args.queue { queue::beside(&args, &topic, verify) } else { verify() };
                report.inspect_err(|error| {
                    of_run.failure.get_or_init(|| format!("{error:#}"));
                })
            })
            .context("can't start a thread")?;
        Ok(Running { progress, stop, thread })
    }

    /// Stops sending before the planned end.
    pub fn stop_sending(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Whether there is a result.
    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    /// Waits for the result.
    ///
    /// # Errors
    /// A message, if the run couldn't begin or finish.
    pub fn finish(self) -> anyhow::Result<Report> {
        self.thread.join().map_err(|_| anyhow!("the run has panicked"))?
    }
}

/// Runs the command and prints the findings.
///
/// # Errors
/// A message, if the run couldn't begin or finish.
pub(crate) fn run(args: &VerifyArgs) -> anyhow::Result<ExitCode> {
    // Ctrl-C must still end the process while it asks for a password.
    let login = args.login.login()?;
    let stop = Arc::new(AtomicBool::new(false));
    hutong_client::command_line::signals::stop_on_signal(stop.clone())?;
    let running = Running::begin(args.clone(), login, stop)?;
    show_progress(&running);
    let report = running.finish()?;
    if args.json {
        // This can't fail, because the report has only numbers, strings, and maps with strings as
        // keys.
        println!("{}", serde_json::to_string_pretty(&report).expect("can be written as JSON"));
    } else {
        print!("{report}");
    }
    for failure in &report.failures {
        eprintln!("hutong-load: {failure}");
    }
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn show_progress(running: &Running) {
    let is_terminal = std::io::stderr().is_terminal();
    let mut waited = Duration::ZERO;
    const LOOK: Duration = Duration::from_millis(20);
    while !running.is_finished() {
        thread::sleep(LOOK);
        waited += LOOK;
        if waited < PROGRESS_EVERY || !is_terminal {
            continue;
        }
        waited = Duration::ZERO;
        let number = |of: &AtomicU64| of.load(Ordering::Relaxed);
        let progress = &running.progress;
        let phase = PHASES[(number(&progress.phase) as usize).min(PHASES.len() - 1)];
        eprint!(
            "\r{phase}: {} acknowledged, {} unknown, {} read by consumers\x1b[K",
            count(number(&progress.acknowledged)),
            count(number(&progress.unknown)),
            count(number(&progress.read))
        );
    }
    if is_terminal {
        eprint!("\r\x1b[K");
    }
}
