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

/// The priority of a job of the HTTP server. Each priority has its own limit of running jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The job runs on a thread of low priority.
    Slow,
    Fast,
}

/// The running jobs of the HTTP server, by priority.
pub(crate) struct Jobs {
    running: [u64; 2],
    /// For each priority, an eventfd that counts the jobs that have ended, and wakes the server.
    ended: [Arc<EventFd>; 2],
}

impl Jobs {
    /// Makes the HTTP server's count of running jobs, with none so far.
    pub fn new() -> io::Result<Jobs> {
        let bell = || EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC);
        Ok(Jobs { running: [0; 2], ended: [Arc::new(bell()?), Arc::new(bell()?)] })
    }

    /// The descriptors that the server polls. One of them becomes readable when a job has ended.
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
    pub fn has_room(&self, priority: Priority) -> bool {
        self.running[priority as usize] < HTTP_JOBS_MAX
    }

    /// Starts a job. It keeps its place until it ends, even if its client goes.
    pub fn start(&mut self, priority: Priority, job: Job) -> io::Result<flume::Receiver<Response>> {
        let (tell, told) = flume::bounded(1);
        let ended = self.ended[priority as usize].clone();
        std::thread::Builder::new().name("http-job".to_owned()).spawn(move || {
            if priority == Priority::Slow {
                host::lower_thread_priority();
            }
            let _ = tell.send(job());
            let _ = ended.write(1);
        })?;
        self.running[priority as usize] += 1;
        Ok(told)
    }
}
