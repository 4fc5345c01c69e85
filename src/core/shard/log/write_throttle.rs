//! Slows the producers of a group whose journal has grown far beyond its size.

use std::time::Duration;

use hutong_protocol::model::time::Time;

/// Producers get this many bytes a second, however slow settling is.
const RATE_MIN: u64 = 1 << 20;
/// Producers may be this far ahead of the throttle's rate. So a load below that rate never waits.
const BURST: Duration = Duration::from_millis(100);

/// A limit on the bytes that a leader appends in a second.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteThrottle {
    rate: Option<u64>,
    /// The time at which all bytes that were appended so far would have been allowed by the rate.
    paid_at: Time,
    /// Until when the waiting requests are held back.
    held_until: Option<Time>,
}

impl WriteThrottle {
    /// Sets the bytes a second, or lifts the limit.
    pub fn set(&mut self, rate: Option<u64>) {
        self.rate = rate.map(|rate| rate.max(RATE_MIN));
    }

    /// Whether requests must wait now.
    pub fn holds(&mut self, now: Time) -> bool {
        let ahead = self.rate.and_then(|_| self.paid_at.since(now).checked_sub(BURST));
        self.held_until = ahead.filter(|ahead| !ahead.is_zero()).map(|ahead| now + ahead);
        self.held_until.is_some()
    }

    /// An entry of this size was appended.
    pub(crate) fn charge(&mut self, bytes: usize, now: Time) {
        if let Some(rate) = self.rate {
            let price = Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate);
            self.paid_at = self.paid_at.max(now) + price;
        }
    }

    /// When [`WriteThrottle::holds`] must be asked again.
    pub fn deadline(&self) -> Option<Time> {
        self.held_until
    }
}
