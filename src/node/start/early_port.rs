//! Serves the peer protocol on a node's sockets before a shard does, with a thread for each
//! connection.
//!
//! All other connections are closed, and their clients will try again. Users are stored in the
//! catalog, which isn't open yet. So where nodes need a certificate, no login can replace it.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use hutong_core::shard::peers::wire::Request;
use hutong_protocol::duplex::{self, FrameKind, Frames};
use hutong_protocol::limits::{JOURNAL_QUESTIONS_MAX, SMALL_FRAME_BYTES_MAX};
use hutong_protocol::model::ids::ListenerId;
use hutong_tls::NodeTls;

/// How long a connection may be silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often, in milliseconds, a thread that accepts connections checks whether it must end.
const CHECK_INTERVAL_MS: u16 = 100;

/// Answers the requests of one connection.
pub(super) trait Conversation {
    /// Returns the payload of the answer. An error closes the connection.
    fn answer(&mut self, request: Request<'_>) -> Result<Vec<u8>>;
}

/// The threads that accept connections. They end when this is dropped.
pub(super) struct EarlyPort {
    acceptors: Vec<JoinHandle<()>>,
    shared: Arc<EarlyPortState>,
}

/// The state that the threads share.
struct EarlyPortState {
    tls: NodeTls,
    converse: Box<dyn Fn() -> Box<dyn Conversation> + Send + Sync>,
    is_over: AtomicBool,
    connections: AtomicUsize,
}

impl EarlyPort {
    /// Begins to accept connections on the sockets of each listener. `converse` is called for each
    /// connection.
    pub fn open<C: Conversation + 'static>(
        tls: &NodeTls,
        sockets: &[Vec<OwnedFd>],
        converse: impl Fn() -> C + Send + Sync + 'static,
    ) -> EarlyPort {
        let shared = Arc::new(EarlyPortState {
            tls: tls.clone(),
            converse: Box::new(move || Box::new(converse())),
            is_over: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
        });
        let begin = |(id, socket): (ListenerId, &OwnedFd)| {
            let listener = TcpListener::from(socket.try_clone()?);
            let shared = shared.clone();
            let thread = std::thread::Builder::new().name("early-port".into());
            thread.spawn(move || accept(&listener, id, &shared))
        };
        let mut acceptors = Vec::new();
        let listeners = (0..).map(ListenerId).zip(sockets);
        let sockets =
            listeners.flat_map(|(id, sockets)| sockets.iter().map(move |socket| (id, socket)));
        for acceptor in sockets.map(begin) {
            match acceptor {
                Ok(acceptor) => acceptors.push(acceptor),
                Err(error) => tracing::warn!("can't answer other nodes during the start: {error}"),
            }
        }
        EarlyPort { acceptors, shared }
    }
}

impl Drop for EarlyPort {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        // Once the accepting threads have ended, only the shard uses the sockets.
        for acceptor in self.acceptors.drain(..) {
            let _ = acceptor.join();
        }
    }
}

/// Accepts connections. The socket is non-blocking, since a shard may use it later.
fn accept(listener: &TcpListener, id: ListenerId, shared: &Arc<EarlyPortState>) {
    while !shared.is_over.load(Ordering::Relaxed) {
        let mut waits = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
        if poll(&mut waits, PollTimeout::from(CHECK_INTERVAL_MS)) != Ok(1) {
            continue;
        }
        let Ok((stream, _)) = listener.accept() else {
            // Either the connection is gone again, or there are no free file descriptors.
            std::thread::sleep(Duration::from_millis(CHECK_INTERVAL_MS.into()));
            continue;
        };
        if shared.connections.load(Ordering::Relaxed) >= JOURNAL_QUESTIONS_MAX {
            continue;
        }
        shared.connections.fetch_add(1, Ordering::Relaxed);
        let of_thread = shared.clone();
        let begun = std::thread::Builder::new().name("early-answers".into()).spawn(move || {
            // Whatever the error was, the other node will connect again.
            let _ = answer_all(stream, id, &of_thread);
            of_thread.connections.fetch_sub(1, Ordering::Relaxed);
        });
        if begun.is_err() {
            shared.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Answers the requests of one connection.
fn answer_all(socket: TcpStream, id: ListenerId, shared: &EarlyPortState) -> Result<()> {
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(SILENCE_TIMEOUT))?;
    socket.set_write_timeout(Some(SILENCE_TIMEOUT))?;
    let mut stream = shared.tls.accept_node(socket, id)?;
    let mut conversation = (shared.converse)();
    loop {
        let received = read_frame(&mut stream)?;
        let frame = Frames::new(&received, SMALL_FRAME_BYTES_MAX).cut()?;
        let frame = frame.filter(|frame| frame.kind == FrameKind::Request).context("no request")?;
        let payload = conversation.answer(Request::decode(frame.payload)?)?;
        ensure!(!shared.is_over.load(Ordering::Relaxed), "the start goes on");
        let mut answer = Vec::new();
        duplex::put(&mut answer, FrameKind::Answer, frame.serial, &payload);
        stream.write_all(&answer)?;
    }
}

/// Reads the next frame, including its length.
fn read_frame(stream: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let bytes = u32::from_be_bytes(length) as usize;
    ensure!(bytes <= SMALL_FRAME_BYTES_MAX, "{bytes} bytes are no question");
    let mut received = length.to_vec();
    received.resize(length.len() + bytes, 0);
    stream.read_exact(&mut received[length.len()..])?;
    Ok(received)
}
