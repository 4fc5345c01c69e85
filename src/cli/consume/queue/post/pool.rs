//! The connections to the endpoint: those with a request, and those that are kept for the next one.

use std::collections::HashMap;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use ureq::Agent;

use super::super::lease::Lease;

/// Servers close idle connections after two seconds or more, which a request must not run into.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// A server with one thread serves a connection until that is closed. So while a new connection
/// waits for its first answer, no other is kept beyond this age.
const TURN: Duration = Duration::from_millis(100);

/// A client with one connection, so that its request can be ended without the others.
struct Client {
    agent: Agent,
    made: Instant,
    /// When its last answer came.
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
    /// A client for this thread's request.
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

    /// Takes this thread's client back. Returns false if its request was cut off.
    pub fn end(&mut self, is_answered: bool) -> bool {
        let Some(request) = self.requests.remove(&thread::current().id()) else { return false };
        if is_answered {
            self.idle.push(Client { answered: Some(Instant::now()), ..request.client });
        } else {
            // The server has probably closed the other kept connections, too.
            self.idle.clear();
        }
        true
    }

    /// Cuts off the requests that take too long or have lost their locks.
    pub fn cut_off(&mut self, timeout: Duration) {
        let is_over =
            |request: &Request| request.lease.is_lost() || request.began.elapsed() >= timeout;
        for (_, request) in self.requests.extract_if(|_, request| is_over(request)) {
            request.client.agent.shutdown();
        }
    }

    /// Closes the kept connections that the server may close soon, or that may block others.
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
