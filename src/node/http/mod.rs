//! A small HTTP/1.1 server for the metrics and the web UI, on one thread that no client can block.
//!
//! It takes one request for each connection. The sizes of requests and the number of connections
//! are limited. Each connection has a deadline, whatever its client does. When there are too many
//! connections, the oldest one is closed, since an honest client is soon done. It is written by
//! hand because existing small servers use a thread for each connection, or don't limit the
//! duration of a request.

mod jobs;
mod message;
mod stream;

use std::io::{self, ErrorKind, Read};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use hutong_tls::server::Handshake;
use jobs::{Job, Jobs, Priority};
pub use message::{Request, Response, Route};
use stream::Stream;

/// How long to wait for the client to close after its response, so that the response isn't cut off.
const LINGER: Duration = Duration::from_secs(1);
/// How long to wait if the system has no file descriptor for another client.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often the server lets its site drop cached data that is no longer used.
const TIDY_PERIOD: Duration = Duration::from_secs(5);

/// The routes and the limits of an HTTP server.
pub trait Site {
    /// The most connections at the same time.
    const CLIENTS_MAX: usize;
    /// The deadline for the whole connection, up to the last byte of the response.
    const CLIENT_TIMEOUT: Duration;
    /// Lines for the head of every response.
    const HEADERS: &'static str = "";

    /// Begins TLS for a new client, if the site has TLS.
    fn handshake(&mut self) -> Option<Handshake> {
        None
    }

    /// Answers a request. All other clients wait meanwhile.
    fn answer(&mut self, request: Request) -> Answer;

    /// Drops cached data that wasn't used for a while. Returns whether any is left to drop later.
    fn tidy(&mut self) -> bool {
        false
    }
}

/// A response, or the work that makes one on another thread.
pub enum Answer {
    Now(Response),
    Later(Job),
    /// Short work for another thread, which must not wait behind the slow work of `Later`.
    Soon(Job),
}

struct Client {
    stream: Stream,
    route: Route,
    state: State,
    deadline: Instant,
}

enum State {
    Reading(Vec<u8>),
    Queued(Priority, Job),
    Working(flume::Receiver<Response>),
    Writing {
        bytes: Vec<u8>,
        sent: usize,
    },
    /// The response was sent. Anything that still arrives is ignored until the client closes.
    Lingering,
    Done,
}

/// Starts a thread with this name that answers requests for ever.
///
/// # Errors
/// If the system refuses a thread or a descriptor.
pub fn start(
    name: &str,
    listener: TcpListener,
    site: impl Site + Send + 'static,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let jobs = Jobs::new()?;
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || serve(&listener, site, jobs))?;
    Ok(())
}

fn serve<S: Site>(listener: &TcpListener, mut site: S, mut jobs: Jobs) {
    let mut clients: Vec<Client> = Vec::new();
    loop {
        let tidy_at = site.tidy().then(|| Instant::now() + TIDY_PERIOD);
        let (accept, ready) = wait(listener, &jobs, &clients, tidy_at);
        jobs.collect();
        // Connected HTTP clients are served before new ones are accepted, since `ready` only has
        // the poll's results for the connected ones.
        for (client, ready) in clients.iter_mut().zip(ready) {
            if ready {
                client.go_on(&mut site);
            }
            client.follow_job::<S>(&mut jobs);
        }
        let now = Instant::now();
        clients.retain(|client| !matches!(client.state, State::Done) && client.deadline > now);
        if accept {
            take_clients(listener, &mut site, &mut clients);
        }
    }
}

/// Waits until there is something to do. Returns whether a new client is waiting, and for each
/// client whether it can continue.
fn wait(
    listener: &TcpListener,
    jobs: &Jobs,
    clients: &[Client],
    until: Option<Instant>,
) -> (bool, Vec<bool>) {
    let [slow, fast] = jobs.bells();
    let own = [slow, fast, listener.as_fd()];
    let mut polled = Vec::from(own.map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
    polled.extend(clients.iter().map(|client| {
        let flags = match client.state {
            State::Writing { .. } => PollFlags::POLLOUT,
            State::Reading(_) if client.stream.must_write() => PollFlags::POLLOUT,
            State::Queued(..) | State::Working(_) => PollFlags::empty(),
            _ => PollFlags::POLLIN,
        };
        PollFd::new(client.stream.socket.as_fd(), flags)
    }));
    let timeout = match clients.iter().map(|client| client.deadline).chain(until).min() {
        None => PollTimeout::NONE,
        Some(deadline) => {
            // The wait is rounded up by a millisecond, or the server would repeatedly wake a little
            // too early.
            let left = deadline.saturating_duration_since(Instant::now()).as_millis() + 1;
            PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX)
        }
    };
    match poll(&mut polled, timeout) {
        Ok(_) | Err(Errno::EINTR) => {}
        Err(error) => {
            tracing::warn!("waiting for HTTP clients failed: {error}");
            std::thread::sleep(ACCEPT_PAUSE);
        }
    }
    let mut ready = polled.iter().skip(2).map(|fd| fd.any().unwrap_or(false));
    (ready.next().unwrap_or(false), ready.collect())
}

fn take_clients<S: Site>(listener: &TcpListener, site: &mut S, clients: &mut Vec<Client>) {
    // Only a limited number of connections is accepted at once, so that a flood of them can't
    // prevent responses.
    for _ in 0..S::CLIENTS_MAX {
        match listener.accept() {
            Ok((stream, from)) => {
                let Ok(to) = stream.set_nonblocking(true).and(stream.local_addr()) else {
                    continue;
                };
                let _ = stream.set_nodelay(true);
                if clients.len() >= S::CLIENTS_MAX {
                    // A client whose job is running isn't closed to make room.
                    let idle = clients
                        .iter()
                        .position(|client| !matches!(client.state, State::Working(_)));
                    clients.remove(idle.unwrap_or(0));
                }
                clients.push(Client {
                    stream: Stream::new(stream, site.handshake()),
                    route: Route {
                        client: from.ip().to_canonical(),
                        server: to.ip().to_canonical(),
                    },
                    state: State::Reading(Vec::new()),
                    deadline: Instant::now() + S::CLIENT_TIMEOUT,
                });
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!("can't take an HTTP client: {error}");
                return std::thread::sleep(ACCEPT_PAUSE);
            }
        }
    }
}

impl Client {
    /// Does everything that is possible without waiting.
    fn go_on<S: Site>(&mut self, site: &mut S) {
        match &mut self.state {
            State::Reading(received) => {
                match self.stream.receive(received) {
                    Ok(1..) => {}
                    Err(error) if is_later(&error) => return,
                    Ok(_) | Err(_) => return self.close(),
                }
                let request = match Request::parse(received, self.route) {
                    Ok(Some(_)) if self.stream.lacks_tls => {
                        Err(Response::error(400, "this port has TLS: write https://\n"))
                    }
                    request => request,
                };
                match request.map(|whole| whole.map(|request| site.answer(request))) {
                    Ok(None) => {}
                    Ok(Some(Answer::Later(job))) => self.state = State::Queued(Priority::Slow, job),
                    Ok(Some(Answer::Soon(job))) => self.state = State::Queued(Priority::Fast, job),
                    Ok(Some(Answer::Now(response))) | Err(response) => self.respond::<S>(&response),
                }
            }
            // Only a broken connection is reported in these states.
            State::Queued(..) | State::Working(_) | State::Done => self.close(),
            State::Writing { .. } => self.write(),
            State::Lingering => match self.stream.socket.read(&mut [0; 4096]) {
                Ok(1..) => {}
                Err(error) if is_later(&error) => {}
                Ok(_) | Err(_) => self.close(),
            },
        }
    }

    /// Starts the client's job if there is room, or takes its response.
    fn follow_job<S: Site>(&mut self, jobs: &mut Jobs) {
        match std::mem::replace(&mut self.state, State::Done) {
            State::Queued(priority, job) if jobs.has_room(priority) => match jobs
                .start(priority, job)
            {
                Ok(told) => self.state = State::Working(told),
                Err(error) => {
                    self.respond::<S>(&Response::error(503, format!("no thread starts: {error}")));
                }
            },
            State::Working(told) => match told.try_recv() {
                Ok(response) => self.respond::<S>(&response),
                Err(_) => self.state = State::Working(told),
            },
            state => self.state = state,
        }
    }

    fn respond<S: Site>(&mut self, response: &Response) {
        self.state = State::Writing { bytes: response.encode(S::HEADERS), sent: 0 };
        self.write();
    }

    fn write(&mut self) {
        let State::Writing { bytes, sent } = &mut self.state else { return };
        match self.stream.send_last(bytes, sent) {
            Ok(()) => {
                self.state = State::Lingering;
                self.deadline = self.deadline.min(Instant::now() + LINGER);
            }
            Err(error) if is_later(&error) => {}
            Err(_) => self.close(),
        }
    }

    fn close(&mut self) {
        self.state = State::Done;
    }
}

fn is_later(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
