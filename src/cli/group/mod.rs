//! The `hutong group` command: lists, describes, changes, resets and deletes consumer groups and
//! share groups over the Kafka protocol.
//!
//! Only `jobs` needs Hutong. The other commands work against any Kafka.

mod alter;
mod behind;
mod delete;
mod describe;
mod jobs;
pub(super) mod list;
mod plan;
mod queues;
mod resend;
mod reset;
mod target;

use clap::{Args, Subcommand};

use super::nearest;
use hutong_client::cluster::ConnectArgs;

#[derive(Debug, Args)]
#[command(
    about = "Show consumer groups and share groups, change them, and delete them",
    long_about = "Show consumer groups and share groups, change their settings and offsets, and \
                  delete them, here or in any Kafka cluster.\n\n\
                  Examples:\n\n  \
                  hutong group list\n  \
                  hutong group describe billing\n  \
                  hutong group jobs workers\n  \
                  hutong group alter billing --config consumer.session.timeout.ms=10s\n  \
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
    List(list::GroupListArgs),
    Describe(describe::GroupDescribeArgs),
    Jobs(jobs::JobsArgs),
    Alter(alter::AlterArgs),
    ResetOffsets(reset::ResetArgs),
    ResendDead(resend::ResendArgs),
    Delete(delete::GroupDeleteArgs),
}

/// Runs one of the group commands.
pub fn run(args: GroupArgs) -> anyhow::Result<()> {
    let cluster = &mut args.connect.connect()?;
    let (outcome, ids) = match args.command {
        GroupCommand::List(args) => return list::run(cluster, &args),
        // A group's settings may be set before the group exists, so no similar name is suggested.
        GroupCommand::Alter(args) => return alter::run(cluster, &args),
        GroupCommand::Describe(args) => (describe::run(cluster, &args), args.groups),
        GroupCommand::Jobs(args) => (jobs::run(cluster, &args), vec![args.group]),
        GroupCommand::ResetOffsets(args) => (reset::run(cluster, &args), vec![args.group]),
        GroupCommand::ResendDead(own) => (resend::run(cluster, &own), vec![own.group]),
        GroupCommand::Delete(args) => (delete::run(cluster, &args), args.groups),
    };
    nearest::ask_after(outcome, || nearest::group(cluster, &ids))
}
