//! The three clients, and the latencies that they report for each interval.
//!
//! `hutong-load` writes an interval log. The programs in `clients/` both take the arguments
//! `BROKERS TOPIC PARTITIONS BYTES RATE INTERVAL_MS INTERVALS none|tail|backlog [NAME=VALUE...]`,
//! where the last are settings of the producer. Records are due each millisecond, and a latency
//! counts from then. At their end they print these lines:
//!
//! ```text
//! version VERSION_OF_LIBRDKAFKA
//! start MILLISECONDS_SINCE_1970
//! count produce|e2e|backlog INTERVAL NANOSECONDS RECORDS
//! ```
//!
//! The Java client also counts `e2e` for each second, as `second`. And it takes these settings:
//!
//! - `load.keys`: each record gets one of so many keys
//! - `load.login`: a file with the properties by which producers and consumers log in
//! - `load.producers`: so many producers share the records
//! - `load.ramp.ms`: the rate rises for so long, while the JVMs compile
//! - `load.state.every`: one record of so many goes to the topic `TOPIC_state`
//! - `load.replay.from`: in this interval, a second consumer begins at the start
//! - `load.pause.from`, `load.pause.until`: in these intervals, the consumer doesn't poll
//! - `load.live=1`: after each interval, it prints
//!   `live ACKNOWLEDGED P99_NANOSECONDS RECEIVED P99_NANOSECONDS`

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use hutong_hlog::log::LogReader;

use crate::broker::Broker;
use crate::child::{Process, output_of, pinned};
use crate::disk::put;
use crate::kafka::Kafka;
use crate::load::{Client, Load, Reader, Times};
use crate::run::Workbench;
use crate::secured::Secured;
use crate::system::System;

/// The time that a client may take to start, and to wait for its last answers.
pub const GRACE: Duration = Duration::from_secs(90);
/// The interval log of `hutong-load`.
const LOG: &str = "load.hlog";
/// `hutong-load mixed` adds this to the name of its first topic.
const OF_MIXED: &str = "-0";
/// The heap is touched beforehand, so that page faults don't count as the broker's latency.
const JVM_OPTIONS: [&str; 4] =
    ["-Xms512m", "-Xmx512m", "-XX:+UseParallelGC", "-XX:+AlwaysPreTouch"];

/// Compiles the Java client into `work`.
///
/// # Errors
/// A sentence on what is missing.
pub fn build_java(work: &Path, kafka: &Kafka) -> anyhow::Result<()> {
    let source = work.join("Load.java");
    fs::write(&source, include_str!("../clients/Load.java")).context("can't write Load.java")?;
    output_of(Command::new("javac").args(["-proc:none", "-cp"]).arg(kafka.jars()).arg(source))?;
    Ok(())
}

/// Compiles the client of librdkafka into `work`.
///
/// # Errors
/// A sentence on what is missing.
pub fn build_c(work: &Path) -> anyhow::Result<()> {
    fs::write(work.join("load.c"), include_str!("../clients/load.c"))
        .context("can't write load.c")?;
    let words = ["-O2", "-pthread", "-o", "load", "load.c", "-lrdkafka", "-lm"];
    output_of(Command::new("cc").args(words).current_dir(work))
        .context("the loads of librdkafka need a C compiler and the package librdkafka-dev")?;
    Ok(())
}

/// The report of a client.
#[derive(Debug, Default)]
pub struct Report {
    /// The command, without the names of this machine.
    pub command: String,
    /// The version of the client's library.
    pub version: Option<String>,
    /// When the first interval began, in seconds since 1970.
    pub start: f64,
    /// By tag: the interval, a latency in nanoseconds, and how often it occurred.
    counts: BTreeMap<String, Vec<(usize, u64, u64)>>,
    /// The errors and warnings of `hutong-load`.
    pub remarks: Vec<String>,
}

impl Report {
    /// How many latencies with this tag ended in these intervals.
    pub fn count(&self, tag: &str, intervals: Range<usize>) -> u64 {
        self.within(tag, intervals).map(|(_, times)| times).sum()
    }

    /// The latency in nanoseconds that this part of them didn't exceed.
    pub fn percentile(&self, tag: &str, intervals: Range<usize>, part: f64) -> Option<f64> {
        let mut all: Vec<(u64, u64)> = self.within(tag, intervals.clone()).collect();
        all.sort_unstable();
        let rank = (self.count(tag, intervals) as f64 * part).ceil() as u64;
        let mut seen = 0;
        all.into_iter().find_map(|(ns, times)| {
            seen += times;
            (seen >= rank).then_some(ns as f64)
        })
    }

    fn within(&self, tag: &str, intervals: Range<usize>) -> impl Iterator<Item = (u64, u64)> {
        let all = self.counts.get(tag).into_iter().flatten();
        all.filter(move |(at, ..)| intervals.contains(at)).map(|&(_, ns, times)| (ns, times))
    }

    /// Reads the output of a program in `clients/`. Its library may have logged other lines.
    pub fn parse(said: &str) -> anyhow::Result<Report> {
        let mut report = Report::default();
        for line in said.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["version", version] => report.version = Some(version.to_owned()),
                ["start", ms] => report.start = ms.parse::<f64>()? / 1000.0,
                ["count", tag, at, ns, times] => {
                    let count = (at.parse()?, ns.parse()?, times.parse()?);
                    report.counts.entry(tag.to_owned()).or_default().push(count);
                }
                _ => {}
            }
        }
        Ok(report)
    }

    /// Reads the interval log of `hutong-load`, and the JSON in its output.
    fn of_log(log: &Path, said: &str, times: Times) -> anyhow::Result<Report> {
        let printed = json_in(said).context("hutong-load printed no result")?;
        let mut report = Report::default();
        for (error, times) in printed["errors"].as_object().into_iter().flatten() {
            report.remarks.push(format!("{error}, {times} times"));
        }
        let texts = ["failures", "warnings"].iter().filter_map(|list| printed[list].as_array());
        report.remarks.extend(texts.flatten().filter_map(|it| Some(it.as_str()?.to_owned())));
        for entry in LogReader::open(log)? {
            let (interval, histogram) = entry?;
            report.start = interval.start - interval.offset;
            let at = (interval.offset / times.interval()).round() as usize;
            let counts = histogram.iter_recorded();
            let counts = counts.map(|it| (at, it.value_iterated_to(), it.count_at_value()));
            report.counts.entry(interval.tag.unwrap_or_default()).or_default().extend(counts);
        }
        Ok(report)
    }
}

/// The JSON among the lines that one of our programs has printed.
pub fn json_in(said: &str) -> Option<serde_json::Value> {
    serde_json::Deserializer::from_str(&said[said.find("{\n")?..]).into_iter().next()?.ok()
}

/// Runs a load on a topic that is there, and calls `meanwhile` many times a second.
///
/// # Errors
/// A sentence with the client's last words.
pub fn run(
    place: &Workbench,
    broker: &Broker,
    topic: &str,
    (load, times): (&Load, Times),
    meanwhile: impl FnMut(&Process),
) -> anyhow::Result<Report> {
    let (mut client, command) = start(place, broker, topic, (load, times), "")?;
    let seconds = Duration::from_millis(times.interval_ms * times.intervals() as u64);
    let status = client.wait(seconds + GRACE, meanwhile)?;
    let report = match load.client {
        // A rate that was missed makes `hutong-load` fail, but its figures count.
        Client::Own(_) => Report::of_log(&place.work.path().join(LOG), &client.said(), times).ok(),
        _ => Report::parse(&client.said()).ok().filter(|_| status.success()),
    };
    let name = command.split(' ').next().unwrap_or_default();
    match report.filter(|report| !report.counts.is_empty()) {
        Some(report) => Ok(Report { command, ..report }),
        None => bail!("{name} measured nothing: {}", client.last_words()),
    }
}

/// Starts a load with `more` arguments than its own. Also returns its command, without the names of
/// this machine.
///
/// # Errors
/// A sentence: the client can't be run.
pub fn start(
    place: &Workbench,
    broker: &Broker,
    topic: &str,
    (load, times): (&Load, Times),
    more: &str,
) -> anyhow::Result<(Process, String)> {
    let work = place.work.path();
    let words = format!("{} {more}", words(load, times, broker.setup.system).trim_end());
    let (name, mut command) = match load.client {
        Client::Java => {
            let jars = place.kafka.as_ref().context("Kafka wasn't installed")?.jars();
            let class_path = format!("{}:{}", work.display(), jars.display());
            let mut java = Command::new("java");
            java.args(JVM_OPTIONS).args(["-cp", &class_path, "Load"]);
            ("Load.java", java)
        }
        Client::Librdkafka => ("load.c", Command::new(work.join("load"))),
        Client::Own(_) => ("hutong-load", place.tools.command("hutong-load")),
    };
    if let Client::Own(_) = load.client {
        if load.client == Client::Own("mixed") {
            // These words are the lines of a file.
            let file = work.join("workload.toml");
            let lines = words.split_whitespace().skip(1);
            put(&file, &lines.collect::<Vec<_>>().join("\n"))?;
            command.arg("mixed").arg(file).arg(format!("--interval={}ms", times.interval_ms));
        } else {
            command.args(words.split_whitespace());
        }
        command.args(["--topic", topic.trim_end_matches(OF_MIXED)]).args(&broker.login);
        command.args(["--json", "--hlog"]).arg(work.join(LOG));
    } else {
        command.args([&broker.at, topic]).args(words.split_whitespace());
        command.args(broker.setup.is_secured.then(|| Secured::below(work).client_setting()));
    }
    let mut command = pinned(&place.args.load_cpu.to_string(), &command);
    let client = Process::start(name, &mut command, &work.join("load.log"))?;
    Ok((client, format!("{name} {}", words.trim_end())))
}

/// The topic of a row.
pub fn topic(load: &Load, system: System) -> String {
    let number = if load.client == Client::Own("mixed") { OF_MIXED } else { "" };
    format!("{}_{}{number}", load.name, system.key())
}

/// The client's arguments, without broker and topic.
fn words(load: &Load, times: Times, system: System) -> String {
    let Load { partitions, record_bytes, records, rate, options, .. } = *load;
    let ms = times.interval_ms;
    let intervals = times.intervals() as u64;
    let Client::Own(command) = load.client else {
        let reader = match load.reader {
            Reader::None => "none",
            Reader::Tail | Reader::Replay => "tail",
            Reader::Backlog => "backlog",
        };
        let mut words =
            format!("{partitions} {record_bytes} {rate} {ms} {intervals} {reader} {options}");
        if load.reader == Reader::Replay {
            words += &format!(" load.replay.from={}", times.lead);
        }
        return words + load.deadline.map_or("", |_| " load.state.every=1000");
    };
    if command == "mixed" {
        return format!(
            "mixed partitions_per_topic={partitions} message_size={record_bytes} \
             batch_records={records} producer_rate={} warmup_duration_minutes=0 \
             test_duration_minutes={} {options}",
            rate * records,
            (ms * intervals) as f64 / 60_000.0
        );
    }
    let mut words = match command {
        // JetStream has no batches, so one message has all the bytes.
        _ if system.is_nats() => format!("jetstream --record-bytes {}", record_bytes * records),
        "transactions" if system == System::HutongTwoShards => {
            format!("{command} --transaction-partitions {records} --avoid-coordinator")
        }
        "transactions" => format!("{command} --transaction-partitions {records}"),
        _ => format!("{command} --record-bytes {record_bytes} --batch-records {records}"),
    };
    if system == System::HutongMemory && load.has_levels() {
        words += " --acks 2";
    }
    if rate > 0 {
        words += &format!(" --rate {rate}");
    }
    format!("{words} --warmup 0s --interval {ms}ms --duration {}ms {options}", ms * intervals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_all_records_in_the_intervals() {
        let said = "SLF4J: noise\nstart 1500\ncount produce 0 900 5\ncount produce 1 30 1\n\
                    count produce 1 10 49\ncount produce 2 20 49\ncount produce 2 40 1\n";
        let report = Report::parse(said).unwrap();
        assert_eq!((report.start, report.count("produce", 1..3)), (1.5, 100));
        let percentile = |part| report.percentile("produce", 1..3, part).unwrap();
        assert_eq!([0.49, 0.5, 0.99, 1.0].map(percentile), [10.0, 20.0, 30.0, 40.0]);
        assert_eq!(report.percentile("e2e", 0..3, 0.5), None);
        assert!(Report::parse("count produce 1 many 1").is_err());
    }
}
