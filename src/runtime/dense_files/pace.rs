//! Makes the work on dense files give way to the writes of journals.
//!
//! A journal write waits for whatever holds the disk or the CPU at that moment. So a job doesn't
//! only get a share of the time. Each stretch of its work is also short (`kernel-notes/011-*`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::PIECE_BYTES;

/// A rest, as a multiple of the time that the work before it took. The first degree of haste makes
/// both equal, because producers notice that less than larger pieces.
const REST_TIMES: u32 = 3;
/// The longest rest. Work that takes very long has mostly waited for others.
const REST_MAX: Duration = Duration::from_millis(100);
/// A job without haste writes this much at a time, and rests once it has worked this long.
const PIECE_BYTES_MIN: usize = 32 << 10;
const STRETCH_MIN: Duration = Duration::from_micros(50);
/// A thread that wakes up this much too late has waited for a CPU, and not for its timer.
const LATE_MIN: Duration = Duration::from_millis(2);
/// How often both can be doubled.
const DOUBLINGS_MAX: u32 = (PIECE_BYTES / PIECE_BYTES_MIN).ilog2();

/// The pieces and the rests of one step of a job.
pub struct Pace {
    doublings: u32,
    rest_times: u32,
    works_since: Instant,
    /// How much longer than asked the last rest was. Later rests are paid from it. On busy CPUs
    /// each sleep takes many milliseconds, so a job would otherwise all but stand still.
    overslept: Duration,
    /// Whether urgent work is waiting for this thread. Then the rests are put off.
    is_awaited: Arc<AtomicBool>,
}

impl Pace {
    /// For a step that begins now, beside journal writes of up to `write_bytes`. Producers that
    /// wait for large writes don't notice large pieces, and small ones would get nowhere there.
    pub fn begin(haste: u64, write_bytes: usize, is_awaited: Arc<AtomicBool>) -> Pace {
        let unnoticed = (write_bytes / 4 / PIECE_BYTES_MIN).max(1).ilog2();
        let doublings = (haste.saturating_sub(1).min(DOUBLINGS_MAX.into()) as u32 + unnoticed)
            .min(DOUBLINGS_MAX);
        let rest_times = if haste == 0 { REST_TIMES } else { 1 };
        let (works_since, overslept) = (Instant::now(), Duration::ZERO);
        Pace { doublings, rest_times, works_since, overslept, is_awaited }
    }

    /// The most bytes of one write.
    pub fn piece_bytes(&self) -> usize {
        PIECE_BYTES_MIN << self.doublings
    }

    /// Rests, if enough work was done since the last time.
    pub fn give_way(&mut self) {
        let stretch = STRETCH_MIN * (1 << self.doublings);
        if self.works_since.elapsed() >= stretch && !self.is_awaited.load(Ordering::Relaxed) {
            self.rest(self.owed(), |time| {
                let began = Instant::now();
                std::thread::sleep(time);
                began.elapsed()
            });
            self.works_since = Instant::now();
        }
    }

    /// `sleep` returns how long it has taken.
    fn rest(&mut self, owed: Duration, sleep: impl FnOnce(Duration) -> Duration) {
        self.overslept = self.overslept.checked_sub(owed).unwrap_or_else(|| {
            let late = sleep(owed).saturating_sub(owed);
            if late >= LATE_MIN { late } else { Duration::ZERO }
        });
    }

    /// The rest that is due for the work since the last one.
    pub fn owed(&self) -> Duration {
        (self.rest_times * self.works_since.elapsed()).min(REST_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_grow_with_haste_and_with_the_writes_of_journals() {
        let kib = |(haste, write_bytes)| {
            Pace::begin(haste, write_bytes, Arc::default()).piece_bytes() >> 10
        };
        let cases =
            [(0, 4096), (0, 200 << 10), (3, 4096), (0, 1 << 20), (2, 1 << 20), (u64::MAX, 1 << 20)];
        assert_eq!(cases.map(kib), [32, 32, 128, 256, 512, 1024]);
    }

    #[test]
    fn the_wait_for_a_busy_cpu_counts_as_rest() {
        let owed = REST_TIMES * STRETCH_MIN;
        let sleeps = [Duration::from_micros(300), Duration::from_millis(15)].map(|late| {
            let (mut pace, mut sleeps) = (Pace::begin(0, 4096, Arc::default()), 0);
            for _ in 0..1000 {
                pace.rest(owed, |time| {
                    sleeps += 1;
                    time + late
                });
            }
            sleeps
        });
        assert_eq!(sleeps, [1000, 10]);
    }

    #[test]
    fn a_rest_stays_owed_while_urgent_work_waits() {
        for is_awaited in [false, true] {
            let mut pace = Pace::begin(0, 4096, Arc::new(is_awaited.into()));
            let before = Instant::now();
            pace.works_since = before - STRETCH_MIN;
            pace.give_way();
            assert_eq!(pace.works_since >= before + REST_TIMES * STRETCH_MIN, !is_awaited);
        }
    }
}
