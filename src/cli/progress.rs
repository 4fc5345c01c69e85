//! One line on a terminal that says how far long work has come. Pipes and files don't get it.

use std::io::{IsTerminal, Write, stderr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::output::human_bytes;

/// The progress line first appears after this time, so short work shows none.
const FIRST_AFTER: Duration = Duration::from_secs(1);
const PERIOD: Duration = Duration::from_millis(200);

/// Whether a progress line is on the terminal, with the cursor at its start.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// The progress line of one piece of work. The line vanishes when this value is dropped.
pub struct ProgressLine {
    /// When the progress line is next drawn. `None` if standard error is no terminal.
    next: Option<Instant>,
}

impl ProgressLine {
    /// Starts the progress line for work that begins now.
    pub fn new() -> ProgressLine {
        ProgressLine { next: stderr().is_terminal().then(|| Instant::now() + FIRST_AFTER) }
    }

    /// Draws the progress line with this text, unless it was drawn a moment ago.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        if let Some(next) = self.next.as_mut().filter(|next| **next <= Instant::now()) {
            *next = Instant::now() + PERIOD;
            IS_SHOWN.store(true, Ordering::Relaxed);
            let _ = write!(stderr(), "{}\x1b[K\r", text());
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        clear();
    }
}

/// Erases the progress line, to make room for other output.
pub fn clear() {
    if IS_SHOWN.swap(false, Ordering::Relaxed) {
        let _ = write!(stderr(), "\x1b[K");
    }
}

/// Describes progress in bytes, as in `1 GiB of 4 GiB (25 %)`.
pub fn part_of(bytes: u64, all: u64) -> String {
    let percent = (u128::from(bytes) * 100 / u128::from(all.max(1))).min(100);
    format!("{} of {} ({percent} %)", human_bytes(bytes), human_bytes(all))
}
