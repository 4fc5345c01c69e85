//! Posts a record to the endpoint of `--post`, and watches the endpoint's port.
//!
//! - `url` parses the URL, and `request` encodes a record
//! - `answer` reads the response, and `retry_after` that header of it
//! - `pool` keeps connections, `connection` makes them, and `socket` moves their bytes
//!
//! This module speaks HTTP itself, and receives while it sends. ureq reads no answer after a failed
//! write, and refuses folded headers and long chunk extensions. A worker would then give a job up,
//! or post it again although it is done.

mod answer;
mod connection;
mod pool;
pub mod request;
mod retry_after;
mod socket;
pub mod url;

use std::io::{ErrorKind, Read};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ureq::http::HeaderValue;

use super::board::Board;
use super::lease::{LOST, Lease, TIMED_OUT};
use super::task::{Ending, JobOutcome, Task};
use crate::complain;
use crate::consume::ConsumeArgs;
use crate::limits::POST_HEADER_BYTES_MAX;
use answer::EndpointAnswer;
use connection::{CONNECT_TIMEOUT, EndpointConnection};
use hutong_client::connection::dial;
use hutong_client::records::retry::{RetryTimeout, TICK};
use hutong_schema::wire::Part;
use hutong_tls::client::{ClientSettings, ClientTls};
use hutong_tls::mistakes::is_mistake;
use pool::ConnectionPool;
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
    tls: Option<ClientTls>,
    pool: Mutex<ConnectionPool>,
}

/// Why a request has got no answer.
enum PostFailure {
    /// The endpoint hasn't got the request.
    Unsent(anyhow::Error),
    Unanswered(std::io::Error),
}

impl<'a> Post<'a> {
    pub fn new(board: &'a Board, url: &'a Url, args: &ConsumeArgs) -> Result<Post<'a>> {
        let settings = ClientSettings { resumes: true, ..Default::default() };
        let tls = url.has_tls().then(|| ClientTls::new(&settings)).transpose().map_err(|_| {
            anyhow!("this system trusts no CA: name the endpoint's CA with SSL_CERT_FILE")
        })?;
        let is_json = args.json || args.decode.is_some_and(|parts| parts.has(Part::Value));
        let usual = if is_json { "application/json" } else { "application/octet-stream" };
        let content_type = args.content_type.clone().unwrap_or(HeaderValue::from_static(usual));
        let timeout = args.job_timeout.unwrap_or(Duration::MAX);
        Ok(Post { board, url, content_type, timeout, tls, pool: Mutex::default() })
    }

    fn pool(&self) -> MutexGuard<'_, ConnectionPool> {
        self.pool.lock().expect("nothing panics")
    }

    /// Sends one POST request for a record, and returns how that try has ended.
    pub fn run(&self, task: &Task, lease: &Lease) -> JobOutcome {
        let header_bytes: usize = task.fields.iter().map(|(_, value)| value.len()).sum();
        if header_bytes > POST_HEADER_BYTES_MAX {
            let why = "its key and headers are too large for HTTP: --json puts them in the body";
            return JobOutcome::new(Ending::Abandoned, why);
        }
        let mut connection = self.pool().begin(lease);
        let answer = self.send(&mut connection, task);
        let reusable = connection.filter(|connection| {
            answer.as_ref().is_ok_and(|answer| answer.keeps_connection) && connection.is_idle()
        });
        // An HTTP response without a length seems complete when the worker itself closes the
        // connection to abort the request. So the connection pool is asked whether it has aborted
        // it.
        let was_cut_off = !self.pool().end(answer.is_ok(), reusable);
        let outcome = match answer {
            _ if was_cut_off && lease.is_lost() => return JobOutcome::new(Ending::Abandoned, LOST),
            Err(PostFailure::Unsent(error)) => {
                JobOutcome::new(Ending::Unreached, format!("no connection: {error:#}"))
            }
            _ if was_cut_off => return JobOutcome::new(Ending::Failed, TIMED_OUT),
            Ok(answer) => return outcome_of(&answer),
            Err(PostFailure::Unanswered(error)) => {
                let why = format!("{} gave no complete answer: {error}", self.url.server);
                JobOutcome::new(Ending::Unanswered, why)
            }
        };
        self.try_port();
        outcome
    }

    /// Sends a record on a connection, which is opened first if there is none.
    fn send(
        &self,
        connection: &mut Option<EndpointConnection>,
        task: &Task,
    ) -> Result<EndpointAnswer, PostFailure> {
        let open = || EndpointConnection::open(&self.url.server, self.tls.as_ref());
        let opened = connection.take().map_or_else(open, Ok).map_err(PostFailure::Unsent)?;
        let connection = connection.insert(opened);
        if !self.pool().watch(connection) {
            return Err(PostFailure::Unsent(anyhow!("connecting took longer than --job-timeout")));
        }
        let request = request::encode(self.url, &self.content_type, task);
        connection.exchange(request).map_err(|error| match is_mistake(&error) {
            // A server may report a failed TLS handshake only after the client has begun to send.
            true => PostFailure::Unsent(error.into()),
            false => PostFailure::Unanswered(error),
        })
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

fn outcome_of(&EndpointAnswer { status, retry_after, .. }: &EndpointAnswer) -> JobOutcome {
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
        401 => ": check the user in the URL, and its password",
        415 => ": set --content-type",
        431 => ": --json puts the key and the headers in the body",
        _ => "",
    };
    let retry_after = if ending.is_refusal() { retry_after } else { None };
    JobOutcome { ending, why: format!("status {status}{cure}"), retry_after }
}
