//! Accepts the clients of a site. When there are too many, the connection that has waited longest
//! is closed, since an honest client is soon done.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::sleep;

use super::call::HttpClient;
use super::message::ConnectionEnds;
use super::{SHORTAGE_PAUSE, Site, connection};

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

/// Serves the clients of a port for ever.
pub(super) async fn accept<S: Site>(listener: TcpListener, site: S) {
    let site = Rc::new(site);
    let clients = Rc::new(SiteConnections::default());
    let room = Rc::new(Cell::new(site.bodies_bytes_max()));
    spawn_local(tidy(site.clone(), clients.clone()));
    loop {
        let accepted: io::Result<_> = listener.accept().await;
        let (socket, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                tracing::warn!("can't take an HTTP client: {error}");
                sleep(SHORTAGE_PAUSE).await;
                continue;
            }
        };
        let Ok(to) = socket.set_nodelay(true).and(socket.local_addr()) else { continue };
        clients.make_room(S::CLIENTS_MAX).await;
        let route =
            ConnectionEnds { client: from.ip().to_canonical(), server: to.ip().to_canonical() };
        let client = Rc::new(HttpClient::new(route, S::CLIENT_TIMEOUT, room.clone()));
        let task = spawn_local(connection::serve(site.clone(), socket, client.clone()));
        clients.all.borrow_mut().push((client, task));
        clients.has_accepted.notify_one();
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
