//! Tells the user of each trouble once, although a mirror meets it in every round.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A trouble that wasn't met for this long counts as new.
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

    /// Tells one line for all that have the same cause.
    pub(super) fn tell_as(&mut self, cause: String, line: impl FnOnce() -> String) {
        if self.last_met.insert(cause, Instant::now()).is_none() {
            (self.say)(&line());
        }
    }

    /// Tells of a failure, and goes on without the result.
    pub(super) fn bear<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        result.map_err(|error| self.tell(format!("{error:#}"))).ok()
    }

    /// Tells these lines, or the failure.
    pub(super) fn tell_all(&mut self, lines: anyhow::Result<Vec<String>>) {
        self.bear(lines).into_iter().flatten().for_each(|line| self.tell(line));
    }

    pub(super) fn forget_old(&mut self) {
        self.last_met.retain(|_, at| at.elapsed() < MEMORY);
    }
}
