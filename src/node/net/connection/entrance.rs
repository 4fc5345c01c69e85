//! The beginning of an accepted connection: its TLS handshake, its time before a login, and the
//! decision whether it is a client or another node.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_lite::future::or;

use super::{Connection, Ended};
use crate::driver::shard_io::ShardIo;
use crate::os::executor::sleep;
use hutong_core::shard::input::Input;
use hutong_core::shard::peers::wire;
use hutong_protocol::kafka::frame::{FrameError, LENGTH_BYTES};
use hutong_protocol::limits::UNAUTHENTICATED_MAX;
use hutong_protocol::security::names::TlsPeer;
use hutong_tls::client::is_tls_record;
use hutong_tls::mistakes::{is_mistake, is_refused_certificate, mistake};
use hutong_tls::server::{HANDSHAKE_BYTE, NOT_TLS_ALERT, PLAIN_ON_TLS, TLS_ON_PLAIN};
use hutong_tls::session::Session;

/// How long a whole handshake may take.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes in one read before the handshake is done.
pub(crate) const HANDSHAKE_READ_BYTES: usize = 16 << 10;
/// How long a refused client has to read its alert, and how often it is read meanwhile.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const LINGER_READS_MAX: usize = 16;

impl Connection {
    /// Does everything that comes before the first frame of an accepted connection.
    pub(super) async fn enter(&self, io: &ShardIo, first: Vec<u8>) -> Result<(), Ended> {
        let protocol = io.tls.borrow().node.listener(self.listener).1;
        if protocol.has_tls() {
            self.expect_handshake(io);
        } else if protocol.has_sasl() {
            self.become_unauthenticated(io);
        }
        if !io.tls.borrow().node.may_shake_hands(self.listener) {
            return Ok(());
        }
        // The box keeps the state of a handshake out of the memory of idle connections.
        let secured = Box::pin(or(self.until_dead(), self.secure(io, protocol.has_tls(), first)));
        let Some(peer) = secured.await? else { return Ok(()) };
        self.handshake_by.set(None);
        if peer == TlsPeer::Node {
            self.count_as_node(io);
        }
        if peer == TlsPeer::Node || !protocol.has_sasl() {
            self.admit(io);
        }
        io.inbox.push_quietly(Input::Secured { connection: self.id, peer });
        Ok(())
    }

    fn expect_handshake(&self, io: &ShardIo) {
        self.handshake_by.set(Some(io.clock.time() + HANDSHAKE_TIMEOUT));
        self.become_unauthenticated(io);
    }

    fn become_unauthenticated(&self, io: &ShardIo) {
        self.is_unauthenticated.set(true);
        let must_go = io.unauthenticated.borrow_mut().add(self.address, self.id);
        if let Some(other) = must_go.and_then(|id| io.connection(id)) {
            io.counters.strangers_dropped.up();
            let why = format!(
                "more than {UNAUTHENTICATED_MAX} connections are in their handshake or login, and \
                 this address has the most of them"
            );
            other.warn(io, &why);
            other.kill();
        }
    }

    /// Ends the limits for unauthenticated connections.
    pub fn admit(&self, io: &ShardIo) {
        if self.is_unauthenticated.take() {
            io.unauthenticated.borrow_mut().admit(self.address, self.id, io.clock.time());
        }
    }

    async fn until_dead<T>(&self) -> Result<T, Ended> {
        poll_fn(|context| {
            *self.reader.borrow_mut() = Some(context.waker().clone());
            if self.dead.get() { Poll::Ready(Err(Ended)) } else { Poll::Pending }
        })
        .await
    }

    /// Does the TLS handshake, and returns the identity of the other side. `None` means that the
    /// connection uses plain text.
    async fn secure(
        &self,
        io: &ShardIo,
        expects_tls: bool,
        first: Vec<u8>,
    ) -> Result<Option<TlsPeer>, Ended> {
        // The core hears of the connection first, and may close it before it costs a handshake.
        io.inbox.turn_done().await;
        // Health checks connect and leave without a byte. That is no failed handshake.
        let is_tls = match first.first() {
            Some(byte) => *byte,
            None => self.next_byte().await.map_err(|_| Ended)?,
        } == HANDSHAKE_BYTE;
        match (is_tls, expects_tls) {
            (false, false) => return Ok(None),
            (true, false) => self.expect_handshake(io),
            (_, true) => {}
        }
        // The core holds back addresses that connect too often.
        self.may_read(io).await?;
        let shaken = match is_tls {
            true => self.shake_hands(io, first).await,
            false => self.send(&NOT_TLS_ALERT).await.and(Err(mistake(PLAIN_ON_TLS))),
        };
        match shaken {
            Ok((session, peer)) => {
                io.counters.tls_handshakes.up();
                io.counters.tls_handshakes_resumed.add(session.is_resumed().into());
                self.transport.borrow_mut().secure(session);
                Ok(Some(peer))
            }
            Err(error) => {
                io.counters.tls_handshakes_failed.up();
                if is_refused_certificate(&error) {
                    let why = error.to_string();
                    io.inbox.push(Input::CertificateRefused { connection: self.id, why });
                }
                if is_mistake(&error) {
                    self.warn(io, &error);
                    or(self.linger(io), sleep(LINGER_TIMEOUT)).await;
                }
                Err(Ended)
            }
        }
    }

    async fn shake_hands(
        &self,
        io: &ShardIo,
        mut first: Vec<u8>,
    ) -> io::Result<(Session, TlsPeer)> {
        let threads = io.access.borrow().handshakes().expect("this listener may shake hands");
        let mut handshake = Box::new(io.tls.borrow_mut().begin(self.listener));
        loop {
            let is_cheap = handshake.is_nearly_done();
            // A slot for computing the handshake is only taken once bytes have arrived. It is never
            // held while the other side is waited for.
            let place = if is_cheap { None } else { Some(io.handshakes.reserve(1).await) };
            let wire = match std::mem::take(&mut first) {
                none if none.is_empty() => self.receive(io, <[u8]>::to_vec).await?,
                first => first,
            };
            let step = move || {
                let mut reply = Vec::new();
                (handshake.step(&wire, &mut reply), reply, handshake)
            };
            let (outcome, reply);
            (outcome, reply, handshake) =
                if is_cheap { step() } else { threads.compute(step).await };
            drop(place);
            let sent = self.send(&reply).await;
            if let Some(done) = outcome? {
                return sent.and(Ok(done));
            }
            sent?;
            self.next_byte().await?;
        }
    }

    /// Reads on after a refusal. To close a socket with unread bytes resets the connection, and the
    /// other side would lose the alert.
    async fn linger(&self, io: &ShardIo) {
        let _ = self.transport.borrow().stream.socket().shutdown(Shutdown::Write);
        for _ in 0..LINGER_READS_MAX {
            if self.receive(io, |_| ()).await.is_err() {
                return;
            }
        }
    }

    /// Waits for a byte, and leaves it in the socket.
    async fn next_byte(&self) -> io::Result<u8> {
        poll_fn(|context| self.transport.borrow_mut().stream.poll_peek(context)).await
    }

    /// Reads once, and gives the bytes to `take`.
    async fn receive<T>(&self, io: &ShardIo, mut take: impl FnMut(&[u8]) -> T) -> io::Result<T> {
        poll_fn(|context| {
            let mut scratch = io.scratch.borrow_mut();
            let wire = &mut scratch.memory()[..HANDSHAKE_READ_BYTES];
            Poll::Ready(
                match ready!(self.transport.borrow_mut().stream.poll_read(context, wire))? {
                    0 => Err(ErrorKind::UnexpectedEof.into()),
                    read => Ok(take(&wire[..read])),
                },
            )
        })
        .await
    }

    async fn send(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let pieces = [IoSlice::new(bytes)];
            let sent = poll_fn(|context| self.transport.borrow_mut().poll_write(context, &pieces));
            bytes = &bytes[sent.await?..];
        }
        Ok(())
    }

    /// Where nodes need no certificate, the first frames show whether this is a node or a client. A
    /// client may stay only if the client limit allows it. Returns whether a node has said hello.
    pub(super) fn speaks_first(&self, io: &ShardIo, frames: &[u8]) -> Result<bool, Ended> {
        let is_hello = wire::is_hello(&frames[LENGTH_BYTES..]);
        if is_hello && io.tls.borrow().node.takes_plain_nodes(self.listener) {
            self.count_as_node(io);
        } else if self.on_trial.take().is_some() {
            let descriptor = self.transport.borrow().stream.socket().as_raw_fd();
            if let Some(lack) = io.lacks(descriptor, io.clients(), 0) {
                io.turned_away(lack);
                return Err(Ended);
            }
        }
        Ok(is_hello && self.to_node.get())
    }

    fn count_as_node(&self, io: &ShardIo) {
        self.on_trial.set(None);
        if !self.to_node.replace(true) {
            io.to_nodes.update(|count| count + 1);
        }
    }

    /// Logs bytes that can't be frames. Most often they are TLS.
    pub(super) fn warn_of_frame(&self, io: &ShardIo, bad: FrameError) {
        let is_tls = matches!(bad, FrameError::TooLong { bytes, .. }
            if is_tls_record(&(bytes as u32).to_be_bytes()));
        if is_tls && self.dialed {
            self.warn(io, &"it expects TLS: give this node --peer-certificate");
        } else if is_tls {
            self.warn(io, &TLS_ON_PLAIN);
        } else if self.is_unauthenticated.get() {
            self.warn(io, &format_args!("before its login, {bad}"));
        } else {
            io.warnings.say(|| format!("closed a connection: {bad}"));
        }
    }

    /// Logs why this connection ends.
    pub(super) fn warn(&self, io: &ShardIo, why: &dyn std::fmt::Display) {
        let tls = io.tls.borrow();
        let address = self.address;
        let (name, protocol) = tls.node.listener(self.listener);
        let protocol = protocol.name();
        io.warnings.say(|| match self.dialed {
            true => format!("lost the connection to the node at {address}: {why}"),
            false => {
                format!("listener {name} ({protocol}) closed a connection of {address}: {why}")
            }
        });
    }
}
