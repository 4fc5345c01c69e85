//! Repeats system calls after the transient errors EINTR and EAGAIN.
//!
//! The number of tries has no limit. So a disk that keeps returning these errors is treated like a
//! disk that hangs.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Whether an error is EINTR or EAGAIN, after which the system call is repeated.
pub(super) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock)
}

/// Pauses between tries, each twice as long as the one before.
#[derive(Default)]
pub(super) struct Pauses {
    last: Duration,
}

impl Pauses {
    /// Returns the length of the next pause, between 100 microseconds and 100 milliseconds.
    pub fn longer(&mut self) -> Duration {
        self.last = (self.last * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.last
    }
}

/// Repeats `work` as long as it returns EINTR or EAGAIN. The calling thread sleeps between tries.
pub(crate) fn patiently<T>(mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut pauses = Pauses::default();
    loop {
        match work() {
            Err(error) if is_transient(&error) => std::thread::sleep(pauses.longer()),
            result => return result,
        }
    }
}

/// A writer that waits for room in a full pipe, even if another process has made it non-blocking.
pub(crate) struct Patient<W>(pub W);

impl<W: Write> Write for Patient<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        patiently(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        patiently(|| self.0.flush())
    }
}
