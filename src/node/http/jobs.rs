//! Runs slow answers on threads of their own, a few at a time. No thread is kept between them.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use nix::sys::eventfd::{EfdFlags, EventFd};

use super::Response;
use crate::os::host;
use hutong_protocol::limits::HTTP_JOBS_MAX;

/// Work that may block.
pub type Job = Box<dyn FnOnce() -> Response + Send>;

/// Each lane has its own places for jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Its threads have a low priority.
    Slow,
    Fast,
}

/// The jobs that run, by lane.
pub(crate) struct Jobs {
    running: [u64; 2],
    /// Count the jobs that have ended, and wake the server.
    ended: [Arc<EventFd>; 2],
}

impl Jobs {
    /// No job runs yet.
    pub fn new() -> io::Result<Jobs> {
        let bell = || EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC);
        Ok(Jobs { running: [0; 2], ended: [Arc::new(bell()?), Arc::new(bell()?)] })
    }

    /// One of them is readable when a job has ended.
    pub(crate) fn bells(&self) -> [BorrowedFd<'_>; 2] {
        self.ended.each_ref().map(|ended| ended.as_fd())
    }

    /// Frees the places of the jobs that have ended. Their responses can be received afterwards.
    pub fn collect(&mut self) {
        for (running, ended) in self.running.iter_mut().zip(&self.ended) {
            *running -= ended.read().unwrap_or(0);
        }
    }

    /// Whether another job may start.
    pub fn has_room(&self, lane: Lane) -> bool {
        self.running[lane as usize] < HTTP_JOBS_MAX
    }

    /// Starts a job. It keeps its place until it ends, even if its client goes.
    pub fn start(&mut self, lane: Lane, job: Job) -> io::Result<flume::Receiver<Response>> {
        let ((tell, told), ended) = (flume::bounded(1), self.ended[lane as usize].clone());
        std::thread::Builder::new().name("http-job".to_owned()).spawn(move || {
            if lane == Lane::Slow {
                host::lower_thread_priority();
            }
            let _ = tell.send(job());
            let _ = ended.write(1);
        })?;
        self.running[lane as usize] += 1;
        Ok(told)
    }
}
