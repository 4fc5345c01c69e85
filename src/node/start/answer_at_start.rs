//! Answers other nodes while this shard waits for a repair of its own journals and isn't open yet.
//!
//! Other nodes that wait for a repair as well may need entries from this one. Without answers,
//! nodes that have all lost something would wait for each other for ever.
//!
//! The shard only says which node it belongs to, and what its files hold at a journal position that
//! another node names. The other node checks whether that is the entry it has lost. All other
//! connections are closed, and their clients will try again. Users are stored in the catalog, which
//! isn't open yet. So where nodes need a certificate, no login can replace it.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::data_dir::{group_dir, names_in, segment_of_name};
use crate::disk::segment_source::DirSource;
use hutong_core::shard::ShardConfig;
use hutong_core::shard::peers::handshake::own_hello;
use hutong_core::shard::peers::hello::{ADMIN_CLIENT, Hello, put_hello_answer};
use hutong_core::shard::peers::refusal::refusal_of_admin_client;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::repair::{
    JournalQuestion, NoSums, NotHeld, Sums, put_held, put_sums,
};
use hutong_core::shard::repair::at_start::{BEHIND_ALL, held};
use hutong_protocol::duplex::{self, Frames, Kind};
use hutong_protocol::limits::{JOURNAL_QUESTIONS_MAX, SMALL_FRAME_BYTES_MAX};
use hutong_protocol::model::ids::{ListenerId, RaftGroupId};
use hutong_protocol::model::position::Position;
use hutong_tls::NodeTls;

/// How long a connection may be silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often, in milliseconds, a thread that accepts connections checks whether the repair is over.
const CHECK_INTERVAL_MS: u16 = 100;

/// The threads that answer other nodes during a repair at the start. They end when this is dropped.
pub(crate) struct Answers {
    acceptors: Vec<JoinHandle<()>>,
    shared: Arc<Shared>,
}

/// The state that the threads which answer other nodes share.
struct Shared {
    hello: Hello,
    tls: NodeTls,
    dir: PathBuf,
    segment_bytes: u64,
    is_over: AtomicBool,
    connections: AtomicUsize,
}

impl Answers {
    /// Begins to accept connections on the shard's sockets.
    pub fn begin(
        config: &ShardConfig,
        tls: &NodeTls,
        dir: &Path,
        sockets: &[Vec<OwnedFd>],
    ) -> Answers {
        let shared = Arc::new(Shared {
            hello: own_hello(config),
            tls: tls.clone(),
            dir: dir.to_path_buf(),
            segment_bytes: config.segment_bytes,
            is_over: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
        });
        let begin = |(id, socket): (ListenerId, &OwnedFd)| {
            let listener = TcpListener::from(socket.try_clone()?);
            let shared = shared.clone();
            let name = format!("mend-{}", config.shard);
            std::thread::Builder::new().name(name).spawn(move || accept(&listener, id, &shared))
        };
        let mut acceptors = Vec::new();
        let listeners = (0..).map(ListenerId).zip(sockets);
        let sockets =
            listeners.flat_map(|(id, sockets)| sockets.iter().map(move |socket| (id, socket)));
        for acceptor in sockets.map(begin) {
            match acceptor {
                Ok(acceptor) => acceptors.push(acceptor),
                Err(error) => {
                    tracing::warn!("can't answer other nodes that are damaged as well: {error}");
                }
            }
        }
        Answers { acceptors, shared }
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        // Once the accepting threads have ended, only the shard uses the sockets.
        for acceptor in self.acceptors.drain(..) {
            let _ = acceptor.join();
        }
    }
}

/// Accepts connections. The socket is non-blocking, since it belongs to the shard.
fn accept(listener: &TcpListener, id: ListenerId, shared: &Arc<Shared>) {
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
        let begun = std::thread::Builder::new().name("mend-answers".into()).spawn(move || {
            // Whatever the error was, the other node will connect again.
            let _ = answer_all(stream, id, &of_thread);
            of_thread.connections.fetch_sub(1, Ordering::Relaxed);
        });
        if begun.is_err() {
            shared.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Answers the questions of one connection.
fn answer_all(socket: TcpStream, id: ListenerId, shared: &Shared) -> Result<()> {
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(SILENCE_TIMEOUT))?;
    socket.set_write_timeout(Some(SILENCE_TIMEOUT))?;
    let mut stream = shared.tls.accept_node(socket, id)?;
    let mut source = DirSource::new(&shared.dir);
    let mut is_welcome = false;
    loop {
        let received = read_frame(&mut stream)?;
        let frame = Frames::new(&received, SMALL_FRAME_BYTES_MAX).cut()?;
        let frame = frame.filter(|frame| frame.kind == Kind::Request).context("no request")?;
        let mut payload = Vec::new();
        match Request::decode(frame.payload)? {
            Request::Hello(hello) if hello.node == ADMIN_CLIENT => {
                let answer = match refusal_of_admin_client(&shared.hello, &hello) {
                    Some(why) => Err(why.into()),
                    None => Ok(shared.hello.clone()),
                };
                is_welcome = answer.is_ok();
                put_hello_answer(&answer, &mut payload);
            }
            Request::Journal(question) if is_welcome => match question {
                // Before the group is open, this node doesn't know what is committed, and leads
                // nobody.
                JournalQuestion::Entry(_) | JournalQuestion::Led(..) => {}
                JournalQuestion::Sums(place) if place.at == BEHIND_ALL => {
                    let sums = extent(shared, place.group)?;
                    put_sums(sums.as_ref().ok_or(NoSums::NotHere), &mut payload);
                }
                JournalQuestion::Sums(_) => put_sums(Err(NoSums::Busy), &mut payload),
                JournalQuestion::Held(place) => {
                    let found = held(&mut source, shared.segment_bytes, place);
                    let found = found.as_ref().map(|(_, bytes)| &bytes[..]);
                    put_held(found.ok_or(NotHeld::Nothing), &mut payload);
                }
            },
            // A node that waits for a repair can't use entries that it is given. It asks for those
            // it needs.
            Request::Damaged { .. } | Request::Give { .. } if is_welcome => {}
            _ => bail!("nothing else is answered here"),
        }
        if shared.is_over.load(Ordering::Relaxed) {
            bail!("the shard goes on");
        }
        let mut answer = Vec::new();
        duplex::put(&mut answer, Kind::Answer, frame.serial, &payload);
        stream.write_all(&answer)?;
    }
}

/// Tells where a group's journal begins, if there is one. No entry is known to be committed.
fn extent(shared: &Shared, group: RaftGroupId) -> Result<Option<Sums>> {
    let dir = group_dir(&shared.dir, group);
    let names = if dir.try_exists()? { names_in(&dir)? } else { Vec::new() };
    let first = names.iter().filter_map(|name| segment_of_name(name, "segment-")).min();
    Ok(first.map(|first| {
        let start = Position(first.0 * shared.segment_bytes);
        Sums { start, end: start, next: BEHIND_ALL, is_damaged: false, entries: Vec::new() }
    }))
}

/// Reads the next frame, including its length.
fn read_frame(stream: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let bytes = u32::from_be_bytes(length) as usize;
    if bytes > SMALL_FRAME_BYTES_MAX {
        bail!("{bytes} bytes are no question");
    }
    let mut received = length.to_vec();
    received.resize(length.len() + bytes, 0);
    stream.read_exact(&mut received[length.len()..])?;
    Ok(received)
}
