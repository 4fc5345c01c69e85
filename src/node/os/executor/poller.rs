//! Carries out operations where io_uring is refused: epoll waits for sockets, and threads wait for
//! the disk.
//!
//! A descriptor is armed for one event at a time, as in the ring. So a socket that no task waits
//! for wakes nobody, and closing a socket is all it takes to forget it.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use rustc_hash::FxHashMap;

use super::backend::{Completion, DiskRequest};
use super::disk_threads::DiskThreads;

/// How many events one system call returns. The kernel keeps any further ones for the next round.
const EVENTS: usize = 1024;
/// The tags of the events that come from no socket. No descriptor has such a number.
const ALARM: u64 = u64::MAX;
const DISK: u64 = u64::MAX - 1;
/// These events end every wait, whatever it has asked for.
const ENDINGS: i32 = libc::EPOLLERR | libc::EPOLLHUP;

/// The epoll instance and the disk threads of one executor.
pub struct Poller {
    epoll: Epoll,
    events: Vec<EpollEvent>,
    /// Entries stay for the next descriptor with their number, so the limit of open files bounds
    /// them.
    watched: FxHashMap<RawFd, Watched>,
    /// Ends a sleep. The time-out of `epoll_wait` counts in milliseconds, which is too coarse, and
    /// old kernels and seccomp profiles don't know `epoll_pwait2`.
    alarm: TimerFd,
    alarm_at: Option<Instant>,
    disk: DiskThreads,
    completed: Vec<Completion>,
}

/// The waits for one descriptor. A connection has one for each direction.
#[derive(Default)]
struct Watched {
    waits: Vec<Wait>,
    /// How often this number was armed. A closed descriptor stays in epoll as long as a copy of it
    /// is open, and its event must not be taken for that of the next one with its number.
    armings: u32,
}

/// An operation that waits until a descriptor is ready.
struct Wait {
    key: usize,
    /// The events that end the wait. `poll` and epoll have the same numbers for events.
    events: i32,
}

impl Poller {
    /// A poller that leaves disk operations to these threads.
    ///
    /// # Errors
    /// If the system has no free file descriptors.
    pub fn new(disk: DiskThreads) -> io::Result<Poller> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let alarm = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC)?;
        // Each signal is an edge, so these two never have to be read.
        let edges = EpollFlags::EPOLLIN | EpollFlags::EPOLLET;
        epoll.add(&alarm, EpollEvent::new(edges, ALARM))?;
        epoll.add(disk.bell(), EpollEvent::new(edges, DISK))?;
        Ok(Poller {
            epoll,
            events: vec![EpollEvent::empty(); EVENTS],
            watched: FxHashMap::default(),
            alarm,
            alarm_at: None,
            disk,
            completed: Vec::new(),
        })
    }

    /// Hands a request to a disk thread.
    ///
    /// # Safety
    /// As for `Backend::begin`.
    pub unsafe fn begin(&mut self, key: usize, request: DiskRequest) {
        // SAFETY: as the caller promises.
        unsafe { self.disk.begin(key, request) }
    }

    /// Begins a wait for a descriptor.
    pub fn watch(&mut self, key: usize, fd: RawFd, events: i16) {
        let watched = self.watched.entry(fd).or_default();
        watched.waits.push(Wait { key, events: events.into() });
        watched.arm(&self.epoll, fd, &mut self.completed);
    }

    /// Completes a wait at once. The descriptor stays armed, which costs one event at most.
    pub(crate) fn cancel(&mut self, key: usize, fd: RawFd) {
        if let Some(watched) = self.watched.get_mut(&fd)
            && let Some(at) = watched.waits.iter().position(|wait| wait.key == key)
        {
            watched.waits.swap_remove(at);
            self.completed.push(Completion { key, result: -libc::ECANCELED });
        }
    }

    /// Takes the kernel's events. With `timeout`, waits for one, but no longer than that.
    pub fn enter(&mut self, timeout: Option<Duration>) {
        let epoll_timeout = match timeout {
            // A timerfd that is set to zero never rings.
            Some(timeout) if !timeout.is_zero() && self.completed.is_empty() => {
                self.wake_within(timeout);
                EpollTimeout::NONE
            }
            _ => EpollTimeout::ZERO,
        };
        let count = match self.epoll.wait(&mut self.events, epoll_timeout) {
            Ok(count) => count,
            Err(Errno::EINTR) => 0,
            Err(error) => panic!("epoll_wait: {error}"),
        };
        for nth in 0..count {
            let event = self.events[nth];
            match event.data() {
                ALARM => self.alarm_at = None,
                DISK => {}
                tag => self.end_waits(tag, event.events().bits()),
            }
        }
    }

    /// The completions that were not passed on yet.
    pub fn collect(&mut self) -> &mut Vec<Completion> {
        self.disk.take_completions(&mut self.completed);
        &mut self.completed
    }

    /// Sets the timerfd to end the next sleep within `timeout`. An earlier setting is kept, since
    /// one needless wake-up costs less than a system call before each sleep.
    fn wake_within(&mut self, timeout: Duration) {
        let at = Instant::now() + timeout;
        if self.alarm_at.is_none_or(|set| at < set) {
            self.alarm
                .set(Expiration::OneShot(timeout.into()), TimerSetTimeFlags::empty())
                .expect("a timerfd takes any time up to the longest sleep");
            self.alarm_at = Some(at);
        }
    }

    fn end_waits(&mut self, tag: u64, happened: i32) {
        let fd = tag as RawFd;
        let Some(watched) = self.watched.get_mut(&fd) else { return };
        if watched.tag(fd) != tag {
            return;
        }
        watched.waits.retain(|wait| {
            let seen = happened & (wait.events | ENDINGS);
            if seen != 0 {
                self.completed.push(Completion { key: wait.key, result: seen });
            }
            seen == 0
        });
        if !watched.waits.is_empty() {
            watched.arm(&self.epoll, fd, &mut self.completed);
        }
    }
}

impl Watched {
    fn tag(&self, fd: RawFd) -> u64 {
        (u64::from(self.armings) << 32) | u64::from(fd as u32)
    }

    /// Asks for the next event that ends a wait. If the kernel refuses, all waits get its error.
    fn arm(&mut self, epoll: &Epoll, fd: RawFd, completed: &mut Vec<Completion>) {
        self.armings = self.armings.wrapping_add(1);
        let events = self.waits.iter().fold(libc::EPOLLONESHOT, |all, wait| all | wait.events);
        let mut event = libc::epoll_event { events: events as u32, u64: self.tag(fd) };
        let mut control = |change| {
            // SAFETY: the kernel only reads the event, which outlives the call.
            Errno::result(unsafe { libc::epoll_ctl(epoll.0.as_raw_fd(), change, fd, &mut event) })
        };
        let armed = match control(libc::EPOLL_CTL_MOD) {
            Err(Errno::ENOENT) => control(libc::EPOLL_CTL_ADD),
            armed => armed,
        };
        if let Err(error) = armed {
            let result = -(error as i32);
            completed.extend(self.waits.drain(..).map(|wait| Completion { key: wait.key, result }));
        }
    }
}
