//! Decides whether to try again when a cluster has failed a request, and for how long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use kafka_protocol::ResponseError;

use crate::connection::{ClientError, code_of};

/// The pause before another try grows from `PAUSE_MIN` to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// How often a waiting thread checks whether it must stop, or whether work is due.
pub const TICK: Duration = Duration::from_millis(50);

/// How long requests may fail before a warning is printed. So a leader election prints none.
const SILENCE: Duration = Duration::from_secs(3);

/// The user has asked to stop while the command was waiting.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted;

/// A timeout for retries: measures how long requests have been failing, pauses between attempts,
/// and gives up at a limit.
#[derive(Clone, Debug)]
pub struct RetryTimeout {
    limit: Duration,
    /// The name of the command-line option that sets the timeout, for the error message.
    option: Option<&'static str>,
    failing_since: Option<Instant>,
    has_warned: bool,
    stop: Arc<AtomicBool>,
    warn: fn(&str),
}

impl RetryTimeout {
    /// Creates a timeout of `limit`. Waiting ends early once `stop` is set. `warn` is called with a
    /// warning if the failures last.
    pub fn new(limit: Duration, stop: Arc<AtomicBool>, warn: fn(&str)) -> RetryTimeout {
        RetryTimeout { limit, option: None, failing_since: None, has_warned: false, stop, warn }
    }

    /// Names the command-line option that sets the timeout, so that the final error can mention it.
    pub fn set_by(self, option: &'static str) -> RetryTimeout {
        RetryTimeout { option: Some(option), ..self }
    }

    /// Prints a warning about a failure that doesn't end the command.
    pub(crate) fn warn(&self, line: &str) {
        (self.warn)(line);
    }

    /// Fails with [`Interrupted`] if the user has asked to stop.
    pub fn check_stop(&self) -> Result<()> {
        if self.stop.load(Ordering::Relaxed) { Err(Interrupted.into()) } else { Ok(()) }
    }

    /// Restarts the timeout after an attempt has succeeded.
    pub fn reset(&mut self) {
        self.failing_since = None;
        self.has_warned = false;
    }

    /// Pauses before the next try. Returns the error if it is final or has lasted too long.
    pub fn on_failure(&mut self, error: Error) -> Result<()> {
        if is_final(&error) {
            return Err(error);
        }
        self.check_stop()?;
        let lasted = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let seconds = self.limit.as_secs();
        if lasted >= self.limit {
            let option = self.option.map(|option| format!(" ({option})")).unwrap_or_default();
            return Err(error.context(format!("gave up after {seconds} s{option}")));
        }
        if lasted >= SILENCE && !std::mem::replace(&mut self.has_warned, true) {
            let until = (self.limit < Duration::MAX).then(|| format!(" for up to {seconds} s"));
            self.warn(&format!("{error:#}; trying again{}", until.unwrap_or_default()));
        }
        std::thread::sleep((lasted / 2).clamp(PAUSE_MIN, PAUSE_MAX));
        Ok(())
    }

    /// Calls `attempt` until it succeeds or the timeout passes. The timeout starts anew for each
    /// call of this method.
    pub fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let mut retry_timeout = self.clone();
        retry_timeout.reset();
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(error) => retry_timeout.on_failure(error)?,
            }
        }
    }
}

/// Whether another try would certainly fail as well.
pub fn is_final(error: &Error) -> bool {
    use ClientError::{Refused, Unreadable, Unsupported, Unwritable};
    let refusal = code_of(error).and_then(|code| ResponseError::try_from_code(code.0));
    refusal.is_some_and(|refusal| !refusal.is_retriable())
        || matches!(
            error.downcast_ref(),
            Some(Refused { .. } | Unreadable { .. } | Unsupported { .. } | Unwritable { .. })
        )
}
