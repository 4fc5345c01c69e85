//! Accepts clients and other nodes. Each shard listens on its own port or on a shared one, on one
//! or more addresses. They are bound before anything is recovered.

use std::fmt;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Result, anyhow};
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, getsockname, listen,
    setsockopt, socket, sockopt,
};

use super::connection::Connection;
use super::wildcard::bindable;
use crate::driver::shard_io::ShardIo;
use crate::os::executor::{let_io_in, sleep, spawn_local};
use crate::os::socket::{Listener, Stream};
use hutong_protocol::model::ids::ListenerId;
use hutong_protocol::security::names::Protocol;

/// How many connections may wait to be accepted.
const BACKLOG: i32 = 4096;
/// How many connections over the client limit are given the chance to prove that they come from
/// other nodes.
const ON_TRIAL_MAX: u16 = 64;
/// How many clients are accepted in a row before other tasks get their turn.
const ACCEPTS_IN_A_ROW: usize = 64;
/// How long to wait if the system has no file descriptor or memory for another client.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often a listener that holds new connections back checks whether the burst of handshakes and
/// logins is over.
const BURST_PAUSE: Duration = Duration::from_millis(5);
/// How often to try again to bind a port that is in use. `IN_USE_PAUSE` is the time in between.
const IN_USE_TRIES: u32 = 10;
const IN_USE_PAUSE: Duration = Duration::from_millis(100);
/// How often to search for a sequence of free ports if the system may choose them.
const PORT_TRIES: usize = 1000;

/// The sockets to which clients and other nodes connect.
#[derive(Debug)]
pub(crate) struct BoundSockets {
    /// The addresses of shard 0. Other nodes try the first one first.
    pub addresses: Vec<SocketAddr>,
    /// The sockets of each shard, one for each address.
    pub sockets: Vec<Vec<OwnedFd>>,
}

impl BoundSockets {
    /// Lets the shards that have no port of their own accept from that of shard 0.
    pub(crate) fn shared_by(mut self, shards: u16) -> Result<BoundSockets> {
        while self.sockets.len() < shards.into() {
            let copies = self.sockets[0].iter().map(OwnedFd::try_clone);
            self.sockets.push(copies.collect::<std::io::Result<_>>()?);
        }
        Ok(self)
    }
}

/// Why a socket can't be bound.
#[derive(Debug, thiserror::Error)]
struct Refused {
    at: SocketAddr,
    shard: u16,
    why: Errno,
}

/// Binds a socket for each shard, on consecutive ports, on each of these addresses that this
/// machine has. All addresses use the same ports. If the port is 0, the system chooses them.
///
/// # Errors
/// A message with the address, if a port is in use or this machine has none of the addresses.
pub(crate) fn bind_all(addresses: &[SocketAddr], shards: u16) -> Result<BoundSockets> {
    if addresses.iter().all(|address| address.port() != 0) {
        return Ok(bind_rows(addresses, shards, false)?);
    }
    let mut last = anyhow!("no port");
    for _ in 0..PORT_TRIES {
        let port = bind_rows(addresses, 1, true)?.addresses[0].port();
        let chosen: Vec<SocketAddr> =
            addresses.iter().map(|address| SocketAddr::new(address.ip(), port)).collect();
        match bind_rows(&chosen, shards, true) {
            Ok(bound_sockets) => return Ok(bound_sockets),
            Err(error) => last = error.into(),
        }
    }
    Err(last.context(format!("found no {shards} free ports in a row")))
}

/// Binds the ports on each address. The first address must be free. If the system has `chosen` the
/// ports, all must be free at once: other ports are found sooner than these are released.
fn bind_rows(addresses: &[SocketAddr], shards: u16, chosen: bool) -> Result<BoundSockets, Refused> {
    let mut bound_sockets = BoundSockets { addresses: Vec::new(), sockets: Vec::new() };
    bound_sockets.sockets.resize_with(shards.into(), Vec::new);
    let mut not_here = None;
    for address in addresses {
        match bind_row(bindable(*address), shards, chosen) {
            Ok((row, first)) => {
                bound_sockets.addresses.push(first);
                bound_sockets.sockets.iter_mut().zip(row).for_each(|(of_shard, socket)| {
                    of_shard.push(socket);
                });
            }
            // A machine without IPv6 has no ::1. A name may also have addresses of other machines.
            Err(refused) if matches!(refused.why, Errno::EADDRNOTAVAIL | Errno::EAFNOSUPPORT) => {
                not_here.get_or_insert(refused);
            }
            Err(refused) if chosen || bound_sockets.addresses.is_empty() => return Err(refused),
            Err(refused) => {
                tracing::warn!("{refused}. Until then clients that try this address end up there");
            }
        }
    }
    match not_here {
        Some(refused) if bound_sockets.addresses.is_empty() => Err(refused),
        _ => Ok(bound_sockets),
    }
}

fn bind_row(
    address: SocketAddr,
    shards: u16,
    chosen: bool,
) -> Result<(Vec<OwnedFd>, SocketAddr), Refused> {
    let mut sockets = Vec::new();
    let mut first = address;
    for shard in 0..shards {
        // `config` has checked that there are enough ports, except if the system has chosen the
        // first.
        let Some(port) = first.port().checked_add(shard) else {
            return Err(Refused { at: first, shard, why: Errno::EADDRINUSE });
        };
        let at = SocketAddr::new(address.ip(), port);
        let tried = if chosen { bind_one(at) } else { bind_patiently(at) };
        let (socket, bound) = tried.map_err(|why| Refused { at, shard, why })?;
        if shard == 0 {
            first = bound;
        }
        sockets.push(socket);
    }
    Ok((sockets, first))
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Refused { at, shard, why } = self;
        write!(f, "can't listen on {at}")?;
        match why {
            Errno::EADDRINUSE => write!(
                f,
                " (shard {shard}): the port is in use. Stop the process that has it, or choose \
                 another with --listen or --listeners"
            ),
            Errno::EADDRNOTAVAIL => write!(
                f,
                ": this machine doesn't have that address. Choose one that it has with \
                 --listen or --listeners"
            ),
            Errno::EACCES => {
                write!(
                    f,
                    ": the port is reserved. Choose one from 1024 on with --listen or --listeners"
                )
            }
            error => write!(f, ": {error}. Choose another with --listen or --listeners"),
        }
    }
}

/// Binds a socket, and retries for a second if the port is in use. io_uring keeps the sockets of a
/// killed process open a little longer than the process.
fn bind_patiently(at: SocketAddr) -> nix::Result<(OwnedFd, SocketAddr)> {
    for _ in 0..IN_USE_TRIES {
        match bind_one(at) {
            Err(Errno::EADDRINUSE) => std::thread::sleep(IN_USE_PAUSE),
            done => return done,
        }
    }
    bind_one(at)
}

/// Binds one socket. It doesn't use SO_REUSEPORT, with which a second broker on the same port would
/// silently get half of the clients.
fn bind_one(at: SocketAddr) -> nix::Result<(OwnedFd, SocketAddr)> {
    let family = if at.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd = socket(family, SockType::Stream, flags, None)?;
    setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    // Accepted sockets inherit TCP_NODELAY from the listening socket.
    setsockopt(&fd, sockopt::TcpNoDelay, &true)?;
    // With TCP keepalive, the kernel notices clients that have vanished. Kafka turns it on too.
    setsockopt(&fd, sockopt::KeepAlive, &true)?;
    bind(fd.as_raw_fd(), &SockaddrStorage::from(at))?;
    listen(&fd, Backlog::new(BACKLOG)?)?;
    let bound: SockaddrStorage = getsockname(fd.as_raw_fd())?;
    let port = match (bound.as_sockaddr_in(), bound.as_sockaddr_in6()) {
        (Some(v4), _) => v4.port(),
        (_, Some(v6)) => v6.port(),
        _ => at.port(),
    };
    Ok((fd, SocketAddr::new(at.ip(), port)))
}

/// Accepts the clients of a listener from these sockets until the shard stops.
pub(crate) fn accept_clients(io: &Rc<ShardIo>, listener: ListenerId, sockets: Vec<OwnedFd>) {
    for socket in sockets {
        let take = move |io: &Rc<ShardIo>, client| take_client(io, listener, client, Vec::new());
        spawn_local(accept_from(io.clone(), listener, socket, take)).detach();
    }
}

pub(super) async fn accept_from(
    io: Rc<ShardIo>,
    id: ListenerId,
    socket: OwnedFd,
    take: impl Fn(&Rc<ShardIo>, Stream),
) {
    let mut listener = Listener::new(socket);
    let mut in_a_row = 0;
    loop {
        if io.unauthenticated.borrow().are_many() {
            hold_back(&io, id).await;
        }
        // `waited` stays false if a client was already in the backlog.
        let mut waited = false;
        let accepted = poll_fn(|context| {
            if io.is_stopping(context.waker()) {
                return Poll::Ready(None);
            }
            let polled = listener.poll_accept(context);
            waited |= polled.is_pending();
            polled.map(Some)
        })
        .await;
        match accepted {
            None => return,
            Some(Ok(client)) => take(&io, client),
            Some(Err(error)) => {
                io.warnings.say(|| {
                    format!(
                        "can't take a client: {error}; raise the limit of open files (ulimit -n)"
                    )
                });
                sleep(ACCEPT_PAUSE).await;
            }
        }
        in_a_row = if waited { 0 } else { in_a_row + 1 };
        if in_a_row >= ACCEPTS_IN_A_ROW {
            in_a_row = 0;
            let_io_in().await;
        }
    }
}

/// Leaves the rest of a burst of connections in the kernel's backlog. Accepting them would push out
/// unauthenticated clients that only wait for this shard, or that are about to finish their login.
pub(super) async fn hold_back(io: &ShardIo, listener: ListenerId) {
    if io.tls.borrow().node.listener(listener).1 == Protocol::Plaintext {
        return;
    }
    drop(io.handshakes.reserve(1).await);
    while io.unauthenticated.borrow().is_in_burst(io.clock.time()) {
        sleep(BURST_PAUSE).await;
    }
}

/// Begins a connection. `first` are the bytes of its handshake that were read already.
pub(super) fn take_client(io: &Rc<ShardIo>, listener: ListenerId, stream: Stream, first: Vec<u8>) {
    let descriptor = stream.socket().as_raw_fd();
    let clients = io.clients() + 1;
    if let Some(lack) = io.lacks(descriptor, clients, ON_TRIAL_MAX) {
        return io.turned_away(lack);
    }
    // A connection over the limit may come from another node, for which there is always room. Its
    // first bytes will tell.
    let lack = io.lacks(descriptor, clients, 0);
    Connection::start(io, io.next_connection(), stream, listener, lack, first);
}
