//! The counters of a shard's runtime: plain integers and histograms that only the shard's thread
//! changes. Other threads get a copy.

use std::cell::{Cell, Ref, RefCell};
use std::time::Duration;

use hdrhistogram::Histogram;

use hutong_core::shard::counters::{durations, sizes};
use hutong_protocol::model::time::Time;

/// A single counter.
#[derive(Clone, Debug, Default)]
pub struct Counter(Cell<u64>);

impl Counter {
    /// Adds one.
    pub fn up(&self) {
        self.add(1);
    }

    /// Adds `more`.
    pub fn add(&self, more: u64) {
        self.0.set(self.0.get().wrapping_add(more));
    }

    /// The count so far.
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

/// A histogram of durations.
#[derive(Clone, Debug)]
pub struct Durations(RefCell<Histogram<u64>>);

impl Default for Durations {
    fn default() -> Self {
        Durations(RefCell::new(durations()))
    }
}

impl Durations {
    /// Records a duration `count` times.
    pub fn record(&self, took: Duration, count: u64) {
        if count > 0 {
            self.0.borrow_mut().saturating_record_n(took.as_nanos() as u64, count);
        }
    }

    /// The histogram so far, in nanoseconds.
    pub fn get(&self) -> Ref<'_, Histogram<u64>> {
        self.0.borrow()
    }
}

/// The longest duration in the current minute and the one before. So every scrape of the metrics
/// sees a long duration, and several scrapers don't disturb each other.
#[derive(Clone, Debug, Default)]
pub struct Longest {
    minute_ends: Cell<Time>,
    current: Cell<Duration>,
    previous: Cell<Duration>,
}

impl Longest {
    /// Records a duration.
    pub fn record(&self, took: Duration, now: Time) {
        if now >= self.minute_ends.get() {
            self.minute_ends.set(now + Duration::from_secs(60));
            self.previous.set(self.current.take());
        }
        self.current.set(self.current.get().max(took));
    }

    /// The longest duration of the last one or two minutes.
    pub fn get(&self) -> Duration {
        self.current.get().max(self.previous.get())
    }
}

/// A histogram of sizes.
#[derive(Clone, Debug)]
pub struct Sizes(RefCell<Histogram<u64>>);

impl Default for Sizes {
    fn default() -> Self {
        Sizes(RefCell::new(sizes()))
    }
}

impl Sizes {
    /// Records a size in bytes.
    pub fn record(&self, bytes: usize) {
        self.0.borrow_mut().saturating_record(bytes as u64);
    }

    /// The histogram so far, in bytes.
    pub fn get(&self) -> Ref<'_, Histogram<u64>> {
        self.0.borrow()
    }
}

/// All counters of one shard.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    pub connections_opened: Counter,
    pub connections_closed: Counter,
    /// Connections that were refused because `--connections-max` was reached.
    pub connections_refused: Counter,
    /// Connections that were closed because the client sent only part of a frame, or didn't read
    /// its responses.
    pub connections_timed_out: Counter,
    /// Connections that were closed because a frame began with an impossible length.
    pub frames_bad: Counter,
    /// Connections that were closed because too many connections were in their handshake or their
    /// first login.
    pub strangers_dropped: Counter,
    /// The successful handshakes of accepted connections, including the resumed ones.
    pub tls_handshakes: Counter,
    pub tls_handshakes_resumed: Counter,
    pub tls_handshakes_failed: Counter,
    pub received_bytes: Counter,
    pub reads: Counter,
    pub sent_bytes: Counter,
    pub writes: Counter,
    pub journal_writes: Counter,
    pub journal_written_bytes: Counter,
    pub journal_syncs: Counter,
    pub journal_reads: Counter,
    pub turns: Counter,
    /// The duration of whole turns, from the beginning to the last output.
    pub turn: Durations,
    pub longest_turn: Longest,
    /// For produce responses, the time from the start of the turn in which their `acks` were
    /// satisfied until they are given to their connections.
    pub release: Durations,
    /// For responses, from the end of their turn until the socket has taken everything that was
    /// ready.
    pub socket: Durations,
    /// The duration of journal writes, including their sync.
    pub journal_write: Durations,
    pub journal_write_sizes: Sizes,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_turn_is_shown_for_at_least_a_minute_and_then_forgotten() {
        let longest = Longest::default();
        let shown = [(0, 1), (59, 90), (60, 3), (119, 2), (120, 1)].map(|(second, ms)| {
            longest.record(Duration::from_millis(ms), Time(0) + Duration::from_secs(second));
            longest.get().as_millis()
        });
        assert_eq!(shown, [1, 90, 90, 90, 3]);
    }
}
