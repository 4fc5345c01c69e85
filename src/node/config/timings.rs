//! The timeouts and intervals that tests may shorten. They are no options for operators.

use std::time::Duration;

use crate::config::ConfigError;
use hutong_protocol::limits::RETENTION_INTERVAL;

/// The environment variable that sets timings in milliseconds, such as
/// `retention=500,half-frame=2000`.
pub(super) const VARIABLE: &str = "HUTONG_TEST_TIMINGS";

/// The timeouts and intervals of a node that tests may shorten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// A connection is closed if its client has sent part of a frame, and nothing more for this
    /// long.
    pub half_frame: Duration,
    /// The shorter timeout for an incomplete frame that applies while other connections wait for
    /// memory.
    pub half_frame_contended: Duration,
    /// How long the core may hold a large frame without handling it, while other connections wait
    /// for its memory.
    pub held_contended: Duration,
    /// A connection is closed if its client reads none of its responses for this long.
    pub unread: Duration,
    /// How often retention is applied, and work on dense files is planned.
    pub retention: Duration,
}

impl Timings {
    pub const DEFAULT: Timings = Timings {
        half_frame: Duration::from_secs(30),
        half_frame_contended: Duration::from_secs(5),
        held_contended: Duration::from_secs(30),
        unread: Duration::from_secs(300),
        retention: RETENTION_INTERVAL,
    };

    /// Returns the default timings, with the changes in a value of `HUTONG_TEST_TIMINGS`.
    pub(crate) fn parse(text: &str) -> Result<Timings, ConfigError> {
        let mut timings = Timings::DEFAULT;
        for pair in text.split_terminator(',') {
            timings.set(pair).ok_or_else(|| {
                ConfigError::Invalid(format!(
                    "{VARIABLE} has {pair:?}, which is no timing with its milliseconds: unset it."
                ))
            })?;
        }
        Ok(timings)
    }

    fn set(&mut self, pair: &str) -> Option<()> {
        let (name, ms) = pair.split_once('=')?;
        let timing = match name {
            "half-frame" => &mut self.half_frame,
            "half-frame-contended" => &mut self.half_frame_contended,
            "held-contended" => &mut self.held_contended,
            "unread" => &mut self.unread,
            "retention" => &mut self.retention,
            _ => return None,
        };
        *timing = Duration::from_millis(ms.parse::<std::num::NonZeroU32>().ok()?.get().into());
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_timings_change_and_a_mistake_is_refused() {
        assert_eq!(Timings::parse("").unwrap(), Timings::DEFAULT);
        let retention = Duration::from_millis(5);
        let unread = Duration::from_secs(2);
        let wanted = Timings { retention, unread, ..Timings::DEFAULT };
        assert_eq!(Timings::parse("retention=5,unread=2000").unwrap(), wanted);
        for wrong in ["retention", "retention=0", "retention=1s", "other=1"] {
            assert!(Timings::parse(wrong).unwrap_err().to_string().contains(wrong));
        }
    }
}
