//! One line on a terminal that says how far long work has come. Pipes and files don't get it.

use std::io::{IsTerminal, Write, stderr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::output::human_bytes;

/// Work that is done sooner shows nothing.
const FIRST_AFTER: Duration = Duration::from_secs(1);
const PERIOD: Duration = Duration::from_millis(200);

/// Whether the cursor stands at the start of such a line.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// The line of one piece of work. It vanishes when this is dropped.
pub struct Progress {
    /// `None` without a terminal.
    next: Option<Instant>,
}

impl Progress {
    /// The work begins now.
    pub fn new() -> Progress {
        Progress { next: stderr().is_terminal().then(|| Instant::now() + FIRST_AFTER) }
    }

    /// Shows this text, if it is time to.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        if let Some(next) = self.next.as_mut().filter(|next| **next <= Instant::now()) {
            *next = Instant::now() + PERIOD;
            IS_SHOWN.store(true, Ordering::Relaxed);
            let _ = write!(stderr(), "{}\x1b[K\r", text());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        clear();
    }
}

/// Makes room for other output.
pub fn clear() {
    if IS_SHOWN.swap(false, Ordering::Relaxed) {
        let _ = write!(stderr(), "\x1b[K");
    }
}

/// Such as `1 GiB of 4 GiB (25 %)`.
pub fn part_of(bytes: u64, all: u64) -> String {
    let percent = (u128::from(bytes) * 100 / u128::from(all.max(1))).min(100);
    format!("{} of {} ({percent} %)", human_bytes(bytes), human_bytes(all))
}
