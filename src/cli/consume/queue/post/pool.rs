//! The HTTP connections to the endpoint of `--post`: those with a request in progress, and idle
//! ones that are kept for the next request.

use std::collections::HashMap;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use super::super::lease::Lease;
use super::connection::EndpointConnection;

/// How long an idle connection is kept. Servers close idle connections after two seconds or more,
/// and a request must not be sent just as that happens.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// A single-threaded server serves one connection until that is closed. So once a new connection
/// has waited this long for its first response, idle connections older than this are closed.
const TURN: Duration = Duration::from_millis(100);

struct Idle {
    connection: EndpointConnection,
    made: Instant,
    /// When the connection's last response arrived.
    answered: Instant,
}

struct RunningPost {
    /// The socket whose shutdown aborts the request. `None` until the request has a connection.
    stream: Option<Arc<TcpStream>>,
    /// When the connection was made, if an earlier request has left it.
    reused_since: Option<Instant>,
    lease: Lease,
    began: Instant,
}

#[derive(Default)]
pub struct ConnectionPool {
    idle: Vec<Idle>,
    requests: HashMap<ThreadId, RunningPost>,
}

impl ConnectionPool {
    /// Begins the calling thread's request. Returns an idle connection for it, if there is one.
    pub fn begin(&mut self, lease: &Lease) -> Option<EndpointConnection> {
        self.close_idle();
        let idle = std::iter::from_fn(|| self.idle.pop()).find(|idle| idle.connection.is_idle());
        let request = RunningPost {
            stream: None,
            reused_since: idle.as_ref().map(|idle| idle.made),
            lease: lease.clone(),
            began: Instant::now(),
        };
        self.requests.insert(thread::current().id(), request);
        idle.map(|idle| idle.connection)
    }

    /// Notes the connection of the calling thread's request. Returns false if the pool has aborted
    /// the request meanwhile.
    pub fn watch(&mut self, connection: &EndpointConnection) -> bool {
        let Some(request) = self.requests.get_mut(&thread::current().id()) else { return false };
        request.stream = Some(connection.stream());
        true
    }

    /// Ends the calling thread's request, and keeps its connection if that is `reusable`. Returns
    /// false if the pool has aborted the request.
    pub fn end(&mut self, is_answered: bool, reusable: Option<EndpointConnection>) -> bool {
        let Some(request) = self.requests.remove(&thread::current().id()) else { return false };
        if !is_answered {
            // After one connection has failed, the server has probably closed the idle ones too.
            self.idle.clear();
        }
        if let Some(connection) = reusable {
            let made = request.reused_since.unwrap_or(request.began);
            self.idle.push(Idle { connection, made, answered: Instant::now() });
        }
        true
    }

    /// Aborts the requests that take longer than `timeout`, or whose records are no longer locked.
    pub fn cut_off(&mut self, timeout: Duration) {
        let is_over =
            |request: &RunningPost| request.lease.is_lost() || request.began.elapsed() >= timeout;
        for (_, request) in self.requests.extract_if(|_, request| is_over(request)) {
            if let Some(stream) = request.stream {
                // This only fails if the connection has ended anyway.
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
    }

    /// Closes the idle connections that the server may close soon, or that may keep a
    /// single-threaded server from serving a new connection.
    pub fn close_idle(&mut self) {
        let is_waiting = |request: &RunningPost| {
            request.reused_since.is_none() && request.began.elapsed() >= TURN
        };
        let may_block = self.requests.values().any(is_waiting);
        self.idle.retain(|idle| {
            idle.answered.elapsed() < IDLE_MAX && (!may_block || idle.made.elapsed() < TURN)
        });
    }
}
