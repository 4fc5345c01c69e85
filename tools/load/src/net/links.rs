//! The connections of one thread. They are made, lost and made again while the thread continues.
//!
//! No turn waits for a connection. Each one is made by a thread of its own, because that can
//! hang for seconds if the broker's network is cut. Others must be served meanwhile.

use std::collections::VecDeque;
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::{Context, ensure};

use crate::login::{is_refusal, open};
use crate::net::connection::Connection;
use crate::net::poller::{Poller, Ready};
use hutong_client::connection::Endpoint;
use hutong_client::login::Login;

/// The pause after the first failure.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause between two tries.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// This many refused logins in a row end the run. A single one may come from a broker that has just
/// started and doesn't know all users yet.
const REFUSALS_MAX: u32 = 8;

/// The connections of one thread, by the numbers that [`Links::add`] gives them.
pub struct Links {
    poller: Poller,
    links: Vec<Link>,
    ready: Vec<Ready>,
    broken: VecDeque<Broken>,
    login: Login,
    /// The refusal that the next wait ends with.
    refusal: Option<anyhow::Error>,
}

/// A link that has lost its connection.
pub struct Broken {
    pub link: usize,
    pub cause: anyhow::Error,
}

struct Link {
    at: Endpoint,
    state: State,
    pause: Duration,
    refusals: u32,
    /// Why the last try to connect has failed.
    failure: Option<String>,
}

enum State {
    Down { until: Instant },
    Dialing(Receiver<anyhow::Result<Connection>>),
    Up { connection: Connection, watched_for_writing: bool },
}

impl Links {
    /// Creates this without any links.
    ///
    /// # Errors
    /// The system has no descriptor left.
    pub fn new(login: Login) -> anyhow::Result<Links> {
        let poller = Poller::new().context("can't watch sockets")?;
        let (links, ready, broken) = Default::default();
        Ok(Links { poller, links, ready, broken, login, refusal: None })
    }

    /// The number of the link to a broker. A new link is created if there is none.
    pub fn to(&mut self, at: &Endpoint) -> usize {
        self.links.iter().position(|link| link.at == *at).unwrap_or_else(|| self.add(at))
    }

    /// Creates one more link to a broker, and returns its number.
    pub fn add(&mut self, at: &Endpoint) -> usize {
        self.links.push(Link::new(at));
        self.links.len() - 1
    }

    /// Creates one more link, and waits for its connection.
    ///
    /// # Errors
    /// A message that names the broker.
    pub fn connect(&mut self, at: &Endpoint) -> anyhow::Result<usize> {
        let connection = open(at, &self.login)?;
        let number = self.add(at);
        self.poller.add(connection.socket(), number).context("can't watch sockets")?;
        self.links[number].state = State::Up { connection, watched_for_writing: false };
        Ok(number)
    }

    /// Lets a link lead to this broker. Returns true if it led elsewhere, and is down now.
    pub fn aim(&mut self, number: usize, at: &Endpoint) -> bool {
        let moves = self.links[number].at != *at;
        if moves {
            self.links[number] = Link::new(at);
        }
        moves
    }

    /// How many links there are, connected or not.
    pub fn len(&self) -> usize {
        self.links.len()
    }

    /// The broker that a link leads to.
    pub fn broker(&self, number: usize) -> &Endpoint {
        &self.links[number].at
    }

    /// Why a link has no connection.
    pub fn failure(&self, number: usize) -> String {
        let Link { failure, at, .. } = &self.links[number];
        failure.clone().unwrap_or_else(|| format!("can't reach {at}"))
    }

    /// The link's connection, if it has one.
    pub fn up(&mut self, number: usize) -> Option<&mut Connection> {
        match &mut self.links[number].state {
            State::Up { connection, .. } => Some(connection),
            _ => None,
        }
    }

    /// The link's connection. If it is `None`, a new one is on its way.
    pub fn connection(&mut self, number: usize, now: Instant) -> Option<&mut Connection> {
        let link = &mut self.links[number];
        match &link.state {
            State::Down { until } if now >= *until => link.state = dial(&link.at, &self.login, now),
            State::Dialing(dialed) => match dialed.try_recv() {
                Ok(Ok(connection)) => {
                    (link.refusals, link.failure) = (0, None);
                    match self.poller.add(connection.socket(), number) {
                        Ok(()) => link.state = State::Up { connection, watched_for_writing: false },
                        Err(_) => link.cut(now),
                    }
                }
                Ok(Err(error)) => {
                    link.cut(now);
                    link.failure = Some(format!("{error:#}"));
                    link.refusals += u32::from(is_refusal(&error));
                    if link.refusals >= REFUSALS_MAX {
                        self.refusal = Some(error);
                    }
                }
                Err(TryRecvError::Disconnected) => link.cut(now),
                Err(TryRecvError::Empty) => {}
            },
            _ => {}
        }
        self.up(number)
    }

    /// Drops the connection, and reports the link as broken.
    pub fn cut(&mut self, number: usize, cause: anyhow::Error) {
        self.links[number].cut(Instant::now());
        self.broken.push_back(Broken { link: number, cause });
    }

    /// The next link that has broken, and that no call of this has returned yet.
    pub fn next_broken(&mut self) -> Option<Broken> {
        self.broken.pop_front()
    }

    /// Sends as much as the kernel accepts. The rest follows when the socket has room.
    pub fn flush(&mut self, number: usize) {
        if let Err(error) = self.links[number].flush(&self.poller, number) {
            self.cut(number, error.into());
        }
    }

    /// Waits for up to `timeout`. Returns true if a link is ready for [`Links::serve`].
    ///
    /// # Errors
    /// The system can't wait for sockets, or a broker keeps refusing the login.
    pub fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        let timeout = if self.broken.is_empty() { timeout } else { Duration::ZERO };
        self.ready.clear();
        self.ready.extend(self.poller.wait(timeout).context("can't wait for sockets")?);
        Ok(!self.ready.is_empty())
    }

    /// Reads from each link that the last wait has found ready, passes it to `serve`, and flushes
    /// it. An error of `serve` breaks the link.
    pub fn serve(&mut self, mut serve: impl FnMut(usize, &mut Connection) -> anyhow::Result<()>) {
        for place in 0..self.ready.len() {
            let Ready { token: number, readable } = self.ready[place];
            let link = &mut self.links[number];
            let State::Up { connection, .. } = &mut link.state else { continue };
            let mut read = Ok(());
            if readable {
                read = connection.read().inspect(|()| link.pause = PAUSE_MIN);
            }
            match read.map_err(Into::into).and_then(|()| serve(number, connection)) {
                Ok(()) => self.flush(number),
                Err(cause) => self.cut(number, cause),
            }
        }
    }

    /// Waits for up to `timeout`, and passes each received frame to `take` with its link's number.
    ///
    /// # Errors
    /// Those of [`Links::wait`].
    pub fn hear(
        &mut self,
        timeout: Duration,
        mut take: impl FnMut(usize, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.wait(timeout)?;
        self.serve(|number, connection| connection.frames(|frame| take(number, frame)));
        Ok(())
    }
}

impl Link {
    fn new(at: &Endpoint) -> Link {
        let state = State::Down { until: Instant::now() };
        Link { at: at.clone(), state, pause: PAUSE_MIN, refusals: 0, failure: None }
    }

    fn cut(&mut self, now: Instant) {
        self.state = State::Down { until: now + self.pause };
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    fn flush(&mut self, poller: &Poller, number: usize) -> io::Result<()> {
        let State::Up { connection, watched_for_writing } = &mut self.state else { return Ok(()) };
        let has_more = send(connection)?;
        if has_more != *watched_for_writing {
            poller.watch_writing(connection.socket(), number, has_more)?;
            *watched_for_writing = has_more;
        }
        Ok(())
    }
}

/// Returns whether there is more to send as soon as the socket has room. A client that has filled
/// its buffer may have further requests, which must not wait for a response.
fn send(connection: &mut Connection) -> io::Result<bool> {
    let was_full = connection.is_full();
    Ok(!connection.flush()? || (was_full && connection.unsent() == 0))
}

fn dial(at: &Endpoint, login: &Login, now: Instant) -> State {
    let (dialed, result) = channel();
    let at = at.clone();
    let login = login.clone();
    let dialer = thread::Builder::new().name("dialer".into()).spawn(move || {
        let connection = open(&at, &login).and_then(|connection| {
            ensure!(!is_to_itself(connection.socket()), "nobody listens at {at}");
            Ok(connection)
        });
        // The thread that wanted the connection may be gone.
        let _ = dialed.send(connection);
    });
    match dialer {
        Ok(_) => State::Dialing(result),
        Err(_) => State::Down { until: now + PAUSE_MAX },
    }
}

/// Whether the socket is connected to itself. That can happen while a broker on this machine is
/// down: the kernel may choose the broker's port as the client's own port. The broker then couldn't
/// start again, because its port is in use.
fn is_to_itself(stream: &TcpStream) -> bool {
    matches!((stream.local_addr(), stream.peer_addr()), (Ok(here), Ok(there)) if here == there)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use nix::sys::socket::{setsockopt, sockopt};

    use super::*;
    use crate::net::connection::UNSENT_BYTES_MAX;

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
