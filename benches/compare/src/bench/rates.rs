//! The rates and latencies of one node: `reach`, `quotas` and `tail`.

use std::fs;
use std::num::NonZeroU32;

use anyhow::Result;
use clap::Args;

use super::disks::{Disks, WRITE_BYTES, WRITES};
use super::rig::*;
use super::table::{Table, say};
use crate::args::seconds;
use crate::broker::free_ports;

/// Each line has a title, and the arguments of `hutong-load`.
const CEILING: &str = "\
    the ceiling, a broker that only answers: produce --connections 4
    the ceiling, one request at a time: produce --in-flight 1
    the ceiling, 1,000 connections: produce --topic c --connections 1000 --in-flight 16";
const REACH: &str = "\
    single records, one connection: produce
    single records, 4 connections: produce --connections 4
    one request at a time: produce --in-flight 1
    64 connections of 250 requests/s: produce --connections 64 --rate 16000
    64 KiB batches of 1 KiB records: produce --topic batches --in-flight 16 --connections 4 \
        --batch-records 64 --record-bytes 1024
    10 partitions: produce --topic p10 --partitions 10 --connections 8 --in-flight 2048
    10,000 partitions: produce --topic p10000 --partitions 10000 --connections 8 --in-flight 2048
    10 connections: produce --topic c --connections 10 --in-flight 1600
    1,000 connections: produce --topic c --connections 1000 --in-flight 16
    the same, as many in flight on each: produce --topic c --connections 1000 --in-flight 1600
    tail consumers, produced and consumed at once: e2e --topic tail --rate 100000
    a backlog of 1 partition is written: produce --topic backlog-1 --partitions 1 \
        --connections 4 --in-flight 16 --batch-records 16 --record-bytes 1024
    and read from its start: consume --topic backlog-1 --until-end
    a backlog of 16 partitions is written: produce --topic backlog-16 --partitions 16 \
        --connections 4 --in-flight 16 --batch-records 16 --record-bytes 1024
    and read from its start: consume --topic backlog-16 --until-end
    tail consumers of large batches, as fast as it goes: e2e --topic tail-batches --partitions 2 \
        --connections 2 --consumers 2 --in-flight 16 --batch-records 64 --record-bytes 1024
    16 tail consumers of one topic: mixed fan-out.toml";
const QUOTAS: &str = "\
    1 producer, 1 partition: produce --topic one --batch-records 16 --record-bytes 1024 \
        --in-flight 32
    64 producers, 4 partitions: produce --topic many --batch-records 16 --record-bytes 1024 \
        --connections 64 --in-flight 5
    4 consumers, 4 partitions: consume --topic many --connections 4";

pub fn loads(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.lines().filter_map(|line| line.trim().split_once(": "))
}

/// Shows what one shard reaches with one load after the other, beside a broker that only answers.
/// Takes three minutes
#[derive(Args)]
pub struct Reach {
    /// Seconds of each load
    #[arg(long, default_value = "5", value_parser = seconds)]
    seconds: f64,
}

impl Reach {
    pub fn run(&self) -> Result<()> {
        fs::write("fan-out.toml", include_str!("../../../../tools/load/workloads/fan-out.toml"))?;
        let broker = format!("{SERVE} {ONE_SHARD} --data-dir data");
        for (line, list) in [(SINK, CEILING), (&broker, REACH)] {
            let node = Node::start(line)?;
            for (title, words) in loads(list) {
                let ends_alone = words.ends_with("--until-end") || words.starts_with("mixed");
                let time = if ends_alone { String::new() } else { lasting(2.0, self.seconds) };
                let said = run(&format!("./hutong-load {words} {} --cpus 1 {time}", node.to))?;
                let figures = said.split_once('\n').unwrap_or_default().1;
                say(&format!("## {title}\nhutong-load {words}\n{figures}"))?;
            }
        }
        say("## the disk and the loopback, as the broker uses them")?;
        let (_, speeds) = crate::host::examine(command("./hutong"), ".".as_ref())?;
        speeds.iter().try_for_each(|(name, speed)| say(&format!("{name}: {speed}")))
    }
}

/// Shows the rate that a user with a quota gets, with few and many connections, on one shard and on
/// two. Takes a minute
///
/// A quota counts for the node as a whole, so all rows should show the same rate. The clients don't
/// hold back by themselves: the broker has to stop them. Nothing is pinned.
#[derive(Args)]
pub struct Quotas {
    /// Seconds of each load
    #[arg(long, default_value = "4", value_parser = seconds)]
    seconds: f64,
    /// The quota in MiB a second
    #[arg(long, default_value = "50")]
    mib: NonZeroU32,
}

impl Quotas {
    pub fn run(&self) -> Result<()> {
        let port = free_ports(1)?[0];
        let mib = f64::from(self.mib.get());
        fs::write("password", format!("{:032x}", fastrand::u128(..)))?;
        let mut table = Table::new("clients|MiB/s|quota|MiB/s to quota");
        for shards in [1, 2] {
            let options = format!(
                "--listeners SASL_PLAINTEXT://127.0.0.1:{port} --shards {shards} --no-pin \
                 --bootstrap-user bench --bootstrap-password-file password"
            );
            let mut node = Node::fresh("data", &format!("{SERVE} {options}"))?;
            node.to += " --user bench --password-file password";
            // Twice what the quota allows, so that the end of the topic never stops the consumers.
            node.fill(2.0 * (2.0 + self.seconds) * mib * MIB, "--topic many --partitions 4")?;
            let rates = format!("--producer-byte-rate {mib}MiB --consumer-byte-rate {mib}MiB");
            run(&format!("./hutong quota set --for-user bench {rates} {}", node.to))?;
            for (title, words) in loads(QUOTAS) {
                let report = node.load(&format!("{words} {}", lasting(2.0, self.seconds)))?;
                let way = if words.starts_with("produce") { "produced" } else { "consumed" };
                let rate = report.get(&format!("{way}/megabytes_per_second"))? * 1e6 / MIB;
                table.row(&format!("{shards} shard(s), {title}"), &[rate, mib]);
            }
        }
        table.show()
    }
}

/// Shows the latencies of requests beside those of the disk alone. A pair takes half a minute
///
/// The broker gets an open loop of small requests. Then a broker that only answers gets the same
/// load, while its CPU makes as many durable writes of the same size as the broker made.
#[derive(Args)]
pub struct Tail {
    /// How often both take their turn
    #[arg(long, default_value = "7")]
    pairs: NonZeroU32,
    /// Seconds of each load
    #[arg(long, default_value = "8")]
    seconds: NonZeroU32,
    /// Requests a second [default: half of what the broker takes]
    #[arg(long)]
    rate: Option<NonZeroU32>,
    /// Limit the disk to so many writes a second. Takes root, and a file system on a whole disk
    #[arg(long, requires = "disk_mb")]
    disk_writes: Option<u64>,
    /// And to so many MB/s
    #[arg(long, requires = "disk_writes")]
    disk_mb: Option<u64>,
}

impl Tail {
    pub fn run(&self) -> Result<()> {
        let disks = self.disk_mb.map(|_| Disks::new()).transpose()?;
        let node = Node::fresh("data", &format!("{SERVE} {ONE_SHARD} --segment-bytes 1GiB"))?;
        if let (Some(disks), Some(writes), Some(mb)) = (&disks, self.disk_writes, self.disk_mb) {
            // The first segments are still being filled with zeros.
            pause(10.0)?;
            disks.limit(".", WRITES, writes)?;
            disks.limit(".", WRITE_BYTES, mb * 1_000_000)?;
        }
        let seconds = f64::from(self.seconds.get());
        let load = format!("produce --cpus 1 --connections 8 {}", lasting(2.0, seconds));
        let rate = match self.rate {
            Some(rate) => f64::from(rate.get()),
            None => (node.load(&load)?.get(RATE)? / 2.0).ceil(),
        };
        let load = format!("{load} --rate {rate}");
        let sink = Node::start(SINK)?;
        let mut table = Table::new(&format!("{rate} requests/s|requests|disk|requests to disk"));
        for _ in 0..self.pairs.get() {
            let before = node.journal_writes()?;
            let began = now();
            let requests = node.load(&load)?;
            let after = node.journal_writes()?;
            let count = after.0 - before.0;
            let bytes = after.1 - before.1;
            let writes = (count / (now() - began)).round();
            let each = ((bytes / count / 4096.0).ceil() * 4096.0).min(MIB);
            table.column("disk", &[("writes/s", writes), ("bytes each", each)]);
            let beside = sink.begin(&load)?;
            pause(1.0)?;
            let pace = format!("--writes {writes} --write-bytes {each} --seconds {seconds}");
            let disk = Report::of_doctor(&format!("taskset -c 0 ./hutong doctor . {pace} --json"))?;
            Report::of(beside)?;
            for part in ["p50", "p90", "p99"] {
                let ours = requests.get(&format!("latency/produce/{part}_ns"))? / 1e6;
                let alone = disk.get(&format!("checks/1/data/{part}_us"))? / 1e3;
                table.row(&format!("{part} in ms"), &[ours, alone]);
            }
        }
        table.show()
    }
}
