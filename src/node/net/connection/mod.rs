//! The connection of a client or another node. It has one task that reads frames, and one that
//! writes responses.
//!
//! An idle connection holds no buffer. A client has at most one read in the inbox, and waits for
//! the turn that takes it. All that a turn gives to a connection leaves in one write. Timeouts are
//! found by a regular check of all connections. Timers would have to be set and cleared for every
//! frame.
//!
//! - `entrance`: the TLS handshake of an accepted connection
//! - `responses`: queues and writes what the core sends

pub(super) mod entrance;
mod responses;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr, Shutdown};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::frames::{CutFrames, Partial};
use super::transport::Transport;
use crate::driver::shard_io::{Lack, ShardIo};
use crate::os::executor::spawn_local;
use hutong_core::journal::buffer::Buffer;
use hutong_core::shard::input::Input;
use hutong_core::shard::output::ResponseSlice;
use hutong_protocol::model::ids::{ConnectionId, DIALED_CONNECTION, ListenerId};
use hutong_protocol::model::time::Time;
use hutong_tls::mistakes::is_mistake;

/// How long the queued responses may take to leave before a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How many bytes count as progress while other connections wait for memory.
const PROGRESS_BYTES_CONTENDED: usize = 64 << 10;
/// How long a connection over the client limit has to prove that it comes from another node.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that a connection over the limit of clients gets to prove that it is from another node.
#[derive(Clone, Copy)]
struct Trial {
    until: Time,
    /// The limit on clients that this connection exceeds.
    lack: Lack,
}

/// A connection, which its two tasks and the driver share.
pub struct Connection {
    id: ConnectionId,
    listener: ListenerId,
    /// The address of the other side.
    address: IpAddr,
    /// Whether this node has opened the connection, to another node.
    dialed: bool,
    /// Whether the other side is a node: this node has opened the connection, or the other side has
    /// shown a node's certificate. Where nodes need no certificate, a node's hello is enough.
    to_node: Cell<bool>,
    /// Set for a connection over the limit of clients, which only stays if it is from another node.
    on_trial: Cell<Option<Trial>>,
    /// Whether the connection is still in its TLS handshake or its first login.
    is_unauthenticated: Cell<bool>,
    handshake_by: Cell<Option<Time>>,
    transport: RefCell<Transport>,
    reader: RefCell<Option<Waker>>,
    writer: RefCell<Option<Waker>>,
    queue: RefCell<VecDeque<ResponseSlice>>,
    /// How many bytes of the first queued part were sent.
    sent_of_first: Cell<usize>,
    paused: Cell<bool>,
    /// Whether to close the connection once the queue is empty.
    closing: Cell<bool>,
    /// Whether the connection has ended, for whatever reason.
    dead: Cell<bool>,
    tasks: Cell<u8>,
    /// Since when nothing has arrived, although a frame is incomplete.
    half_frame_since: Cell<Option<Time>>,
    /// Since when a large frame has waited for the core to handle it.
    held_since: Cell<Option<Time>>,
    /// Since when nothing was sent, although something is queued.
    unread_since: Cell<Option<Time>>,
    /// When the oldest queued part was queued. Set once its writing has begun.
    handed_at: Cell<Option<Time>>,
    close_by: Cell<Option<Time>>,
}

/// The error with which a connection's reader or writer ends. It has no details, since nothing
/// depends on them.
struct Ended;

impl Connection {
    /// Reports a connection to the core and starts its two tasks. If `lack` names a limit that was
    /// reached, the connection ends soon. It stays if it comes from another node, or if there is
    /// room when its first frame arrives. `first` are bytes of a TLS handshake that were read
    /// already.
    pub fn start(
        io: &Rc<ShardIo>,
        id: ConnectionId,
        transport: impl Into<Transport>,
        listener: ListenerId,
        lack: Option<Lack>,
        first: Vec<u8>,
    ) {
        let dialed = id.0 & DIALED_CONNECTION != 0;
        let transport: Transport = transport.into();
        // A listener at `[::]` sees a client of IPv4 as `::ffff:10.0.0.7`. Quotas and limits name
        // it `10.0.0.7`.
        let peer = transport.stream.socket().peer_addr().ok();
        let address = peer.map(|peer| peer.ip().to_canonical());
        let host = address.map_or(String::new(), |address| address.to_string());
        let on_trial = lack.map(|lack| Trial { until: io.clock.time() + TRIAL_TIMEOUT, lack });
        let connection = Rc::new(Connection {
            id,
            listener,
            address: address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            dialed,
            to_node: Cell::new(dialed),
            on_trial: Cell::new(on_trial),
            is_unauthenticated: Cell::new(false),
            handshake_by: Cell::new(None),
            transport: RefCell::new(transport),
            reader: RefCell::default(),
            writer: RefCell::default(),
            queue: RefCell::default(),
            sent_of_first: Cell::new(0),
            paused: Cell::new(false),
            closing: Cell::new(false),
            dead: Cell::new(false),
            tasks: Cell::new(2),
            half_frame_since: Cell::new(None),
            held_since: Cell::new(None),
            unread_since: Cell::new(None),
            handed_at: Cell::new(None),
            close_by: Cell::new(None),
        });
        if dialed {
            io.to_nodes.update(|count| count + 1);
        }
        io.connections.borrow_mut().insert(id, connection.clone());
        io.counters.connections_opened.up();
        io.inbox.push(Input::ConnectionOpened { connection: id, host, listener });
        // `spawn_local` runs a task up to its first wait before it returns.
        let writer = connection.clone();
        let writer_io = io.clone();
        spawn_local(async move {
            let _ = writer.write_all(&writer_io).await;
            writer.end_task(&writer_io);
        })
        .detach();
        let io = io.clone();
        spawn_local(async move {
            let _ = connection.read_all(&io, first).await;
            connection.end_task(&io);
        })
        .detach();
    }

    /// Calls `show` with each page that unsent responses to a client keep in memory. Connections to
    /// other nodes are skipped, since they have their own limit.
    pub(crate) fn unread_buffers(&self, mut show: impl FnMut(&Buffer)) {
        if self.to_node.get() {
            return;
        }
        for part in self.queue.borrow().iter() {
            if let ResponseSlice::Buffer { buffer, .. } = part {
                show(buffer);
            }
        }
    }

    /// Closes the connection once everything that is queued has left.
    pub fn close(&self, now: Time) {
        self.closing.set(true);
        self.close_by.set(Some(now + CLOSE_TIMEOUT));
        wake(&self.writer);
    }

    /// Stops reading until `resume` is called.
    pub fn pause(&self) {
        self.paused.set(true);
    }

    /// Reads from the socket again after `pause`.
    pub(crate) fn resume(&self) {
        self.paused.set(false);
        wake(&self.reader);
    }

    /// Ends the connection if it has made no progress for too long. If it is making progress with a
    /// frame, tells the core so.
    pub(crate) fn sweep(&self, now: Time, io: &ShardIo) {
        let over = |since: &Cell<Option<Time>>, limit| {
            since.get().is_some_and(|began| now.since(began) >= limit)
        };
        let timings = io.timings.get();
        let half_frame_timeout =
            if self.is_pressed(io) { timings.half_frame_contended } else { timings.half_frame };
        let by = |by: &Cell<Option<Time>>| by.get().is_some_and(|by| now >= by);
        if !self.dead.get()
            && let Some(Trial { until, lack }) = self.on_trial.get()
            && now >= until
        {
            io.turned_away(lack);
            return self.kill();
        }
        if !self.dead.get()
            && (by(&self.close_by)
                || by(&self.handshake_by)
                || over(&self.half_frame_since, half_frame_timeout)
                || (self.is_pressed(io) && over(&self.held_since, timings.held_contended))
                || over(&self.unread_since, timings.unread))
        {
            io.counters.connections_timed_out.up();
            self.kill();
        } else if self.half_frame_since.get().is_some() {
            io.inbox.push_quietly(Input::Receiving { connection: self.id });
        }
    }

    /// Whether the connection must hurry because others wait for the memory it holds. This never
    /// applies to a connection that this node has opened to another node.
    fn is_pressed(&self, io: &ShardIo) -> bool {
        !self.dialed && io.budgets.is_contended()
    }

    /// Makes both tasks end now.
    fn kill(&self) {
        self.dead.set(true);
        // Shutting the socket down wakes any operation that waits for it in the kernel. An error
        // means that the socket is already closed.
        let _ = self.transport.borrow().stream.socket().shutdown(Shutdown::Both);
        wake(&self.reader);
        wake(&self.writer);
    }

    /// Notes that the connection's reader or writer has ended, and makes the other one end. The
    /// last of the two tells the core.
    fn end_task(&self, io: &ShardIo) {
        self.tasks.set(self.tasks.get() - 1);
        if self.tasks.get() > 0 {
            self.transport.borrow_mut().say_goodbye();
            self.kill();
            return;
        }
        if self.is_unauthenticated.get() {
            io.unauthenticated.borrow_mut().remove(self.address, self.id);
        }
        self.queue.borrow_mut().clear();
        io.connections.borrow_mut().remove(&self.id);
        if self.to_node.get() {
            io.to_nodes.update(|count| count - 1);
        }
        io.counters.connections_closed.up();
        io.inbox.push(Input::ConnectionClosed { connection: self.id });
    }

    async fn read_all(&self, io: &Rc<ShardIo>, first: Vec<u8>) -> Result<(), Ended> {
        if !self.dialed {
            self.enter(io, first).await?;
        }
        let mut partial = Partial::default();
        let mut progress = 0;
        let mut has_spoken = self.dialed;
        partial.is_of_node = self.dialed;
        let mut turn = None;
        loop {
            self.may_read(io).await?;
            let read = poll_fn(|context| self.poll_read(context, io, &mut partial)).await?;
            let Some((bytes, cut)) = read else { return Err(Ended) };
            progress += bytes;
            if !partial.is_begun() {
                self.half_frame_since.set(None);
                partial.rest();
            } else if self.half_frame_since.get().is_none()
                || !self.is_pressed(io)
                || progress >= PROGRESS_BYTES_CONTENDED
            {
                self.half_frame_since.set(Some(io.clock.time()));
                progress = 0;
            }
            if let Some(entry) = cut.entry {
                io.inbox.push(entry.into_input(self.id));
                turn = Some(io.inbox.turn_done());
            }
            if let Some(frames) = cut.frames {
                if !has_spoken {
                    has_spoken = true;
                    partial.is_of_node = self.speaks_first(io, &frames)?;
                }
                io.inbox.push(Input::Frames { connection: self.id, frames });
                turn = Some(io.inbox.turn_done());
            }
            if let Some(total) = cut.reserve {
                // The wait for memory isn't the client's fault, so it doesn't count toward the
                // timeout of an incomplete frame.
                self.half_frame_since.set(None);
                let reservation = io.budgets.reserve(total, self.to_node.get()).await;
                partial.grant(total, reservation);
                self.half_frame_since.set(Some(io.clock.time()));
            }
            // The entries of all Raft groups that a leader has sent together stay in one turn.
            if partial.reads_entries() {
                if io.inbox.has_room() && cut.paid.is_none() {
                    continue;
                }
                io.inbox.has_more_to_read();
            }
            if let Some(turn) = turn.take() {
                turn.await;
            }
            if let Some(_paid) = cut.paid.filter(|_| self.paused.get()) {
                self.held_since.set(Some(io.clock.time()));
                self.may_read(io).await?;
                self.held_since.set(None);
            }
        }
    }

    /// Waits while the core has paused this connection, or while the inbox is full.
    async fn may_read(&self, io: &ShardIo) -> Result<(), Ended> {
        loop {
            if self.paused.get() || self.closing.get() {
                // The client can't send the rest of its frame while nothing is read.
                self.half_frame_since.set(None);
            }
            poll_fn(|context| {
                if self.dead.get() {
                    return Poll::Ready(Err(Ended));
                }
                if self.paused.get() || self.closing.get() {
                    *self.reader.borrow_mut() = Some(context.waker().clone());
                    return Poll::Pending;
                }
                Poll::Ready(Ok(()))
            })
            .await?;
            if io.inbox.has_room() {
                return Ok(());
            }
            io.inbox.emptied().await;
        }
    }

    /// Reads once. `None` means the end of the stream, or bytes that can't be frames.
    fn poll_read(
        &self,
        context: &mut Context<'_>,
        io: &ShardIo,
        partial: &mut Partial,
    ) -> Poll<Result<Option<(usize, CutFrames)>, Ended>> {
        if self.dead.get() {
            return Poll::Ready(Err(Ended));
        }
        let mut scratch = io.scratch.borrow_mut();
        let is_unauthenticated = self.is_unauthenticated.get();
        let space = partial.space(&mut scratch, is_unauthenticated || io.budgets.is_contended());
        let asked = space.len();
        let mut transport = self.transport.borrow_mut();
        let read = match transport.poll_read(context, space) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(0)) => return Poll::Ready(Ok(None)),
            Poll::Ready(Ok(read)) => read,
            Poll::Ready(Err(error)) => return Poll::Ready(Err(self.broken(io, &error))),
        };
        io.counters.reads.up();
        io.counters.received_bytes.add(read as u64);
        let has_more = read == asked || !transport.stream.is_drained();
        let cut = match is_unauthenticated {
            true => partial.take_from_unauthenticated(&scratch, read),
            false => partial.take(&mut scratch, read, |total| {
                io.budgets.try_reserve(total, self.to_node.get())
            }),
        };
        if has_more && !partial.reads_entries() {
            io.inbox.has_more_to_read();
        }
        match cut {
            Ok(cut) => Poll::Ready(Ok(Some((read, cut)))),
            Err(bad) => {
                io.counters.frames_bad.up();
                self.warn_of_frame(io, bad);
                Poll::Ready(Ok(None))
            }
        }
    }

    /// Logs an error of TLS. Errors of the socket are everyday events, and aren't logged.
    #[cold]
    fn broken(&self, io: &ShardIo, error: &std::io::Error) -> Ended {
        if is_mistake(error) {
            self.warn(io, error);
        }
        Ended
    }
}

fn wake(waker: &RefCell<Option<Waker>>) {
    let waker = waker.borrow_mut().take();
    if let Some(waker) = waker {
        waker.wake();
    }
}
