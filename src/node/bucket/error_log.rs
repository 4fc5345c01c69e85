//! Limits how often a background thread logs its errors about the bucket.

use std::time::{Duration, Instant};

/// The shortest time between two logged errors of one thread.
const PAUSE: Duration = Duration::from_secs(60);
/// The shortest time before a thread logs the same error again.
const REPEAT_PAUSE: Duration = Duration::from_secs(600);

/// Logs the errors of one thread, but at most one a minute.
#[derive(Default)]
pub(super) struct ErrorLog {
    last: Option<LoggedError>,
}

struct LoggedError {
    at: Instant,
    line: String,
}

impl ErrorLog {
    /// Logs an error, unless the previous one was logged too recently.
    pub fn log(&mut self, line: &str) {
        let is_due = self.last.as_ref().is_none_or(|last| {
            let pause = if last.line == line { REPEAT_PAUSE } else { PAUSE };
            last.at.elapsed() > pause
        });
        if is_due {
            tracing::error!("{line}");
            self.last = Some(LoggedError { at: Instant::now(), line: line.into() });
        }
    }
}
