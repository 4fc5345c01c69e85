//! The seam between an executor and the kernel: the requests, and the two ways to carry them out.

use std::ffi::c_char;
use std::os::fd::RawFd;
use std::time::Duration;

use super::poller::Poller;
use super::ring::Ring;

/// A disk operation that a task requests. Each variant stands for the system call of its name.
#[derive(Clone, Copy)]
pub enum DiskRequest {
    Open { path: *const c_char, flags: i32 },
    Read { fd: RawFd, into: *mut u8, bytes: u32, at: u64 },
    Write { fd: RawFd, from: *const u8, bytes: u32, at: u64 },
    Fdatasync { fd: RawFd },
}

/// The end of an operation.
pub(crate) struct Completion {
    pub key: usize,
    /// The kernel's result. A negative result is an error number.
    pub result: i32,
}

/// Carries out operations. Each one has exactly one completion, even if it is cancelled.
pub(crate) enum Backend {
    Ring(Box<Ring>),
    Poller(Box<Poller>),
}

impl Backend {
    /// Begins a disk operation. It can't be cancelled.
    ///
    /// # Safety
    /// The memory and the descriptor of the request must be valid until its completion is taken.
    #[inline]
    pub unsafe fn begin(&mut self, key: usize, request: DiskRequest) {
        // SAFETY: as the caller promises.
        unsafe {
            match self {
                Backend::Ring(ring) => ring.begin(key, request),
                Backend::Poller(poller) => poller.begin(key, request),
            }
        }
    }

    /// Begins to wait until a descriptor is ready for one of `events`.
    #[inline]
    pub fn watch(&mut self, key: usize, fd: RawFd, events: i16) {
        match self {
            Backend::Ring(ring) => ring.watch(key, fd, events),
            Backend::Poller(poller) => poller.watch(key, fd, events),
        }
    }

    /// Makes a wait complete soon. Its descriptor may be closed already.
    pub(crate) fn cancel(&mut self, key: usize, fd: RawFd) {
        match self {
            Backend::Ring(ring) => ring.cancel(key),
            Backend::Poller(poller) => poller.cancel(key, fd),
        }
    }

    /// Checks the kernel. With `timeout`, also waits until an operation completes, but no longer
    /// than that. It may return earlier.
    #[inline]
    pub fn enter(&mut self, timeout: Option<Duration>) {
        match self {
            Backend::Ring(ring) => ring.enter(timeout),
            Backend::Poller(poller) => poller.enter(timeout),
        }
    }

    /// Exchanges an empty list for the completions since the last call.
    #[inline]
    pub(crate) fn take_completions(&mut self, empty: &mut Vec<Completion>) {
        let completed = match self {
            Backend::Ring(ring) => ring.collect(),
            Backend::Poller(poller) => poller.collect(),
        };
        std::mem::swap(completed, empty);
    }
}
