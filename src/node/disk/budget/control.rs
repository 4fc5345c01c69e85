//! Sizes the disk's window by the latency of journal writes. The *window* is the number of bytes
//! that all other work may have in flight on the disk.
//!
//! Burst credits end and volumes are resized, so a disk's limits are never known for long. The
//! controller therefore works like congestion control by delay (Swift, Kumar et al., 2020):
//!
//! - A *sample* is the disk's traffic in a tenth of a second.
//! - The *baseline* is the latency of a journal write with little or no other work on the disk.
//! - The *target* is the highest latency that is accepted: baseline + min(25 %, 1 ms) + 1 ms.
//! - A *backoff* shrinks the window, when journal writes take longer than the target.
//! - The *floor* is the smallest window, which keeps other work from starving.
//!
//! Between backoffs the window grows, slowly at first, since the disk's limit is near.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::share::PIECE_BYTES;
use super::{DiskBudget, DiskUser, Limit, OPERATION_BYTES, Traffic, WINDOW_MAX};

/// Journal writes may take longer than on an otherwise idle disk by this fraction, up to
/// `SLACK_SECONDS`, before other disk work is slowed.
const TOLERANCE: f64 = 0.25;
/// Journal writes may take this many seconds longer than on an otherwise idle disk, on top of a
/// fraction of their latency, before other disk work is slowed.
const SLACK_SECONDS: f64 = 0.001;
/// A disk is saturated if it is always busy, and an operation takes at least this many seconds.
const SATURATED_SECONDS: f64 = 0.01;
/// The fraction of a configured disk limit that may be used.
const MARGIN: f64 = 0.9;

/// How many bytes other disk work may have in flight at first, while journals are written.
const WINDOW_FIRST: f64 = PIECE_BYTES as f64;
/// The lowest limit on the bytes that disk work other than journal writes may have in flight.
const WINDOW_MIN: f64 = WINDOW_FIRST / 8.0;
/// The lowest limit on the bytes that other disk work may have in flight while no journal is
/// written.
const WINDOW_QUIET: f64 = (1 << 20) as f64;
/// Disk work other than journal writes may always transfer this many bytes a second, so that it
/// doesn't starve.
const FLOOR_BYTES_PER_SECOND: f64 = (2 << 20) as f64;
/// Other disk work may always transfer this fraction of the bytes that the journals write.
const FLOOR_PART: f64 = 1.0 / 8.0;
/// Urgent jobs may always transfer this fraction of the bytes that the journals write.
const URGENT_PART: f64 = 1.0 / 2.0;
/// On a spinning disk, even a small read delays a write by milliseconds. So other disk work may
/// always transfer this many bytes a second at the lowest latency that the disk has shown.
const SEEKING_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// When journal writes are far too slow, the limit on other work's bytes in flight is multiplied by
/// this factor.
const BACKOFF_STRONGEST: f64 = 0.25;
/// When journal writes are slightly too slow, the limit on other work's bytes in flight is
/// multiplied by this factor.
const BACKOFF_MILDEST: f64 = 0.7;
/// When other disk work begins to be slowed, a high estimate of the journal's undisturbed write
/// latency is multiplied by this factor.
const BASELINE_DECAY: f64 = 0.9;
/// Each tenth of a second, the limit on other work's bytes in flight may grow by this fraction,
/// times the tenths of a second since the limit was last lowered.
const GROWTH: f64 = 0.01;
/// The limit on other work's bytes in flight grows ever faster after it was lowered, but only for
/// this many tenths of a second.
const SAMPLES_OF_GROWTH: u32 = 50;
/// For this many tenths of a second after other disk work was slowed, waiting work shows that the
/// disk is at its limit.
const SAMPLES_LIMITED: u32 = 20;
/// The journals count as quiet after this many tenths of a second without a write.
const SAMPLES_QUIET: u32 = 3;

/// The disk traffic in a tenth of a second, as rates per second.
#[derive(Clone, Copy, Debug, Default)]
struct Rates {
    bytes: f64,
    operations: f64,
    done: f64,
    /// How many reads and writes were under way on average.
    in_flight: f64,
}

impl Rates {
    fn add(&mut self, before: Traffic, now: Traffic, seconds: f64) {
        self.bytes += (now.bytes - before.bytes) as f64 / seconds;
        self.operations += (now.operations - before.operations) as f64 / seconds;
        self.done += (now.done - before.done) as f64 / seconds;
        self.in_flight += (now.micros - before.micros) as f64 / 1e6 / seconds;
    }

    /// The mean time of a read or a write, in seconds.
    fn latency(&self) -> f64 {
        if self.done > 0.0 { self.in_flight / self.done } else { 0.0 }
    }

    fn is_saturated(&self) -> bool {
        self.latency() >= SATURATED_SECONDS && self.in_flight >= MARGIN
    }
}

/// The use of the disk in a tenth of a second.
struct DiskSample {
    journals: Rates,
    /// The traffic of all disk users except the journals.
    others: Rates,
    /// Whether work other than journal writes has wanted more bytes in flight than it was allowed.
    was_short: bool,
    /// Whether `--disk-throughput` or `--disk-iops` is nearly used up.
    is_near_limit: bool,
    nearest_limit: Limit,
}

/// The controller of the disk's window: the bytes that work other than journal writes may have in
/// flight. Only one thread of a node runs it.
#[derive(Debug)]
pub(crate) struct Control {
    budget: Arc<DiskBudget>,
    /// The traffic of each disk user at the end of the previous tenth of a second.
    before: [Traffic; DiskUser::ALL.len()],
    window: f64,
    /// The seconds that a journal write takes with little or no other work on the disk.
    baseline: f64,
    /// The lowest mean latency of journal writes in any tenth of a second, in seconds.
    min_latency: f64,
    /// The mean latency of journal writes in the previous tenth of a second, in seconds.
    previous_latency: f64,
    is_at_floor: bool,
    samples_since_backoff: u32,
    samples_since_write: u32,
    /// The time since the metrics last counted the disk as being at its limit.
    uncounted: Duration,
}

impl Control {
    /// Makes a controller that assumes quiet journals, and so begins by allowing other disk work
    /// the most bytes in flight.
    pub fn new(budget: Arc<DiskBudget>) -> Control {
        Control {
            budget,
            before: Default::default(),
            window: WINDOW_MAX as f64,
            baseline: 0.0,
            min_latency: SATURATED_SECONDS,
            previous_latency: 0.0,
            is_at_floor: false,
            samples_since_backoff: SAMPLES_OF_GROWTH,
            samples_since_write: SAMPLES_QUIET,
            uncounted: Duration::ZERO,
        }
    }

    /// Samples the disk's traffic since the previous call, and adjusts how many bytes work other
    /// than journal writes may have in flight. Calls should be a tenth of a second apart.
    pub fn sample(&mut self, elapsed: Duration) {
        let sample = self.take_sample(elapsed);
        self.samples_since_backoff = SAMPLES_OF_GROWTH.min(self.samples_since_backoff + 1);
        self.samples_since_write = match sample.journals.bytes + sample.journals.done > 0.0 {
            true => 0,
            false => SAMPLES_QUIET.min(self.samples_since_write + 1),
        };
        if self.samples_since_write == SAMPLES_QUIET {
            self.resize_while_quiet(sample.others);
        } else if sample.journals.done > 0.0 {
            self.resize_by_latency(&sample);
        }
        self.window = self.window.min(WINDOW_MAX as f64);
        self.budget.window.store(self.window as usize, Relaxed);
        self.count_limited_time(&sample, elapsed);
    }

    fn take_sample(&mut self, elapsed: Duration) -> DiskSample {
        let mut journals = Rates::default();
        let mut others = Rates::default();
        for ((user, _), before) in DiskUser::ALL.into_iter().zip(&mut self.before) {
            let now = self.budget.traffic(user);
            let rates = if user == DiskUser::Journals { &mut journals } else { &mut others };
            rates.add(*before, now, elapsed.as_secs_f64());
            *before = now;
        }
        let was_short = self.budget.was_short.swap(false, Relaxed);
        let (is_near_limit, nearest_limit) = self.compare_with_limits(journals, others);
        DiskSample { journals, others, was_short, is_near_limit, nearest_limit }
    }

    /// While no journal is written, allows other work enough bytes in flight to keep the disk busy.
    /// The disk's queue still stays short, so that the next journal write doesn't wait long.
    fn resize_while_quiet(&mut self, others: Rates) {
        let is_queue_long = others.latency() > 2.0 * SATURATED_SECONDS;
        let factor = if is_queue_long { BACKOFF_MILDEST } else { 1.0 / BACKOFF_MILDEST };
        self.window = WINDOW_QUIET.max(factor * self.window);
        self.is_at_floor = false;
    }

    /// Lowers the limit on other work's bytes in flight if journal writes miss their target
    /// latency, and otherwise lets it grow.
    fn resize_by_latency(&mut self, sample: &DiskSample) {
        let mean = sample.journals.latency();
        self.min_latency = self.min_latency.min(mean);
        // A queue at the disk slows journal writes in several measurements in a row, but a wait for
        // a CPU mostly in only one. So the lower of the last two latencies is used.
        let latency = mean.min(self.previous_latency).max(mean / 4.0);
        self.previous_latency = mean;

        let has_other_work = sample.others.bytes > 0.0 || sample.was_short;
        if !has_other_work || self.is_at_floor || mean < self.baseline / 2.0 {
            self.baseline += (mean - self.baseline) / 4.0;
        }
        let target = self.baseline + SLACK_SECONDS.min(TOLERANCE * self.baseline) + SLACK_SECONDS;

        if has_other_work && latency > target {
            self.back_off((target / latency).clamp(BACKOFF_STRONGEST, BACKOFF_MILDEST));
        } else if has_other_work && sample.is_near_limit {
            self.back_off(MARGIN);
        } else if sample.was_short {
            self.window *= 1.0 + GROWTH * f64::from(self.samples_since_backoff);
        } else {
            // A limit on bytes in flight that no work reaches is untested, so it drifts back to its
            // first value.
            self.window += (WINDOW_FIRST - self.window) / 8.0;
        }
        // The bytes in flight that other work is always allowed grow with the latency of journal
        // writes. That latency is capped, so that a single stall of the disk doesn't raise them.
        self.apply_floor(sample.journals, latency.min(target));
    }

    fn back_off(&mut self, factor: f64) {
        self.window *= factor;
        let is_first_of_series = self.samples_since_backoff > 1;
        self.samples_since_backoff = 0;
        if is_first_of_series && self.baseline > 2.0 * SLACK_SECONDS {
            // Other work may hide that the disk has become faster, so the estimate of the journal's
            // undisturbed latency (`baseline`) is lowered. If that is wrong, other work is slowed
            // to its minimum, and the latency is then measured again.
            self.baseline *= BASELINE_DECAY;
        }
    }

    /// Allows work other than journal writes enough bytes in flight that it doesn't starve. Also
    /// sets how many of them urgent jobs always get.
    fn apply_floor(&mut self, journals: Rates, latency: f64) {
        let load = journals.bytes.max(journals.operations * OPERATION_BYTES as f64);
        let least = WINDOW_MIN.max(SEEKING_BYTES_PER_SECOND * self.min_latency);
        let floor = least.max(FLOOR_BYTES_PER_SECOND.max(FLOOR_PART * load) * latency);
        self.is_at_floor = self.window <= floor;
        self.window = self.window.max(floor);
        let urgent = (2.0 * floor).max(URGENT_PART * load * latency);
        self.budget.urgent_window.store(urgent as usize, Relaxed);
    }

    /// Adds the time since the previous measurement to `hutong_disk_limited_seconds_total`, if the
    /// disk was at a limit.
    fn count_limited_time(&mut self, sample: &DiskSample, elapsed: Duration) {
        let is_held_up = sample.was_short && self.samples_since_backoff < SAMPLES_LIMITED;
        let is_saturated = sample.journals.is_saturated() || sample.others.is_saturated();
        self.uncounted += elapsed;
        if sample.is_near_limit || is_held_up || is_saturated {
            // A write that takes seconds only shows when it ends, but the disk was busy throughout.
            let took = Duration::from_secs_f64(sample.journals.latency()).max(elapsed);
            let micros = std::mem::take(&mut self.uncounted).min(took).as_micros() as u64;
            self.budget.limited_micros[sample.nearest_limit as usize].fetch_add(micros, Relaxed);
        }
    }

    /// Returns whether a configured limit of the disk is nearly used up, and which limit is nearer.
    /// If the configured limits can't tell which, the mean size of the operations decides.
    fn compare_with_limits(&self, journals: Rates, others: Rates) -> (bool, Limit) {
        let bytes = journals.bytes + others.bytes;
        let operations = journals.operations + others.operations;
        let limits = self.budget.limits;
        let of_bytes = limits.bytes.map(|limit| bytes / limit as f64);
        let of_operations = limits.operations.map(|limit| operations / f64::from(limit));
        let is_near_limit = of_bytes > Some(MARGIN) || of_operations > Some(MARGIN);
        let has_both_limits = of_bytes.is_some() && of_operations.is_some();
        let by_operations = match is_near_limit || has_both_limits {
            true => of_operations > of_bytes,
            false => operations * OPERATION_BYTES as f64 > bytes,
        };
        (is_near_limit, if by_operations { Limit::Operations } else { Limit::Bytes })
    }
}
