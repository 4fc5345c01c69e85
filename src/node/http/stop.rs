//! The orderly stop of HTTP servers: they accept no more clients, close their idle connections, and
//! answer the requests that have arrived.

use std::time::Duration;

use tokio::sync::watch;

/// How long a request may still take after the order to stop. Then it is answered with an error.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// The node's side.
#[derive(Debug)]
pub struct StopOrder(watch::Sender<bool>);

/// The side of a server or a connection. The node waits until all of these are dropped.
#[derive(Clone, Debug)]
pub struct StopNotice(watch::Receiver<bool>);

impl StopOrder {
    /// Both sides.
    pub fn new() -> (StopOrder, StopNotice) {
        let (order, notice) = watch::channel(false);
        (StopOrder(order), StopNotice(notice))
    }

    /// Tells all servers to stop.
    pub(crate) fn give(&self) {
        self.0.send_replace(true);
    }

    /// Whether all servers have stopped.
    pub(crate) fn is_carried_out(&self) -> bool {
        self.0.is_closed()
    }
}

impl StopNotice {
    /// For a server that runs until its process ends.
    pub fn never() -> StopNotice {
        StopOrder::new().1
    }

    pub(super) fn is_given(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits for the order to stop.
    pub(super) async fn given(&self) {
        if self.0.clone().wait_for(|is_given| *is_given).await.is_err() {
            std::future::pending().await
        }
    }
}
