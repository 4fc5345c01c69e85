//! Two configurations of the broker, in turns: `pairs`.

use std::fs;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use nix::sys::signal::Signal;

use super::rates::loads;
use super::rig::{Node, ONE_SHARD, RATE, lasting, link, pause, run, spawn};
use super::table::Table;
use crate::args::seconds;

/// Each line has a title, and the arguments of `hutong-load`.
const LOADS: &str = "\
    one request at a time: produce --in-flight 1
    4 connections: produce --connections 4
    10 partitions: produce --topic p10 --partitions 10 --connections 8 --in-flight 2048
    10,000 partitions: produce --topic p10000 --partitions 10000 --connections 8 --in-flight 2048
    10 connections, 1,600 in flight: produce --connections 10 --in-flight 1600
    1,000 connections, 16 in flight: produce --connections 1000 --in-flight 16
    batches of 64 KiB: produce --connections 4 --in-flight 16 --batch-records 64 \
        --record-bytes 1024";

/// Shows two configurations of the broker under the same loads. A pair takes a minute
///
/// A configuration is one argument with these words, of which any may be missing: variables of the
/// environment, a program, and options of `hutong serve`. The program `this` is the default.
#[derive(Args)]
#[command(after_help = "Examples:\n  \
    hutong-bench pairs path/to/other/hutong this\n  \
    hutong-bench pairs HUTONG_IO=io-uring HUTONG_IO=epoll\n  \
    hutong-bench pairs this 'this --segment-bytes 1GiB'")]
pub struct Pairs {
    /// The configuration to compare with
    first: Configuration,
    /// The configuration whose figures are divided by those of the first
    second: Configuration,
    /// How often both take their turn
    #[arg(long, default_value = "6")]
    pairs: NonZeroU32,
    /// Seconds of each load
    #[arg(long, default_value = "2", value_parser = seconds)]
    seconds: f64,
    /// Also count the system calls for a request. Needs strace, and the right to trace
    #[arg(long)]
    calls: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Configuration {
    variables: String,
    /// `None` is this build.
    program: Option<PathBuf>,
    options: String,
}

impl FromStr for Configuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Configuration, String> {
        let mut words = text.split_whitespace().peekable();
        let is_variable = |word: &&str| word.contains('=') && !word.starts_with(['-', '.', '/']);
        let variables = Vec::from_iter(std::iter::from_fn(|| words.next_if(is_variable))).join(" ");
        let program = words.next_if(|word| !word.starts_with('-')).filter(|word| *word != "this");
        let find = |path| fs::canonicalize(path).map_err(|error| format!("{path}: {error}"));
        let program = program.map(find).transpose()?;
        Ok(Configuration { variables, program, options: Vec::from_iter(words).join(" ") })
    }
}

impl Configuration {
    /// Links its program as `name`, and returns the command that starts a node.
    fn prepare(&self, name: &str) -> Result<String> {
        let Configuration { variables, program, options } = self;
        link(program.as_deref().unwrap_or("hutong".as_ref()), name)?;
        Ok(format!("env {variables} ./{name} serve --no-page {ONE_SHARD} {options}"))
    }
}

impl Pairs {
    pub fn run(&self) -> Result<()> {
        if self.calls {
            run("strace -V").context("strace must be installed")?;
        }
        let mut sides =
            [("first", self.first.prepare("first")?), ("second", self.second.prepare("second")?)];
        let mut table =
            Table::new("requests/s, unless said otherwise|first|second|second to first");
        for _ in 0..self.pairs.get() {
            for (side, line) in &sides {
                table.column(side, &self.measure(&Node::fresh("data", line)?)?);
            }
            // Each side begins every second pair, so that a drift favours neither.
            sides.reverse();
        }
        table.show()
    }

    /// Returns a figure of a new node for each row of the table.
    fn measure(&self, node: &Node) -> Result<Vec<(&'static str, f64)>> {
        let time = lasting(1.0, self.seconds);
        let seconds = self.seconds + self.seconds.min(1.0);
        let load = |words: &str| node.load(&format!("{words} --cpus 1 {time}"));
        pause(1.0)?;
        load("produce --connections 8 --rate 20000")?;
        let (writes, bytes) = node.journal_writes()?;

        let cpu_before = node.process.cpu_seconds();
        let paced = load("produce --rate 2000")?;
        let cpu_seconds = node.process.cpu_seconds() - cpu_before;
        let mut rows = vec![
            ("disk writes/s at 20,000 requests/s", writes / seconds),
            ("disk bytes/s at 20,000 requests/s", bytes / seconds),
            ("p50 in us at 2,000 requests/s", paced.get("latency/produce/p50_ns")? / 1e3),
            ("p99 in us at 2,000 requests/s", paced.get("latency/produce/p99_ns")? / 1e3),
            ("CPU time in us for one of those requests", cpu_seconds * 1e6 / (2000.0 * seconds)),
        ];
        if self.calls {
            let calls = self.calls_for_a_request(node)?;
            rows.push(("system calls for a request, one at a time", calls));
        }
        for (title, words) in loads(LOADS) {
            rows.push((title, load(words)?.get(RATE)?));
        }
        Ok(rows)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_has_variables_a_program_and_options() {
        for (text, variables, program, options) in [
            ("this", "", None, ""),
            ("A=1 B=/x --groups=2", "A=1 B=/x", None, "--groups=2"),
            ("A=1 / --groups 2", "A=1", Some("/".into()), "--groups 2"),
        ] {
            let wanted =
                Configuration { variables: variables.into(), program, options: options.into() };
            assert_eq!(text.parse(), Ok(wanted));
        }
        assert!("/nowhere".parse::<Configuration>().unwrap_err().starts_with("/nowhere: "));
    }
}
