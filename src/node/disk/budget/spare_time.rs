//! Slows the background work that no client waits for: zeros for new segments, copies, the scrub
//! and deletes.
//!
//! The disk's window lets a journal write take a millisecond longer, which is much on a fast disk.
//! A background job also holds a CPU. So such work has a second controller:
//!
//! - A *probe* is a period in which all background work pauses.
//! - The *baseline* is the latency of journal writes during probes. Consumers' reads go on then.
//! - The *speed* sets the length of the work's rests and the size of its pieces. It falls while
//!   journal writes take a fifth longer than the baseline, and otherwise rises.
//!
//! The work between two rests stays short (`kernel-notes/011-*`). This baseline differs from the
//! window's on purpose: with only one, replays were slower (`docs/dev/design.md`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::share::REST_MAX;
use super::{DiskBudget, DiskUser, Traffic};

/// How long journal writes are measured before the speed of background work is adjusted.
const PERIOD: Duration = Duration::from_millis(100);
/// Background work pauses for one period of measurement out of this many. That shows the latency of
/// journal writes without it.
const PERIODS_PER_PROBE: u32 = 8;
/// When no journal was written for this long, background work runs at full speed.
const QUIET_AFTER: Duration = Duration::from_millis(250);
/// The target latency of journal writes is this many times their latency without background work.
const TOLERANCE: f64 = 1.2;
/// A disk has no spare time if it is mostly busy, and a journal write takes this long even without
/// background work.
const SATURATED_WRITE: Duration = Duration::from_millis(10);

/// Each speed of background work is twice the one below it. Up to this speed the rests get shorter,
/// until they are as long as the work. Above it, the reads and writes get larger.
const SPEED_EVEN: u32 = 5;
const SPEED_MAX: u32 = SPEED_EVEN + (PIECE_BYTES_MAX / PIECE_BYTES_MIN).ilog2();
const PIECE_BYTES_MIN: usize = 32 << 10;
/// The most that background work reads or writes at a time.
pub(crate) const PIECE_BYTES_MAX: usize = 1 << 20;
/// At the lower speeds, background work rests once it has run for this long.
const STRETCH_MIN: Duration = Duration::from_micros(50);
/// A thread that wakes up this much too late has waited for a CPU, and not for its timer.
const LATE_MIN: Duration = Duration::from_millis(2);

/// The controller of the background work on one disk. Only helper threads use it, never a shard.
#[derive(Debug)]
pub struct SpareTime {
    pub budget: Arc<DiskBudget>,
    control: Mutex<SpeedControl>,
}

impl SpareTime {
    /// Makes the controller for a disk without traffic so far.
    pub fn new(budget: Arc<DiskBudget>) -> Arc<SpareTime> {
        Arc::new(SpareTime { budget, control: Mutex::new(SpeedControl::new(Instant::now())) })
    }

    /// The journals' writes so far.
    pub(crate) fn traffic(&self) -> Traffic {
        self.budget.traffic(DiskUser::Journals)
    }

    fn allowance(&self) -> Option<Allowance> {
        let mut control = self.control.lock().unwrap_or_else(PoisonError::into_inner);
        control.allowance(Instant::now(), self.traffic())
    }
}

/// The limits of background work while journals are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Allowance {
    speed: u32,
    /// How long background work must still pause, so that journal writes can be measured without
    /// it.
    pause: Duration,
}

#[derive(Debug)]
struct SpeedControl {
    speed: u32,
    /// The latency of a journal write without background work, in microseconds, once measured.
    baseline: Option<f64>,
    /// When the current period of measurement began.
    began: Instant,
    /// The journals' traffic when the current period of measuring their latency began.
    before: Traffic,
    /// How many periods of measurement have begun since background work last paused for one. It is
    /// 0 during that pause.
    period: u32,
    /// The bytes that the journals had written at the previous check.
    last_bytes: u64,
    /// When a check last found that the journals had written more.
    written_at: Option<Instant>,
}

impl SpeedControl {
    fn new(now: Instant) -> SpeedControl {
        SpeedControl {
            speed: SPEED_EVEN - 1,
            baseline: None,
            began: now,
            before: Traffic::default(),
            period: 0,
            last_bytes: 0,
            written_at: None,
        }
    }

    /// The current limits of background work. `None` if no journal is being written.
    fn allowance(&mut self, now: Instant, traffic: Traffic) -> Option<Allowance> {
        if std::mem::replace(&mut self.last_bytes, traffic.bytes) != traffic.bytes {
            self.written_at = Some(now);
        }
        let elapsed = now - self.began;
        if elapsed >= PERIOD {
            self.period = match elapsed < PERIODS_PER_PROBE * PERIOD {
                true => self.end_period(elapsed, traffic),
                // No background work has run for a while, so the known latency of journal writes
                // without it may be stale. The work first pauses for a new measurement.
                false => 0,
            };
            self.began = now;
            self.before = traffic;
        }
        if self.written_at.is_none_or(|written_at| now - written_at >= QUIET_AFTER) {
            return None;
        }
        let pause = if self.period == 0 { self.began + PERIOD - now } else { Duration::ZERO };
        Some(Allowance { speed: self.speed, pause })
    }

    /// Ends a period of measuring journal writes. If background work has paused in it, updates
    /// their undisturbed latency, and otherwise the work's speed. Returns the next period's number.
    fn end_period(&mut self, elapsed: Duration, traffic: Traffic) -> u32 {
        let writes = traffic.done - self.before.done;
        let micros = (traffic.micros - self.before.micros) as f64;
        if writes > 0 {
            let mean = micros / writes as f64;
            let baseline = self.baseline.get_or_insert(mean);
            let is_saturated = *baseline >= SATURATED_WRITE.as_micros() as f64
                && 2.0 * micros >= elapsed.as_micros() as f64;
            if self.period == 0 {
                *baseline = baseline.midpoint(mean);
            } else if is_saturated || mean > TOLERANCE * *baseline {
                self.speed = self.speed.saturating_sub(2);
            } else {
                self.speed = SPEED_MAX.min(self.speed + 1);
            }
        }
        (self.period + 1) % PERIODS_PER_PROBE
    }
}

/// Paces one thread's background work: how much it reads or writes at a time, and when it sleeps.
pub struct BackgroundPace {
    spare: Arc<SpareTime>,
    /// The speed of background work. `None` while no journal is being written.
    speed: Option<u32>,
    works_since: Instant,
    /// How much longer than requested the last sleep took. Later rests are subtracted from this
    /// time. On busy CPUs each sleep takes many milliseconds, so the work would otherwise almost
    /// stop.
    overslept: Duration,
    /// Whether an urgent job is waiting for this thread. The thread then doesn't sleep.
    is_awaited: Arc<AtomicBool>,
}

impl BackgroundPace {
    /// Begins to pace background work that starts now.
    pub fn begin(spare: &Arc<SpareTime>, is_awaited: Arc<AtomicBool>) -> BackgroundPace {
        BackgroundPace {
            spare: spare.clone(),
            speed: spare.allowance().map(|allowance| allowance.speed),
            works_since: Instant::now(),
            overslept: Duration::ZERO,
            is_awaited,
        }
    }

    /// Whether journals are being written, so that background work must be paced.
    pub(crate) fn is_needed(&self) -> bool {
        self.speed.is_some()
    }

    /// The most bytes that background work may write at a time.
    pub(crate) fn piece_bytes(&self) -> usize {
        PIECE_BYTES_MIN << self.doublings()
    }

    fn doublings(&self) -> u32 {
        self.speed.unwrap_or(SPEED_MAX).saturating_sub(SPEED_EVEN)
    }

    /// Sleeps, if the thread has worked long enough since its last rest.
    pub(crate) fn give_way(&mut self) {
        let stretch = STRETCH_MIN * (1 << self.doublings());
        if self.works_since.elapsed() >= stretch && !self.is_awaited.load(Ordering::Relaxed) {
            let owed = self.owed();
            self.rest(owed, |time| {
                let began = Instant::now();
                std::thread::sleep(time);
                began.elapsed()
            });
            self.works_since = Instant::now();
        }
    }

    /// Sleeps after a read or a write: first for `rest`, which keeps the thread to its share of the
    /// disk, and then for as long as the speed of background work demands.
    pub(crate) fn after_piece(&mut self, rest: Duration) {
        if !rest.is_zero() && !self.is_awaited.load(Ordering::Relaxed) {
            let began = Instant::now();
            std::thread::sleep(rest);
            self.works_since += began.elapsed();
            self.overslept = self.overslept.max(began.elapsed());
        }
        self.give_way();
    }

    /// Pauses background work for the time `owed`, unless earlier sleeps were that much too long.
    /// `sleep` returns how long it has really taken.
    fn rest(&mut self, owed: Duration, sleep: impl FnOnce(Duration) -> Duration) {
        if self.overslept >= owed {
            self.overslept -= owed;
            return;
        }
        let late = sleep(owed).saturating_sub(owed);
        self.overslept = if late >= LATE_MIN { late } else { Duration::ZERO };
    }

    /// How long the thread must sleep for the work that it has done since its last rest.
    pub(crate) fn owed(&mut self) -> Duration {
        let allowance = self.spare.allowance();
        self.speed = allowance.map(|allowance| allowance.speed);
        let Some(Allowance { speed, pause }) = allowance else { return Duration::ZERO };
        let times = (2 << SPEED_EVEN.saturating_sub(speed)) - 1;
        (times * self.works_since.elapsed()).min(REST_MAX).max(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lowest and the highest speed in the last 40 of 80 periods. `micros` gives the latency of
    /// a journal write at a speed of background work, or with `None` while that work pauses.
    fn speeds(micros: impl Fn(Option<u32>) -> u64) -> (u32, u32) {
        let mut now = Instant::now();
        let mut traffic = Traffic { bytes: 1, ..Traffic::default() };
        let mut control = SpeedControl::new(now);
        let mut speeds = Vec::new();
        for _ in 0..80 {
            let Allowance { speed, pause } = control.allowance(now, traffic).unwrap();
            speeds.push(speed);
            let each = micros(pause.is_zero().then_some(speed));
            let writes = PERIOD.as_micros() as u64 / each;
            traffic.done += writes;
            traffic.micros += writes * each;
            traffic.bytes += 4096;
            now += PERIOD;
        }
        (*speeds[40..].iter().min().unwrap(), *speeds[40..].iter().max().unwrap())
    }

    #[test]
    fn work_speeds_up_until_the_journals_notice_it() {
        assert_eq!(speeds(|_| 200), (SPEED_MAX, SPEED_MAX));
        assert_eq!(speeds(|speed| if speed >= Some(7) { 400 } else { 200 }), (5, 7));
        assert_eq!(speeds(|speed| if speed.is_some() { 400 } else { 200 }), (0, 0));
    }

    #[test]
    fn a_saturated_disk_has_no_spare_time_although_the_work_makes_no_difference() {
        assert_eq!(speeds(|_| 40_000), (0, 0));
    }

    #[test]
    fn work_is_free_while_the_journals_are_quiet_and_pauses_when_they_begin() {
        let now = Instant::now();
        let written = Traffic { bytes: 4096, ..Traffic::default() };
        let mut control = SpeedControl::new(now);
        assert_eq!(control.allowance(now, Traffic::default()), None);
        let later = now + Duration::from_secs(60);
        assert_eq!(
            control.allowance(later, written).map(|allowance| allowance.pause),
            Some(PERIOD)
        );
        assert_eq!(control.allowance(later + QUIET_AFTER, written), None);
    }

    #[test]
    fn the_wait_for_a_busy_cpu_counts_as_rest() {
        let sleeps = [Duration::from_micros(300), Duration::from_millis(15)].map(|late| {
            let mut pace =
                BackgroundPace::begin(&SpareTime::new(Default::default()), Arc::default());
            let mut sleeps = 0;
            for _ in 0..1000 {
                pace.rest(3 * STRETCH_MIN, |time| {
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
            let spare = SpareTime::new(Default::default());
            spare.budget.count(DiskUser::Journals, 4096);
            let mut pace = BackgroundPace::begin(&spare, Arc::new(is_awaited.into()));
            let before = Instant::now() - STRETCH_MIN;
            pace.works_since = before;
            pace.give_way();
            assert_eq!(pace.works_since == before, is_awaited);
        }
    }
}
