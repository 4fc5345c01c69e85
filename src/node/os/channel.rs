//! Channels between shards and other threads, on which a shard makes no futex call.
//!
//! Their queues have no lock, so a shard never waits for a thread that has lost its CPU. A helper
//! thread sleeps on an eventfd. The queues are unbounded, so their senders must keep a limit.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use futures_lite::StreamExt;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::eventfd::{EfdFlags, EventFd};

pub use futures_channel::mpsc::{
    UnboundedReceiver as Receiver, UnboundedSender as Sender, unbounded,
};

/// The receiver of a thread that has no executor.
pub(crate) struct Blocking<T> {
    receiver: Receiver<T>,
    bell: Arc<Bell>,
}

struct Bell(EventFd);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        // The write only fails if the eventfd's counter is full, and then the thread wakes anyway.
        let _ = self.0.write(1);
    }
}

/// Makes a channel to a thread that has no executor.
///
/// # Errors
/// If the system has no free file descriptor.
pub(crate) fn blocking<T>() -> io::Result<(Sender<T>, Blocking<T>)> {
    let (sender, receiver) = unbounded();
    let bell = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
    Ok((sender, Blocking { receiver, bell: Arc::new(Bell(bell)) }))
}

impl<T> Blocking<T> {
    /// Waits for the next message. A queued message is returned even after the deadline.
    ///
    /// # Errors
    /// If the deadline has passed, or all senders are gone.
    pub fn wait(&mut self, deadline: Option<Instant>) -> Result<T, RecvTimeoutError> {
        let waker = Waker::from(self.bell.clone());
        loop {
            if let Poll::Ready(next) = self.receiver.poll_next(&mut Context::from_waker(&waker)) {
                return next.ok_or(RecvTimeoutError::Disconnected);
            }
            let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
            if left.is_some_and(|left| left.is_zero()) {
                return Err(RecvTimeoutError::Timeout);
            }
            // After a signal or a timeout there is nothing to read, and the loop checks again.
            let bell = PollFd::new(self.bell.0.as_fd(), PollFlags::POLLIN);
            let _ = ppoll(&mut [bell], left.map(Into::into), None);
            let _ = self.bell.0.read();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn two_threads_wake_each_other_until_one_is_gone() {
        let (ask, mut asked) = blocking().unwrap();
        let (tell, mut told) = blocking().unwrap();
        let echo = std::thread::spawn(move || {
            while let Ok(number) = asked.wait(None) {
                tell.unbounded_send(number).unwrap();
            }
        });
        let deadline = || Some(Instant::now() + Duration::from_secs(60));
        for number in 0..200 {
            ask.unbounded_send(number).unwrap();
            assert_eq!(told.wait(deadline()), Ok(number));
        }
        drop(ask);
        assert_eq!(told.wait(deadline()), Err(RecvTimeoutError::Disconnected));
        echo.join().unwrap();
    }

    #[test]
    fn a_deadline_ends_the_wait_but_hides_no_message() {
        let (sender, mut receiver) = blocking().unwrap();
        let deadline = Instant::now() + Duration::from_millis(2);
        assert_eq!(receiver.wait(Some(deadline)), Err(RecvTimeoutError::Timeout));
        assert!(Instant::now() >= deadline);
        sender.unbounded_send(7).unwrap();
        assert_eq!(receiver.wait(Some(deadline)), Ok(7));
    }
}
