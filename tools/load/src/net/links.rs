//! The connections of one thread. They are made, lost and made again while the thread continues.
//!
//! No turn waits for a connection. Each one is made by a thread of its own, because that can
//! hang for seconds if the broker's network is cut. Others must be served meanwhile.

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

/// The connections of one thread. [`Links::to`] gives each broker's link a number.
pub struct Links {
    poller: Poller,
    links: Vec<Link>,
    ready: Vec<Ready>,
    login: Login,
    /// The refusal that the next turn ends with.
    refusal: Option<anyhow::Error>,
}

struct Link {
    at: Endpoint,
    state: State,
    pause: Duration,
    refusals: u32,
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
        Ok(Links { poller, links: Vec::new(), ready: Vec::new(), login, refusal: None })
    }

    /// The number of the link to a broker. A new link is created if there is none.
    pub fn to(&mut self, at: &Endpoint) -> usize {
        self.links.iter().position(|link| link.at == *at).unwrap_or_else(|| self.add(at))
    }

    /// Creates one more link to a broker, and returns its number.
    pub fn add(&mut self, at: &Endpoint) -> usize {
        let state = State::Down { until: Instant::now() };
        self.links.push(Link { at: at.clone(), state, pause: PAUSE_MIN, refusals: 0 });
        self.links.len() - 1
    }

    /// Makes a link's connection now, and waits for it.
    ///
    /// # Errors
    /// A message that names the broker.
    pub fn connect(&mut self, number: usize) -> anyhow::Result<()> {
        let link = &mut self.links[number];
        let connection = open(&link.at, &self.login)?;
        self.poller.add(connection.socket(), number).context("can't watch sockets")?;
        link.state = State::Up { connection, watched_for_writing: false };
        Ok(())
    }

    /// How many links there are, connected or not.
    pub fn len(&self) -> usize {
        self.links.len()
    }

    /// The link's connection. If it is `None`, a new one is on its way.
    pub fn connection(&mut self, number: usize, now: Instant) -> Option<&mut Connection> {
        let link = &mut self.links[number];
        match &link.state {
            State::Down { until } if now >= *until => link.state = dial(&link.at, &self.login, now),
            State::Dialing(dialed) => match dialed.try_recv() {
                Ok(Ok(connection)) => {
                    link.refusals = 0;
                    link.state = match self.poller.add(connection.socket(), number) {
                        Ok(()) => State::Up { connection, watched_for_writing: false },
                        Err(_) => link.down(now),
                    }
                }
                Ok(Err(error)) if is_refusal(&error) => {
                    link.refusals += 1;
                    link.state = link.down(now);
                    if link.refusals >= REFUSALS_MAX {
                        self.refusal = Some(error);
                    }
                }
                Ok(Err(_)) | Err(TryRecvError::Disconnected) => link.state = link.down(now),
                Err(TryRecvError::Empty) => {}
            },
            _ => {}
        }
        match &mut link.state {
            State::Up { connection, .. } => Some(connection),
            _ => None,
        }
    }

    /// Drops the connection.
    pub fn cut(&mut self, number: usize, now: Instant) {
        let link = &mut self.links[number];
        link.state = link.down(now);
    }

    /// Sends the queued requests, waits for up to `timeout`, and passes each received frame to
    /// `take` with its link's number. Returns the links that broke meanwhile.
    ///
    /// # Errors
    /// The system can't wait for sockets, or a broker keeps refusing the login.
    pub fn turn(
        &mut self,
        timeout: Duration,
        mut take: impl FnMut(usize, &[u8]) -> io::Result<()>,
    ) -> anyhow::Result<Vec<usize>> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        let mut broken = Vec::new();
        for number in 0..self.links.len() {
            if self.flush(number).is_err() {
                broken.push(number);
            }
        }
        let mut ready = std::mem::take(&mut self.ready);
        ready.clear();
        ready.extend(self.poller.wait(timeout).context("can't wait for sockets")?);
        for Ready { token, .. } in ready.iter().filter(|ready| ready.readable) {
            let link = &mut self.links[*token];
            let State::Up { connection, .. } = &mut link.state else { continue };
            let result = connection.read().and_then(|_| {
                connection.frames(|frame| {
                    link.pause = PAUSE_MIN;
                    take(*token, frame)
                })
            });
            if result.is_err() && !broken.contains(token) {
                broken.push(*token);
            }
        }
        self.ready = ready;
        let now = Instant::now();
        broken.iter().for_each(|&number| self.cut(number, now));
        Ok(broken)
    }

    fn flush(&mut self, number: usize) -> io::Result<()> {
        let State::Up { connection, watched_for_writing } = &mut self.links[number].state else {
            return Ok(());
        };
        let all_left = connection.flush()?;
        if all_left == *watched_for_writing {
            self.poller.watch_writing(connection.socket(), number, !all_left)?;
            *watched_for_writing = !all_left;
        }
        Ok(())
    }
}

impl Link {
    fn down(&mut self, now: Instant) -> State {
        let until = now + self.pause;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        State::Down { until }
    }
}

fn dial(at: &Endpoint, login: &Login, now: Instant) -> State {
    let (dialed, result) = channel();
    let (at, login) = (at.clone(), login.clone());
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
