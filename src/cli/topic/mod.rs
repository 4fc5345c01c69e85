//! The `hutong topic` command: creates, lists, describes, changes and deletes topics over the Kafka
//! protocol.
//!
//! Nothing here is specific to Hutong, so the same commands work against any Kafka.

mod alter;
mod create;
mod delete;
mod describe;
mod list;

use clap::{Args, Subcommand};

use hutong_client::cluster::ConnectArgs;
use hutong_client::connection::server_error;

#[derive(Debug, Args)]
#[command(
    about = "Make, show, change and delete topics",
    long_about = "Make, show, change and delete topics, here or in any Kafka cluster.\n\n\
                  Examples:\n\n  \
                  hutong topic create orders --partitions 8 --config retention.ms=86400000\n  \
                  hutong topic list\n  \
                  hutong topic describe orders --bootstrap 10.0.0.7:9092\n  \
                  hutong topic alter orders --partitions 16\n  \
                  hutong topic delete orders"
)]
pub struct TopicArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    Create(create::CreateArgs),
    List(list::ListArgs),
    Describe(describe::DescribeArgs),
    Alter(alter::AlterArgs),
    Delete(delete::DeleteArgs),
}

/// Runs one of the topic commands.
pub fn run(args: TopicArgs) -> anyhow::Result<()> {
    let mut cluster = args.connect.connect()?;
    match args.command {
        TopicCommand::Create(args) => create::run(&mut cluster, &args),
        TopicCommand::List(args) => list::run(&mut cluster, &args),
        TopicCommand::Describe(args) => describe::run(&mut cluster, &args),
        TopicCommand::Alter(args) => alter::run(&mut cluster, &args),
        TopicCommand::Delete(args) => delete::run(&mut cluster, &args),
    }
}
