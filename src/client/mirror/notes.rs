//! Prints each warning of a running mirror only once, although its cause comes up in every round.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A warning whose cause hasn't come up for this long is printed again the next time.
const MEMORY: Duration = Duration::from_secs(600);

pub(super) struct Notes {
    say: fn(&str),
    last_met: BTreeMap<String, Instant>,
}

impl Notes {
    pub(super) fn new(say: fn(&str)) -> Notes {
        Notes { say, last_met: BTreeMap::new() }
    }

    pub(super) fn tell(&mut self, line: String) {
        self.tell_as(line.clone(), || line);
    }

    /// Prints a warning, unless one with the same `cause` was printed recently.
    pub(super) fn tell_as(&mut self, cause: String, line: impl FnOnce() -> String) {
        if self.last_met.insert(cause, Instant::now()).is_none() {
            (self.say)(&line());
        }
    }

    /// Returns the value of a result. An error is printed as a warning instead.
    pub(super) fn ok_or_warn<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        result.map_err(|error| self.tell(format!("{error:#}"))).ok()
    }

    /// Prints each of these lines as a warning, or the error if there is one.
    pub(super) fn tell_all(&mut self, lines: anyhow::Result<Vec<String>>) {
        for line in self.ok_or_warn(lines).unwrap_or_default() {
            self.tell(line);
        }
    }

    pub(super) fn forget_old(&mut self) {
        self.last_met.retain(|_, at| at.elapsed() < MEMORY);
    }
}
