//! A client of a worker, and the leaders that it follows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use super::client::Client;
use crate::leaders::Leaders;
use crate::net::links::Links;
use crate::pace::{Pace, Window};
use crate::routes::{Routes, Share};
use hutong_client::connection::Endpoint;

/// A client. Its number in its worker is that of its link.
pub struct Slot {
    pub(super) client: Box<dyn Client>,
    pub window: Window,
    pub leaders: Arc<Leaders>,
    share: Share,
    /// The leaders by which the client got its partitions.
    routes: Arc<Routes>,
    /// When the connection was lost, until there is a new one.
    pub(super) lost: Option<Instant>,
}

impl Slot {
    /// A client that uses this share of a topic's partitions. It isn't connected yet.
    pub fn new(
        client: impl Client + 'static,
        leaders: &Arc<Leaders>,
        share: Share,
        pace: Pace,
    ) -> Slot {
        let window = Window { pace, due: VecDeque::new(), unanswered: 0 };
        let routes = leaders.complete();
        let leaders = leaders.clone();
        Slot { client: Box::new(client), window, leaders, share, routes, lost: None }
    }

    /// Gives the client its partitions, and returns the broker that leads them.
    pub(super) fn assign(&mut self) -> Endpoint {
        let (broker, partitions) = self.routes.pick(self.share).expect("the routes are complete");
        self.client.assign(partitions);
        broker
    }

    /// Follows partitions that have moved. Returns true if the client must go to another broker.
    /// A producer stays where it is until its broker refuses a request.
    pub(super) fn follow(&mut self, links: &mut Links, link: usize) -> bool {
        if matches!(self.share, Share::All { .. }) && self.lost.is_none() {
            return false;
        }
        let before = std::mem::replace(&mut self.routes, self.leaders.complete());
        !Arc::ptr_eq(&before, &self.routes) && links.aim(link, &self.assign())
    }

    /// Works towards a connection to the present leader, and doesn't wait.
    ///
    /// # Errors
    /// Why there is none yet.
    pub(super) fn reconnect(&mut self, links: &mut Links, link: usize) -> Result<(), String> {
        let Some(lost) = self.lost else { return Ok(()) };
        self.leaders.are_stale();
        // With the leaders from before the loss, the client would only be sent away again.
        self.leaders.confirmed_since(lost)?;
        self.follow(links, link);
        if links.connection(link, Instant::now()).is_none() {
            return Err(links.failure(link));
        }
        self.lost = None;
        Ok(())
    }
}
