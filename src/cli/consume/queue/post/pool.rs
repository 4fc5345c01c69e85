//! The HTTP connections to the endpoint of `--post`: those with a request in progress, and idle
//! ones that are kept for the next request.

use std::collections::HashMap;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use ureq::Agent;

use super::super::lease::Lease;

/// How long an idle connection is kept. Servers close idle connections after two seconds or more,
/// and a request must not be sent just as that happens.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// A single-threaded server serves one connection until that is closed. So once a new connection
/// has waited this long for its first response, idle connections older than this are closed.
const TURN: Duration = Duration::from_millis(100);

/// An HTTP client with a single connection, so that its request can be aborted without affecting
/// other requests.
struct Client {
    agent: Agent,
    made: Instant,
    /// When the connection's last response arrived. `None` before the first response.
    answered: Option<Instant>,
}

struct Request {
    client: Client,
    lease: Lease,
    began: Instant,
}

#[derive(Default)]
pub struct Pool {
    idle: Vec<Client>,
    requests: HashMap<ThreadId, Request>,
}

impl Pool {
    /// Takes an idle or a new HTTP client for the calling thread's request.
    pub fn begin(&mut self, lease: &Lease, new_agent: impl FnOnce() -> Agent) -> Agent {
        self.close_idle();
        let began = Instant::now();
        let new = || Client { agent: new_agent(), made: began, answered: None };
        let client = self.idle.pop().unwrap_or_else(new);
        let agent = client.agent.clone();
        self.requests
            .insert(thread::current().id(), Request { client, lease: lease.clone(), began });
        agent
    }

    /// Returns the calling thread's HTTP client to the pool. The result is false if the pool has
    /// aborted the request.
    pub fn end(&mut self, is_answered: bool) -> bool {
        let Some(request) = self.requests.remove(&thread::current().id()) else { return false };
        if is_answered {
            self.idle.push(Client { answered: Some(Instant::now()), ..request.client });
        } else {
            // After one connection has failed, the server has probably closed the idle ones too.
            self.idle.clear();
        }
        true
    }

    /// Aborts the requests that take longer than `timeout`, or whose records are no longer locked.
    pub fn cut_off(&mut self, timeout: Duration) {
        let is_over =
            |request: &Request| request.lease.is_lost() || request.began.elapsed() >= timeout;
        for (_, request) in self.requests.extract_if(|_, request| is_over(request)) {
            request.client.agent.shutdown();
        }
    }

    /// Closes the idle connections that the server may close soon, or that may keep a
    /// single-threaded server from serving a new connection.
    pub fn close_idle(&mut self) {
        let is_waiting = |request: &Request| {
            request.client.answered.is_none() && request.began.elapsed() >= TURN
        };
        let may_block = self.requests.values().any(is_waiting);
        self.idle.retain(|client| {
            client.answered.is_some_and(|at| at.elapsed() < IDLE_MAX)
                && (!may_block || client.made.elapsed() < TURN)
        });
    }
}
