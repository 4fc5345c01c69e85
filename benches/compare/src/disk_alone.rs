//! The latency of the disk without a broker, at the pace at which a load made the journal write.
//!
//! `hutong-bench tail` has the same method.

use std::time::Duration;

use anyhow::Context;
use serde_json::Value;

use crate::broker::{Broker, free_ports};
use crate::child::{Process, pinned};
use crate::client::{GRACE, json_in};
use crate::load::Times;
use crate::results::{Figure, Row};
use crate::run::Workbench;

const BLOCK_BYTES: f64 = 4096.0;

/// Writes of Hutong's journal.
#[derive(Clone, Copy, Debug)]
pub struct Writes {
    count: f64,
    bytes: f64,
}

impl Writes {
    /// All writes so far.
    ///
    /// # Errors
    /// A sentence: the broker doesn't tell them.
    pub fn of(broker: &Broker) -> anyhow::Result<Writes> {
        let total = |of| broker.metric(&format!("hutong_journal_write_size_bytes_{of}"));
        Ok(Writes { count: total("count")?, bytes: total("sum")? })
    }

    /// The writes since these were counted.
    ///
    /// # Errors
    /// A sentence: the broker doesn't tell them.
    pub fn since(self, broker: &Broker) -> anyhow::Result<Writes> {
        let now = Writes::of(broker)?;
        Ok(Writes { count: now.count - self.count, bytes: now.bytes - self.bytes })
    }
}

/// Lets `hutong doctor` repeat the writes of a load on the broker's disk and CPU, for as long as
/// the rounds took. The broker must be at rest.
///
/// # Errors
/// A sentence with the doctor's last words.
pub fn measure(
    place: &Workbench,
    broker: &Broker,
    writes: Writes,
    times: Times,
    row: &mut Row,
) -> anyhow::Result<()> {
    let start = |program, cpu: usize, words: &str, folder: Option<_>| {
        let mut command = place.tools.command(program);
        command.args(words.split(' ')).args(folder);
        let log = place.work.path().join(format!("alone-{program}-{cpu}.log"));
        Process::start(program, &mut pinned(&cpu.to_string(), &command), &log)
    };
    let broker_cpu = place.args.broker_cpu;
    let load_cpu = place.args.load_cpu;
    let per_second = (writes.count / (times.interval() * times.intervals() as f64)).ceil();
    // A CPU that sleeps wakes late. So both get requests meanwhile, for a broker that only answers.
    let at = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let _sink = start("hutong-load", broker_cpu, &format!("sink --listen {at}"), None)?;
    std::thread::sleep(Duration::from_millis(300));
    let requests = format!("produce --bootstrap {at} --rate {per_second} --duration 1h");
    let mut requests = start("hutong-load", load_cpu, &requests, None)?;

    let bytes = (writes.bytes / writes.count / BLOCK_BYTES).round().max(1.0) * BLOCK_BYTES;
    let seconds = (times.interval() * times.rounds as f64).ceil();
    let words =
        format!("doctor --json --writes {per_second} --write-bytes {bytes} --seconds {seconds}");
    let mut doctor = start("hutong", broker_cpu, &words, Some(broker.disk.path()))?;
    // The doctor's exit code only says whether it likes the machine.
    doctor.wait(Duration::from_secs_f64(seconds) + GRACE, |_| {})?;
    requests.ended().map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))?;
    // A request of a closed loop is never overdue, and neither is its write.
    let name = if row.is_paced { "disk.paced_since_due" } else { "disk.paced" };
    let printed = json_in(&doctor.said()).unwrap_or_default();
    let check =
        printed["checks"].as_array().into_iter().flatten().find(|check| check["name"] == name);
    for (figure, field) in [(Figure::DiskP50, "p50_us"), (Figure::DiskP99, "p99_us")] {
        let micros = check.map(|check| &check["data"][field]).and_then(Value::as_f64);
        let why = || format!("hutong doctor measured nothing: {}", doctor.last_words());
        row.set(figure, micros.with_context(why)? * 1e3);
    }
    Ok(())
}
