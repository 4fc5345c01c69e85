//! A token bucket that slows a group's producers. It is used when the journal has grown far beyond
//! its target size, or when a lagging member would never catch up otherwise.
//!
//! Instead of counting tokens, it keeps the time at which the bucket will be full again.

use std::time::Duration;

use hutong_protocol::model::time::Time;

/// The lowest rate for producers in bytes a second, however slow settling is.
const RATE_MIN: u64 = 1 << 20;
/// The lowest rate for producers in bytes a second, however far a member is behind. At this rate, a
/// batch of the usual largest size doesn't keep the next one waiting until it times out.
const RATE_MIN_FOR_MEMBERS: u64 = 64 << 10;
/// The bucket's capacity, as a time: producers may be this far ahead of the throttle's rate. So a
/// load below that rate never waits.
const BURST: Duration = Duration::from_millis(100);

/// A limit on the bytes that a leader appends in a second.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteThrottle {
    /// The lower of `for_settling` and `for_members`, in bytes a second.
    rate: Option<u64>,
    for_settling: Option<u64>,
    for_members: Option<u64>,
    charged_bytes: u64,
    /// The time at which all bytes that were appended so far would have been allowed by the rate.
    paid_at: Time,
    /// Until when the waiting requests are held back.
    held_until: Option<Time>,
}

impl WriteThrottle {
    /// Limits producers to the bytes a second that settling can keep up with. `None` lifts that
    /// limit.
    pub fn set(&mut self, rate: Option<u64>) {
        self.for_settling = rate.map(|rate| rate.max(RATE_MIN));
        self.rate = self.for_settling.into_iter().chain(self.for_members).min();
    }

    /// Limits producers to the bytes a second at which lagging members can catch up. `None` lifts
    /// that limit.
    pub(crate) fn set_for_members(&mut self, rate: Option<u64>) {
        self.for_members = rate.map(|rate| rate.max(RATE_MIN_FOR_MEMBERS));
        self.set(self.for_settling);
    }

    /// The size of all entries that were appended for producers, with or without a limit.
    pub(crate) fn charged_bytes(&self) -> u64 {
        self.charged_bytes
    }

    /// Whether requests must wait now.
    pub fn holds(&mut self, now: Time) -> bool {
        let ahead = self.rate.and_then(|_| self.paid_at.since(now).checked_sub(BURST));
        self.held_until = ahead.filter(|ahead| !ahead.is_zero()).map(|ahead| now + ahead);
        self.held_until.is_some()
    }

    /// Takes the tokens for an appended entry of this size.
    pub(crate) fn charge(&mut self, bytes: usize, now: Time) {
        self.charged_bytes += bytes as u64;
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
