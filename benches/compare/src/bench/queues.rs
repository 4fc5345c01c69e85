//! Share groups: their cost beside Kafka and RabbitMQ, how it grows, and delayed records.

use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use nix::sys::signal::Signal;

use super::jobs::{self, consume};
use super::rabbitmq::RabbitMq;
use super::rig::*;
use super::table::Table;
use crate::args::{kept_in, seconds};
use crate::broker::free_ports;
use crate::child::{Process, pinned};
use crate::kafka::{self, Kafka};

/// The records of a backlog. Each has 100 bytes, and a batch has 100 of them.
const BACKLOG: f64 = 5e6;
const KEYED: usize = 2_000_000;
const DELAYED: usize = 10_000_000;

/// A title, the consumers, the records of a fetch, and how many records RabbitMQ gets.
const LOADS: [(&str, u32, u32, u64); 2] =
    [("500 a fetch, 4 consumers", 4, 500, 200_000), ("one at a time, 64 consumers", 64, 1, 40_000)];

/// Shows the records that consumers of a queue acknowledge for each second of the broker's CPU,
/// beside Kafka and a quorum queue of RabbitMQ. Needs Java, Maven and micromamba
///
/// All three write acknowledgements to disk. The consumers of Hutong and Kafka wait for that.
#[derive(Args)]
pub struct Queues {
    /// Leave out Kafka and RabbitMQ
    #[arg(long)]
    alone: bool,
    /// Run only these parts
    #[arg(long, value_name = "PART,...", value_delimiter = ',')]
    only: Vec<Part>,
    /// Give the parts `order` and `reminders` a fiftieth of their records, to try them out
    #[arg(long)]
    small: bool,
    /// Rounds of each load
    #[arg(long, default_value = "3")]
    rounds: NonZeroU32,
    /// Seconds of a round. Kafka first runs each load for six times as long
    #[arg(long, default_value = "4", value_parser = seconds)]
    seconds: f64,
    /// Where Kafka and RabbitMQ are kept between runs [default: ~/.cache/hutong-compare]
    #[arg(long, value_name = "DIR")]
    kafka_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    Backlog,
    Delayed,
    Order,
    Workers,
    Reminders,
}

impl Queues {
    pub fn run(&self) -> Result<()> {
        let parts = if self.only.is_empty() { Part::value_variants() } else { &self.only };
        let rounds = self.rounds.get();
        let divisor = if self.small { 50 } else { 1 };
        parts.iter().try_for_each(|part| match part {
            Part::Backlog => self.backlog(),
            Part::Delayed => delayed(self.seconds),
            Part::Order => jobs::order(rounds, self.seconds, KEYED / divisor),
            Part::Workers => jobs::workers(rounds, self.seconds),
            Part::Reminders => jobs::reminders(DELAYED / divisor),
        })
    }

    fn backlog(&self) -> Result<()> {
        let hutong = Node::fresh("data", &format!("{SERVE} {ONE_SHARD}"))?;
        fill(&hutong, "load", BACKLOG)?;
        if !self.alone {
            self.beside_others(&hutong)?;
        }
        self.growth(&hutong)?;
        self.latency(&hutong)
    }

    fn beside_others(&self, hutong: &Node) -> Result<()> {
        let folder = kept_in(self.kafka_dir.as_deref())?;
        let kafka = start_kafka(&folder)?;
        let rabbitmq = RabbitMq::start(&folder)?;
        fill(&kafka, "load", BACKLOG)?;
        let options =
            |consumers, records| format!("--consumers {consumers} --fetch-records {records}");
        for (_, consumers, records, _) in LOADS {
            let until = now() + 6.0 * self.seconds;
            while now() < until {
                consume(&kafka, &options(consumers, records), 2.0 * self.seconds)?;
            }
        }
        let head = "records a CPU second|Hutong|Kafka|RabbitMQ|Hutong to Kafka|Hutong to RabbitMQ";
        let mut table = Table::new(head);
        for _ in 0..self.rounds.get() {
            for (title, consumers, records, backlog) in LOADS {
                let of = |node| consume(node, &options(consumers, records), self.seconds);
                let figures =
                    [of(hutong)?.1, of(&kafka)?.1, rabbitmq.consume(backlog, consumers, records)?];
                table.row(title, &figures);
            }
        }
        table.show()
    }

    fn latency(&self, hutong: &Node) -> Result<()> {
        let mut table = Table::new("idle consumer, us|ordinary|of a queue|of a queue to ordinary");
        for _ in 0..3 * self.rounds.get() {
            for (column, option) in [("ordinary", "--ordinary"), ("of a queue", "")] {
                table.column(column, &deliveries(hutong, option, self.seconds / 4.0)?);
            }
        }
        table.show()
    }

    fn growth(&self, hutong: &Node) -> Result<()> {
        fill(hutong, "short", BACKLOG / 10.0)?;
        let mut table = Table::new("Hutong|records/s|records a CPU second");
        for _ in 0..self.rounds.get() {
            for (title, options) in [
                ("500 a fetch", ""),
                ("with one retry in 100", "--retry-one-in 100"),
                ("a tenth of the backlog", "--topic short"),
                ("one at a time, 64 consumers", "--fetch-records 1 --consumers 64"),
                ("640 consumers", "--fetch-records 1 --consumers 640"),
                ("640 in 10 groups", "--fetch-records 1 --consumers 640 --groups 10"),
                ("640 in 100 groups", "--fetch-records 1 --consumers 640 --groups 100"),
            ] {
                table.row(title, &<[f64; 2]>::from(consume(hutong, options, self.seconds)?));
            }
        }
        table.show()
    }
}

fn fill(node: &Node, topic: &str, mut records: f64) -> Result<()> {
    let batches = "--batch-records 100 --record-bytes 100 --in-flight 1";
    while records > 0.0 {
        let report =
            node.load(&format!("produce --topic {topic} {batches} {}", lasting(0.0, 0.3)))?;
        records -= 100.0 * report.get("produced/requests")?;
    }
    Ok(())
}

/// The p50 and the p99 in microseconds.
fn deliveries(node: &Node, options: &str, seconds: f64) -> Result<[(&'static str, f64); 2]> {
    let words = format!("deliveries {options} --duration {:.0}ms {}", seconds * 1e3, node.to);
    let report = Report::of(spawn(&format!("taskset -c 1 ./hutong-load {words}"))?)?;
    Ok([("p50", report.get("p50_ns")? / 1e3), ("p99", report.get("p99_ns")? / 1e3)])
}

/// One node on CPU 0, which flushes all its logs.
fn start_kafka(folder: &Path) -> Result<Node> {
    let ports = &free_ports(1)?;
    let node = kafka::Node { index: 0, ports, flushes_all: true, tls: None, is_secured: false };
    let command = Kafka::install(folder)?.prepare(&std::env::current_dir()?, &node)?;
    let process = Process::start("Kafka", &mut pinned("0", &command), Path::new("kafka.log"))?;
    let to = format!("--bootstrap 127.0.0.1:{}", ports[0]);
    let mut kafka = Node { process, line: String::new(), to };
    let began = now();
    while kafka.topic("create load --partitions 1 --if-not-exists --timeout 5").is_err() {
        if kafka.process.ended().is_some() || now() > began + 120.0 {
            bail!("Kafka did not get ready: {}", kafka.process.last_words());
        }
        pause(0.5)?;
    }
    Ok(kafka)
}

/// Compares the starts of a node before and after a share group has come to know delayed records.
fn delayed(seconds: f64) -> Result<()> {
    let mut node = Node::fresh("data", &format!("{SERVE} {ONE_SHARD}"))?;
    node.topic("create jobs --partitions 1 --config hutong.delay.max.ms=86400000")?;
    fs::write("later", "a job for later\n".repeat(DELAYED))?;
    fs::write("now", "a job for now\n")?;
    run(&format!("./hutong produce jobs --delay 20h later {}", node.to))?;
    let mut table = Table::new("ten million delayed records|ready after, ms|memory, MiB");
    for (title, group) in [("without a group", None), ("with a group", Some("workers"))] {
        let work = |node: &Node| {
            let Some(group) = group else { return Ok(String::new()) };
            run(&format!("./hutong produce jobs now {}", node.to))?;
            run(&format!(
                "./hutong consume jobs --queue {group} --from beginning --count 1 {}",
                node.to
            ))
        };
        work(&node)?;
        for _ in 0..3 {
            node.stop(Signal::SIGTERM)?;
            let began = now();
            node = Node::start(&node.line)?;
            let ready_ms = (now() - began) * 1e3;
            work(&node)?;
            table.row(title, &[ready_ms, node.proc("status", "VmRSS")? * 1024.0 / MIB]);
        }
    }
    table.show()?;
    let mut table = Table::new("1,000 more are due each second|late by, us");
    table.column(
        "late by, us",
        &deliveries(&node, "--topic jobs --rate 1000 --delay 5s", 3.0 * seconds)?,
    );
    table.show()
}
