//! The arguments of `hutong-load transactions`.

use std::time::Duration;

use clap::{Args, value_parser};
use hutong_client::login::LoginArgs;

use crate::args::{NewTopicArgs, PlaceArgs, ReportArgs, at_least_one, time};
use crate::transactional::Version;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Run transactions one after the other, and measure how long each takes",
    long_about = "Run transactions one after the other, and measure how long each takes.\n\n\
                  Each producer sends its records, waits for their acknowledgements, ends the \
                  transaction, and begins the next when that is answered."
)]
pub struct TransactionsArgs {
    #[command(flatten)]
    pub place: PlaceArgs,

    /// The topic; made if it isn't there
    #[arg(long, value_name = "NAME", default_value = "load")]
    pub topic: String,

    #[command(flatten)]
    pub created: NewTopicArgs,

    /// Producers, each with a transactional id of its own
    #[arg(long, value_name = "N", default_value = "1")]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub producers: u32,

    /// Connections to each broker that the producers share [default: one for each producer]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    pub connections: Option<usize>,

    /// Partitions that each transaction writes to
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    pub transaction_partitions: usize,

    /// Records of a transaction in each of its partitions
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    pub batch_records: usize,

    /// Bytes of each record's value
    #[arg(long, value_name = "BYTES", default_value = "100")]
    pub record_bytes: usize,

    /// The version of the protocol [default: the highest that the cluster offers]
    #[arg(long, value_name = "VERSION", value_enum)]
    pub transaction_version: Option<Version>,

    /// How many of 100 transactions are aborted
    #[arg(long, value_name = "N", default_value = "0")]
    #[arg(value_parser = value_parser!(u8).range(..=100))]
    pub abort_percent: u8,

    /// Each producer writes only to partitions that its coordinator doesn't lead
    #[arg(long)]
    pub avoid_coordinator: bool,

    /// The transactional ids are this text and a number; runs at the same time need different ones
    #[arg(long, value_name = "TEXT", default_value = "load-")]
    pub id_prefix: String,

    /// The pause before a request is sent again, as retry.backoff.ms of Java's client
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = time)]
    pub retry_backoff: Duration,

    /// After this time the broker aborts an open transaction
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = time)]
    pub transaction_timeout: Duration,

    /// How long a response may take, and how long a request that fails is sent again
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    pub request_timeout: Duration,

    #[command(flatten)]
    pub report: ReportArgs,

    #[command(flatten)]
    pub login: LoginArgs,
}

impl TransactionsArgs {
    /// The number of connections to each broker.
    pub fn connections(&self) -> usize {
        self.connections.unwrap_or(usize::MAX).min(self.producers as usize)
    }

    /// The number of threads. Each has connections of its own.
    pub fn threads(&self) -> usize {
        self.place.threads.min(self.connections())
    }
}
