//! Connects to a shard of another node.
//!
//! Each attempt ends with exactly one input for the core: `ConnectionOpened` or `DialFailed`. There
//! are no retries here, since the core decides about them.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::rc::Rc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};

use super::connection::Connection;
use super::transport::Transport;
use crate::driver::shard_io::ShardIo;
use crate::os::executor::{sleep, spawn_blocking, spawn_local};
use crate::os::socket::Stream;
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_tls::mistakes::{is_hang_up, is_mistake, mistake};
use hutong_tls::negotiation::Negotiation;
use hutong_tls::session::Session;

/// How long to wait for an address to answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes in one read of the handshake.
const HANDSHAKE_READ_BYTES: usize = 8 << 10;

/// Begins to connect. `connection` is the id that the core has given it.
pub fn dial(io: &Rc<ShardIo>, connection: ConnectionId, host: String, port: u16) {
    let io = io.clone();
    spawn_local(async move {
        match open(&io, &host, port).await {
            Ok(opened) => {
                Connection::start(&io, connection, opened, ListenerId::default(), None, Vec::new())
            }
            Err(error) => {
                let reason = format!("can't connect to port {port} of {host}: {error}");
                if is_mistake(&error) {
                    // The core only logs the first failure to connect to a node, which often has
                    // another cause. So a disagreement about TLS is logged by the task that dials.
                    io.warnings.say(|| reason.clone());
                }
                io.inbox.push(Input::DialFailed { connection, reason });
            }
        }
    })
    .detach();
}

/// Connects, with TLS if this node has a certificate for that.
async fn open(io: &ShardIo, host: &str, port: u16) -> io::Result<Transport> {
    let mut transport = Transport::from(connect(host, port).await?);
    let node = io.tls.borrow().node.clone();
    let Some(tls) = node.dials() else { return Ok(transport) };
    let shaken = shake_hands(&mut transport.stream, tls.begin(host)?);
    let too_late = async {
        sleep(HANDSHAKE_TIMEOUT).await;
        Err(io::Error::new(ErrorKind::TimedOut, "it doesn't answer the TLS handshake"))
    };
    match futures_lite::future::or(shaken, too_late).await {
        Ok(session) => {
            transport.secure(session);
            Ok(transport)
        }
        Err(error) if node.falls_back(&error) => Ok(connect(host, port).await?.into()),
        Err(error) if is_hang_up(&error) => Err(mistake(
            "it has closed the connection in the TLS handshake: does it have --peer-certificate?",
        )),
        Err(error) => Err(error),
    }
}

async fn shake_hands(stream: &mut Stream, mut negotiation: Negotiation) -> io::Result<Session> {
    let mut wire = vec![0; HANDSHAKE_READ_BYTES];
    let mut read = 0;
    loop {
        let mut reply = Vec::new();
        let result = negotiation.step(&wire[..read], &mut reply);
        result.and(send(stream, &reply).await)?;
        if negotiation.is_done() {
            return Ok(negotiation.finish());
        }
        read = poll_fn(|context| stream.poll_read(context, &mut wire)).await?;
        if read == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
}

async fn send(stream: &mut Stream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let sent = poll_fn(|context| stream.poll_write(context, &[IoSlice::new(bytes)])).await?;
        bytes = &bytes[sent..];
    }
    Ok(())
}

/// Tries the addresses of a host, one after the other.
async fn connect(host: &str, port: u16) -> io::Result<Stream> {
    let mut why_not = io::Error::other("the name has no address");
    for address in addresses(host, port).await? {
        match connect_to(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => why_not = error,
        }
    }
    Err(why_not)
}

/// Looks up a host's addresses. IPv4 comes first, since that is where a node listens if its name
/// has both.
async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    // Looking up a name may take seconds. The shard must not stop for that.
    let name = host.to_string();
    let look_up = move || (name.as_str(), port).to_socket_addrs().map(Vec::from_iter);
    let mut found = spawn_blocking("resolver", look_up).await??;
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

async fn connect_to(address: SocketAddr) -> io::Result<Stream> {
    let stream = Stream::connect(address, CONNECT_TIMEOUT).await?;
    // A connection attempt to a local port without a listener may create a socket that is connected
    // to itself. It would block the port for the process that needs it.
    let socket = stream.socket();
    if socket.local_addr()? == socket.peer_addr()? {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    socket.set_nodelay(true)?;
    setsockopt(socket, sockopt::KeepAlive, &true)?;
    Ok(stream)
}
