//! Times as values. Only a node's clock and the simulator create them.

use std::ops::Add;
use std::time::Duration;

/// A moment on a clock that never goes back, in nanoseconds since some starting point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// Later than any real time.
    pub const NEVER: Time = Time(u64::MAX);

    /// The time so many milliseconds later. This is cheaper than to add a `Duration`.
    #[inline]
    pub fn after_ms(self, ms: u32) -> Time {
        Time(self.0.saturating_add(u64::from(ms) * 1_000_000))
    }

    /// The time from `earlier` to `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, duration: Duration) -> Time {
        Time(self.0.saturating_add(duration.as_nanos().min(u128::from(u64::MAX)) as u64))
    }
}

/// The time of day in milliseconds since 1970, like Kafka's timestamps. It may jump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Wallclock(pub i64);

/// Both clocks, read at the same moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For deadlines and durations.
    pub time: Time,
    /// For record timestamps and retention.
    pub wallclock: Wallclock,
}
