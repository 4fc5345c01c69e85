//! The `hutong journal` command: what the journals and dense files of a stopped node hold, and
//! whether they are valid.
//!
//! Both commands lock the directory while they read it, and change nothing. `verify` can also
//! compare journals with those of a running node, which it asks over the peer protocol.

mod against;
mod blocks;
mod contents;
mod entries;
mod fields;
mod inspect;
mod inspect_report;
mod running;
mod settled;
mod stopped;
mod transactions;
mod verify;
mod walk;
mod watched;

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
#[command(
    about = "Look into the journals of a stopped node, and check them",
    long_about = "Look into the journals and dense files of a stopped node, and check them. \
                  Nothing is changed.\n\n\
                  Examples:\n\n  \
                  hutong journal inspect /var/lib/hutong\n  \
                  hutong journal verify /var/lib/hutong"
)]
pub struct JournalArgs {
    #[command(subcommand)]
    command: JournalCommand,
}

#[derive(Debug, Subcommand)]
enum JournalCommand {
    Inspect(inspect::InspectArgs),
    Verify(verify::VerifyArgs),
}

/// Runs one of the journal commands.
pub fn run(args: &JournalArgs) -> anyhow::Result<()> {
    match &args.command {
        JournalCommand::Inspect(args) => inspect::run(args),
        JournalCommand::Verify(args) => verify::run(args),
    }
}
