//! The parts in which `hutong.balance=all` decides: `shards` and `steady`.

use std::num::NonZeroU32;

use anyhow::{Result, bail, ensure};
use clap::Args;
use nix::sys::signal::Signal;

use super::judge;
use super::nodes::{BROKERS_PER_NODE, Look, Nodes, megabytes};
use crate::args::seconds;
use crate::bench::rig::*;
use crate::bench::table::Table;
use crate::child::Process;

/// A prime, so that no layout is exactly even, and no rhythm of the load prefers some partitions.
const PARTITIONS: usize = 47;
const PARTITION_MOVES: &str = "hutong_balance_partition_moves_total";
const LEADER_MOVES: &str = "hutong_balance_leader_moves_total";
/// For so many seconds the shares must stay even.
const EVEN_FOR: f64 = 10.0;

/// A load at a fixed rate, and the settings that it meets.
#[derive(Args)]
struct Load {
    /// MB/s of records for all partitions together
    #[arg(long, default_value = "18")]
    mb: NonZeroU32,
    /// A setting of the cluster, such as hutong.balance.delay.ms=5000. The aim is for the defaults
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Load {
    /// Sets the cluster up, and fails if the load would keep none of so many shards busy.
    fn prepare(&self, nodes: &Nodes, shards: u32, topic: &str) -> Result<()> {
        nodes.tell(&format!("cluster config set hutong.balance=all {}", self.set.join(" ")))?;
        let busy = nodes.setting("hutong.balance.busy.bytes.per.second")? / 1e6 * f64::from(shards);
        ensure!(
            f64::from(self.mb.get()) * 0.9 > busy,
            "the balancer ignores so little load: give it an --mb of more than {:.1}",
            busy / 0.9
        );
        nodes.tell(&format!("topic create load --partitions {PARTITIONS} {topic}"))
    }

    /// Starts it, and returns when its first records are there.
    fn begin(&self, nodes: &mut Nodes) -> Result<(Process, Look)> {
        let idle = nodes.look()?;
        let rate = f64::from(self.mb.get()) / megabytes(1.0);
        // `produce` would give each leader the same share, however few partitions it leads.
        let mut load = nodes.begin(&format!(
            "verify --topic load --idempotent --producers 1 --consumers 0 --record-bytes 1024 \
             --batch-records 32 --rate {rate:.0} --duration 24h"
        ))?;
        loop {
            nodes.check([&mut load])?;
            let look = nodes.look()?;
            if look.rates(&idle).iter().any(|rate| *rate > 0.0) {
                return Ok((load, look));
            }
            ensure!(look.at < idle.at + 30.0, "the topic has got no record for 30 s");
            pause(0.05)?;
        }
    }

    /// The MB/s between two looks. It fails unless the load was as high and as even as planned.
    fn held(&self, first: &Look, last: &Look) -> Result<f64> {
        let rates = last.rates(first);
        let wanted = f64::from(self.mb.get());
        let sum = rates.iter().sum::<f64>();
        let mb = megabytes(sum);
        ensure!(mb >= 0.9 * wanted, "the topic took only {mb:.1} of {wanted} MB/s: lower --mb");
        ensure!(
            rates.iter().all(|rate| *rate <= 2.0 * sum / PARTITIONS as f64),
            "a partition got over twice its share of the load: raise --mb or --seconds"
        );
        Ok(mb)
    }

    /// An aim's words, with the settings that aren't the defaults.
    fn aim(&self, words: &str) -> String {
        self.set.iter().fold(words.into(), |words, setting| format!("{words}, with {setting}"))
    }
}

/// Shows how soon an old topic uses a second shard, without a command. Takes a minute
///
/// A node of one shard gets a topic with records, and restarts with two shards. The time counts
/// from the start of the load until each shard leads 40 to 60 % of the traffic, and goes on to do
/// so in every look for ten seconds.
#[derive(Args)]
pub struct Shards {
    #[command(flatten)]
    load: Load,
    /// MiB that the topic has before the restart
    #[arg(long, default_value = "256")]
    mib: u32,
    /// Seconds after which it gives up
    #[arg(long, default_value = "180", value_parser = seconds)]
    seconds: f64,
}

impl Shards {
    pub fn run(&self) -> Result<()> {
        let mut nodes = Nodes::start(1, "")?;
        self.load.prepare(&nodes, 1, "")?;
        nodes.all[0].fill(f64::from(self.mib) * MIB, "")?;
        nodes.all[0].stop(Signal::SIGTERM)?;
        nodes.all[0] = Node::start(&nodes.all[0].line.replace("--shards 1", "--shards 2"))?;
        let began = now();
        let (mut load, first) = self.load.begin(&mut nodes)?;
        let is_old = first.partitions.iter().all(|it| it.leader == BROKERS_PER_NODE);
        ensure!(is_old, "the topic used the second shard before it had any load");
        let mut last = first.clone();
        let mut even_since = None::<Look>;
        let is_over = |last: &Look, even_since: &Option<Look>| match even_since {
            Some(since) => last.at >= since.at + EVEN_FOR,
            None => last.at >= began + self.seconds,
        };
        let mut shares = [f64::NAN; 2];
        while !is_over(&last, &even_since) {
            pause(2.0)?;
            nodes.check([&mut load])?;
            let look = nodes.look()?;
            shares = shares_of_shards(&last, &look);
            let is_even = shares.iter().all(|share| (40.0..=60.0).contains(share));
            even_since = is_even.then(|| even_since.unwrap_or_else(|| look.clone()));
            last = look;
        }
        let mut table = Table::new("one shard becomes two|measured");
        table.row("MB/s", &[self.load.held(&first, &last)?]);
        if let Some(since) = &even_since {
            shares = shares_of_shards(since, &last);
            table.row("seconds until each shard had 40 to 60 %", &[since.at - began]);
        }
        ensure!(shares[0].is_finite(), "the topic got no record at the end");
        table.row("seconds of load", &[last.at - began]);
        table.row("% of the traffic at the end: shard 0", &[shares[0]]);
        table.row("shard 1", &[shares[1]]);
        table.row("moves of partitions that were begun", &[nodes.count(PARTITION_MOVES)?]);
        table.show()?;
        ensure!(
            even_since.is_some() || last.at >= began + 60.0,
            "it gave up before the aim's minute was over: raise --seconds"
        );
        let is_met = even_since.is_some_and(|since| since.at <= began + 60.0);
        judge(&self.load.aim("each shard has 40 to 60 % of the traffic within 60 s"), is_met)
    }
}

/// The percentages of the traffic between two looks that the shards of node 1 lead.
fn shares_of_shards(earlier: &Look, later: &Look) -> [f64; 2] {
    let rates = later.rates_by_leader(earlier);
    let of = |shard| rates.get(&(BROKERS_PER_NODE + shard)).copied().unwrap_or(0.0);
    [0, 1].map(|shard| 100.0 * of(shard) / rates.values().sum::<f64>())
}

/// Shows that steady load moves no leader and no partition. Takes ten minutes
///
/// Three nodes get enough load that the balancer takes each shard for busy.
#[derive(Args)]
pub struct Steady {
    #[command(flatten)]
    load: Load,
    /// Seconds of the load
    #[arg(long, default_value = "600", value_parser = seconds)]
    seconds: f64,
}

impl Steady {
    pub fn run(&self) -> Result<()> {
        let mut nodes = Nodes::start(3, "")?;
        // Leaders are evened out when all nodes are there.
        pause(5.0)?;
        self.load.prepare(&nodes, 3, "--config retention.bytes=16777216")?;
        let least = 2.0 * nodes.setting("hutong.balance.delay.ms")? / 1e3;
        ensure!(self.seconds >= least, "the balancer needs time to act: give it --seconds {least}");
        let (mut load, first) = self.load.begin(&mut nodes)?;
        while now() < first.at + self.seconds {
            pause(0.5)?;
            nodes.check([&mut load])?;
        }
        let last = nodes.look()?;
        // The balancer rests while a node is down, and then says so.
        let said = String::from_iter(nodes.all.iter().map(|node| node.process.said()));
        if let Some(line) = said.lines().find(|line| line.contains("nothing is moved by load")) {
            bail!("the balancer wasn't free to act: {line}");
        }
        let moves = [nodes.count(LEADER_MOVES)?, nodes.count(PARTITION_MOVES)?];
        let pairs = first.partitions.iter().zip(&last.partitions);
        let changed = pairs.filter(|(then, now)| then.leader_epoch != now.leader_epoch).count();
        let mut table = Table::new("steady load|measured");
        table.row("seconds", &[last.at - first.at]);
        table.row("MB/s", &[self.load.held(&first, &last)?]);
        for (broker, rate) in last.rates_by_leader(&first) {
            table.row(&format!("led by node {}", broker / BROKERS_PER_NODE), &[megabytes(rate)]);
        }
        table.row("moves of leaders", &[moves[0]]);
        table.row("moves of partitions", &[moves[1]]);
        table.row("partitions with a new leader epoch, for any reason", &[changed as f64]);
        table.show()?;
        let aim = format!("{} s of steady load cause no move", self.seconds);
        judge(&self.load.aim(&aim), moves == [0.0; 2])
    }
}
