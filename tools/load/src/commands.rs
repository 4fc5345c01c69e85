//! The list of commands.

use clap::{Parser, Subcommand};

use crate::consume::ConsumeArgs;
use crate::e2e::E2eArgs;
use crate::groups::{CommitsArgs, HeartbeatsArgs};
use crate::handshakes::HandshakesArgs;
use crate::jetstream::JetstreamArgs;
use crate::mixed::MixedArgs;
use crate::produce::ProduceArgs;
use crate::queue::QueueArgs;
use crate::queue::deliveries::DeliveriesArgs;
use crate::sink::SinkArgs;
use crate::transactions::TransactionsArgs;
use crate::verify::args::VerifyArgs;

#[derive(Debug, Parser)]
#[command(
    name = "hutong-load",
    version,
    about = "Load for brokers that speak Kafka, measured in nanoseconds",
    after_long_help = "Exit codes: 0 done, 1 failed or nothing was acknowledged, 2 asked wrongly."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

// Each command is described at its arguments, because a doc comment on a variant would replace
// that.
#[derive(Debug, Subcommand)]
pub enum Command {
    Produce(Box<ProduceArgs>),
    Consume(Box<ConsumeArgs>),
    E2e(Box<E2eArgs>),
    Jetstream(Box<JetstreamArgs>),
    Mixed(Box<MixedArgs>),
    Transactions(Box<TransactionsArgs>),
    Queue(Box<QueueArgs>),
    Deliveries(Box<DeliveriesArgs>),
    Commits(Box<CommitsArgs>),
    Heartbeats(Box<HeartbeatsArgs>),
    Handshakes(Box<HandshakesArgs>),
    Sink(SinkArgs),
    Verify(Box<VerifyArgs>),
}
