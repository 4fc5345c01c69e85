//! Waiting for many sockets at once.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

/// How many events one call takes from the kernel.
const EVENTS_MAX: usize = 1024;
/// The timer's token among those of the sockets.
const TIMER: u64 = u64::MAX;
/// When this much of a wait is left, sleeping isn't worth it. The kernel takes as long to fall
/// asleep and wake up.
const SPIN: Duration = Duration::from_micros(20);
/// Longer waits use epoll's own timeout. That ends a millisecond early, and the rest is a short
/// wait.
const COARSE: Duration = Duration::from_millis(2);

/// The sockets of one thread. Their owner gives each a token.
pub struct Poller {
    epoll: Epoll,
    events: Vec<EpollEvent>,
    /// The timer for short waits. epoll's own timeout only counts milliseconds. To spin through the
    /// rest of one would keep the CPU from the kernel's own work, such as reporting that a disk
    /// write is done.
    timer: TimerFd,
    /// Whether the timer was set and may expire.
    timer_set: bool,
}

/// What a socket is ready for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    pub token: usize,
    /// There are bytes to read, or the end of the connection, or an error. Otherwise the
    /// socket has room for writing.
    pub readable: bool,
}

impl Poller {
    /// A poller that doesn't watch anything yet.
    ///
    /// # Errors
    /// No descriptor is left.
    pub fn new() -> io::Result<Poller> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, flags)?;
        epoll.add(&timer, EpollEvent::new(EpollFlags::EPOLLIN, TIMER))?;
        let events = vec![EpollEvent::empty(); EVENTS_MAX];
        Ok(Poller { epoll, events, timer, timer_set: false })
    }

    /// Watches a socket for reading, until it is dropped.
    ///
    /// # Errors
    /// The system's error, if there is no memory or the socket is already watched.
    pub fn add(&self, socket: impl AsFd, token: usize) -> io::Result<()> {
        Ok(self.epoll.add(socket, interest(token, false))?)
    }

    /// Starts or stops watching a socket for writing.
    ///
    /// # Errors
    /// The socket isn't watched.
    pub fn watch_writing(&self, socket: impl AsFd, token: usize, on: bool) -> io::Result<()> {
        Ok(self.epoll.modify(socket, &mut interest(token, on))?)
    }

    /// Waits until a socket is ready, but not longer than `timeout` minus [`SPIN`]. A caller that
    /// waits for an exact moment spins through the rest.
    ///
    /// # Errors
    /// The system's error. There is nothing that a caller could do about it.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<impl Iterator<Item = Ready> + '_> {
        let timeout = self.sleep_at_most(timeout)?;
        let count = match self.epoll.wait(&mut self.events, timeout) {
            Ok(count) => count,
            Err(nix::Error::EINTR) => 0,
            Err(error) => return Err(error.into()),
        };
        let sockets = self.events[..count].iter().filter(|event| event.data() != TIMER);
        Ok(sockets.map(|event| {
            let flags = event.events();
            let broken = flags.intersects(EpollFlags::EPOLLERR | EpollFlags::EPOLLHUP);
            Ready {
                token: event.data() as usize,
                readable: broken || flags.contains(EpollFlags::EPOLLIN),
            }
        }))
    }

    /// Sets the timer for a short wait, and returns the timeout for epoll itself.
    fn sleep_at_most(&mut self, timeout: Duration) -> io::Result<EpollTimeout> {
        let sleep = timeout.saturating_sub(SPIN);
        if !sleep.is_zero() && timeout < COARSE {
            let after = Expiration::OneShot(TimeSpec::from_duration(sleep));
            self.timer.set(after, TimerSetTimeFlags::empty())?;
            self.timer_set = true;
            return Ok(EpollTimeout::NONE);
        }
        if self.timer_set {
            // Otherwise epoll would report the expired timer again and again.
            self.timer.unset()?;
            self.timer_set = false;
        }
        let millis = timeout.as_millis().saturating_sub(1);
        Ok(match u16::try_from(millis) {
            _ if timeout < COARSE => EpollTimeout::ZERO,
            Ok(millis) => millis.into(),
            Err(_) => EpollTimeout::MAX,
        })
    }
}

fn interest(token: usize, writing: bool) -> EpollEvent {
    let mut flags = EpollFlags::EPOLLIN;
    flags.set(EpollFlags::EPOLLOUT, writing);
    EpollEvent::new(flags, token as u64)
}
