//! Rate-limits a log line, so that a lasting fault doesn't flood the log.

use std::time::Duration;

use hutong_protocol::model::time::Time;

/// Remembers when one kind of line may be logged again.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogLimiter {
    next_line: Time,
}

impl LogLimiter {
    /// Whether the line may be logged now. If so, the next one must wait for `pause`.
    pub fn allows(&mut self, now: Time, pause: Duration) -> bool {
        let is_due = now >= self.next_line;
        if is_due {
            self.next_line = now + pause;
        }
        is_due
    }
}
