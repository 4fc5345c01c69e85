//! A client of a worker, with its connection.

use std::io;
use std::sync::Arc;

use anyhow::Context;
use hutong_client::login::Login;

use super::client::{Client, UNSENT_BYTES_MAX};
use crate::login::open;
use crate::net::connection::Connection;
use crate::net::poller::Poller;
use crate::routes::{Routes, Share};
use hutong_client::connection::Endpoint;

/// A client before it is connected: what it does, and where it belongs.
pub struct Job {
    pub client: Box<dyn Client>,
    /// The index of its topic among those of the run, and that topic's leaders.
    pub topic: usize,
    pub routes: Arc<Routes>,
    pub share: Share,
}

/// A client with its connection.
pub struct Slot {
    pub client: Box<dyn Client>,
    pub topic: usize,
    pub share: Share,
    /// The broker that it is or was connected to.
    pub broker: Endpoint,
    pub connection: Option<Connection>,
    pub watched_for_writing: bool,
    /// If the connection is lost, when to ask for a new one.
    pub ask_at: Option<u64>,
    /// When a connection was last asked for.
    pub asked: u64,
}

impl Slot {
    /// Connects the client.
    ///
    /// # Errors
    /// A message, if the broker can't be reached or the system has no more sockets.
    pub fn open(job: Job, login: &Login, poller: &Poller, token: usize) -> anyhow::Result<Slot> {
        let Job { mut client, topic, routes, share } = job;
        let (broker, partitions) =
            routes.pick(share).context("no partition of the topic has a leader")?;
        let connection = watch(poller, token, open(&broker, login)?)
            .with_context(|| format!("can't use a connection to {broker}"))?;
        client.assign(partitions);
        Ok(Slot {
            client,
            topic,
            share,
            broker,
            connection: Some(connection),
            watched_for_writing: false,
            ask_at: None,
            asked: 0,
        })
    }

    /// Continues over another connection. Requests that were due but never sent go out there.
    ///
    /// # Errors
    /// The system has no more sockets.
    pub fn reopen(
        &mut self,
        routes: &Routes,
        connection: Connection,
        poller: &Poller,
        token: usize,
    ) -> anyhow::Result<()> {
        let share = routes.pick(self.share);
        let (broker, partitions) = share.expect("the router has connected it to a leader");
        self.connection = Some(watch(poller, token, connection).context("can't use a connection")?);
        self.broker = broker;
        self.client.assign(partitions);
        Ok(())
    }

    /// Sends as much as the kernel accepts.
    ///
    /// # Errors
    /// The connection is closed or broken.
    pub fn flush(&mut self, poller: &Poller, token: usize) -> io::Result<()> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let has_more = send(connection)?;
        if has_more != self.watched_for_writing {
            poller.watch_writing(connection.socket(), token, has_more)?;
            self.watched_for_writing = has_more;
        }
        Ok(())
    }
}

/// Returns whether there is more to send as soon as the socket has room. A client that has filled
/// its buffer may have further requests, which must not wait for a response.
fn send(connection: &mut Connection) -> io::Result<bool> {
    let was_full = connection.unsent() >= UNSENT_BYTES_MAX;
    Ok(!connection.flush()? || (was_full && connection.unsent() == 0))
}

fn watch(poller: &Poller, token: usize, connection: Connection) -> io::Result<Connection> {
    poller.add(connection.socket(), token)?;
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use nix::sys::socket::{setsockopt, sockopt};

    use super::*;

    #[test]
    fn a_client_that_has_filled_its_buffer_is_called_again_though_no_response_comes() {
        for (bytes, goes_on) in [(100, false), (UNSENT_BYTES_MAX, true)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            setsockopt(&socket, sockopt::SndBuf, &(4 * UNSENT_BYTES_MAX)).unwrap();
            let mut connection = Connection::new(socket, None, None).unwrap();
            connection.out().resize(bytes, 0);
            assert_eq!(send(&mut connection).unwrap(), goes_on);
        }
    }
}
