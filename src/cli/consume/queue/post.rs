//! Posts a record to the endpoint of `--post`, and tells a job that fails from an endpoint that is
//! down. A job waits for its endpoint under its lock, so that costs no delivery.

use std::collections::HashMap;
use std::io::{ErrorKind, Read};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use anyhow::ensure;
use ureq::config::Config;
use ureq::{Agent, Error, Timeout};

use super::board::Board;
use super::lease::{LOST, Lease, TIMED_OUT};
use super::request::{self, CONNECT_TIMEOUT, Url};
use super::task::{Outcome, Task};
use crate::cli::complain;
use crate::cli::limits::POST_HEADER_BYTES_MAX;
use hutong_client::connection::dial;
use hutong_client::records::retry::TICK;
use hutong_protocol::kafka::share::Verdict;
use hutong_tls::https::agent_for;

/// The pause before a request is repeated doubles up to this, unless the endpoint names one.
const PAUSE_MAX: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How often the port is tried while it is down, and while the worker is idle.
pub const DOWN_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the log says that jobs wait.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A job has failed if it is turned away this often, each time after other jobs were accepted.
const OVERTAKEN_MAX: u32 = 5;

pub struct Post<'a> {
    board: &'a Board,
    url: &'a Url,
    pub is_json: bool,
    timeout: Duration,
    config: Config,
    /// Each has one connection, so that a request can be ended without the others.
    idle_agents: Mutex<Vec<Agent>>,
    /// The requests under way, each with the time at which it began.
    requests: Mutex<HashMap<ThreadId, (Agent, Lease, Instant)>>,
    accepted: AtomicU64,
    logged: Mutex<Option<Instant>>,
}

/// The result of one request.
enum Try {
    Ended(Outcome),
    /// The endpoint, or a proxy in front of it, takes no job now. It may say for how long.
    TurnedAway(u16, Option<Duration>),
    /// The request wasn't sent.
    Unreached(Error),
    /// The request may have been sent, but has no answer.
    Broken(Error),
}

impl<'a> Post<'a> {
    pub fn new(board: &'a Board, url: &'a Url, is_json: bool, timeout: Duration) -> Post<'a> {
        // As on loopback, no proxy counts: one that is meant for downloads must not get the jobs.
        let config = agent_for(&url.whole.to_string(), true, CONNECT_TIMEOUT).config().clone();
        let (idle_agents, requests, accepted, logged) = Default::default();
        Post { board, url, is_json, timeout, config, idle_agents, requests, accepted, logged }
    }

    /// Posts a task until the endpoint has judged it.
    pub fn run(&self, task: &Task, lease: &Lease) -> Outcome {
        let fail = |why: &str| (Verdict::Release, why.to_owned());
        if task.fields.iter().map(|it| it.1.len()).sum::<usize>() > POST_HEADER_BYTES_MAX {
            return fail(
                "its key and headers are too large for HTTP: --json puts them in the body",
            );
        }
        let (server, mut pause) = (&self.url.server, TICK);
        let (mut has_broken, mut overtaken, mut accepted) = (false, 0, self.accepted.load(Relaxed));
        loop {
            let mut wait = pause;
            match self.try_once(task, lease) {
                Try::Ended(outcome) => return outcome,
                Try::TurnedAway(status, asked) => {
                    let before = std::mem::replace(&mut accepted, self.accepted.load(Relaxed));
                    overtaken += u32::from(status != 429 && accepted > before);
                    if overtaken == OVERTAKEN_MAX {
                        return fail(&format!("status {status}, while other jobs succeed"));
                    }
                    self.log(&format!("{server} answers with status {status}"));
                    wait = asked.unwrap_or(pause).clamp(pause, RETRY_AFTER_MAX);
                }
                Try::Unreached(error) if self.probe() => {
                    self.log(&format!("can't connect to {server}: {error}"));
                }
                Try::Unreached(_) => {}
                // The first time, the server may have stopped, or closed a kept connection. The
                // second time, the job may be what makes it crash.
                Try::Broken(error) => {
                    self.probe();
                    if std::mem::replace(&mut has_broken, true) {
                        return fail(&format!("{server} gave no answer: {error}"));
                    }
                }
            }
            pause = (pause * 2).min(PAUSE_MAX);
            let until = Instant::now() + wait;
            while Instant::now() < until || self.board.lock().is_endpoint_down {
                thread::sleep(TICK);
                if lease.is_lost() {
                    return fail(LOST);
                } else if self.board.lock().is_stopping {
                    return fail("the worker stops, and the endpoint hasn't taken it");
                }
            }
        }
    }

    fn try_once(&self, task: &Task, lease: &Lease) -> Try {
        let agents = || self.idle_agents.lock().expect("nothing panics");
        let requests = || self.requests.lock().expect("nothing panics");
        let agent = agents().pop().unwrap_or_else(|| self.config.new_agent());
        let id = thread::current().id();
        requests().insert(id, (agent.clone(), lease.clone(), Instant::now()));
        let answer = request::send(&agent, self.url.whole.clone(), self.is_json, task);
        let was_ended = requests().remove(&id).is_none();
        let (status, retry_after) = match answer {
            Ok(answer) => answer,
            Err(_) if lease.is_lost() => return Try::Ended((Verdict::Release, LOST.into())),
            Err(error) if is_unsent(&error) => return Try::Unreached(error),
            Err(_) if was_ended => return Try::Ended((Verdict::Release, TIMED_OUT.into())),
            Err(error) => {
                // The server has probably closed the other kept connections, too.
                agents().clear();
                return Try::Broken(error);
            }
        };
        agents().extend((!was_ended).then_some(agent));
        let (verdict, cure) = match status.as_u16() {
            200..300 => (Verdict::Accept, ""),
            300..400 => (Verdict::Release, ": give --post the URL to which it leads"),
            400 | 422 => (Verdict::Reject, ""),
            431 => (Verdict::Release, ": --json puts the key and the headers in the body"),
            status @ (429 | 502 | 503) => return Try::TurnedAway(status, retry_after),
            _ => (Verdict::Release, ""),
        };
        self.accepted.fetch_add((verdict == Verdict::Accept).into(), Relaxed);
        Try::Ended((verdict, format!("status {status}{cure}")))
    }

    /// Ends the requests that take too long or have lost their locks, until the worker ends.
    pub fn keep_watching(&self) {
        while !self.board.lock().is_over {
            thread::sleep(TICK);
            let mut requests = self.requests.lock().expect("nothing panics");
            requests
                .extract_if(|_, (_, lease, began)| {
                    lease.is_lost() || began.elapsed() >= self.timeout
                })
                .for_each(|(_, (agent, ..))| agent.shutdown());
        }
    }

    /// Keeps trying the port until the worker stops, so that no job is fetched while it is down.
    pub fn keep_probing(&self) {
        let mut last = Instant::now();
        while !self.board.lock().is_stopping {
            thread::sleep(TICK);
            let interval = match &*self.board.lock() {
                state if state.is_endpoint_down => DOWN_INTERVAL,
                state if state.jobs.is_empty() => IDLE_INTERVAL,
                _ => {
                    last = Instant::now();
                    continue;
                }
            };
            if last.elapsed() >= interval {
                // A server with one thread accepts nothing while it has a kept connection.
                self.idle_agents.lock().expect("nothing panics").clear();
                self.probe();
                last = Instant::now();
            }
        }
    }

    /// Finds out whether the port takes connections. It sends nothing, since a simple server would
    /// take any request for a job.
    pub fn probe(&self) -> bool {
        let server = &self.url.server;
        let connect = || {
            let mut socket = dial(server, CONNECT_TIMEOUT)?;
            // A forwarder, such as Docker's, accepts even if nothing listens behind it.
            socket.set_read_timeout(Some(TICK))?;
            let is_open = socket.read(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
            ensure!(is_open, "{server} doesn't wait for a request");
            Ok(())
        };
        let found = connect();
        let was_down =
            self.board.change(|it| std::mem::replace(&mut it.is_endpoint_down, found.is_err()));
        match (&found, was_down) {
            (Err(error), false) => complain(&format!("{error:#}; jobs wait for the endpoint")),
            (Ok(()), true) => complain(&format!("{server} takes connections, so jobs go on")),
            _ => {}
        }
        found.is_ok()
    }

    fn log(&self, why: &str) {
        let mut logged = self.logged.lock().expect("nothing panics");
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            complain(&format!("{why}; jobs wait for the endpoint"));
        }
    }
}

fn is_unsent(error: &Error) -> bool {
    use ErrorKind::{AddrNotAvailable, ConnectionRefused, InvalidData, NetworkUnreachable};
    match error {
        // InvalidData is the kind of all mistakes with TLS.
        Error::Io(error) => matches!(
            error.kind(),
            ConnectionRefused | NetworkUnreachable | AddrNotAvailable | InvalidData
        ),
        Error::Timeout(Timeout::Connect) | Error::HostNotFound => true,
        _ => matches!(error, Error::Tls(_) | Error::Rustls(_)),
    }
}
