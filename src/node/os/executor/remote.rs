//! Lets other threads wake tasks of an executor.

use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::mpsc;

use async_task::Runnable;
use nix::errno::Errno;
use nix::sys::eventfd::{EfdFlags, EventFd};

/// The part of an executor that other threads use.
pub(crate) struct Remote {
    /// Nobody sleeps on this queue, so it takes no lock.
    woken: mpsc::Sender<Runnable>,
    /// Whether the executor's thread sleeps, or is about to.
    asleep: AtomicBool,
    bell: EventFd,
}

impl Remote {
    /// Makes the shared part, and the queue in which woken tasks arrive.
    ///
    /// # Errors
    /// If the system has no free file descriptor.
    pub fn new() -> nix::Result<(Remote, mpsc::Receiver<Runnable>)> {
        let (woken, arrivals) = mpsc::channel();
        let bell =
            EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok((Remote { woken, asleep: AtomicBool::new(false), bell }, arrivals))
    }

    /// Called by another thread to make the executor run a task.
    pub fn wake(&self, task: Runnable) {
        // An executor that has ended has dropped all its tasks, including this one.
        if let Err(refused) = self.woken.send(task) {
            // The task must not be dropped on this thread.
            std::mem::forget(refused);
            return;
        }
        // Either this thread sees that the executor sleeps, or the executor sees the task before it
        // sleeps.
        fence(Ordering::SeqCst);
        if self.asleep.swap(false, Ordering::SeqCst) {
            let _ = self.bell.write(1);
        }
    }

    /// Marks the executor as sleeping. It must check for woken tasks once more after this.
    pub(crate) fn falls_asleep(&self) {
        self.asleep.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// Marks the executor as awake.
    pub(crate) fn is_awake(&self) {
        self.asleep.store(false, Ordering::SeqCst);
    }

    /// Resets the eventfd after each signal. The signal itself has already woken the thread.
    pub(crate) async fn answer_bell(&self) {
        use std::os::fd::AsRawFd;
        loop {
            let (rung, ()) = super::ready(self.bell.as_fd().as_raw_fd(), nix::libc::POLLIN).await;
            if rung.is_err() {
                return;
            }
            match self.bell.read() {
                Ok(_) | Err(Errno::EAGAIN | Errno::EINTR) => {}
                Err(error) => panic!("an eventfd can't be read: {error}"),
            }
        }
    }
}
