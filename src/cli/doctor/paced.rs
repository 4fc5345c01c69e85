//! A paced writer: durable writes at fixed times, whatever the disk does.
//!
//! It shows the tail latency of the disk alone, at the rate and size with which a broker writes. If
//! the broker's own tail latency is higher, the reason isn't the disk. Two times are reported for
//! each write: one from when the write was due, and one from when it began. They differ if this
//! thread woke up late, which is the machine's share of the latency.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use nix::libc;
use serde_json::json;

use super::measure::{complete, fill, filled, new_histogram};
use super::report::Check;
use crate::output::{human_bytes, human_count, human_duration};
use hutong_node::os::direct_file::DirectFile;
use hutong_node::os::disk_memory::DiskBuffer;
use hutong_node::os::executor::{sleep, spawn_local};

/// How many writes may be under way. Further ones wait, and count from when they were due.
const IN_FLIGHT_MAX: usize = 64;
/// How long to wait until the limit allows another write, or until the last ones are done.
const PAUSE: Duration = Duration::from_micros(50);
/// A rate counts as held if at least this share of it was reached.
const HELD: f64 = 0.98;
const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

/// The rate, the size and the duration of the writes that `hutong doctor --writes` does.
#[derive(Clone, Copy, Debug)]
pub struct WritePace {
    pub per_second: u32,
    pub block_bytes: usize,
    pub time: Duration,
}

/// The latencies of the writes that `hutong doctor --writes` has done.
pub struct Paced {
    pace: WritePace,
    elapsed: Duration,
    since_due: RefCell<Histogram<u64>>,
    since_begun: RefCell<Histogram<u64>>,
    in_flight: Cell<usize>,
    failure: RefCell<Option<io::Error>>,
}

/// Writes to the file at this path. It must exist, and is overwritten.
pub async fn write(path: &Path, pace: WritePace) -> io::Result<Paced> {
    let area = fill(&DirectFile::open(path, 0).await?).await?;
    let blocks = (area / pace.block_bytes as u64).max(1);
    let file = DirectFile::open(path, libc::O_DSYNC).await?;
    let buffer = filled(pace.block_bytes);
    let paced = Rc::new(Paced {
        pace,
        elapsed: Duration::ZERO,
        since_due: RefCell::new(new_histogram()?),
        since_begun: RefCell::new(new_histogram()?),
        in_flight: Cell::new(0),
        failure: RefCell::new(None),
    });
    let begin = Instant::now();
    for number in 0_u64.. {
        let after = Duration::from_secs_f64(number as f64 / f64::from(pace.per_second));
        let has_failed = paced.failure.borrow().is_some();
        if after >= pace.time || begin.elapsed() >= 2 * pace.time || has_failed {
            break;
        }
        let due = begin + after;
        sleep(due.saturating_duration_since(Instant::now())).await;
        while paced.in_flight.get() == IN_FLIGHT_MAX {
            sleep(PAUSE).await;
        }
        paced.in_flight.set(paced.in_flight.get() + 1);
        let at = number % blocks * pace.block_bytes as u64;
        spawn_local(paced.clone().write_one(file.clone(), buffer.clone(), at, due)).detach();
    }
    // A write that has begun must not be dropped.
    while paced.in_flight.get() > 0 {
        sleep(PAUSE).await;
    }
    let mut paced = Rc::into_inner(paced).ok_or_else(|| io::Error::other("a write is left"))?;
    paced.elapsed = begin.elapsed().max(pace.time);
    paced.failure.take().map_or(Ok(paced), Err)
}

impl Paced {
    async fn write_one(
        self: Rc<Self>,
        file: Rc<DirectFile>,
        buffer: Rc<DiskBuffer>,
        at: u64,
        due: Instant,
    ) {
        let begun = Instant::now();
        let written = file.write_at(buffer, at).await;
        let nanos = |since: Instant| since.elapsed().as_nanos() as u64;
        self.since_due.borrow_mut().saturating_record(nanos(due));
        self.since_begun.borrow_mut().saturating_record(nanos(begun));
        self.in_flight.set(self.in_flight.get() - 1);
        if let Err(error) = written.and_then(|written| complete(written, self.pace.block_bytes)) {
            self.failure.borrow_mut().get_or_insert(error);
        }
    }

    fn per_second(&self) -> f64 {
        self.since_due.borrow().len() as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// The results of the paced writes: the latency of the disk alone, the latency including this
    /// thread's delay, and a warning if the rate wasn't reached.
    pub fn to_checks(&self) -> Vec<Check> {
        let WritePace { per_second, block_bytes, .. } = self.pace;
        let wanted = format!(
            "{} writes/s of {}",
            human_count(per_second.into()),
            human_bytes(block_bytes as u64)
        );
        let times = [("disk.paced", &self.since_begun), ("disk.paced_since_due", &self.since_due)];
        let mut checks: Vec<Check> =
            times.map(|(name, times)| self.check(name, &wanted, times)).into();
        let reached = self.per_second();
        if reached < f64::from(per_second) * HELD {
            let value = format!("{} of {wanted}", human_count(reached as u64));
            let advice = "the disk can't hold this rate: a broker with that many writes would \
                          make its clients wait";
            checks.push(Check::warn("disk.paced_rate", value, advice));
        }
        checks
    }

    fn check(&self, name: &str, wanted: &str, times: &RefCell<Histogram<u64>>) -> Check {
        let times = times.borrow();
        let at = |quantile| Duration::from_nanos(times.value_at_quantile(quantile));
        let shown =
            QUANTILES.map(|(name, quantile)| format!("{name} {}", human_duration(at(quantile))));
        let mut data = json!({
            "block_bytes": self.pace.block_bytes,
            "per_second_wanted": self.pace.per_second,
            "per_second": self.per_second().round(),
        });
        for (name, quantile) in QUANTILES {
            data[format!("{}_us", name.replace('.', ""))] = json!(at(quantile).as_secs_f64() * 1e6);
        }
        Check::ok(name, format!("{} at {wanted}", shown.join(", "))).with(data)
    }
}
