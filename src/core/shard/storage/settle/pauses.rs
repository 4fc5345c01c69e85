//! How long the work on dense files waits before it tries again.

use std::time::Duration;

/// The pause after a job that has failed or achieved nothing.
pub(super) const PAUSE: Duration = Duration::from_secs(3);
/// The longest pause between two attempts that may fail on a full disk.
const BACKOFF_MAX: Duration = Duration::from_secs(24);
/// The shortest time between two warnings of one kind.
pub(super) const WARNING_PAUSE: Duration = Duration::from_secs(600);

/// An exponential backoff: a pause that doubles with each attempt.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    /// Doubles the pause, and returns it.
    pub fn lengthen(&mut self) -> Duration {
        self.0 = (2 * self.0).clamp(PAUSE, BACKOFF_MAX);
        self.0
    }
}
