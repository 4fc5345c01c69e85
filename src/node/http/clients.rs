//! Accepts the clients of a site. When there are too many, the connection that has waited longest
//! is closed, since an honest client is soon done.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::iter::from_fn;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::sleep;

use super::call::HttpClient;
use super::message::ConnectionEnds;
use super::{SHORTAGE_PAUSE, Site, StopNotice, connection};

/// How often a site drops cached data that is no longer used.
const TIDY_PERIOD: Duration = Duration::from_secs(5);
/// How long a new client waits before the next look for room, while all connections are at work.
const ROOM_PAUSE: Duration = Duration::from_millis(2);

/// The open connections of a site, with their tasks.
#[derive(Default)]
struct SiteConnections {
    all: RefCell<Vec<(Rc<HttpClient>, JoinHandle<()>)>>,
    has_accepted: Notify,
}

/// Serves the clients of a port until the order to stop, and then those that have connected.
pub(super) async fn accept<S: Site>(listener: TcpListener, site: S, stop: StopNotice) {
    let site = Rc::new(site);
    let clients = Rc::new(SiteConnections::default());
    let room = Rc::new(Cell::new(site.bodies_bytes_max()));
    spawn_local(tidy(site.clone(), clients.clone()));
    let serve = |socket: TcpStream, from: SocketAddr| {
        let Ok(to) = socket.set_nodelay(true).and(socket.local_addr()) else { return };
        let route =
            ConnectionEnds { client: from.ip().to_canonical(), server: to.ip().to_canonical() };
        let client = HttpClient::new(&socket, route, S::CLIENT_TIMEOUT, room.clone(), stop.clone());
        let client = Rc::new(client);
        let task = spawn_local(connection::serve(site.clone(), socket, client.clone()));
        clients.all.borrow_mut().push((client, task));
        clients.has_accepted.notify_one();
    };
    let accept_all = async {
        while !stop.is_given() {
            let accepted: io::Result<_> = listener.accept().await;
            match accepted {
                Ok((socket, _)) if !site.admits(socket.as_raw_fd()) => _ = clients.close_oldest(),
                Ok((socket, from)) => {
                    or(clients.make_room(site.clients_max()), stop.given()).await;
                    serve(socket, from);
                }
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!("can't take an HTTP client: {error}");
                    sleep(SHORTAGE_PAUSE).await;
                }
            }
        }
    };
    or(accept_all, stop.given()).await;
    // Closing the port resets the connections in its backlog, whose requests may have arrived.
    if let Ok(listener) = listener.into_std() {
        for (socket, from) in from_fn(|| listener.accept().ok()).take(site.clients_max()) {
            let _ = (socket.set_nonblocking(true))
                .and_then(|()| TcpStream::from_std(socket))
                .map(|socket| serve(socket, from));
        }
    }
    for (_, task) in clients.all.take() {
        let _ = task.await;
    }
}

/// Lets the site tidy up as long as it has clients or cached data. An idle site sets no timer.
async fn tidy<S: Site>(site: Rc<S>, clients: Rc<SiteConnections>) {
    loop {
        sleep(TIDY_PERIOD).await;
        if !site.tidy() && clients.count() == 0 {
            clients.has_accepted.notified().await;
        }
    }
}

impl SiteConnections {
    fn count(&self) -> usize {
        let mut all = self.all.borrow_mut();
        all.retain(|(_, task)| !task.is_finished());
        all.len()
    }

    async fn make_room(&self, clients_max: usize) {
        if self.count() >= clients_max {
            // The other connections get a turn first, so that a flood can't prevent all responses.
            yield_now().await;
        }
        while self.count() >= clients_max && !self.close_oldest() {
            sleep(ROOM_PAUSE).await;
        }
    }

    /// Returns false if all connections are at work.
    fn close_oldest(&self) -> bool {
        let mut all = self.all.borrow_mut();
        let waiting = (0..all.len()).filter(|at| !all[*at].0.is_at_work.get());
        let oldest = waiting.min_by_key(|at| all[*at].0.deadline.get());
        oldest.map(|at| all.swap_remove(at).1.abort()).is_some()
    }
}
