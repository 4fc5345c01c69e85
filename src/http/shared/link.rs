//! A connection to a broker on which a task waits without blocking its thread. The blocking client
//! makes the connection and logs in, so this only sends requests.

use std::io;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::{Buf, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::limits::PORT_BROKER_TIMEOUT;
use hutong_client::connection::{Connection, put_frame};
use hutong_client::login::renew_after;
use hutong_node::http::{HttpStream, Refusal};

/// The client id of all requests, by which a quota can name them.
const CLIENT_ID: &str = "hutong-http";
/// Most responses fit into this, and so take one system call.
const FIRST_READ_BYTES: usize = 2048;

/// What a connection is used for. A quota pauses a whole connection, so the kinds don't share one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ConnectionPurpose {
    Questions,
    Produce,
    Fetch,
}

/// A connection that has logged in, and has no request under way.
pub struct Link {
    pub broker: i32,
    pub purpose: ConnectionPurpose,
    stream: HttpStream,
    correlation_id: i32,
    /// The broker handles no request before this time, because of a quota.
    pub paused_until: Instant,
    pub used: Instant,
    /// When the login is nearly over, if the broker limits it.
    ends: Option<Instant>,
    _file: OwnedSemaphorePermit,
}

impl Link {
    pub fn new(
        broker: i32,
        purpose: ConnectionPurpose,
        connection: Connection,
        _file: OwnedSemaphorePermit,
    ) -> io::Result<Link> {
        let now = Instant::now();
        let ends = connection.session().and_then(|session| now.checked_add(renew_after(session)));
        let stream = HttpStream::adopt(connection.into_stream())?;
        Ok(Link {
            broker,
            purpose,
            stream,
            correlation_id: 0,
            paused_until: now,
            used: now,
            ends,
            _file,
        })
    }

    /// Whether the login still counts, and the broker hasn't closed the connection. A batch that is
    /// sent on a closed one would be in doubt for nothing.
    pub fn is_open(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        let mut byte = [0];
        let read = Pin::new(&mut self.stream).poll_read(&mut context, &mut ReadBuf::new(&mut byte));
        read.is_pending() && self.ends.is_none_or(|ends| Instant::now() < ends)
    }

    /// The socket's file descriptor.
    pub fn descriptor(&self) -> RawFd {
        self.stream.descriptor()
    }

    /// Notes the throttle time of a response.
    pub fn pause(&mut self, throttle_ms: i32) {
        self.paused_until = self.used + Duration::from_millis(throttle_ms.max(0) as u64);
    }

    /// Sends a request, which the broker may hold for `wait`. The connection only comes back with
    /// the response, since a late one would be taken for that of the next request.
    pub async fn ask<R: Request>(
        self,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<(Link, R::Response), Refusal> {
        self.ask_within(version, request, wait, |_| true).await
    }

    /// Like [`Link::ask`], but the connection is closed unless there `is_room` for the response's
    /// bytes. A response that waited for room would take that memory in the kernel.
    pub async fn ask_within<R: Request>(
        mut self,
        version: i16,
        request: &R,
        wait: Duration,
        is_room: impl FnOnce(usize) -> bool,
    ) -> Result<(Link, R::Response), Refusal> {
        let broker = self.broker;
        let deadline = self.paused_until.max(Instant::now()) + wait + PORT_BROKER_TIMEOUT;
        let outcome = timeout_at(deadline, self.exchange(version, request, is_room)).await;
        let why = match outcome {
            Ok(Ok(response)) => {
                return Ok((Link { used: Instant::now(), ..self }, response));
            }
            Ok(Err(error)) => format!("the connection to broker {broker} broke: {error}"),
            Err(_) => format!("broker {broker} doesn't answer"),
        };
        Err(Refusal::new(503, why))
    }

    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        is_room: impl FnOnce(usize) -> bool,
    ) -> Result<R::Response> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let mut frame = Vec::with_capacity(request.compute_size(version)? + 64);
        put_frame(&mut frame, version, self.correlation_id, CLIENT_ID, request)?;
        self.stream.write_all(&frame).await?;
        self.stream.flush().await?;
        drop(frame);
        let mut received = BytesMut::with_capacity(FIRST_READ_BYTES);
        self.fill(&mut received, size_of::<u32>()).await?;
        let length = received.get_u32() as usize;
        ensure!(is_room(length), "the node has no memory for its response");
        self.fill(&mut received, length).await?;
        let mut body = received.freeze();
        let header = ResponseHeader::decode(&mut body, R::Response::header_version(version))?;
        ensure!(header.correlation_id == self.correlation_id, "it has answered another request");
        R::Response::decode(&mut body, version)
    }

    async fn fill(&mut self, received: &mut BytesMut, bytes: usize) -> Result<()> {
        while received.len() < bytes {
            // A read that leaves room tells tokio that the socket is empty, which saves a call.
            received.reserve(bytes + 1 - received.len());
            ensure!(self.stream.read_buf(received).await? > 0, "the broker has closed it");
        }
        Ok(())
    }
}
