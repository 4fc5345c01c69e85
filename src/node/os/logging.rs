//! Writes log lines to standard error, as text for people or as JSON for machines.
//!
//! In a node, a separate thread writes the lines. So a node must call [`flush`] before it ends.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::{Cell, RefCell};
use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing::level_filters::LevelFilter;

use super::clock::Clock;
use super::log_queue::LogQueue;
use super::retry::Patient;
use crate::config::{LogFormat, LogLevel};
use hutong_core::shard::output;
use hutong_protocol::model::time::Time;

/// The shortest time between two warnings that the mistakes of clients cause.
const WARNING_PERIOD: Duration = Duration::from_secs(1);

/// The queue of the log's thread. Until that thread is started, each caller writes its own lines.
static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

thread_local! {
    /// While `CAPTURED` is `Some`, a log line of this thread is stored there and not queued.
    static CAPTURED: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

/// Sends log lines to standard error from now on. Only the first call in a process has an effect.
pub fn start(format: LogFormat, level: LogLevel) {
    let level = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let lines = tracing_subscriber::fmt()
        .with_writer(|| Lines)
        .with_max_level(level)
        .with_target(false)
        // To report that standard error is closed, it would write there again, and panic.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    let _ = match format {
        LogFormat::Text => lines.try_init(),
        LogFormat::Json => lines.json().try_init(),
    };
}

/// Starts the thread that writes all further log lines. It inherits the caller's blocked signals.
pub(crate) fn start_thread() -> io::Result<()> {
    let queue = Arc::<LogQueue>::default();
    let lines = queue.clone();
    let thread = std::thread::Builder::new().name("log".into());
    thread.spawn(move || lines.drain(write_now, notice_of_lost))?;
    let _ = QUEUE.set(queue);
    Ok(())
}

/// Writes an unformatted line behind the queued log lines. The line is never dropped, so a node
/// only uses this function to say that it is ready, or why it ends.
pub fn say(line: &str) {
    let text = format!("{line}\n").into_bytes();
    match QUEUE.get() {
        Some(queue) => queue.push_vital(text),
        // If standard error is closed, nothing more can be done.
        None => drop(write_now(&text)),
    }
}

/// Ignores further lines except those of [`say`]. So the reason for a node's end is its last line,
/// although other threads still run.
pub fn close() {
    if let Some(queue) = QUEUE.get() {
        queue.close();
    }
}

/// Waits until the queued log lines are written, but only for a few seconds.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

/// How many log lines were dropped, or couldn't be written.
pub fn lines_lost() -> u64 {
    QUEUE.get().map_or(0, |queue| queue.lost())
}

/// The writer behind `tracing`. Each call of `write` brings one whole formatted log line.
struct Lines;

impl Write for Lines {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if CAPTURED.with_borrow(Option::is_some) {
            CAPTURED.set(Some(text.into()));
        } else if let Some(queue) = QUEUE.get() {
            queue.push(text.into());
        } else {
            write_now(text)?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_now(text: &[u8]) -> io::Result<()> {
    // The audit log may write to standard error, too. The lock keeps both lines whole.
    Patient(io::stderr().lock()).write_all(text)
}

/// Formats the log line that reports lost lines. It is an error, so it shows at every log level.
fn notice_of_lost(count: u64) -> Vec<u8> {
    CAPTURED.set(Some(Vec::new()));
    tracing::error!(
        "the log has lost {count} lines, since standard error didn't take them: check the program \
         or the disk that it goes to"
    );
    CAPTURED.take().unwrap_or_default()
}

/// Makes any panic end the process. A panic means a broken invariant, so no thread may continue.
pub(crate) fn end_process_on_panic() {
    // Rust's default hook would overtake the queued log lines, and could block on a full pipe.
    std::panic::set_hook(Box::new(|panic| {
        close();
        say(&format!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>")));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            say(&format!("stack backtrace:\n{backtrace}"));
        }
        flush();
        std::process::exit(1);
    }));
}

/// Writes a log line of the core.
pub(crate) fn core_line(
    shard: hutong_protocol::model::ids::ShardId,
    level: output::LogLevel,
    line: &str,
) {
    let shard = shard.0;
    match level {
        output::LogLevel::Error => tracing::error!(shard, "{line}"),
        output::LogLevel::Warn => tracing::warn!(shard, "{line}"),
        output::LogLevel::Info => tracing::info!(shard, "{line}"),
        output::LogLevel::Debug => tracing::debug!(shard, "{line}"),
    }
}

/// Limits the warnings that clients can cause to one a second. Each logged warning says how many
/// were omitted before it.
pub struct WarningLimiter {
    clock: Clock,
    next: Cell<Time>,
    left_out: Cell<u64>,
}

impl WarningLimiter {
    /// Makes a limiter that lets the first warning pass at once.
    pub fn new(clock: Clock) -> WarningLimiter {
        WarningLimiter { clock, next: Cell::new(Time(0)), left_out: Cell::new(0) }
    }

    /// Logs a warning, unless another one was logged within the last second.
    pub fn say(&self, line: impl FnOnce() -> String) {
        let now = self.clock.time();
        if now < self.next.get() {
            self.left_out.set(self.left_out.get() + 1);
            return;
        }
        self.next.set(now + WARNING_PERIOD);
        match self.left_out.take() {
            0 => tracing::warn!("{}", line()),
            more => tracing::warn!("{} (and {more} such lines before)", line()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_panic_is_told_behind_the_newest_lines_and_the_number_of_lost_ones() {
        const LINES: usize = 2000;
        const IS_CHILD: &str = "HUTONG_TEST_PANICS";
        // The log belongs to a whole process, so the test runs in a child process.
        if std::env::var_os(IS_CHILD).is_some() {
            start(LogFormat::Json, LogLevel::Info);
            start_thread().unwrap();
            end_process_on_panic();
            let blocked = io::stderr().lock();
            (1..=LINES).for_each(|number| tracing::info!("{number:1000}"));
            drop(blocked);
            assert!(lines_lost() > 0);
            panic!("broken");
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("a_panic_is_told_behind").env(IS_CHILD, "1").env("RUST_LIB_BACKTRACE", "0");
        let ended = child.output().unwrap();
        let said = String::from_utf8(ended.stderr).unwrap();
        let (logged, panic) = said.split_once("thread '").unwrap();
        assert!(ended.status.code() == Some(1) && panic.ends_with("broken\n"), "{panic}");
        let mut count = 0;
        for line in logged.lines() {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            let message = line["fields"]["message"].as_str().unwrap().trim();
            if let Some(rest) = message.strip_prefix("the log has lost ") {
                count += rest.split(' ').next().unwrap().parse::<usize>().unwrap();
            } else {
                count += 1;
                assert_eq!(message, count.to_string());
            }
        }
        assert_eq!(count, LINES);
    }
}
