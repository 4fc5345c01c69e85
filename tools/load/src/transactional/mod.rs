//! A client for transactional producers, which `transactions` and `verify --transactions` share.
//!
//! An [`Application`] says what each producer does next. The [`Driver`] carries that out, and tries
//! again for as long as an error may pass.
//!
//! Retries follow Java's client, except that the pause never grows. They count in the latency.

mod driver;
mod producer;
mod requests;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use kafka_protocol::messages::{ApiVersionsRequest, EndTxnRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use hutong_client::connection::error_name;
use hutong_protocol::kafka::error_code::ErrorCode;

use crate::login::Denied;
use crate::net::frames::CLIENT_ID;
use crate::topic::Topic;
pub use driver::Driver;
pub use producer::Producer;

/// The version of the protocol, which Kafka calls `transaction.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Version {
    /// Partitions are added by a request of their own
    #[value(name = "1")]
    One = 1,
    /// Produce adds its partitions, and each transaction has a new epoch
    #[value(name = "2")]
    Two = 2,
}

impl Version {
    /// The wanted version, or else the highest that the cluster offers.
    ///
    /// # Errors
    /// A message, if the cluster can't be asked or doesn't offer the version.
    pub fn agree(wanted: Option<Version>, topic: &Topic) -> anyhow::Result<Version> {
        let mut cluster = topic.reach()?;
        cluster.any().version::<EndTxnRequest>().context("the cluster offers no transactions")?;
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str(CLIENT_ID))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let features = cluster.any().send(&request)?.finalized_features;
        let feature = features.iter().find(|it| it.name.as_str() == "transaction.version");
        let offered = match feature.map(|it| it.max_version_level) {
            Some(2..) => Version::Two,
            _ => Version::One,
        };
        ensure!(
            wanted <= Some(offered),
            "the cluster doesn't offer transaction.version 2: leave --transaction-version out"
        );
        Ok(wanted.unwrap_or(offered))
    }
}

/// What all producers of a driver have in common.
#[derive(Clone, Debug)]
pub struct Settings {
    pub topic: TopicName,
    pub transaction_timeout: Duration,
    /// A connection is closed if a response takes longer.
    pub request_timeout: Duration,
    /// How long a call is tried again.
    pub patience: Duration,
    /// The pause before another try.
    pub retry_backoff: Duration,
}

/// Decides what the producers of a driver do.
pub trait Application {
    /// The next call of producer `number`, whose last call has ended with `result`. The first
    /// `last` is [`Call::Rest`].
    ///
    /// # Errors
    /// Why the run can't go on.
    fn next(
        &mut self,
        number: usize,
        producer: &mut Producer,
        last: Call,
        result: Result<(), Failure>,
    ) -> anyhow::Result<Call>;
}

/// One step of a producer.
#[derive(Debug, Default)]
pub enum Call {
    /// Nothing, until [`Driver::wake`].
    #[default]
    Rest,
    /// Nothing, until this moment.
    Sleep(Instant),
    /// Begins as a new instance. That aborts a transaction that is still open.
    Init,
    /// Lets a new instance begin, but goes on as the old one, which is fenced then.
    Fence,
    /// Sends batches, at most one for each partition.
    Send(Vec<Batch>),
    /// Ends the transaction.
    End { commit: bool },
    /// Asks for a commit and doesn't wait for the response, like a client that dies.
    CommitBlindly,
}

/// A record batch for a partition, made by [`Producer::batch`].
#[derive(Debug)]
pub struct Batch {
    pub partition: u32,
    /// The offset of its first record, if the broker has told it.
    pub offset: Option<i64>,
    is_acknowledged: bool,
    records: u32,
    bytes: Bytes,
}

/// Why a call has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The broker answered with an error that won't pass. If the request was `repeated`, an earlier
    /// try may have succeeded.
    Refused { code: ErrorCode, repeated: bool },
    /// The patience is over. This was the last error code, if a broker has answered at all.
    GaveUp(Option<ErrorCode>),
}

impl Failure {
    /// The error that ends a run because of this failure.
    pub fn fatal(self, producer: &Producer) -> anyhow::Error {
        let cure = match self {
            Failure::GaveUp(_) => "; is the cluster up?",
            Failure::Refused { code, .. } => match code {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => return Denied::WRITE.into(),
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
                    "; give this user WRITE on the id with `hutong acl`"
                }
                ErrorCode::INVALID_TRANSACTION_TIMEOUT => "; lower --transaction-timeout",
                ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH => {
                    "; another run uses the same id, or --transaction-timeout is too short"
                }
                _ => "",
            },
        };
        anyhow!("transactional id {} {self}{cure}", producer.id())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused { code, .. } => write!(f, "was refused with {}", error_name(code.0)),
            Failure::GaveUp(Some(code)) => write!(f, "kept getting {}", error_name(code.0)),
            Failure::GaveUp(None) => f.write_str("got no answer"),
        }
    }
}
