//! The HTTP/1.1 server of the metrics, the web UI and the REST APIs. hyper speaks the protocol, and
//! this module keeps the limits on connections, sizes and time.
//!
//! Each [`Site`] has a port and a thread of its own, so that load on one never delays another. No
//! client can block that thread.
//!
//! - `clients`: accepts connections, and closes the oldest when there are too many
//! - `connection`: the requests of one connection, and their deadlines
//! - `call`: the body of a request, which is limited while it arrives
//! - `message`: requests and responses, as the sites see them
//! - `jobs`: threads for work that blocks
//! - `stream`: a socket with or without TLS
//! - `hosts`: the check of the Host header

mod call;
mod clients;
mod connection;
pub mod hosts;
mod jobs;
mod message;
mod stream;

use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::runtime::{Builder, LocalOptions};

pub use call::{Call, Refusal};
use hutong_tls::server::Handshake;
pub use jobs::{Jobs, Priority};
pub use message::{ConnectionEnds, Request, Response};
pub use stream::HttpStream;

/// How long to wait if the system has no thread or no file descriptor left.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(100);

/// The routes and the limits of an HTTP server.
pub trait Site: 'static {
    /// The most connections at the same time.
    const CLIENTS_MAX: usize;
    /// The time for each step of a request: its head, its body, the work, and the response. An idle
    /// connection is closed after this time, too.
    const CLIENT_TIMEOUT: Duration;
    /// Headers for every response, with their names in lower case.
    const HEADERS: &'static [(&'static str, &'static str)] = &[];

    /// The most bytes of all large bodies together.
    fn bodies_bytes_max(&self) -> usize {
        0
    }

    /// Begins TLS for a new client, if the site has TLS.
    fn handshake(&self) -> Option<Handshake> {
        None
    }

    /// Answers a request whose head has arrived. `call` has its body. Work that blocks belongs into
    /// [`Jobs`], since all clients share the thread.
    fn answer(&self, request: Request, call: Call) -> impl Future<Output = Response>;

    /// Drops cached data that wasn't used for a while. Returns whether any is left to drop later.
    fn tidy(&self) -> bool {
        false
    }
}

/// A site with its port, before its thread has started.
pub struct Server {
    name: &'static str,
    listener: TcpListener,
    serve: Box<dyn FnOnce(TcpListener) + Send>,
}

impl Server {
    /// `make` runs on the site's thread, which gets this name. So a site needs no locks.
    pub fn new<S: Site>(
        name: &'static str,
        listener: TcpListener,
        make: impl FnOnce() -> S + Send + 'static,
    ) -> Server {
        let serve = move |listener: TcpListener| {
            let runtime = insist(|| {
                Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
            });
            runtime.block_on(async move {
                let registered = insist(|| {
                    listener.set_nonblocking(true)?;
                    tokio::net::TcpListener::from_std(listener.try_clone()?)
                });
                drop(listener);
                clients::accept(registered, make()).await;
            });
        };
        Server { name, listener, serve: Box::new(serve) }
    }

    /// Starts the thread that answers requests for ever.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(self) -> io::Result<()> {
        let _ = waiting_thread(self.name)?.send(self);
        Ok(())
    }
}

/// Starts the thread of each server when its first client connects. Until then one thread waits for
/// all of them, so a port that nobody uses costs no thread of its own.
///
/// # Errors
/// If the system refuses a thread.
pub fn start_on_demand(mut servers: Vec<Server>) -> io::Result<()> {
    if servers.len() < 2 {
        return servers.pop().map_or(Ok(()), Server::start);
    }
    std::thread::Builder::new().name("http-ports".to_owned()).spawn(move || {
        while !servers.is_empty() {
            let server = servers.swap_remove(insist(|| first_with_client(&servers)));
            let _ = insist(|| waiting_thread(server.name)).send(server);
        }
    })?;
    Ok(())
}

/// Starts a thread that runs the server which it is sent. So a failed start loses no server.
fn waiting_thread(name: &str) -> io::Result<flume::Sender<Server>> {
    let (give, take) = flume::bounded::<Server>(1);
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        if let Ok(Server { listener, serve, .. }) = take.recv() {
            serve(listener);
        }
    })?;
    Ok(give)
}

/// Waits until a client connects to one of the servers, and returns that server's index.
fn first_with_client(servers: &[Server]) -> io::Result<usize> {
    let ports = servers.iter().map(|server| server.listener.as_fd());
    let mut ports = Vec::from_iter(ports.map(|port| PollFd::new(port, PollFlags::POLLIN)));
    loop {
        match poll(&mut ports, PollTimeout::NONE) {
            Err(nix::Error::EINTR) => continue,
            polled => polled?,
        };
        if let Some(at) = ports.iter().position(|port| port.any() == Some(true)) {
            return Ok(at);
        }
    }
}

/// Repeats an attempt that only fails while the system is short of something.
fn insist<T>(mut attempt: impl FnMut() -> io::Result<T>) -> T {
    loop {
        match attempt() {
            Ok(done) => return done,
            Err(error) => tracing::warn!("can't take an HTTP client: {error}"),
        }
        std::thread::sleep(SHORTAGE_PAUSE);
    }
}
