//! The options that several commands share, and the parsers of their values.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
pub use hutong_client::command_line::UsageError;
use hutong_client::connection::Endpoint;
use hutong_client::login::Login;
use hutong_node::config::{allowed_cpus, cpu_list};

use crate::pace::{Pace, Spacing};
use crate::payload::Source;
use crate::report::LogFile;
use crate::topic::Topic;

/// Where the cluster is, asked alike in all commands.
#[derive(Args, Clone, Debug)]
pub struct Bootstrap {
    /// Brokers of the cluster, any of them; the first that answers is asked about the others
    #[arg(
        id = "bootstrap",
        long = "bootstrap",
        value_name = "HOST:PORT,...",
        default_value = "127.0.0.1:9092",
        value_delimiter = ','
    )]
    pub brokers: Vec<Endpoint>,
}

/// Which cluster, and with which threads.
#[derive(Args, Clone, Debug)]
pub struct PlaceArgs {
    #[command(flatten)]
    pub bootstrap: Bootstrap,

    /// Threads that the connections are spread over
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    pub threads: usize,

    /// CPUs to pin the threads to, in turn, such as 1 or 2-3
    #[arg(long, value_name = "LIST")]
    pub cpus: Option<String>,

    /// Never sleep: finer timing at the price of a whole CPU for each thread
    #[arg(long)]
    pub spin: bool,
}

/// Where the load goes, and from where.
#[derive(Args, Clone, Debug)]
pub struct TargetArgs {
    #[command(flatten)]
    pub place: PlaceArgs,

    /// The topic. One that is written to is made if it isn't there
    #[arg(long, value_name = "NAME", default_value = "load")]
    pub topic: String,

    /// TCP connections, each a client of its own, spread over the brokers that lead partitions
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    pub connections: usize,
}

/// How the topic is made if it isn't there.
#[derive(Args, Clone, Copy, Debug)]
pub struct NewTopicArgs {
    /// Partitions it is made with, or must have [default: 1, or what it has]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..=1_000_000))]
    pub partitions: Option<i32>,

    /// Replicas of each partition when the topic is made; -1 is the broker's default
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    pub replication: i16,
}

/// What is measured, and where it goes.
#[derive(Args, Clone, Debug)]
pub struct ReportArgs {
    /// How long to measure, such as 30s or 2m
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time)]
    pub duration: Duration,

    /// How long to run before that
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = any_time)]
    pub warmup: Duration,

    #[command(flatten)]
    pub output: OutputArgs,
}

/// Where results go.
#[derive(Args, Clone, Debug)]
pub struct OutputArgs {
    /// Length of an interval in the log and of the progress line
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = time)]
    pub interval: Duration,

    /// Write an interval log of latencies (HdrHistogram's format) to this file
    #[arg(long, value_name = "FILE")]
    pub hlog: Option<PathBuf>,

    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

/// What producers send, and when.
#[derive(Args, Clone, Debug)]
pub struct SendArgs {
    /// Open loop: send this many requests a second over all connections together, whatever the
    /// broker does; latency counts from when each request was due
    #[arg(long, value_name = "N", value_parser = rate)]
    pub rate: Option<f64>,

    /// How an open loop spreads its requests
    #[arg(long, value_enum, default_value_t = Spacing::Poisson)]
    pub spacing: Spacing,

    /// Closed loop: requests that each connection keeps unanswered
    #[arg(long, value_name = "N", value_parser = at_least_one, conflicts_with = "rate")]
    pub in_flight: Option<usize>,

    /// Bytes of each record's value
    #[arg(long, value_name = "BYTES", default_value = "100")]
    pub record_bytes: usize,

    /// Records of each request
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    pub batch_records: usize,

    /// all, or 0 to 5: docs/use/topics.md tells of 2 to 5
    #[arg(long, default_value = "all", allow_negative_numbers = true)]
    pub acks: Acks,

    /// Give each record one of this many keys, which choose its partition as in Kafka's clients; 0:
    /// no keys
    #[arg(long, value_name = "N", default_value = "0")]
    pub keys: usize,

    /// What values are made of: random, zero, or a file's bytes
    #[arg(long, value_name = "random|zero|FILE", default_value = "random")]
    pub payload: Source,

    /// The time-out that requests carry
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    pub request_timeout: Duration,

    /// Equal seeds give equal payloads and schedules
    #[arg(long, default_value = "1")]
    pub seed: u64,
}

impl PlaceArgs {
    /// The CPUs that the threads are pinned to.
    ///
    /// # Errors
    /// A [`UsageError`], if it isn't a list, or names a CPU that this process may not use.
    pub fn cpus(&self) -> anyhow::Result<Option<Vec<usize>>> {
        let Some(list) = &self.cpus else { return Ok(None) };
        let cpus = allowed_cpus().and_then(|allowed| cpu_list(list, &allowed));
        Ok(Some(cpus.map_err(|error| UsageError(error.to_string()))?))
    }
}

impl Bootstrap {
    /// The topic with this name in that cluster.
    pub fn topic(&self, name: &str, login: Login) -> Topic {
        Topic { brokers: self.brokers.clone(), login, name: name.to_owned() }
    }
}

impl SendArgs {
    /// When requests are sent.
    pub fn pace(&self) -> Pace {
        Pace::new(self.rate, self.in_flight, self.spacing, self.seed)
    }

    /// The settings for JSON.
    pub fn settings(&self) -> serde_json::Value {
        serde_json::json!({
            "acks": self.acks.to_string(),
            "record_bytes": self.record_bytes,
            "batch_records": self.batch_records,
            "keys": self.keys,
            "in_flight": self.in_flight,
            "seed": self.seed,
        })
    }

    /// The settings as text for people.
    pub fn says(&self) -> String {
        let plural = if self.batch_records == 1 { "" } else { "s" };
        let acks = self.acks;
        let records = self.batch_records;
        let bytes = self.record_bytes;
        format!(", acks {acks}, {records} record{plural} of {bytes} bytes a request")
    }
}

impl OutputArgs {
    /// Creates the interval log if the user wants one.
    ///
    /// # Errors
    /// A message with the file's name.
    pub fn open_log(&self) -> anyhow::Result<Option<LogFile>> {
        let log = self.hlog.as_deref().map(LogFile::create).transpose();
        // The error's message already includes its cause, which would otherwise be printed twice.
        log.map_err(|error| anyhow::anyhow!("{error}"))
    }
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Source, String> {
        Ok(match text {
            "random" => Source::Random,
            "zero" => Source::Zero,
            file => Source::File(file.into()),
        })
    }
}

/// The `acks` field of a produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acks(pub i16);

impl FromStr for Acks {
    type Err = String;

    fn from_str(text: &str) -> Result<Acks, String> {
        match text {
            "all" | "-1" => Ok(Acks(-1)),
            number => match number.parse() {
                Ok(level @ 0..=5) => Ok(Acks(level)),
                _ => Err(format!("'{text}' is not all or a number from 0 to 5")),
            },
        }
    }
}

impl fmt::Display for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            -1 => f.write_str("all"),
            level => write!(f, "{level}"),
        }
    }
}

/// Parses a number that isn't 0.
pub fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("it must be at least 1".into()),
        Ok(number) => Ok(number),
        Err(_) => Err(format!("'{text}' is not a number")),
    }
}

/// Parses a number above 0.
pub fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 => Ok(rate),
        _ => Err(format!("'{text}' is not a number above 0")),
    }
}

/// Parses a time above zero.
pub fn time(text: &str) -> Result<Duration, String> {
    match any_time(text)? {
        Duration::ZERO => Err("it must be more than nothing".into()),
        time => Ok(time),
    }
}

/// Parses a time such as `30s`, `500ms` or `2m`.
pub fn any_time(text: &str) -> Result<Duration, String> {
    hutong_protocol::model::units::duration(text)
}
