//! The `hutong transaction` command: lists, describes and aborts transactions over the Kafka
//! protocol.

mod abort;
mod describe;
mod list;

use clap::{Args, Subcommand};

use hutong_client::cluster::ConnectArgs;

#[derive(Debug, Args)]
#[command(
    about = "Show transactions, and abort those that hold consumers back",
    long_about = "Show transactions, and abort those that hold consumers back, here or in any \
                  Kafka cluster.\n\n\
                  Examples:\n\n  \
                  hutong transaction list --older-than 1m\n  \
                  hutong transaction describe billing-1\n  \
                  hutong transaction describe --topic orders\n  \
                  hutong transaction abort billing-1"
)]
pub struct TransactionArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Debug, Subcommand)]
enum TransactionCommand {
    List(list::TransactionListArgs),
    Describe(describe::TransactionDescribeArgs),
    Abort(abort::AbortArgs),
}

/// Runs one of the transaction commands.
pub fn run(args: &TransactionArgs) -> anyhow::Result<()> {
    let cluster = &mut args.connect.connect()?;
    match &args.command {
        TransactionCommand::List(args) => list::run(cluster, args),
        TransactionCommand::Describe(args) => describe::run(cluster, args),
        TransactionCommand::Abort(args) => abort::run(cluster, args),
    }
}
