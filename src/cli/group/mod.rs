//! The `hutong group` command: lists, describes, changes, resets and deletes consumer groups and
//! share groups over the Kafka protocol.
//!
//! Nothing here is specific to Hutong, so the same commands work against any Kafka.

mod alter;
mod delete;
mod describe;
pub(super) mod list;
mod plan;
mod queues;
mod resend;
mod reset;
pub(super) mod target;

use clap::{Args, Subcommand};

use hutong_client::cluster::{Cluster, ConnectArgs};

#[derive(Debug, Args)]
#[command(
    about = "Show consumer groups and share groups, change them, and delete them",
    long_about = "Show consumer groups and share groups, change their settings and offsets, and \
                  delete them, here or in any Kafka cluster.\n\n\
                  Examples:\n\n  \
                  hutong group list\n  \
                  hutong group describe billing\n  \
                  hutong group alter billing --config consumer.session.timeout.ms=10000\n  \
                  hutong group reset-offsets billing --all-topics --to-earliest\n  \
                  hutong group reset-offsets billing --topic orders:0,3 --shift-by -100\n  \
                  hutong group delete billing --bootstrap 10.0.0.7:9092"
)]
pub struct GroupArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    List(list::ListArgs),
    Describe(describe::DescribeArgs),
    Alter(alter::AlterArgs),
    ResetOffsets(reset::ResetArgs),
    ResendDead(resend::ResendArgs),
    Delete(delete::DeleteArgs),
}

/// Runs one of the group commands.
pub fn run(args: GroupArgs) -> anyhow::Result<()> {
    let mut cluster: Cluster = args.connect.connect()?;
    match args.command {
        GroupCommand::List(args) => list::run(&mut cluster, &args),
        GroupCommand::Describe(args) => describe::run(&mut cluster, &args),
        GroupCommand::Alter(args) => alter::run(&mut cluster, &args),
        GroupCommand::ResetOffsets(args) => reset::run(&mut cluster, &args),
        GroupCommand::ResendDead(own) => resend::run(&mut cluster, &args.connect, &own),
        GroupCommand::Delete(args) => delete::run(&mut cluster, &args),
    }
}
