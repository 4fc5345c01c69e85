//! The command line.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};

use crate::load::{self, Load, Table};
use crate::quick::floor::node::NodeArgs;
use crate::system::System;

#[derive(Clone, Debug, Parser)]
#[command(
    name = "hutong-compare",
    disable_help_subcommand = true,
    about = "Hutong, Kafka and NATS under the same load, on the same CPUs and the same disk",
    after_long_help = "Needs mvn and a JDK 17 or later (for Kafka), go (for NATS), cc and \
                       librdkafka-dev, taskset, and 14 GB on the disk of --work-dir. Cloud volumes \
                       need root, xfsprogs, libfuse3-dev and 13 GB of memory, beside that of the \
                       broker's cache. A full run takes over an hour.\n\
                       Each row is saved when it is done, and replaces the same row of an earlier \
                       run.\n\
                       If HUTONG_BIN names a broker with hutong-load beside it, nothing is built.\n\
                       Exit codes: 0 done (a load that failed for a system is a result), 1 failed, \
                       2 asked wrongly, 130 interrupted."
)]
pub struct Args {
    /// Seconds of a round. With fewer than a load's own, it may not reach its steady state
    /// [default: 1.5 to 10, by load; 3 with --quick]
    #[arg(long, value_name = "S", value_parser = seconds)]
    pub seconds: Option<f64>,

    /// Rounds of each load; they follow each other without a pause
    #[arg(long, value_name = "N", default_value = "3")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,

    /// Seconds of load that Kafka gets when it is started, so that its JVM compiles what it runs
    #[arg(long, value_name = "S", default_value = "60", value_parser = seconds)]
    pub warmup: f64,

    /// Only these loads; may be given again
    #[arg(long, value_name = "LOAD", value_delimiter = ',', value_parser = names())]
    pub only: Vec<String>,

    /// Which systems
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_enum)]
    #[arg(default_value = "hutong,hutong-memory,kafka,kafka-flush,nats,nats-always")]
    #[arg(default_value_if("tls", "true", "hutong,kafka,hutong-tls,kafka-tls"))]
    #[arg(default_value_if("transactions", "true", "hutong,hutong-two-shards,kafka,kafka-flush"))]
    pub systems: Vec<System>,

    /// Short for --systems hutong,kafka,hutong-tls,kafka-tls. Beside a system with TLS, only the
    /// loads of hutong-load run
    #[arg(long, conflicts_with = "systems")]
    pub tls: bool,

    /// Run the loads with transactions instead
    #[arg(long, conflicts_with_all = ["tls", "only"])]
    pub transactions: bool,

    /// Where performance.md goes, and a folder benchmarks with the results [default: docs, with the
    /// results in benches/results and some in other pages]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,

    /// Where brokers keep their data while it runs, all on this disk [default: compare, beside this
    /// program]
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<PathBuf>,

    /// Where Kafka and NATS are kept between runs [default: ~/.cache/hutong-compare]
    #[arg(long, value_name = "DIR")]
    pub kafka_dir: Option<PathBuf>,

    /// The CPU of the broker
    #[arg(long, value_name = "CPU", default_value = "0")]
    pub broker_cpu: usize,

    /// The CPU of the clients
    #[arg(long, value_name = "CPU", default_value = "1")]
    pub load_cpu: usize,

    /// Measure nothing: write the page anew from the results that are there
    #[arg(long)]
    pub render: bool,

    /// Compare Hutong's CPU time with that of a bare loop instead, under six loads, and count its
    /// system calls, allocations, copies and page faults. Needs root, cc and perf.
    /// Data goes below TMPDIR, and nothing is saved
    #[arg(long, conflicts_with_all = ["only", "systems", "tls", "transactions", "render"])]
    #[arg(conflicts_with_all = ["out", "work_dir", "kafka_dir", "warmup"])]
    pub quick: bool,

    /// With --quick: send so many single records a second, and compare the p99.9
    #[arg(long, value_name = "N", requires = "quick")]
    pub rate: Option<NonZeroU32>,

    /// With --quick: run Apache Iggy 0.10, too. DIR has iggy-server, iggy-bench and Iggy's default
    /// config.toml
    #[arg(long, value_name = "DIR", requires = "quick", conflicts_with = "rate")]
    #[arg(value_parser = |folder: &str| std::path::absolute(folder))]
    pub iggy: Option<PathBuf>,

    #[command(subcommand)]
    pub helper: Option<Helper>,
}

/// A process that the program starts from its own file.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Helper {
    #[command(hide = true)]
    FloorNode(NodeArgs),
}

impl Args {
    /// The loads that are asked for, in their order.
    pub fn loads(&self) -> impl Iterator<Item = &'static Load> {
        let has_tls = self.systems.iter().any(|system| system.has_tls());
        load::ALL.iter().filter(move |load| match &self.only[..] {
            [] if self.transactions => load.table == Table::Transactions,
            [] => load.by_default && (!has_tls || load.is_for(System::HutongTls)),
            only => only.iter().any(|name| named(load).matches(name, false)),
        })
    }

    /// The command that measures the same again, without the folders of this machine.
    pub fn shown(&self) -> String {
        let plain = if self.transactions { &["", "--transactions"][..] } else { &[""] };
        let usual = Args::parse_from(plain);
        let mut text = format!("hutong-compare{}", plain.join(" "));
        let systems: Vec<String> = self.systems.iter().map(|system| system.key()).collect();
        for (differs, option, value) in [
            (self.seconds.is_some(), "seconds", self.seconds.unwrap_or_default().to_string()),
            (self.rounds != usual.rounds, "rounds", self.rounds.to_string()),
            (self.warmup != usual.warmup, "warmup", self.warmup.to_string()),
            (!self.only.is_empty(), "only", self.only.join(",")),
            (self.systems != usual.systems, "systems", systems.join(",")),
            (self.broker_cpu != usual.broker_cpu, "broker-cpu", self.broker_cpu.to_string()),
            (self.load_cpu != usual.load_cpu, "load-cpu", self.load_cpu.to_string()),
        ] {
            if differs {
                text += &format!(" --{option} {value}");
            }
        }
        text
    }

    /// The folder in which the other systems are kept between runs.
    ///
    /// # Errors
    /// A sentence: none was named, and there is no home directory.
    pub fn kept_in(&self) -> anyhow::Result<PathBuf> {
        kept_in(self.kafka_dir.as_deref())
    }
}

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(load::ALL.iter().map(named))
}

/// Scripts may ask for `half`. They get single records at the same rate for all systems.
fn named(load: &Load) -> PossibleValue {
    PossibleValue::new(load.name).aliases((load.name == "sparse").then_some("half"))
}

pub fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.1..=3600.0).contains(&seconds) => Ok(seconds),
        Ok(_) => Err("it must lie between 0.1 and 3600".into()),
        Err(_) => Err(format!("'{text}' is not a number of seconds")),
    }
}

/// Where other systems are kept between runs, if `--kafka-dir` says this.
pub fn kept_in(folder: Option<&Path>) -> anyhow::Result<PathBuf> {
    match (folder, std::env::var_os("HOME")) {
        (Some(folder), _) => Ok(folder.into()),
        (None, Some(home)) => Ok(PathBuf::from(home).join(".cache/hutong-compare")),
        (None, None) => bail!("there is no HOME: say where to keep Kafka with --kafka-dir"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(["compare"].into_iter().chain(words.split_whitespace()))
    }

    #[test]
    fn options_choose_the_loads_and_wrong_ones_are_refused() {
        <Args as clap::CommandFactory>::command().debug_assert();
        let loads = |words| parse(words).unwrap().loads().map(|it| it.name).collect::<Vec<_>>();
        assert_eq!(loads("--only half --only tail,single"), ["single", "sparse", "tail"]);
        assert_eq!(loads("--tls"), ["single", "one", "sparse", "batches"]);
        assert!(loads("--transactions").iter().all(|name| name.starts_with("txn-")));
        assert_eq!(parse("").unwrap().systems, System::DEFAULT);
        for wrong in ["--only nothing", "--seconds 0", "--systems pulsar"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_command_is_shown_without_this_machine() {
        let shown = |words| parse(words).unwrap().shown();
        assert_eq!(shown("--work-dir /here --rounds 3"), "hutong-compare");
        assert_eq!(shown("--transactions --warmup 9"), "hutong-compare --transactions --warmup 9");
        assert_eq!(shown("--systems nats --only one"), "hutong-compare --only one --systems nats");
    }
}
