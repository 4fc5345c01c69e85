//! The bounded queue between the thread that reads the input and the thread that sends it.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use anyhow::Result;

use super::input::Entry;
use crate::limits::CONSOLE_QUEUE_BYTES_MAX;

/// Records that are read and not yet sent. Unlike a channel, it is bounded by their bytes.
#[derive(Default)]
pub struct InputQueue {
    state: Mutex<InputQueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct InputQueueState {
    entries: Vec<Entry>,
    bytes: usize,
    end: Option<Result<()>>,
}

impl InputQueue {
    /// Adds a record, after waiting for room.
    pub fn push(&self, entry: Entry) {
        let mut state = self.when(|state| state.bytes < CONSOLE_QUEUE_BYTES_MAX);
        state.bytes += size_of::<Entry>() + entry.bytes();
        state.entries.push(entry);
        if state.entries.len() == 1 {
            self.changed.notify_all();
        }
    }

    /// Says how the input has ended.
    pub fn end(&self, outcome: Result<()>) {
        self.when(|_| true).end = Some(outcome);
        self.changed.notify_all();
    }

    /// Waits for records and takes them all. `None` or the input's error follows the last one.
    pub fn take(&self) -> Result<Option<Vec<Entry>>> {
        let mut state = self.when(|state| !state.entries.is_empty() || state.end.is_some());
        if state.entries.is_empty() {
            return state.end.replace(Ok(())).transpose().map(|_| None);
        }
        state.bytes = 0;
        self.changed.notify_all();
        Ok(Some(std::mem::take(&mut state.entries)))
    }

    fn when(&self, holds: impl Fn(&InputQueueState) -> bool) -> MutexGuard<'_, InputQueueState> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        self.changed
            .wait_while(state, |state| !holds(state))
            .unwrap_or_else(PoisonError::into_inner)
    }
}
