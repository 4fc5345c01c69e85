//! Finds out how much of the output the reader of a pipe has read. A record that is still in the
//! pipe is lost if the reader dies, so a group must not count it as done.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::FileTypeExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::complain;
use crate::output::StdoutClosed;

/// How long a slow reader may delay a rebalance, or the end of the command after a signal.
pub const READER_GRACE: Duration = Duration::from_secs(2);
/// The bounds of the pause between two looks at a pipe. No event tells a writer of an empty pipe.
const PAUSE_MIN: Duration = Duration::from_micros(20);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Standard output, if it is a pipe. Some programs give their children a socket for that purpose.
pub struct Pipe {
    output: File,
    is_socket: bool,
    written: AtomicU64,
    read: AtomicU64,
}

/// A record that was written to the pipe.
#[derive(Clone, Copy, Debug)]
pub struct Piped {
    pub offset: i64,
    /// How many bytes the reader must have read to have all of the record.
    pub end: u64,
}

impl Pipe {
    /// `None` if the output has no reader, such as a file or a terminal.
    pub fn of(output: &File) -> io::Result<Option<Pipe>> {
        let kind = output.metadata()?.file_type();
        if !kind.is_fifo() && !kind.is_socket() {
            return Ok(None);
        }
        let (written, read) = Default::default();
        let pipe = Pipe { output: output.try_clone()?, is_socket: kind.is_socket(), written, read };
        Ok(pipe.waiting_bytes().map(|_| pipe))
    }

    /// How many bytes this process has written to the pipe.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::SeqCst)
    }

    /// How many of the written bytes the reader has surely read. The number may be too low while
    /// the pipe has the bytes of another writer, or of a write that hasn't returned.
    pub fn read(&self) -> u64 {
        let written = self.written();
        // A socket throws its unread bytes away when it is closed. A pipe keeps them.
        let waiting = self.waiting_bytes().filter(|_| !self.is_socket || !self.is_closed());
        let read = written.saturating_sub(waiting.unwrap_or(written));
        self.read.fetch_max(read, Ordering::SeqCst).max(read)
    }

    pub fn is_read(&self) -> bool {
        self.written() <= self.read()
    }

    /// Whether the pipe has the bytes of another writer, so that it may never become empty.
    pub fn is_shared(&self) -> bool {
        let own = self.written().saturating_sub(self.read());
        !self.is_socket && self.waiting_bytes().is_some_and(|all| all > own)
    }

    /// The bytes that wait for the reader. A socket counts their memory, which is more.
    fn waiting_bytes(&self) -> Option<u64> {
        let request = if self.is_socket { libc::TIOCOUTQ } else { libc::FIONREAD };
        let mut bytes: libc::c_int = 0;
        // SAFETY: both requests write one `int` to the address that they are given.
        let result = unsafe { libc::ioctl(self.output.as_raw_fd(), request, &raw mut bytes) };
        u64::try_from(bytes).ok().filter(|_| result == 0)
    }

    pub fn is_closed(&self) -> bool {
        has_no_reader(&self.output)
    }

    /// Waits until the reader has read all that is written. Returns false if `gives_up` says so
    /// first, and fails if the reader has gone.
    pub fn wait_until_read(&self, gives_up: impl Fn() -> bool) -> Result<bool> {
        let began = Instant::now();
        loop {
            // This is asked first, since a reader may go right after it has read the last byte.
            let is_closed = self.is_closed();
            if self.is_read() {
                return Ok(true);
            } else if is_closed {
                bail!(StdoutClosed);
            } else if gives_up() {
                return Ok(false);
            }
            thread::sleep(pause_since(began));
        }
    }

    /// Judges the end of a consumer that has met no other error. `is_finished` says whether it was
    /// asked to end here, by its options or a signal.
    pub fn check_end(&self, group: &str, is_finished: bool) -> Result<()> {
        if is_finished && self.is_read() {
            return Ok(());
        }
        if !is_finished || self.is_closed() {
            bail!(
                "the program that reads standard output has ended early, so consumer group {group} \
                 keeps the records that it hasn't read; to take only a few, use --count"
            );
        }
        complain(&format!(
            "records are still in the pipe, so consumer group {group} will get them again"
        ));
        Ok(())
    }
}

impl Write for &Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = (&self.output).write(bytes)?;
        self.written.fetch_add(count as u64, Ordering::SeqCst);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The pause before the next look at a pipe, for which the consumer has waited since `began`.
pub fn pause_since(began: Instant) -> Duration {
    (began.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Fails if the reader of standard output has gone. On a quiet topic, no write would find that out.
pub fn check_reader() -> Result<()> {
    if has_no_reader(io::stdout()) { Err(StdoutClosed.into()) } else { Ok(()) }
}

fn has_no_reader(output: impl AsFd) -> bool {
    // `poll` reports errors and hang-ups even if no event is asked for.
    poll(&mut [PollFd::new(output.as_fd(), PollFlags::empty())], PollTimeout::ZERO) == Ok(1)
}
