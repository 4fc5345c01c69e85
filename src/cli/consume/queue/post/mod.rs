//! Posts a record to the endpoint of `--post`, and watches the endpoint's port.
//!
//! - `url` parses the URL, `request` sends a record, and `retry_after` reads that header of the
//!   answer
//! - `pool` keeps connections, and `socket` makes them

mod pool;
pub mod request;
mod retry_after;
mod socket;
pub mod url;

use std::io::{ErrorKind, Read};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ureq::config::Config;
use ureq::http::HeaderValue;

use super::board::Board;
use super::lease::{LOST, Lease, TIMED_OUT};
use super::task::{Ending, Outcome, Task};
use crate::cli::complain;
use crate::cli::consume::ConsumeArgs;
use crate::cli::limits::POST_HEADER_BYTES_MAX;
use hutong_client::connection::dial;
use hutong_client::records::retry::{RetryTimeout, TICK};
use hutong_tls::https::agent_for;
use pool::Pool;
use request::Answer;
use socket::CONNECT_TIMEOUT;
use url::Url;

/// How often the worker tries to connect to the endpoint's port while the port is down, and while
/// the worker has no jobs.
const DOWN_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

pub struct Post<'a> {
    board: &'a Board,
    url: &'a Url,
    content_type: HeaderValue,
    timeout: Duration,
    config: Config,
    pool: Mutex<Pool>,
}

impl<'a> Post<'a> {
    pub fn new(board: &'a Board, url: &'a Url, args: &ConsumeArgs) -> Post<'a> {
        // The client ignores proxy settings, as it does for loopback: a proxy that is meant for
        // downloads must not get the jobs.
        let config = agent_for(&url.target.to_string(), true, CONNECT_TIMEOUT).config().clone();
        let usual = if args.json { "application/json" } else { "application/octet-stream" };
        let content_type = args.content_type.clone().unwrap_or(HeaderValue::from_static(usual));
        let timeout = args.job_timeout.unwrap_or(Duration::MAX);
        Post { board, url, content_type, timeout, config, pool: Mutex::default() }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().expect("nothing panics")
    }

    /// Sends one POST request for a record, and returns how that try has ended.
    pub fn run(&self, task: &Task, lease: &Lease) -> Outcome {
        let header_bytes: usize = task.fields.iter().map(|(_, value)| value.len()).sum();
        if header_bytes > POST_HEADER_BYTES_MAX {
            let why = "its key and headers are too large for HTTP: --json puts them in the body";
            return Outcome::new(Ending::Abandoned, why);
        }
        let server = &self.url.server;
        let agent = self.pool().begin(lease, || socket::agent(&self.config, server));
        let answer = request::send(&agent, self.url, &self.content_type, task);
        // An HTTP response without a length seems complete when the worker itself closes the
        // connection to abort the request. So the connection pool is asked whether it has aborted
        // it.
        let was_cut_off = !self.pool().end(answer.is_ok());
        let outcome = match answer {
            _ if was_cut_off && lease.is_lost() => return Outcome::new(Ending::Abandoned, LOST),
            Err(error) if socket::is_unsent(&error) => {
                Outcome::new(Ending::Unreached, format!("no connection: {}", error.into_io()))
            }
            _ if was_cut_off => return Outcome::new(Ending::Failed, TIMED_OUT),
            Ok(answer) => return outcome_of(&answer),
            Err(error) => {
                let why = format!("{server} gave no complete answer: {}", error.into_io());
                Outcome::new(Ending::Unanswered, why)
            }
        };
        self.try_port();
        outcome
    }

    /// Until the worker ends, aborts requests that time out or lose their locks, and closes idle
    /// connections.
    pub fn keep_watching(&self) {
        while !self.board.lock().is_over {
            thread::sleep(TICK);
            let mut pool = self.pool();
            pool.cut_off(self.timeout);
            pool.close_idle();
        }
    }

    /// Waits until the endpoint's port accepts connections.
    pub fn wait_for_port(&self, retry_timeout: &RetryTimeout) -> Result<()> {
        while !self.try_port() {
            retry_timeout.check_stop()?;
            if let Some(failure) = self.board.lock().failure.take() {
                return Err(failure);
            }
            thread::sleep(DOWN_INTERVAL);
        }
        Ok(())
    }

    /// Tests the endpoint's port until the worker stops, so that no job is fetched while the port
    /// is down.
    pub fn keep_trying_port(&self) {
        let mut last = Instant::now();
        while !self.board.lock().is_stopping {
            thread::sleep(TICK);
            let interval = match &*self.board.lock() {
                state if state.breaker.is_port_down() => DOWN_INTERVAL,
                state if state.jobs.is_empty() => IDLE_INTERVAL,
                _ => {
                    last = Instant::now();
                    continue;
                }
            };
            if last.elapsed() >= interval {
                self.try_port();
                last = Instant::now();
            }
        }
    }

    /// Tests whether the endpoint's port accepts connections. The test sends no bytes, since a
    /// simple server would take any request for a job.
    fn try_port(&self) -> bool {
        let server = &self.url.server;
        let connect = || {
            let mut socket = dial(server, CONNECT_TIMEOUT)?;
            // A port forwarder, such as Docker's, accepts a connection even if nothing listens
            // behind it, and then closes it. So the port only counts as open if the connection
            // stays open.
            socket.set_read_timeout(Some(TICK))?;
            let read = socket.read(&mut [0]);
            let is_open = read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            ensure!(is_open, "{server} doesn't wait for a request");
            Ok(())
        };
        let failure = connect().err().map(|error| format!("{error:#}"));
        let was_down = self.board.change(|state| {
            let was_down = state.breaker.is_port_down();
            state.breaker.set_port_down(failure.is_some(), Instant::now());
            if let Some(why) = &failure {
                state.check_outage(why);
            }
            was_down
        });
        match (&failure, was_down) {
            (Some(why), false) => complain(&format!("{why}; jobs wait for the endpoint")),
            (None, true) => complain(&format!("{server} takes connections, so jobs go on")),
            _ => {}
        }
        failure.is_none()
    }
}

fn outcome_of(&Answer { status, retry_after }: &Answer) -> Outcome {
    let ending = match status {
        200..300 => Ending::Accepted,
        400 | 422 => Ending::Rejected,
        429 => Ending::Throttled,
        502 => Ending::BadGateway,
        503 => Ending::Unavailable,
        _ => Ending::Failed,
    };
    let cure = match status {
        300..=399 => ": give --post the URL to which it leads",
        401 => ": check USER:PASSWORD@ in the URL",
        415 => ": set --content-type",
        431 => ": --json puts the key and the headers in the body",
        _ => "",
    };
    let retry_after = if ending.is_refusal() { retry_after } else { None };
    Outcome { ending, why: format!("status {status}{cure}"), retry_after }
}
