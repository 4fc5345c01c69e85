//! A request that is being answered: its body, and the state of its connection.

use std::cell::Cell;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use tokio::time::Instant;

use super::message::{ConnectionEnds, Response};
use super::stop::StopNotice;
use crate::os::host;
use hutong_protocol::limits::HTTP_REQUEST_BYTES_MAX;

/// Why a request isn't carried out, as a status of HTTP and a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub status: u16,
    pub why: String,
}

impl Refusal {
    /// A refusal with this status and reason.
    pub fn new(status: u16, why: impl Into<String>) -> Refusal {
        Refusal { status, why: why.into() }
    }
}

impl From<Refusal> for Response {
    fn from(Refusal { status, why }: Refusal) -> Response {
        Response::error(status, why + "\n")
    }
}

/// The state of a connection.
pub(super) struct HttpClient {
    pub route: ConnectionEnds,
    connected: Instant,
    timeout: Duration,
    /// When the connection is closed, unless its request gets to the next step.
    pub deadline: Cell<Instant>,
    /// Whether the connection must not be closed to make room for another.
    pub is_at_work: Cell<bool>,
    /// How many bytes the site has left for large bodies.
    room: Rc<Cell<usize>>,
    socket: RawFd,
    pub stop: StopNotice,
}

impl HttpClient {
    pub fn new(
        socket: &impl AsRawFd,
        route: ConnectionEnds,
        timeout: Duration,
        room: Rc<Cell<usize>>,
        stop: StopNotice,
    ) -> HttpClient {
        let connected = Instant::now();
        HttpClient {
            route,
            connected,
            timeout,
            deadline: Cell::new(connected + timeout),
            is_at_work: Cell::new(false),
            room,
            socket: socket.as_raw_fd(),
            stop,
        }
    }

    /// When the client has connected, or a request has last got to its next step.
    pub fn last_active(&self) -> Instant {
        self.deadline.get() - self.timeout
    }

    /// Begins the next step of a request.
    pub fn renew(&self) {
        self.deadline.set(Instant::now() + self.timeout);
    }
}

/// A site's handle of a request. The memory that the request has taken counts until it is dropped.
pub struct Call {
    body: Incoming,
    client: Rc<HttpClient>,
    /// The bytes that the request holds in memory.
    bytes: usize,
}

impl Call {
    pub(super) fn new(body: Incoming, client: Rc<HttpClient>) -> Call {
        Call { body, client, bytes: 0 }
    }

    /// When the client has connected.
    pub fn connected(&self) -> Instant {
        self.client.connected
    }

    /// Keeps the connection from being closed to make room for another, until the response is made.
    pub fn begin_work(&self) {
        self.client.is_at_work.set(true);
    }

    /// Whether the client has closed its connection, or its own side of it. The server doesn't
    /// notice that by itself, since such a client may still want its response.
    pub fn has_hung_up(&self) -> bool {
        host::has_peer_closed(self.client.socket)
    }

    /// Waits until the node stops. A request that only waits should be answered then.
    pub async fn stopping(&self) {
        self.client.stop.given().await;
    }

    /// Whether the body may be larger than those that every site takes.
    pub fn may_be_large(&self) -> bool {
        self.body.size_hint().upper().is_none_or(|bytes| bytes > HTTP_REQUEST_BYTES_MAX as u64)
    }

    /// Receives the body.
    ///
    /// # Errors
    /// As soon as the body is known to be too large, to be cut off, or to find no room.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, Refusal> {
        let too_large = || {
            Refusal::new(
                413,
                format!("the body has more than {bytes_max} bytes: send a smaller one"),
            )
        };
        if self.body.size_hint().lower() > bytes_max as u64 {
            return Err(too_large());
        }
        let mut body = Vec::new();
        while let Some(frame) = self.body.frame().await {
            let why = "the body is cut off, or its chunks are malformed: send it again";
            let frame = frame.map_err(|_| Refusal::new(400, why))?;
            let Some(piece) = frame.data_ref() else { continue };
            if piece.len() > bytes_max - body.len() {
                return Err(too_large());
            }
            self.hold(piece.len())?;
            body.extend_from_slice(piece);
        }
        self.client.renew();
        Ok(body)
    }

    /// Counts more memory for this request.
    ///
    /// # Errors
    /// If the site's requests hold too much together.
    pub fn hold(&mut self, bytes: usize) -> Result<(), Refusal> {
        let more = counted(self.bytes + bytes) - counted(self.bytes);
        let why = "the node holds too many large bodies at once: try again";
        let left = self.client.room.get().checked_sub(more);
        self.client.room.set(left.ok_or_else(|| Refusal::new(503, why))?);
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.client.room.set(self.client.room.get() + counted(self.bytes));
    }
}

/// The first bytes of each request aren't counted, so large bodies never keep small ones out.
fn counted(bytes: usize) -> usize {
    bytes.saturating_sub(HTTP_REQUEST_BYTES_MAX)
}
