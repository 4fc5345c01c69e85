//! Fits the window to the time that journal writes take.
//!
//! Burst credits end and volumes are resized, so a disk's limits are never known for long. The
//! window shrinks when journal writes take longer than they do alone. It grows while they don't:
//! slowly at first, since the limit is near. Networks know this as congestion control by delay
//! (Swift, Kumar et al., 2020).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::claim::PIECE_BYTES;
use super::{DiskBudget, DiskUser, OPERATION_BYTES, Traffic, WINDOW_MAX};

/// A journal write may take longer than alone by this part, up to this many seconds, and by as many
/// seconds again.
const TOLERANCE: f64 = 0.25;
const SLACK: f64 = 0.001;
/// A disk is at its limit if it is always busy, with operations that take this many seconds.
const SATURATED: f64 = 0.01;
/// The part of a given limit that may be used.
const MARGIN: f64 = 0.9;

/// The window for work that begins beside busy journals, and the smallest one.
const WINDOW_FIRST: f64 = PIECE_BYTES as f64;
const WINDOW_MIN: f64 = WINDOW_FIRST / 8.0;
/// Nobody starves: the window is enough for this many bytes a second, and for this part of the
/// journals' traffic. Urgent jobs get a larger part.
const FLOOR_BYTES_PER_SECOND: f64 = (2 << 20) as f64;
const FLOOR_PART: f64 = 1.0 / 8.0;
const URGENT_PART: f64 = 1.0 / 2.0;
/// On a disk that seeks, each read delays a write by milliseconds. So the window is also enough for
/// this many bytes a second at the disk's shortest time.
const SEEKING_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// After slow writes, the window keeps between these parts of its size.
const CUT: (f64, f64) = (0.25, 0.7);
/// At the first of such cuts, a long time of a write alone shrinks to this part.
const FORGETTING: f64 = 0.9;
/// The window grows by this part for each look since then, up to that many looks.
const GROWTH: f64 = 0.01;
const LOOKS_MAX: u32 = 50;
/// For this many looks after a cut, work that waits counts as held up by the disk's limit.
const LOOKS_LIMITED: u32 = 20;
/// Journals are quiet after this many looks without a write. The window then has at least that
/// size.
const LOOKS_QUIET: u32 = 3;
const WINDOW_QUIET: f64 = (1 << 20) as f64;

/// Traffic between two looks, for each second.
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
        self.latency() >= SATURATED && self.in_flight >= MARGIN
    }
}

/// The state of the one thread that sets the window.
#[derive(Debug)]
pub(crate) struct Control {
    budget: Arc<DiskBudget>,
    before: [Traffic; DiskUser::ALL.len()],
    window: f64,
    /// The seconds of a journal write with little or no work beside it.
    alone: f64,
    /// The shortest mean time of journal writes that any look has seen.
    shortest: f64,
    /// Their mean time at the last look.
    last: f64,
    is_at_floor: bool,
    looks_since_cut: u32,
    looks_since_write: u32,
    /// The time since the disk last counted as at its limit.
    uncounted: Duration,
}

impl Control {
    /// Begins with quiet journals.
    pub fn new(budget: Arc<DiskBudget>) -> Control {
        Control {
            budget,
            before: Default::default(),
            window: WINDOW_MAX as f64,
            alone: 0.0,
            last: 0.0,
            shortest: SATURATED,
            is_at_floor: false,
            looks_since_cut: LOOKS_MAX,
            looks_since_write: LOOKS_QUIET,
            uncounted: Duration::ZERO,
        }
    }

    /// Learns from the time since the last look, which should be a tenth of a second.
    pub fn look(&mut self, elapsed: Duration) {
        let (mut journals, mut others) = (Rates::default(), Rates::default());
        for ((user, _), before) in DiskUser::ALL.into_iter().zip(&mut self.before) {
            let now = self.budget.traffic(user);
            let rates = if user == DiskUser::Journals { &mut journals } else { &mut others };
            rates.add(std::mem::replace(before, now), now, elapsed.as_secs_f64());
        }
        let was_short = self.budget.was_short.swap(false, Relaxed);
        let (is_over, nearest_limit) = self.compare_with_limits(journals, others);
        self.looks_since_cut = LOOKS_MAX.min(self.looks_since_cut + 1);
        self.looks_since_write = match journals.bytes + journals.done > 0.0 {
            true => 0,
            false => LOOKS_QUIET.min(self.looks_since_write + 1),
        };
        if self.looks_since_write == LOOKS_QUIET {
            // The disk is kept busy, but a rare write finds no long queue.
            let factor = if others.latency() > 2.0 * SATURATED { CUT.1 } else { 1.0 / CUT.1 };
            self.window = WINDOW_QUIET.max(factor * self.window);
            self.is_at_floor = false;
        } else if journals.done > 0.0 {
            self.follow(journals, others.bytes > 0.0 || was_short, was_short, is_over);
        }
        self.window = self.window.min(WINDOW_MAX as f64);
        self.budget.window.store(self.window as usize, Relaxed);
        let is_held_up = was_short && self.looks_since_cut < LOOKS_LIMITED;
        self.uncounted += elapsed;
        if is_over || is_held_up || journals.is_saturated() || others.is_saturated() {
            // A write of seconds only shows when it ends, but the disk was busy all the time.
            let took = Duration::from_secs_f64(journals.latency()).max(elapsed);
            let micros = std::mem::take(&mut self.uncounted).min(took).as_micros() as u64;
            self.budget.limited_micros[nearest_limit].fetch_add(micros, Relaxed);
        }
    }

    /// Sets the window beside journals that write.
    fn follow(&mut self, journals: Rates, is_used: bool, was_short: bool, is_over: bool) {
        let mean = journals.latency();
        self.shortest = self.shortest.min(mean);
        // A queue lasts, but a wait for a CPU mostly spoils a single look.
        let latency = mean.min(std::mem::replace(&mut self.last, mean)).max(mean / 4.0);
        if !is_used || self.is_at_floor || mean < self.alone / 2.0 {
            self.alone += (mean - self.alone) / 4.0;
        }
        let allowed = self.alone + SLACK.min(TOLERANCE * self.alone) + SLACK;
        if is_used && (latency > allowed || is_over) {
            let cut = (allowed / latency).clamp(CUT.0, CUT.1);
            self.window *= if latency > allowed { cut } else { MARGIN };
            if std::mem::take(&mut self.looks_since_cut) > 1 && self.alone > 2.0 * SLACK {
                // The work may hide that the journals have become faster. If they haven't, the
                // window reaches its floor, where their time is learned anew.
                self.alone *= FORGETTING;
            }
        } else if was_short {
            self.window *= 1.0 + GROWTH * f64::from(self.looks_since_cut);
        } else {
            // A window that nobody fills says nothing about the disk.
            self.window += (WINDOW_FIRST - self.window) / 8.0;
        }
        let load = journals.bytes.max(journals.operations * OPERATION_BYTES as f64);
        // A single stall must not open the window.
        let latency = latency.min(allowed);
        let least = WINDOW_MIN.max(SEEKING_BYTES_PER_SECOND * self.shortest);
        let floor = least.max(FLOOR_BYTES_PER_SECOND.max(FLOOR_PART * load) * latency);
        self.is_at_floor = self.window <= floor;
        self.window = self.window.max(floor);
        let urgent = (2.0 * floor).max(URGENT_PART * load * latency);
        self.budget.urgent_window.store(urgent as usize, Relaxed);
    }

    /// Whether a given limit is nearly used up, and the place of the nearer limit in
    /// [`DiskBudget::limited`]. Unless both are given, the size of the operations decides that.
    fn compare_with_limits(&self, journals: Rates, others: Rates) -> (bool, usize) {
        let (bytes, operations) =
            (journals.bytes + others.bytes, journals.operations + others.operations);
        let limits = self.budget.limits;
        let of_bytes = limits.bytes.map(|limit| bytes / limit as f64);
        let of_operations = limits.operations.map(|limit| operations / f64::from(limit));
        let is_over = of_bytes > Some(MARGIN) || of_operations > Some(MARGIN);
        let by_operations = match is_over || of_bytes.and(of_operations).is_some() {
            true => of_operations > of_bytes,
            false => operations * OPERATION_BYTES as f64 > bytes,
        };
        (is_over, usize::from(by_operations))
    }
}
