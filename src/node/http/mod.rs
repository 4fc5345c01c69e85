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
//! - `stop`: the orderly stop
//! - `stream`: a socket with or without TLS
//! - `hosts`: the check of the Host header

mod call;
mod clients;
mod connection;
pub mod hosts;
mod jobs;
mod message;
mod stop;
mod stream;

use std::future::poll_fn;
use std::io;
use std::net::TcpListener;
use std::os::fd::{AsFd, RawFd};
use std::task::Poll;
use std::time::Duration;

use futures_lite::future::or;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

pub use call::{Call, Refusal};
use hutong_tls::server::Handshake;
pub use jobs::{Jobs, Priority};
pub use message::{ConnectionEnds, Request, Response};
pub use stop::{StopNotice, StopOrder};
pub use stream::HttpStream;

/// How long to wait if the system has no thread or no file descriptor left.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(100);

/// The routes and the limits of an HTTP server.
pub trait Site: 'static {
    /// The time for each step of a request: its head, its body, the work, and the response. An idle
    /// connection is closed after this time, too.
    const CLIENT_TIMEOUT: Duration;
    /// Headers for every response, with their names in lower case.
    const HEADERS: &'static [(&'static str, &'static str)] = &[];

    /// The most connections at the same time.
    fn clients_max(&self) -> usize;

    /// Whether a new connection may keep its file descriptor. The node has reserved some for the
    /// sites with few connections.
    fn admits(&self, _descriptor: RawFd) -> bool {
        true
    }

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

    /// The response for a request that the server had to give up.
    fn refuse(&self, refusal: Refusal) -> Response {
        refusal.into()
    }

    /// Drops cached data that wasn't used for a while. Returns whether any is left to drop later.
    fn tidy(&self) -> bool {
        false
    }
}

/// A site with its port, before its thread has started.
pub struct Server {
    name: &'static str,
    listener: TcpListener,
    serve: Box<dyn FnOnce(TcpListener, StopNotice) + Send>,
}

impl Server {
    /// `make` runs on the site's thread, which gets this name. So a site needs no locks.
    pub fn new<S: Site>(
        name: &'static str,
        listener: TcpListener,
        make: impl FnOnce() -> S + Send + 'static,
    ) -> Server {
        let serve = move |listener: TcpListener, stop| {
            runtime().block_on(async move {
                let registered = insist(|| {
                    listener.set_nonblocking(true)?;
                    tokio::net::TcpListener::from_std(listener.try_clone()?)
                });
                drop(listener);
                clients::accept(registered, make(), stop).await;
            });
        };
        Server { name, listener, serve: Box::new(serve) }
    }

    /// Starts the thread that answers requests for ever.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(self) -> io::Result<()> {
        let _ = waiting_thread(self.name, StopNotice::never())?.send(self);
        Ok(())
    }
}

/// Starts the thread of each server when its first client connects. Until then one thread waits for
/// all of them, so a port that nobody uses costs no thread of its own. All of them end at `stop`.
///
/// # Errors
/// If the system refuses a thread.
pub fn start_on_demand(mut servers: Vec<Server>, stop: StopNotice) -> io::Result<()> {
    if servers.len() < 2 {
        if let Some(server) = servers.pop() {
            let _ = waiting_thread(server.name, stop)?.send(server);
        }
        return Ok(());
    }
    std::thread::Builder::new().name("http-ports".to_owned()).spawn(move || {
        runtime().block_on(async {
            while !servers.is_empty()
                && let Some(at) = first_with_client(&servers, &stop).await
            {
                let server = servers.swap_remove(at);
                let _ = insist(|| waiting_thread(server.name, stop.clone())).send(server);
            }
        });
    })?;
    Ok(())
}

fn runtime() -> LocalRuntime {
    insist(|| Builder::new_current_thread().enable_all().build_local(LocalOptions::default()))
}

/// Starts a thread that runs the server which it is sent. So a failed start loses no server.
fn waiting_thread(name: &str, stop: StopNotice) -> io::Result<flume::Sender<Server>> {
    let (give, take) = flume::bounded::<Server>(1);
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        if let Ok(Server { listener, serve, .. }) = take.recv() {
            serve(listener, stop);
        }
    })?;
    Ok(give)
}

/// Waits until a client connects to one of the servers, and returns that server's index. `None` if
/// the order to stop comes first.
async fn first_with_client(servers: &[Server], stop: &StopNotice) -> Option<usize> {
    // SAFETY: each descriptor is borrowed, so it stays open for as long as it is watched.
    let watch = |port| insist(|| Ok(unsafe { AsyncFd::register(port) }?));
    let ports = Vec::from_iter(servers.iter().map(|server| watch(server.listener.as_fd())));
    let connects = poll_fn(|context| {
        let found = ports.iter().position(|port| port.poll_read_ready(context).is_ready());
        found.map_or(Poll::Pending, |at| Poll::Ready(Some(at)))
    });
    or(connects, async {
        stop.given().await;
        None
    })
    .await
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
