//! Further rests for the work that nobody waits for: zeros, copies, the scrub and deletes.
//!
//! The window lets a journal write take a millisecond longer, which is much on a fast disk. And a
//! job holds a CPU, too. So now and then all such work pauses, which shows how long journal writes
//! take without it. The work gets slower while they take a little longer than that, and faster
//! while they don't. Each stretch of it stays short (`kernel-notes/011-*`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::claim::REST_MAX;
use super::{DiskBudget, DiskUser, Traffic};

/// How long the journals are watched for one verdict.
const PERIOD: Duration = Duration::from_millis(100);
/// Background work pauses for one period of this many.
const PERIODS_PER_PAUSE: u32 = 8;
/// When no journal was written for this long, there is nobody to give way to.
const QUIET_AFTER: Duration = Duration::from_millis(250);
/// Writes may take this many times as long as they do without background work.
const TOLERANCE: f64 = 1.2;
/// A disk has no spare time if it is mostly busy with writes that take this long by themselves.
const SATURATED_WRITE: Duration = Duration::from_millis(10);

/// Each speed is twice the one below it. Up to this one, the rests get shorter, until they are as
/// long as the work. Above it, the pieces of work grow.
const SPEED_EVEN: u32 = 5;
const SPEED_MAX: u32 = SPEED_EVEN + (PIECE_BYTES_MAX / PIECE_BYTES_MIN).ilog2();
const PIECE_BYTES_MIN: usize = 32 << 10;
/// The most that background work reads or writes at a time.
pub(crate) const PIECE_BYTES_MAX: usize = 1 << 20;
/// Work with the smallest pieces rests once it has gone on this long.
const STRETCH_MIN: Duration = Duration::from_micros(50);
/// A thread that wakes up this much too late has waited for a CPU, and not for its timer.
const LATE_MIN: Duration = Duration::from_millis(2);

/// The spare time of one disk. Only helper threads use it.
#[derive(Debug)]
pub struct SpareTime {
    pub budget: Arc<DiskBudget>,
    rule: Mutex<Rule>,
}

impl SpareTime {
    /// For a disk on which nothing was written yet.
    pub fn new(budget: Arc<DiskBudget>) -> Arc<SpareTime> {
        Arc::new(SpareTime { budget, rule: Mutex::new(Rule::new(Instant::now())) })
    }

    /// The journals' writes so far.
    pub(crate) fn traffic(&self) -> Traffic {
        self.budget.traffic(DiskUser::Journals)
    }

    fn allowance(&self) -> Option<Allowance> {
        let mut rule = self.rule.lock().unwrap_or_else(PoisonError::into_inner);
        rule.allowance(Instant::now(), self.traffic())
    }
}

/// The limits of background work while journals are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Allowance {
    speed: u32,
    /// It must rest at least this long now.
    pause: Duration,
}

#[derive(Debug)]
struct Rule {
    speed: u32,
    /// The microseconds of a write without background work, once that is known.
    calm: Option<f64>,
    /// When the current period began, the traffic then, and its number since the last pause.
    began: Instant,
    before: Traffic,
    period: u32,
    /// The bytes at the last look, and when they last differed from those before.
    last_bytes: u64,
    written_at: Option<Instant>,
}

impl Rule {
    fn new(now: Instant) -> Rule {
        let (speed, before) = (SPEED_EVEN - 1, Traffic::default());
        Rule { speed, calm: None, began: now, before, period: 0, last_bytes: 0, written_at: None }
    }

    /// `None` if the journals are quiet, so that work needn't give way.
    fn allowance(&mut self, now: Instant, traffic: Traffic) -> Option<Allowance> {
        if std::mem::replace(&mut self.last_bytes, traffic.bytes) != traffic.bytes {
            self.written_at = Some(now);
        }
        let elapsed = now - self.began;
        if elapsed >= PERIOD {
            self.period = match elapsed < PERIODS_PER_PAUSE * PERIOD {
                true => self.judge(elapsed, traffic),
                // Nobody has worked for a while, and the load may be another one now.
                false => 0,
            };
            (self.began, self.before) = (now, traffic);
        }
        self.written_at.filter(|at| now - *at < QUIET_AFTER)?;
        let pause = if self.period == 0 { self.began + PERIOD - now } else { Duration::ZERO };
        Some(Allowance { speed: self.speed, pause })
    }

    /// Learns from the period that has ended. Returns the number of the next one.
    fn judge(&mut self, elapsed: Duration, traffic: Traffic) -> u32 {
        let writes = traffic.done - self.before.done;
        let micros = (traffic.micros - self.before.micros) as f64;
        if writes > 0 {
            let mean = micros / writes as f64;
            let calm = self.calm.get_or_insert(mean);
            let is_saturated = *calm >= SATURATED_WRITE.as_micros() as f64
                && 2.0 * micros >= elapsed.as_micros() as f64;
            if self.period == 0 {
                *calm = calm.midpoint(mean);
            } else if is_saturated || mean > TOLERANCE * *calm {
                self.speed = self.speed.saturating_sub(2);
            } else {
                self.speed = SPEED_MAX.min(self.speed + 1);
            }
        }
        (self.period + 1) % PERIODS_PER_PAUSE
    }
}

/// The pieces and the rests of one thread's background work.
pub struct Pace {
    spare: Arc<SpareTime>,
    /// `None` while the journals are quiet.
    speed: Option<u32>,
    works_since: Instant,
    /// How much longer than asked the last rest was. Later rests are paid from it. On busy CPUs
    /// each sleep takes many milliseconds, so the work would otherwise all but stand still.
    overslept: Duration,
    /// Whether urgent work is waiting for this thread. Then the rests are put off.
    is_awaited: Arc<AtomicBool>,
}

impl Pace {
    /// For work that begins now.
    pub fn begin(spare: &Arc<SpareTime>, is_awaited: Arc<AtomicBool>) -> Pace {
        let (spare, speed) = (spare.clone(), spare.allowance().map(|it| it.speed));
        Pace { spare, speed, works_since: Instant::now(), overslept: Duration::ZERO, is_awaited }
    }

    /// Whether there are journal writes to give way to.
    pub(crate) fn is_needed(&self) -> bool {
        self.speed.is_some()
    }

    /// The most bytes of one write.
    pub(crate) fn piece_bytes(&self) -> usize {
        PIECE_BYTES_MIN << self.doublings()
    }

    fn doublings(&self) -> u32 {
        self.speed.unwrap_or(SPEED_MAX).saturating_sub(SPEED_EVEN)
    }

    /// Rests, if enough work was done since the last time.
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

    /// Takes the rest that the budget asks for after a piece, and any further one that is due.
    pub(crate) fn after_piece(&mut self, rest: Duration) {
        if !rest.is_zero() && !self.is_awaited.load(Ordering::Relaxed) {
            let began = Instant::now();
            std::thread::sleep(rest);
            self.works_since += began.elapsed();
            self.overslept = self.overslept.max(began.elapsed());
        }
        self.give_way();
    }

    /// `sleep` returns how long it has taken.
    fn rest(&mut self, owed: Duration, sleep: impl FnOnce(Duration) -> Duration) {
        self.overslept = self.overslept.checked_sub(owed).unwrap_or_else(|| {
            let late = sleep(owed).saturating_sub(owed);
            if late >= LATE_MIN { late } else { Duration::ZERO }
        });
    }

    /// The rest that is due for the work since the last one.
    pub(crate) fn owed(&mut self) -> Duration {
        let allowance = self.spare.allowance();
        self.speed = allowance.map(|it| it.speed);
        let Some(Allowance { speed, pause }) = allowance else { return Duration::ZERO };
        let times = (2 << SPEED_EVEN.saturating_sub(speed)) - 1;
        (times * self.works_since.elapsed()).min(REST_MAX).max(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The speeds in the last half of 80 periods. `micros` is the time of a write beside work of a
    /// speed, or during a pause.
    fn speeds(micros: impl Fn(Option<u32>) -> u64) -> (u32, u32) {
        let (mut now, mut traffic) = (Instant::now(), Traffic { bytes: 1, ..Traffic::default() });
        let (mut rule, mut speeds) = (Rule::new(now), Vec::new());
        for _ in 0..80 {
            let Allowance { speed, pause } = rule.allowance(now, traffic).unwrap();
            speeds.push(speed);
            let each = micros(pause.is_zero().then_some(speed));
            let writes = PERIOD.as_micros() as u64 / each;
            (traffic.done, traffic.micros) =
                (traffic.done + writes, traffic.micros + writes * each);
            (traffic.bytes, now) = (traffic.bytes + 4096, now + PERIOD);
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
        let (now, written) = (Instant::now(), Traffic { bytes: 4096, ..Traffic::default() });
        let mut rule = Rule::new(now);
        assert_eq!(rule.allowance(now, Traffic::default()), None);
        let later = now + Duration::from_secs(60);
        assert_eq!(rule.allowance(later, written).map(|it| it.pause), Some(PERIOD));
        assert_eq!(rule.allowance(later + QUIET_AFTER, written), None);
    }

    #[test]
    fn the_wait_for_a_busy_cpu_counts_as_rest() {
        let sleeps = [Duration::from_micros(300), Duration::from_millis(15)].map(|late| {
            let (mut pace, mut sleeps) =
                (Pace::begin(&SpareTime::new(Default::default()), Arc::default()), 0);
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
            let mut pace = Pace::begin(&spare, Arc::new(is_awaited.into()));
            let before = Instant::now() - STRETCH_MIN;
            pace.works_since = before;
            pace.give_way();
            assert_eq!(pace.works_since == before, is_awaited);
        }
    }
}
