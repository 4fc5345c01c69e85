//! The row that reads the newest records of a topic, as fast as they come.

use std::time::Duration;

use anyhow::{Context, ensure};

use crate::broker::Broker;
use crate::child::{Process, pinned};
use crate::client::{self, GRACE, json_in};
use crate::load::{Load, Times};
use crate::measure::{CLIENT_BUSY, bytes_of_one};
use crate::results::{Figure, Measured, Row};
use crate::run::Workbench;

const CONSUME: &str = "consume --from start --until-end --connections 4";

/// Each round has a topic of its own, so that no round reads what an earlier read has cached.
///
/// # Errors
/// A sentence: the broker or a client failed.
pub fn measure(
    place: &Workbench,
    broker: &mut Broker,
    topic: &str,
    (load, times): (&Load, Times),
    row: &mut Row,
) -> anyhow::Result<()> {
    let mut reads = Vec::new();
    let mut client_cpus = 0.0;
    for round in 0..times.rounds {
        let topic = format!("{topic}_{round}");
        broker.create(place, &topic, load, row.system)?;
        let records = write(place, broker, &topic, (load, times))? * u64::from(load.records);
        broker.rest(0.3 * times.scale)?;
        let mut command = place.tools.command("hutong-load");
        command.args(CONSUME.split(' ')).args(["--json", "--topic", &topic]).args(&broker.login);
        let mut command = pinned(&place.args.load_cpu.to_string(), &command);
        let log = place.work.path().join("load.log");
        let mut client = Process::start("hutong-load", &mut command, &log)?;
        let status = client.wait(GRACE, |_| {})?;
        broker.check()?;
        let printed = json_in(&client.said()).filter(|_| status.success()).unwrap_or_default();
        let number = |pointer| {
            let found = printed.pointer(pointer).and_then(serde_json::Value::as_f64);
            found.with_context(|| format!("hutong-load measured nothing: {}", client.last_words()))
        };
        let read = number("/consumed/records")?;
        ensure!(read >= records as f64, "the consumer got {read} of {records} records");
        let gigabytes = read / f64::from(load.records) * bytes_of_one(load) / 1e9;
        reads.push((gigabytes, number("/seconds")?));
        client_cpus += number("/generator_cpu")? / times.rounds as f64;
        if row.system.is_kafka() {
            broker.delete(place, &topic)?;
        }
    }
    let all = reads.iter().fold((0.0, 0.0), |sum, read| (sum.0 + read.0, sum.1 + read.1));
    let rounds = reads.iter().map(|(gigabytes, seconds)| gigabytes / seconds).collect();
    row.figures.insert(Figure::NewestRead, Measured::new(all.0 / all.1, rounds));
    row.set(Figure::ClientCpus, client_cpus);
    if client_cpus > CLIENT_BUSY {
        row.remarks.push("the client used all of its CPU".into());
    }
    (row.command, row.is_paced) = (format!("hutong-load {CONSUME}"), false);
    Ok(())
}

/// Writes the requests of one round, and returns how many were acknowledged. A broker that doesn't
/// hold the rate gets more time, so that all systems read as many bytes.
fn write(
    place: &Workbench,
    broker: &Broker,
    topic: &str,
    (load, times): (&Load, Times),
) -> anyhow::Result<u64> {
    let wanted = (f64::from(load.rate) * times.interval()) as u64;
    let mut written = 0;
    while written < wanted {
        let left = Duration::from_secs(wanted - written) / load.rate;
        let interval_ms = (left.as_millis() as u64).max(100);
        let rest = Times { interval_ms, lead: 0, rounds: 1, ..times };
        let report = client::run(place, broker, topic, (load, rest), |_| {})?;
        let requests = report.count("produce", 0..usize::MAX);
        ensure!(requests > 0, "the broker acknowledged no record");
        written += requests;
    }
    Ok(written)
}
