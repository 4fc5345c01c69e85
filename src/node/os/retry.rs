//! Repeats system calls that haven't failed, but ask to be made again: with EINTR or EAGAIN.
//!
//! The tries never end. So a disk that keeps answering like that counts as one that hangs.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Whether the call should be made again.
pub(super) fn asks_again(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock)
}

/// Pauses between tries, each twice as long as the one before.
#[derive(Default)]
pub(super) struct Pauses(Duration);

impl Pauses {
    pub fn longer(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.0
    }
}

/// Repeats some work until it succeeds or really fails. This blocks the thread.
pub(crate) fn patiently<T>(mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut pauses = Pauses::default();
    loop {
        match work() {
            Err(error) if asks_again(&error) => std::thread::sleep(pauses.longer()),
            result => return result,
        }
    }
}

/// A writer that waits for room even in a pipe that its other users have made non-blocking.
pub(crate) struct Patient<W>(pub W);

impl<W: Write> Write for Patient<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        patiently(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        patiently(|| self.0.flush())
    }
}
