//! Holds log lines until a thread has written them, so that a slow reader blocks no shard.
//!
//! A full queue drops its oldest lines, since the newest ones say why a node ends. The queue's lock
//! is never held during a write. A *vital* line is never dropped: it says that the node is ready,
//! or why the node ends.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How many bytes of log lines may wait in the queue before the oldest are dropped.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long an ending process waits until all its log lines are written.
const ALL_LINES_TIMEOUT: Duration = Duration::from_secs(1);
/// How many bytes of its newest log lines an ending process keeps once `ALL_LINES_TIMEOUT` has
/// passed. A slow reader can still take so few.
const LAST_LINES_BYTES: usize = 4 << 10;
/// How long an ending process waits for its newest log lines, after it has dropped the older ones.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(2);

/// The queue of log lines between the threads that log and the thread that writes standard error.
#[derive(Default)]
pub(super) struct LogQueue {
    state: Mutex<LogQueueState>,
    has_lines: Condvar,
    is_written: Condvar,
}

#[derive(Default)]
struct LogQueueState {
    lines: VecDeque<LogLine>,
    /// The total bytes of the queued lines that may be dropped.
    bytes: usize,
    /// How many lines were dropped, or couldn't be written.
    lost: u64,
    is_writing: bool,
    is_closed: bool,
}

struct LogLine {
    text: Vec<u8>,
    may_drop: bool,
}

impl LogQueueState {
    fn remove(&mut self, at: usize) -> Option<Vec<u8>> {
        let line = self.lines.remove(at)?;
        if line.may_drop {
            self.bytes -= line.text.len();
        }
        Some(line.text)
    }

    fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some(oldest) = self.lines.iter().position(|line| line.may_drop)
        {
            self.remove(oldest);
            self.lost += 1;
        }
    }

    fn is_busy(&mut self) -> bool {
        self.is_writing || !self.lines.is_empty()
    }
}

impl LogQueue {
    /// Adds a line that may be dropped.
    pub fn push(&self, text: Vec<u8>) {
        let mut state = self.state();
        if state.is_closed {
            return;
        }
        state.bytes += text.len();
        state.lines.push_back(LogLine { text, may_drop: true });
        state.shrink_to(QUEUE_BYTES_MAX);
        drop(state);
        self.has_lines.notify_one();
    }

    /// Adds a line that is never dropped. The queue's limit doesn't cover it, so use this rarely.
    pub fn push_vital(&self, text: Vec<u8>) {
        self.state().lines.push_back(LogLine { text, may_drop: false });
        self.has_lines.notify_one();
    }

    /// Makes the queue ignore all further lines, except those that may never be dropped.
    pub fn close(&self) {
        self.state().is_closed = true;
    }

    /// How many lines were dropped, or couldn't be written.
    pub fn lost(&self) -> u64 {
        self.state().lost
    }

    /// Waits until the queued lines are written, but for three seconds at most.
    pub fn flush(&self) {
        let wait = |timeout| {
            drop(self.is_written.wait_timeout_while(self.state(), timeout, LogQueueState::is_busy));
        };
        wait(ALL_LINES_TIMEOUT);
        self.state().shrink_to(LAST_LINES_BYTES);
        wait(LAST_LINES_TIMEOUT);
    }

    /// Passes the queued lines to `write`, and never returns. After lines were lost, `notice` makes
    /// the line that reports their number.
    pub fn drain(
        &self,
        mut write: impl FnMut(&[u8]) -> io::Result<()>,
        notice: impl Fn(u64) -> Vec<u8>,
    ) {
        let mut reported_lost = 0;
        let mut is_torn = false;
        let mut write_line = |mut text: Vec<u8>| {
            // A failed write may have left half a line.
            if is_torn {
                text.insert(0, b'\n');
            }
            is_torn = write(&text).is_err();
            !is_torn
        };
        loop {
            let (text, lost) = self.next_line();
            if lost > reported_lost && write_line(notice(lost - reported_lost)) {
                reported_lost = lost;
            }
            if !write_line(text) {
                self.state().lost += 1;
            }
        }
    }

    /// Waits for the next log line. Returns its text, and the number of lines lost so far.
    fn next_line(&self) -> (Vec<u8>, u64) {
        let mut state = self.state();
        loop {
            let line = state.remove(0);
            state.is_writing = line.is_some();
            if let Some(text) = line {
                return (text, state.lost);
            }
            self.is_written.notify_all();
            state = self.has_lines.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn state(&self) -> MutexGuard<'_, LogQueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE_BYTES: usize = 1024;

    fn numbered(number: usize) -> String {
        format!("{number:LINE_BYTES$}")
    }

    /// Drains a queue while the first `failures` writes fail, and returns the lines written.
    fn written(queue: LogQueue, failures: usize) -> Vec<String> {
        queue.push_vital("end".into());
        let (sender, lines) = flume::unbounded();
        let mut failures = 0..failures;
        let write = move |text: &[u8]| match failures.next() {
            Some(_) => Err(io::ErrorKind::StorageFull.into()),
            None => sender.send(String::from_utf8(text.into()).unwrap()).map_err(io::Error::other),
        };
        std::thread::spawn(move || queue.drain(write, |count| format!("lost {count}").into()));
        lines.iter().take_while(|line| line != "end").collect()
    }

    #[test]
    fn a_full_queue_drops_its_oldest_lines_but_no_vital_one() {
        let queue = LogQueue::default();
        let count = QUEUE_BYTES_MAX / LINE_BYTES + 5;
        queue.push_vital("ready".into());
        (0..count).for_each(|number| queue.push(numbered(number).into()));
        assert_eq!(queue.lost(), 5);
        let lines = written(queue, 0);
        assert_eq!(lines[..2], ["lost 5", "ready"]);
        assert!(lines[2..].iter().cloned().eq((5..count).map(numbered)));
    }

    #[test]
    fn lines_that_are_refused_are_told_of_once_writes_work_again() {
        let queue = LogQueue::default();
        ["a", "b", "c"].into_iter().for_each(|line| queue.push(line.into()));
        assert_eq!(written(queue, 3), ["\nlost 2", "c"]);
    }

    #[test]
    fn at_the_end_a_slow_reader_gets_the_last_lines_and_nothing_behind_them() {
        let queue = LogQueue::default();
        (0..100).for_each(|number| queue.push(numbered(number).into()));
        queue.close();
        queue.push("too late".into());
        queue.flush();
        let lines = written(queue, 0);
        assert_eq!(lines[0], "lost 96");
        assert_eq!(lines[1..], [96, 97, 98, 99].map(numbered));
    }
}
