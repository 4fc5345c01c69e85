//! The TCP connection to the endpoint of `--post`. A job may take any time, so only TCP keepalive
//! can tell a slow server from one that has vanished. The HTTP library's own sockets have no
//! options for keepalive.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, RustlsConnector, Transport,
};
use ureq::{Agent, Error};

use hutong_client::connection::{Endpoint, dial};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The seconds of silence after which TCP sends its first keepalive probe.
const KEEPALIVE_IDLE: u32 = 10;
/// The seconds between two keepalive probes.
const KEEPALIVE_INTERVAL: u32 = 5;
const KEEPALIVE_PROBES: u32 = 4;
/// A connection is dead when the other host has acknowledged nothing for this many milliseconds.
const DEAD_MS: u32 = 1000 * (KEEPALIVE_IDLE + KEEPALIVE_PROBES * KEEPALIVE_INTERVAL);
/// The size of a request that the endpoint's kernel acknowledges even while a busy server doesn't
/// read it. For a larger request, `TCP_USER_TIMEOUT` is turned off, and only the system's limit on
/// retransmissions applies.
const WINDOW_BYTES: usize = 32 << 10;

/// An HTTP client whose connections go to `server`, and use TCP keepalive.
pub fn agent(config: &Config, server: &Endpoint) -> Agent {
    let connector = Dial(server.clone()).chain(RustlsConnector::default());
    Agent::with_parts(config.clone(), Unsent(connector), NoLookup)
}

/// Whether a request has failed before it had a connection.
pub fn is_unsent(error: &Error) -> bool {
    // All TLS errors have the kind `InvalidData`. A server may report a failed handshake only after
    // the client has begun to send.
    matches!(error, Error::Io(error)
        if matches!(error.kind(), ErrorKind::NotConnected | ErrorKind::InvalidData))
}

/// Wraps a connector, and gives all its errors the kind `NotConnected`, which [`is_unsent`]
/// recognizes.
#[derive(Debug)]
struct Unsent<C>(C);

impl<C: Connector> Connector for Unsent<C> {
    type Out = C::Out;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<C::Out>, Error> {
        let unsent = |error: Error| io::Error::new(ErrorKind::NotConnected, error.into_io());
        Ok(self.0.connect(details, None).map_err(unsent)?)
    }
}

/// A resolver that resolves nothing, because the connector [`Dial`] looks the host up itself.
#[derive(Debug)]
struct NoLookup;

impl Resolver for NoLookup {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        Ok(self.empty())
    }
}

#[derive(Debug)]
struct Dial(Endpoint);

impl Connector for Dial {
    type Out = Socket;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<Socket>, Error> {
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        let socket = Socket::open(&self.0, buffers)?;
        let handle = Arc::downgrade(&socket.stream);
        (details.register_shutdown)(handle)?;
        Ok(Some(socket))
    }
}

#[derive(Debug)]
struct Socket {
    stream: Arc<TcpStream>,
    buffers: LazyBuffers,
    timeout: Option<Duration>,
    /// How many bytes were sent since bytes were last received from the server.
    unanswered: usize,
}

impl Socket {
    fn open(server: &Endpoint, buffers: LazyBuffers) -> io::Result<Socket> {
        let stream = dial(server, CONNECT_TIMEOUT).map_err(io::Error::other)?;
        setsockopt(&stream, sockopt::KeepAlive, &true)?;
        setsockopt(&stream, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE)?;
        setsockopt(&stream, sockopt::TcpKeepInterval, &KEEPALIVE_INTERVAL)?;
        setsockopt(&stream, sockopt::TcpKeepCount, &KEEPALIVE_PROBES)?;
        setsockopt(&stream, sockopt::TcpUserTimeout, &DEAD_MS)?;
        Ok(Socket {
            stream: Arc::new(stream),
            buffers,
            timeout: Some(CONNECT_TIMEOUT),
            unanswered: 0,
        })
    }

    fn set_timeout(&mut self, timeout: NextTimeout) -> io::Result<()> {
        let timeout = timeout.not_zero().map(|after| *after);
        if std::mem::replace(&mut self.timeout, timeout) != timeout {
            self.stream.set_read_timeout(timeout)?;
            self.stream.set_write_timeout(timeout)?;
        }
        Ok(())
    }

    fn set_unanswered(&mut self, bytes: usize) -> io::Result<()> {
        let is_large = bytes > WINDOW_BYTES;
        let was_large = self.unanswered > WINDOW_BYTES;
        self.unanswered = bytes;
        if was_large != is_large {
            let ms = if is_large { 0 } else { DEAD_MS };
            setsockopt(&*self.stream, sockopt::TcpUserTimeout, &ms)?;
        }
        Ok(())
    }
}

impl Transport for Socket {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.set_timeout(timeout)?;
        self.set_unanswered(self.unanswered + amount)?;
        let sent = (&*self.stream).write_all(&self.buffers.output()[..amount]);
        Ok(sent.map_err(as_timeout)?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.set_timeout(timeout)?;
        let amount = loop {
            match (&*self.stream).read(self.buffers.input_append_buf()) {
                Ok(amount) => break amount,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The error's kind is hidden, since the HTTP library would take a connection reset
                // for the end of a body that has no length.
                Err(error) => return Err(io::Error::other(as_timeout(error)).into()),
            }
        };
        self.buffers.input_appended(amount);
        self.set_unanswered(0)?;
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        let peeked = self.stream.set_nonblocking(true).and_then(|()| self.stream.peek(&mut [0]));
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            && self.stream.set_nonblocking(false).is_ok()
    }
}

/// A socket reports its timeout as `WouldBlock`, which TLS would take for a reason to try again.
fn as_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use nix::sys::socket::getsockopt;

    use super::*;

    #[test]
    fn a_silent_host_is_given_up_but_not_a_server_that_reads_a_large_request_late() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server =
            Endpoint { host: "127.0.0.1".into(), port: listener.local_addr().unwrap().port() };
        let mut socket = Socket::open(&server, LazyBuffers::new(1, 1)).unwrap();
        assert!(getsockopt(&*socket.stream, sockopt::KeepAlive).unwrap());
        for (unanswered, ms) in [(100, 30_000), (WINDOW_BYTES + 1, 0), (0, 30_000)] {
            socket.set_unanswered(unanswered).unwrap();
            assert_eq!(getsockopt(&*socket.stream, sockopt::TcpUserTimeout), Ok(ms));
        }
    }
}
