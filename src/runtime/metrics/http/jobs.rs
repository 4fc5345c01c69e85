//! Runs slow answers on threads of their own, a few at a time. No thread is kept between them.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use nix::sys::eventfd::{EfdFlags, EventFd};

use super::Response;
use crate::limits::HTTP_JOBS_MAX;
use crate::runtime::host;

/// Work that may block.
pub type Job = Box<dyn FnOnce() -> Response + Send>;

/// The jobs that run.
pub struct Jobs {
    running: u64,
    /// Counts the jobs that have ended, and wakes the server.
    ended: Arc<EventFd>,
}

impl Jobs {
    /// No job runs yet.
    pub fn new() -> io::Result<Jobs> {
        let ended = EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC)?;
        Ok(Jobs { running: 0, ended: Arc::new(ended) })
    }

    /// Readable when a job has ended.
    pub fn bell(&self) -> BorrowedFd<'_> {
        self.ended.as_fd()
    }

    /// Frees the places of the jobs that have ended. Their responses can be received afterwards.
    pub fn collect(&mut self) {
        self.running -= self.ended.read().unwrap_or(0);
    }

    /// Whether another job may start.
    pub fn has_room(&self) -> bool {
        self.running < HTTP_JOBS_MAX
    }

    /// Starts a job. It keeps its place until it ends, even if its client goes.
    pub fn start(&mut self, job: Job) -> io::Result<flume::Receiver<Response>> {
        let ((tell, told), ended) = (flume::bounded(1), self.ended.clone());
        std::thread::Builder::new().name("http-job".to_owned()).spawn(move || {
            host::lower_thread_priority();
            let _ = tell.send(job());
            let _ = ended.write(1);
        })?;
        self.running += 1;
        Ok(told)
    }
}
