//! The broker on its own executor beside the broker on glommio: `runtimes`.

use std::fs;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use nix::sys::signal::Signal;

use super::rig::{BATCHES, Node, ONE_SHARD, RATE, Report, lasting, link, pause, run, spawn};
use super::table::Table;
use crate::args::seconds;

/// Shows the default build beside the build with `--features glommio`. Takes five minutes. Needs
/// strace, and the right to trace
#[derive(Args)]
pub struct Runtimes {
    /// The program `hutong` of the default build
    #[arg(value_parser = |path: &str| fs::canonicalize(path))]
    own: PathBuf,
    /// The program `hutong` of the build with `--features glommio`
    #[arg(value_parser = |path: &str| fs::canonicalize(path))]
    glommio: PathBuf,
    /// How often both take their turn
    #[arg(long, default_value = "6")]
    pairs: NonZeroU32,
    /// Seconds of each load
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: f64,
}

impl Runtimes {
    pub fn run(&self) -> Result<()> {
        run("strace -V").context("strace must be installed")?;
        link(&self.own, "own")?;
        link(&self.glommio, "glommio")?;
        let mut table = Table::new("one shard, acks all|own|glommio|glommio to own");
        let mut builds = ["own", "glommio"];
        for _ in 0..self.pairs.get() {
            for build in builds {
                table.column(build, &self.measure(build)?);
            }
            // Each build comes first in every second pair, so that a drift favours neither.
            builds.reverse();
        }
        table.show()
    }

    /// Starts a new node of one build, and returns a figure for each row of the table.
    fn measure(&self, build: &str) -> Result<Vec<(&'static str, f64)>> {
        let node = Node::fresh("data", &format!("./{build} serve --no-page {ONE_SHARD}"))?;
        let is_on_glommio = node.process.said().contains(", on glommio");
        ensure!(
            is_on_glommio == (build == "glommio"),
            "name the default build first, then glommio's"
        );
        let time = lasting(1.0, self.seconds);
        let produce = |options: &str| node.load(&format!("produce {options} --cpus 1 {time}"));
        let micros = |report: &Report, quantile: &str| {
            report.get(&format!("latency/produce/{quantile}_ns")).map(|nanos| nanos / 1e3)
        };

        let small = produce("--connections 4")?;
        let single = produce("--in-flight 1")?;
        let cpu_before = node.process.cpu_seconds();
        let paced = produce("--rate 2000")?;
        let cpu_seconds = node.process.cpu_seconds() - cpu_before;
        let paced_requests = 2000.0 * (self.seconds + self.seconds.min(1.0));
        let calls = self.calls_for_a_request(&node)?;
        let large = produce(&format!("{BATCHES} --in-flight 16"))?;
        Ok(vec![
            ("small requests a second, on 4 connections", small.get(RATE)?),
            ("requests a second, one at a time", single.get(RATE)?),
            ("p50 in us, at 2,000 requests a second", micros(&paced, "p50")?),
            ("p99 in us, at 2,000 requests a second", micros(&paced, "p99")?),
            ("CPU time in us for a request, at 2,000 a second", cpu_seconds * 1e6 / paced_requests),
            ("MB a second in batches of 64 KiB", large.get("produced/megabytes_per_second")?),
            ("system calls for a request, one at a time", calls),
        ])
    }

    /// Counts the system calls of all threads of a node while it gets one request at a time.
    fn calls_for_a_request(&self, node: &Node) -> Result<f64> {
        // Our children begin with SIGINT blocked.
        let trace = "env --default-signal=INT strace -f -c -U calls,name -o calls";
        let mut strace = spawn(&format!("{trace} -p {}", node.process.pid()))?;
        while !strace.said().contains("attached") {
            if let Some(why) = strace.ended() {
                bail!(why);
            }
            pause(0.01)?;
        }
        let time = lasting(0.0, self.seconds.min(2.0));
        let load = node.load(&format!("produce --in-flight 1 --cpus 1 {time}"))?;
        strace.signal(Signal::SIGINT);
        strace.wait(Duration::from_secs(60), |_| {})?;
        let summary = fs::read_to_string("calls")?;
        let total = summary.lines().find_map(|line| line.trim().strip_suffix("total"));
        let total: f64 = total.context("strace printed no total")?.trim().parse()?;
        Ok(total / load.get("produced/requests")?)
    }
}
