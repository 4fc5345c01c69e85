//! Three nodes of one shard on this machine, with nothing pinned: `levels` and `catch-up`.

use std::fs;
use std::num::NonZeroU64;
use std::path::Path;

use anyhow::{Context, Result, bail};
use clap::Args;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::disks::{Disks, WRITES};
use super::rig::*;
use super::table::Table;
use crate::args::seconds;
use crate::broker::free_ports;
use crate::child::{go_on, output_of};
use hutong_hlog::log::LogReader;

const FOLDERS: [&str; 3] = ["1", "2", "3"];

/// Starts the nodes. A node's id, and the name of its folder, is its index plus 1.
fn cluster() -> Result<Vec<Node>> {
    let peers = (1..).zip(free_ports(3)?).map(|(id, port)| format!("{id}@127.0.0.1:{port}"));
    let peers = peers.collect::<Vec<_>>().join(",");
    let options = "--shards 1 --no-pin --metrics 127.0.0.1:0 --cluster-id bench --groups 1";
    let line =
        |id| format!("{SERVE} {options} --peers {peers} --node-id {id} --data-dir {id}/data");
    FOLDERS.map(|id| Node::spawn(&line(id))).into_iter().map(|node| node?.ready()).collect()
}

/// The index of the node that leads the topic `load`, as soon as a living node knows one.
fn leader(nodes: &[Node], dead: Option<usize>) -> Result<usize> {
    let asked = &nodes[dead.map_or(0, |dead| (dead + 1) % 3)];
    for _ in 0..1000 {
        // Without a pause: the time that it takes to ask is part of what is measured.
        let said =
            output_of(&mut command(&format!("./hutong topic describe load --json {}", asked.to)));
        let topics: Value = serde_json::from_str(&said.unwrap_or_default()).unwrap_or_default();
        let node = topics[0]["partitions"][0]["leader"].as_u64().unwrap_or(0) as usize / 1000;
        if node > 0 && Some(node - 1) != dead {
            return Ok(node - 1);
        }
        go_on()?;
    }
    bail!("the cluster has no leader")
}

/// Shows what each level of acknowledgement waits for. Takes root, ext4 and 6 GiB of memory
///
/// One request is in flight to three nodes, each with a disk of its own in memory: as it is, with
/// slow disks of both followers, and with a slow disk of the leader.
#[derive(Args)]
pub struct Levels {
    /// Writes of a slow disk in a second
    #[arg(long, default_value = "100")]
    writes: NonZeroU64,
    /// Seconds of each load
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: f64,
}

impl Levels {
    pub fn run(&self) -> Result<()> {
        let disks = Disks::in_memory(&FOLDERS, 2.0)?;
        let nodes = cluster()?;
        let create = || nodes[0].topic("create load --partitions 1 --if-not-exists");
        nodes[0].until("make a topic", || Ok(create().is_ok()))?;
        // Leaders are evened out when all nodes are there.
        pause(5.0)?;
        let leads = leader(&nodes, None)?;
        // A rate, because a cgroup lets through at once what a disk may do in 100 ms. So the median
        // of the latencies would say nothing.
        let mut table = Table::new("requests/s, one at a time|durable|replicated|flushed|received");
        for (row, slow) in [
            ("all disks fast".into(), vec![]),
            (
                format!("followers: {} writes/s", self.writes),
                vec![(leads + 1) % 3, (leads + 2) % 3],
            ),
            (format!("leader: {} writes/s", self.writes), vec![leads]),
        ] {
            let limit =
                |rate| slow.iter().try_for_each(|&it| disks.limit(FOLDERS[it], WRITES, rate));
            let load = format!("produce --in-flight 1 {}", lasting(1.0, self.seconds));
            let rate = |acks| nodes[0].load(&format!("{load} --acks {acks}"))?.get(RATE);
            limit(self.writes.get())?;
            // The fastest level comes last: it leaves the most to be written.
            table.row(&row, &[rate(5)?, rate(4)?, rate(3)?, rate(2)?]);
            limit(0)?;
            pause(5.0)?;
        }
        table.show()
    }
}

/// Shows three nodes beside one, the time until there is a new leader, and how fast a node catches
/// up. Takes three minutes
///
/// It also shows what the clients of the other nodes notice of a node that catches up.
#[derive(Args)]
pub struct CatchUp {
    /// GiB that are written while a node is away. The disk needs room for three times that
    #[arg(long, default_value = "4")]
    gib: NonZeroU64,
    /// Give each node a disk in memory that reads and writes so many MB/s; two CPUs have room for
    /// 100. Takes root, ext4, and three times --gib + 3 GiB of memory
    #[arg(long)]
    disk_mb: Option<u64>,
    /// Seconds of each load that compares three nodes with one
    #[arg(long, default_value = "5", value_parser = seconds)]
    seconds: f64,
    /// How often the leader is killed
    #[arg(long, default_value = "5")]
    kills: u32,
}

impl CatchUp {
    pub fn run(&self) -> Result<()> {
        let gib = self.gib.get() as f64 + 3.0;
        let disks = self.disk_mb.map(|_| Disks::in_memory(&FOLDERS, gib)).transpose()?;
        FOLDERS.iter().try_for_each(fs::create_dir_all)?;
        let raw = if let (Some(disks), Some(mb)) = (&disks, self.disk_mb) {
            FOLDERS.iter().try_for_each(|folder| disks.limit_speed(folder, mb))?;
            // A disk in a cgroup is faster for a moment than for long, so it isn't measured.
            [mb as f64; 2]
        } else {
            let doctor = Report::of_doctor("./hutong doctor 1 --json")?;
            let checks = || doctor.0["checks"].as_array().into_iter().flatten();
            let speed =
                |name| checks().find(|it| it["name"] == name)?["data"]["bytes_per_second"].as_f64();
            ["disk.write_64k_dsync_x8", "disk.read_128k_x4"]
                .map(|it| speed(it).unwrap_or(f64::NAN) / 1e6)
        };
        let mut table = Table::new("single records|one node|three nodes|three nodes to one node");
        let mut measure = |side, node: &Node| {
            let load =
                |words| node.load(&format!("produce {words} {}", lasting(2.0, self.seconds)));
            let many = load("--connections 4 --in-flight 512")?;
            let one = load("--in-flight 1")?;
            table.column(side, &[("requests/s", many.get(RATE)?)]);
            for part in ["p50", "p99"] {
                let micros = one.get(&format!("latency/produce/{part}_ns"))? / 1e3;
                table.column(side, &[(&format!("one in flight, {part} in us"), micros)]);
            }
            anyhow::Ok(())
        };
        let alone = format!("{SERVE} --listen 127.0.0.1:0 --shards 1 --no-pin");
        measure("one node", &Node::fresh("1/data", &alone)?)?;
        fs::remove_dir_all("1/data")?;
        let mut nodes = cluster()?;
        measure("three nodes", &nodes[0])?;
        table.show()?;

        let mut table = Table::new("a node fails|measured");
        for _ in 0..self.kills {
            let dead = leader(&nodes, None)?;
            let began = now();
            nodes[dead].process.signal(Signal::SIGKILL);
            leader(&nodes, Some(dead))?;
            table.row(
                "ms from kill -9 of the leader until another is known",
                &[(now() - began) * 1e3],
            );
            nodes[dead] = Node::start(&nodes[dead].line)?;
            // Until it has all and leads again, if it should.
            pause(3.0)?;
        }
        let speed = self.away(&mut nodes, &mut table)?;
        table.row("MB/s of the disk: durable writes of 64 KiB, 8 in flight", &[raw[0]]);
        table.row("MB/s of the disk: reads of 128 KiB, 4 in flight", &[raw[1]]);
        table.row("catching up, to these writes", &[speed / raw[0]]);
        table.row("catching up, to these reads", &[speed / raw[1]]);
        table.show()
    }

    /// Lets a follower miss a backlog, and returns the MB/s at which it catches up.
    fn away(&self, nodes: &mut [Node], table: &mut Table) -> Result<f64> {
        let leads = leader(nodes, None)?;
        let away = (leads + 1) % 3;
        let words = "--topic tail --rate 1000 --record-bytes 1024 --warmup 2s --duration 1h";
        let tail = nodes[leads].begin(&format!("e2e {words} --interval 250ms --hlog tail.hlog"))?;
        // Asking takes its part of two CPUs, so what is compared is measured beside it, too.
        let watch = |one: &Node, other: &Node| {
            pause(1.0).map(|()| (position(one, "flush"), position(other, "flush")))
        };
        let rest = |node: &Node| {
            let began = now();
            (0..10).try_for_each(|_| watch(node, node).map(drop)).map(|()| (began, now()))
        };
        pause(4.0)?;
        let with_three = rest(&nodes[leads])?;
        nodes[away].stop(Signal::SIGKILL)?;
        let written = position(&nodes[leads], "append");
        let words = format!("produce --topic backlog {BATCHES} --in-flight 16 --duration 1h");
        let mut backlog = nodes[leads].begin(&words)?;
        while position(&nodes[leads], "append") < written + (self.gib.get() << 30) as f64 {
            backlog.ended().map_or_else(|| pause(0.2), |why| bail!(why))?;
        }
        drop(backlog);
        pause(5.0)?;
        let with_two = rest(&nodes[leads])?;
        table.row(
            "GiB that a follower lacked",
            &[(position(&nodes[leads], "flush") - written) / 1024.0 / MIB],
        );
        nodes[away] = Node::spawn(&nodes[away].line)?;
        let back = now();
        let mut seen = Vec::new();
        let (caught_up, last) = loop {
            let (at, end) = watch(&nodes[away], &nodes[leads])?;
            if at > 0.0 && at + MIB >= end {
                break (now(), at);
            }
            seen.extend((at > 0.0).then_some((now(), at)));
            nodes[away].process.ended().map_or(Ok(()), |why| bail!(why))?;
        };
        pause(1.0)?;
        Report::stop(tail)?;
        let first = seen.iter().find(|(_, at)| *at > seen[0].1);
        let (began, from) = first.context("the node caught up at once: give it more --gib")?;
        let speed = (last - from) / 1e6 / (caught_up - began);
        table.row("seconds until it had all", &[caught_up - back]);
        table.row("MB/s of catching up, from the first byte", &[speed]);
        let three = p99(with_three)?;
        let two = p99(with_two)?;
        let beside = p99((back, caught_up))?;
        table.row("p99 in ms of 1,000 records/s, sent to received, with three nodes", &[three]);
        table.row("with two nodes", &[two]);
        table.row("while one catches up", &[beside]);
        table.row("that, to the p99 with three", &[beside / three]);
        table.row("that, to the p99 with two", &[beside / two]);
        Ok(speed)
    }
}

/// How far a node's journal is, in bytes; 0 if it doesn't say.
fn position(node: &Node, which: &str) -> f64 {
    let label = format!("position=\"{which}\"");
    node.metric("hutong_group_position_bytes", &label).map_or(0.0, |bytes| bytes.max(0.0))
}

/// The p99 in ms of the intervals in `tail.hlog` that lie between two moments.
fn p99((from, to): (f64, f64)) -> Result<f64> {
    let mut log = LogReader::open(Path::new("tail.hlog"))?.collect::<Result<Vec<_>, _>>()?;
    log.retain(|(it, _)| {
        it.tag.as_deref() == Some("e2e") && it.start >= from && it.start + it.length <= to
    });
    let (_, mut all) = log.pop().context("the load has measured nothing for a while")?;
    log.iter().try_for_each(|(_, histogram)| all.add(histogram))?;
    Ok(all.value_at_quantile(0.99) as f64 / 1e6)
}
