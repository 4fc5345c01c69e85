//! A listener with one port for all shards, so that a proxy that routes by name can stand in front.
//!
//! Any shard accepts a connection, and reads the first message of its TLS handshake. If that names
//! another shard, the socket and these bytes go there. The core only hears of the connection on its
//! final shard, so a request costs what it does on a port of that shard.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, ready};

use futures_lite::future::or;

use super::connection::entrance::{HANDSHAKE_READ_BYTES, HANDSHAKE_TIMEOUT};
use super::listener::{accept_from, hold_back, take_client};
use super::unauthenticated::Unauthenticated;
use crate::driver::shard_io::ShardIo;
use crate::os::executor::{sleep, spawn_local};
use crate::os::socket::Stream;
use hutong_core::shard::boundary::endpoints::SHARD_IN_HOST;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_tls::server::{HelloKind, NameReader};

/// How many sockets may wait to be taken by the shard that their clients name. Further ones count
/// as unauthenticated connections of the shard that has accepted them, so a shard that hangs can't
/// make them pile up.
const ON_THEIR_WAY_MAX: usize = 64;
/// How many addresses are logged whose clients send no name.
const NAMELESS_MAX: usize = 256;

/// A connection that one shard hands to the shard that its client has asked for.
struct Arrival {
    socket: OwnedFd,
    /// The bytes that were already read from the socket.
    first: Vec<u8>,
}

/// One shard's handle of a listener whose shards all share one port.
pub(crate) struct SharedPort {
    names: Arc<Names>,
    arrivals: flume::Receiver<Arrival>,
}

/// The routing table of a shared port, which all shards use.
struct Names {
    /// The queue of each shard, by the shard's host name in lower case.
    shards: BTreeMap<String, flume::Sender<Arrival>>,
    nameless: Mutex<BTreeSet<IpAddr>>,
}

/// The connections that a shard has accepted, and hasn't passed on yet.
#[derive(Default)]
struct Strangers {
    counted: Unauthenticated,
    /// A connection ends when its sender is dropped.
    alive: BTreeMap<ConnectionId, flume::Sender<()>>,
}

impl SharedPort {
    /// Makes a handle for each shard. Returns none if the advertised host has no `{shard}` in it.
    pub(crate) fn of_shards(host: &str, shards: u16) -> Vec<SharedPort> {
        let all = (0..shards).filter(|_| host.contains(SHARD_IN_HOST)).map(|shard| {
            let name = host.replace(SHARD_IN_HOST, &shard.to_string()).to_ascii_lowercase();
            let (sender, receiver) = flume::bounded(ON_THEIR_WAY_MAX);
            ((name.trim_end_matches('.').to_owned(), sender), receiver)
        });
        let (shards, receivers): (_, Vec<_>) = all.unzip();
        let names = Arc::new(Names { shards, nameless: Mutex::default() });
        receivers
            .into_iter()
            .map(|arrivals| SharedPort { names: names.clone(), arrivals })
            .collect()
    }

    /// Accepts clients from these sockets and from other shards, until the shard stops.
    pub(crate) fn accept_clients(
        self,
        io: &Rc<ShardIo>,
        listener: ListenerId,
        sockets: Vec<OwnedFd>,
    ) {
        let strangers = Rc::<RefCell<Strangers>>::default();
        for socket in sockets {
            let names = self.names.clone();
            let strangers = strangers.clone();
            let take = move |io: &Rc<ShardIo>, client| {
                let io = io.clone();
                let names = names.clone();
                let strangers = strangers.clone();
                spawn_local(async move { names.admit(&io, listener, client, &strangers).await })
                    .detach();
            };
            spawn_local(accept_from(io.clone(), listener, socket, take)).detach();
        }
        let io = io.clone();
        spawn_local(async move {
            while let Ok(Arrival { socket, first }) = self.arrivals.recv_async().await {
                if io.unauthenticated.borrow().are_many() {
                    hold_back(&io, listener).await;
                }
                if !io.stopping.get() {
                    take_client(&io, listener, Stream::new(socket), first);
                }
            }
        })
        .detach();
    }
}

impl Names {
    /// Passes a client to the shard that it names, within the limits for unauthenticated
    /// connections.
    async fn admit(
        &self,
        io: &Rc<ShardIo>,
        listener: ListenerId,
        client: Stream,
        strangers: &RefCell<Strangers>,
    ) {
        if let Some(lack) = io.lacks(client.socket().as_raw_fd(), 0, 0) {
            return io.turned_away(lack);
        }
        let Ok(peer) = client.socket().peer_addr() else { return };
        let address = peer.ip().to_canonical();
        let id = io.next_connection();
        let (alive, dropped) = flume::bounded(0);
        let must_go = strangers.borrow_mut().counted.add(address, id);
        strangers.borrow_mut().alive.insert(id, alive);
        if let Some(other) = must_go {
            io.counters.strangers_dropped.up();
            strangers.borrow_mut().alive.remove(&other);
        }
        let given_up = or(async { _ = dropped.recv_async().await }, async {
            sleep(HANDSHAKE_TIMEOUT).await;
            io.counters.connections_timed_out.up();
        });
        or(self.route(io, listener, client, address), given_up).await;
        let mut strangers = strangers.borrow_mut();
        strangers.counted.remove(address, id);
        strangers.alive.remove(&id);
    }

    async fn route(
        &self,
        io: &Rc<ShardIo>,
        listener: ListenerId,
        mut client: Stream,
        address: IpAddr,
    ) {
        let mut reader = NameReader::default();
        let asked = poll_fn(|context| {
            loop {
                let mut scratch = io.scratch.borrow_mut();
                let wire = &mut scratch.memory()[..HANDSHAKE_READ_BYTES];
                // Health checks connect and leave without a byte.
                let Ok(read @ 1..) = ready!(client.poll_read(context, wire)) else {
                    return Poll::Ready(None);
                };
                if let Some(asked) = reader.step(&wire[..read]) {
                    return Poll::Ready(Some(asked));
                }
            }
        });
        match asked.await {
            None => return,
            Some(HelloKind::Name(name)) => {
                if let Some(shard) = self.shards.get(name.trim_end_matches('.')) {
                    let arrival = Arrival { socket: client.into_socket(), first: reader.bytes };
                    let _ = shard.send_async(arrival).await;
                    return;
                }
            }
            Some(HelloKind::Nothing) => self.tell_of_nameless(address),
            Some(HelloKind::Nonsense) => {}
        }
        // Any shard will do for a client's first connection.
        take_client(io, listener, client, reader.bytes);
    }

    fn tell_of_nameless(&self, address: IpAddr) {
        let mut told = self.nameless.lock().unwrap_or_else(PoisonError::into_inner);
        if told.len() < NAMELESS_MAX && told.insert(address) {
            tracing::warn!(
                "a client at {address} sends no server name (SNI) to a port that all shards share, \
                 so it reaches its leaders only by chance: connect by name, and let the client \
                 check the names in certificates"
            );
        }
    }
}
