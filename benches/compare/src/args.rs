//! What a person types.

use std::path::PathBuf;

use anyhow::bail;
use clap::Parser;
use clap::builder::PossibleValuesParser;
use serde::{Deserialize, Serialize};

use crate::system::System;
use crate::workload::{self, Workload};

#[derive(Clone, Debug, Parser, Serialize, Deserialize)]
#[command(
    name = "hutong-compare",
    about = "Hutong, Kafka and NATS under the same load, on the same cores and the same disk",
    after_long_help = "Needs mvn (to get Kafka), java 17 or later, go (to get NATS), taskset, and \
                       about 20 GiB on the disk of --work-dir. A full run takes about 30 minutes.\n\
                       If HUTONG_BIN names a broker with the tools beside it, nothing is built.\n\
                       Exit codes: 0 done (a workload that failed for a system is a result), 1 \
                       failed, 2 asked wrongly, 130 interrupted."
)]
pub struct Args {
    /// Seconds that each workload is measured
    #[arg(long, value_name = "S", default_value = "6", value_parser = seconds)]
    #[arg(default_value_if("transactions", "true", "1.5"))]
    pub seconds: f64,

    /// How often everything is done; systems take turns in each round
    #[arg(long, value_name = "N", default_value = "3")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,

    /// Seconds of load that each system gets when it is started, so that a JVM has compiled what it
    /// runs; a second more goes before each measurement
    #[arg(long, value_name = "S", default_value = "12", value_parser = seconds)]
    #[arg(default_value_if("transactions", "true", "35"))]
    pub warmup: f64,

    /// Only these workloads; may be given again
    #[arg(long, value_name = "WORKLOAD")]
    #[arg(value_parser = PossibleValuesParser::new(workload::names()))]
    pub only: Vec<String>,

    /// Which systems
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_enum)]
    #[arg(default_value = "hutong,kafka,kafka-flush,nats,nats-always")]
    #[arg(default_value_if("tls", "true", "hutong,kafka,hutong-tls,kafka-tls"))]
    #[arg(default_value_if("transactions", "true", "hutong,hutong-two-shards,kafka,kafka-flush"))]
    pub systems: Vec<System>,

    /// Short for --systems hutong,kafka,hutong-tls,kafka-tls. With a system that has TLS, the page
    /// is benchmarks-tls.md
    #[arg(long, conflicts_with = "systems")]
    #[serde(skip)]
    pub tls: bool,

    /// Compare transactions instead, in under five minutes (--seconds 1.5 --warmup 35). The page is
    /// benchmarks-transactions.md
    #[arg(long, conflicts_with_all = ["tls", "only"])]
    #[serde(default)]
    pub transactions: bool,

    /// Where benchmarks.md goes, and a folder benchmarks beside it
    #[arg(long, value_name = "DIR", default_value = "docs")]
    #[serde(skip)]
    pub out: PathBuf,

    /// Where brokers keep their data while it runs, all on this disk [default: compare, beside this
    /// program]
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub work_dir: Option<PathBuf>,

    /// Where Kafka and NATS are kept between runs [default: ~/.cache/hutong-compare]
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub kafka_dir: Option<PathBuf>,

    /// The CPU of the broker
    #[arg(long, value_name = "CPU", default_value = "0")]
    pub broker_cpu: usize,

    /// The CPU of the load generator
    #[arg(long, value_name = "CPU", default_value = "1")]
    pub load_cpu: usize,

    /// Measure nothing: write the page anew from the results that are there
    #[arg(long)]
    #[serde(skip)]
    pub render: bool,
}

impl Args {
    /// The workloads that are asked for, in their order.
    pub fn workloads(&self) -> Vec<&'static Workload> {
        match self.transactions {
            true => workload::transactions::ALL.iter().collect(),
            false => workload::chosen(&self.only),
        }
    }

    /// The suffix in the names of the page and of the raw results.
    pub fn suffix(&self) -> &'static str {
        match self.transactions {
            true => "-transactions",
            false if self.has_tls() => "-tls",
            false => "",
        }
    }

    /// Whether a system with TLS is compared.
    pub fn has_tls(&self) -> bool {
        self.systems.iter().any(|system| system.has_tls())
    }

    /// The folder in which the other systems are kept between runs.
    ///
    /// # Errors
    /// A sentence: none was named, and there is no home directory.
    pub fn kept_in(&self) -> anyhow::Result<PathBuf> {
        match (&self.kafka_dir, std::env::var_os("HOME")) {
            (Some(folder), _) => Ok(folder.clone()),
            (None, Some(home)) => Ok(PathBuf::from(home).join(".cache/hutong-compare")),
            (None, None) => bail!("there is no HOME: say where to keep Kafka with --kafka-dir"),
        }
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.1..=3600.0).contains(&seconds) => Ok(seconds),
        Ok(_) => Err("it must lie between 0.1 and 3600".into()),
        Err(_) => Err(format!("'{text}' is not a number of seconds")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_sound_and_wrong_ones_are_refused() {
        use clap::CommandFactory;
        Args::command().debug_assert();
        let parse = |args: &[&str]| Args::try_parse_from([&["compare"], args].concat());
        let args = parse(&["--only", "single", "--only", "half", "--systems", "kafka"]).unwrap();
        assert_eq!((args.only.len(), args.systems.as_slice()), (2, &[System::Kafka][..]));
        assert_eq!(parse(&[]).unwrap().systems, System::DEFAULT);
        assert_eq!(parse(&["--tls"]).unwrap().systems, System::OF_TLS_PAGE);
        assert_eq!(parse(&["--transactions"]).unwrap().systems, System::OF_TRANSACTIONS_PAGE);
        for wrong in [["--only", "nothing"], ["--seconds", "0"], ["--systems", "pulsar"]] {
            assert!(parse(&wrong).is_err(), "{wrong:?}");
        }
    }
}
