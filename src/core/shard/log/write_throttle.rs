//! Slows the producers of a group whose journal has grown far beyond its size, or one of whose
//! members would never catch up otherwise.

use std::time::Duration;

use hutong_protocol::model::time::Time;

/// Producers get this many bytes a second, however slow settling is.
const RATE_MIN: u64 = 1 << 20;
/// Producers get this many bytes a second, however far a member is behind. A batch of the usual
/// largest size then doesn't keep the next one waiting until it times out.
const RATE_MIN_FOR_MEMBERS: u64 = 64 << 10;
/// Producers may be this far ahead of the throttle's rate. So a load below that rate never waits.
const BURST: Duration = Duration::from_millis(100);

/// A limit on the bytes that a leader appends in a second.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteThrottle {
    /// The lower of the two limits.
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
    /// Sets the bytes a second that settling can take, or lifts that limit.
    pub fn set(&mut self, rate: Option<u64>) {
        self.for_settling = rate.map(|rate| rate.max(RATE_MIN));
        self.rate = self.for_settling.into_iter().chain(self.for_members).min();
    }

    /// Sets the bytes a second at which the members that are behind gain, or lifts that limit.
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

    /// An entry of this size was appended.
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
