//! The `hutong schema` command: lists, shows, registers, compares, checks and deletes schemas.
//!
//! All but `adopt` use Confluent's API, so they work with any registry. `names` has the names of
//! versions as users type them, and `file` reads a schema from a file. `settings` has the commands
//! for the compatibility level and the mode.

pub(super) mod adopt;
mod check;
mod delete;
mod diff;
mod file;
mod list;
pub(super) mod names;
mod register;
mod settings;
mod show;

use anyhow::Result;
use clap::{Args, Subcommand};

use super::FoundBad;
use super::output::StdoutClosed;
use super::registry::RegistryArgs;
use hutong_client::cluster::ConnectArgs;

#[derive(Debug, Args)]
#[command(
    about = "Show, register, check and delete schemas",
    long_about = "Show, register, check and delete schemas, in Hutong's registry or in any other \
                  with Confluent's API. A subject is a named series of a schema's versions. That \
                  of a topic's values is usually called TOPIC-value.\n\n\
                  Examples:\n\n  \
                  hutong schema register orders-value order.avsc\n  \
                  hutong schema list\n  \
                  hutong schema show orders-value:1\n  \
                  hutong schema diff orders-value\n  \
                  hutong schema check orders-value order.avsc --registry https://ci@registry:8081"
)]
pub struct SchemaArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    List(list::SchemaListArgs),
    Show(show::ShowArgs),
    Register(register::RegisterArgs),
    Diff(diff::DiffArgs),
    Check(check::CheckArgs),
    Delete(delete::SchemaDeleteArgs),
    Compatibility(settings::CompatibilityArgs),
    Mode(settings::ModeArgs),
    Adopt(adopt::AdoptArgs),
}

/// Runs one of the schema commands.
pub fn run(args: &SchemaArgs) -> Result<()> {
    let open = || args.registry.open(&args.connect, None);
    match &args.command {
        SchemaCommand::List(own) => list::run(open()?.registry(), own),
        SchemaCommand::Show(own) => show::run(open()?.registry(), own),
        SchemaCommand::Register(own) => register::run(&open()?, own),
        SchemaCommand::Diff(own) => diff::run(open()?.registry(), own),
        SchemaCommand::Check(own) => check::run(&open()?, own),
        SchemaCommand::Delete(own) => delete::run(&open()?, own),
        SchemaCommand::Compatibility(own) => settings::compatibility(&open()?, own),
        SchemaCommand::Mode(own) => settings::mode(&open()?, own),
        SchemaCommand::Adopt(own) => adopt::run(&mut args.connect.connect_for(true)?, own),
    }
}

/// Ends a command that has printed its verdict. The exit code must tell it, also to `| head -1`.
fn end_with_verdict(printed: Result<()>, is_bad: bool) -> Result<()> {
    match printed {
        Err(error) if !error.is::<StdoutClosed>() => Err(error),
        _ if is_bad => Err(FoundBad.into()),
        _ => Ok(()),
    }
}
