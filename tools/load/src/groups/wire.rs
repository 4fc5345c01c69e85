//! Watches many connections at once.

use std::io;
use std::time::Duration;

use anyhow::Context;
use hutong_client::connection::Endpoint;
use hutong_client::login::Login;

use crate::login::{is_refusal, open};
use crate::net::connection::Connection;
use crate::net::poller::Poller;

/// All connections, by their index.
pub struct Links {
    login: Login,
    poller: Poller,
    all: Vec<Connection>,
    writing: Vec<bool>,
    ready: Vec<usize>,
}

impl Links {
    pub fn new(login: Login) -> anyhow::Result<Links> {
        Ok(Links {
            login,
            poller: Poller::new()?,
            all: Vec::new(),
            writing: Vec::new(),
            ready: Vec::new(),
        })
    }

    /// Connects, and returns the connection's index.
    pub fn connect(&mut self, at: &Endpoint) -> anyhow::Result<usize> {
        let count = self.all.len();
        let connection = open(at, &self.login).map_err(|error| match is_refusal(&error) {
            true => error,
            false => error.context(format!("connection {count} (`ulimit -n` bounds their number)")),
        })?;
        self.poller.add(connection.socket(), self.all.len())?;
        self.all.push(connection);
        self.writing.push(false);
        Ok(self.all.len() - 1)
    }

    /// Appends a frame to the bytes that wait to be sent.
    pub fn send(&mut self, link: usize, frame: &[u8]) {
        self.all[link].out().extend_from_slice(frame);
    }

    /// Sends as much as the kernel accepts.
    pub fn flush(&mut self, link: usize) -> io::Result<()> {
        let all = self.all[link].flush()?;
        if self.writing[link] == all {
            self.writing[link] = !all;
            self.poller.watch_writing(self.all[link].socket(), link, !all)?;
        }
        Ok(())
    }

    /// Waits for `timeout` at most, and passes each response to `take` with the index of its
    /// connection.
    pub fn hear(
        &mut self,
        timeout: Duration,
        mut take: impl FnMut(usize, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.ready.clear();
        let mut writable = Vec::new();
        for ready in self.poller.wait(timeout)? {
            if ready.readable {
                self.ready.push(ready.token);
            }
            if ready.writable {
                writable.push(ready.token);
            }
        }
        for link in writable {
            self.flush(link)?;
        }
        for place in 0..self.ready.len() {
            let link = self.ready[place];
            let connection = &mut self.all[link];
            let more = connection.read().context("the broker broke off")?;
            let mut failure = None;
            connection.frames(|frame| {
                failure = failure.take().or(take(link, frame).err());
                Ok(())
            })?;
            if let Some(error) = failure {
                return Err(error);
            }
            // If there is more to read, the next wait reports the connection again, because the
            // poller is level-triggered.
            let _ = more;
            // A response may have been a step of a new login, for which requests wait.
            if connection.unsent() > 0 {
                self.flush(link)?;
            }
        }
        Ok(())
    }
}
