//! The `hutong topic` command: creates, lists, describes, changes, trims, moves, deletes and
//! undeletes topics over the Kafka protocol.
//!
//! Only moves and the trash are specific to Hutong, so the other commands work against any Kafka.

mod alter;
mod create;
pub(super) mod delete;
mod describe;
mod list;
mod moves;
mod purge;
mod relocate;
mod trash;
mod trim;
mod undelete;

use clap::{Args, Subcommand};

use super::mirror::restore;
use super::nearest;
use hutong_client::cluster::ConnectArgs;

#[derive(Debug, Args)]
#[command(
    about = "Make, show, change and delete topics",
    long_about = "Make, show, change and delete topics, here or in any Kafka cluster.\n\n\
                  Examples:\n\n  \
                  hutong topic create orders -p 8 --config retention.ms=1d\n  \
                  hutong topic list\n  \
                  hutong topic describe orders --bootstrap 10.0.0.7:9092\n  \
                  hutong topic alter orders --partitions 16\n  \
                  hutong topic delete orders\n  \
                  hutong topic undelete orders"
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
    List(list::TopicListArgs),
    Describe(describe::TopicDescribeArgs),
    Alter(alter::AlterArgs),
    Trim(trim::TrimArgs),
    Restore(Box<restore::RestoreArgs>),
    Move(relocate::MoveArgs),
    Moves(moves::MovesArgs),
    Delete(delete::TopicDeleteArgs),
    Undelete(undelete::UndeleteArgs),
    Purge(purge::PurgeArgs),
}

/// Runs one of the topic commands.
pub fn run(args: TopicArgs) -> anyhow::Result<()> {
    if let TopicCommand::Restore(own) = &args.command {
        return restore::run(&args.connect, own);
    }
    let leaves_catalog = matches!(
        args.command,
        TopicCommand::List(_)
            | TopicCommand::Describe(_)
            | TopicCommand::Trim(_)
            | TopicCommand::Moves(_)
    );
    let cluster = &mut args.connect.connect_for(!leaves_catalog)?;
    let (outcome, names) = match args.command {
        TopicCommand::Restore(_) => unreachable!("it connects by itself"),
        TopicCommand::Create(args) => return create::run(cluster, &args),
        TopicCommand::List(args) => return list::run(cluster, &args),
        TopicCommand::Describe(args) => (describe::run(cluster, &args), args.names),
        TopicCommand::Alter(args) => (alter::run(cluster, &args), vec![args.name]),
        TopicCommand::Trim(args) => (trim::run(cluster, &args), vec![args.name]),
        TopicCommand::Move(args) => (relocate::run(cluster, &args), vec![args.name]),
        TopicCommand::Moves(args) => return moves::run(cluster, &args),
        TopicCommand::Delete(args) => (delete::run(cluster, &args), args.names),
        TopicCommand::Undelete(args) => return undelete::run(cluster, &args),
        TopicCommand::Purge(args) => return purge::run(cluster, &args),
    };
    nearest::ask_after(outcome, || nearest::topic(cluster, &names))
}
