//! The `hutong mirror` command: copies topics from another cluster, with their offsets.
//!
//! `restore/` is `hutong topic restore`, which runs a mirror whose source is a backup.

mod brokers;
mod check;
mod choice;
mod compare;
mod differences;
mod metrics;
mod move_group;
mod positions;
mod promote;
pub(super) mod restore;
mod retention;
mod run;
mod status;
mod wait;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};

use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_client::command_line::UsageError;
use hutong_client::connection::{ClientError, Endpoint};
use hutong_client::login::PropertiesFile;
use hutong_client::mirror::survey::{Pair, check_target};

#[derive(Debug, Args)]
#[command(
    about = "Copy topics from Kafka or another Hutong, and keep every offset",
    long_about = "Copy topics from Kafka or another Hutong, and keep every offset.\n\n\
                  --from names the source. --bootstrap and the options of the login are those of \
                  the target.\n\n\
                  Examples:\n\n  \
                  hutong mirror check --from kafka:9092\n  \
                  hutong mirror run --from kafka:9092\n  \
                  hutong mirror status --from kafka:9092\n  \
                  hutong mirror promote --from kafka:9092 --all"
)]
pub struct MirrorArgs {
    /// Brokers of the source, any of them
    #[arg(long, global = true, env = "HUTONG_MIRROR_FROM")]
    #[arg(value_name = "HOST:PORT,...", value_delimiter = ',')]
    from: Vec<Endpoint>,
    /// Kafka's client properties for the source: its login, and bootstrap.servers unless --from is
    /// given
    #[arg(long, global = true, env = "HUTONG_MIRROR_FROM_CONFIG", value_name = "FILE")]
    from_config: Option<PathBuf>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: MirrorCommand,
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    Check(check::CheckArgs),
    Run(run::RunArgs),
    Status(status::StatusArgs),
    MoveGroup(move_group::MoveGroupArgs),
    Promote(promote::PromoteArgs),
}

/// Runs one of the mirror's commands.
pub fn run(args: &MirrorArgs) -> Result<()> {
    let connect = args.connect.connector()?;
    let target = || {
        let mut target = connect().context("can't connect to the target")?;
        check_target(&mut target).map(|()| target)
    };
    let pair = || anyhow::Ok(Pair::new(args.source()?, target()?));
    match &args.command {
        MirrorCommand::Check(own) => check::run(&mut pair()?, own),
        MirrorCommand::Run(own) => run::run(&pair, own),
        MirrorCommand::Status(own) => status::run(&mut pair()?, own),
        MirrorCommand::MoveGroup(own) => move_group::run(&mut pair()?, own),
        MirrorCommand::Promote(own) if own.force => promote::force(target()?, args.source(), own),
        MirrorCommand::Promote(own) => {
            let source = args.source().context("only --force promotes without the source")?;
            promote::run(&mut Pair::new(source, target()?), own)
        }
    }
}

impl MirrorArgs {
    /// Connects to the source cluster. Its login comes only from the file of `--from-config`, so
    /// the target's password is never sent to the source.
    fn source(&self) -> Result<Cluster> {
        let file = self.from_config.clone().map(PropertiesFile::read);
        let login = file.as_ref().map(PropertiesFile::login).transpose();
        let login = login.map_err(|why| UsageError(for_source(&why.0)))?.unwrap_or_default();
        let servers = match file {
            _ if !self.from.is_empty() => Some(self.from.clone()),
            Some(file) => file.servers(true).map_err(UsageError)?,
            None => None,
        };
        let unnamed = "no source is named: give --from HOST:PORT, or --from-config with a file \
                       that has bootstrap.servers";
        let servers = servers.ok_or_else(|| UsageError(unnamed.into()))?;
        let connected = Cluster::connect_as(&servers, self.connect.timeout(), &login);
        // Connecting succeeds even if the source expects a login that wasn't given: the source only
        // refuses the first request. So a request is sent at once.
        let asked = connected.and_then(|mut cluster| cluster.metadata(Some(&[])).map(|_| cluster));
        asked.map_err(|error| match error.downcast_ref() {
            Some(refusal @ ClientError::Refused { .. }) => {
                anyhow::anyhow!(for_source(&refusal.to_string()))
            }
            _ => error.context("can't connect to the source"),
        })
    }
}

/// Rewrites the message of a failed login at the source. The usual advice names options that apply
/// to the target, so it is replaced by advice on `--from-config`.
fn for_source(message: &str) -> String {
    let option = message.find(" --").and_then(|at| message[..at].rfind([';', ':']));
    let cause = &message[..option.unwrap_or(message.len())];
    format!("{cause}; the file of --from-config must have the source's client properties")
}
