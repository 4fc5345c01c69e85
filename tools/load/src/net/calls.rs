//! Requests to whichever broker leads a partition, matched with their responses.
//!
//! A link that breaks or stays silent loses its requests. The leaders are asked for again then.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};

use super::connection::Connection;
use super::links::{Broken, Links};
use crate::leaders::Leaders;

/// How often links are checked for requests that have timed out.
const LOOK: Duration = Duration::from_millis(50);

/// Links, and their requests in flight. A `T` is what the sender keeps of a request.
pub struct Calls<T> {
    pub links: Links,
    pub leaders: Arc<Leaders>,
    /// For each link.
    awaited: Vec<Awaited<T>>,
    request_timeout: Duration,
    looked: Instant,
}

/// The requests of one link that have no response, oldest first.
pub struct Awaited<T> {
    correlation_id: i32,
    requests: VecDeque<Sent<T>>,
}

struct Sent<T> {
    correlation_id: i32,
    at: Instant,
    request: T,
}

impl<T> Awaited<T> {
    /// The correlation id for one more request.
    pub fn next_id(&mut self) -> i32 {
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        self.correlation_id
    }

    /// Notes that the request with the last id will get a response.
    pub fn push(&mut self, request: T, now: Instant) {
        self.requests.push_back(Sent { correlation_id: self.correlation_id, at: now, request });
    }
}

impl<T> Calls<T> {
    /// A connection is closed if a response takes longer than `request_timeout`.
    ///
    /// # Errors
    /// The system has no descriptor left.
    pub fn new(leaders: Arc<Leaders>, request_timeout: Duration) -> anyhow::Result<Calls<T>> {
        leaders.follow();
        let links = Links::new(leaders.topic.login.clone())?;
        Ok(Calls { links, leaders, awaited: Vec::new(), request_timeout, looked: Instant::now() })
    }

    /// Whether a link has no request in flight.
    pub fn is_idle(&self, link: usize) -> bool {
        self.awaited.get(link).is_none_or(|awaited| awaited.requests.is_empty())
    }

    /// The link's connection and its requests. If it is `None`, a new one is on its way.
    pub fn line(
        &mut self,
        link: usize,
        now: Instant,
    ) -> Option<(&mut Connection, &mut Awaited<T>)> {
        self.count_links();
        let Some(connection) = self.links.connection(link, now) else {
            self.leaders.are_stale();
            return None;
        };
        Some((connection, &mut self.awaited[link]))
    }

    /// Sends the queued requests, waits for up to `timeout`, and passes each response to `take`
    /// with its request. Returns the lost requests of each link that broke meanwhile.
    ///
    /// # Errors
    /// The system can't wait for sockets, or a broker keeps refusing the login.
    pub fn turn(
        &mut self,
        timeout: Duration,
        mut take: impl FnMut(&T, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        let now = Instant::now();
        self.count_links();
        (0..self.links.len()).for_each(|link| self.links.flush(link));
        self.links.hear(timeout, |link, frame| {
            let requests = &mut self.awaited[link].requests;
            let sent =
                requests.front().filter(|it| frame.starts_with(&it.correlation_id.to_be_bytes()));
            take(&sent.context("it answered something else")?.request, frame)?;
            requests.pop_front();
            Ok(())
        })?;
        if now >= self.looked + LOOK {
            self.looked = now;
            self.cut_silent_links(now);
        }
        let mut lost = Vec::new();
        while let Some(Broken { link, .. }) = self.links.next_broken() {
            self.leaders.are_stale();
            lost.push(self.awaited[link].requests.drain(..).map(|sent| sent.request).collect());
        }
        Ok(lost)
    }

    fn cut_silent_links(&mut self, now: Instant) {
        for (link, awaited) in self.awaited.iter().enumerate() {
            let is_late = |sent: &Sent<T>| now - sent.at > self.request_timeout;
            if awaited.requests.front().is_some_and(is_late) && self.links.up(link).is_some() {
                self.links.cut(link, anyhow!("it doesn't answer"));
            }
        }
    }

    /// Makes room for the requests of links that were added.
    fn count_links(&mut self) {
        let idle = || Awaited { correlation_id: 0, requests: VecDeque::new() };
        self.awaited.resize_with(self.links.len(), idle);
    }
}
