//! `hutong cluster`: shows and changes the nodes and groups of a cluster.
//!
//! `status` and `config` use requests that any Kafka client can send. Other changes use the nodes'
//! own protocol. Only `recover`, `restore` and `verify` work on files.

mod advice;
mod backup;
mod balance;
mod bucket;
mod change;
mod config;
mod found;
mod grow;
mod handovers;
mod loads;
pub(super) mod query;
mod recover;
mod remove;
mod spread;
mod upgrade;
mod view;

use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, Subcommand};

use change::{AddArgs, AddGroupsArgs, Cluster, DrainArgs, TransferArgs};

use super::output::print_as;
use hutong_client::cluster::Cluster as Client;
use hutong_client::connection::Endpoint;
use hutong_client::login::{Login, LoginArgs};
use hutong_protocol::model::units::seconds;

#[derive(Debug, Args)]
#[command(
    about = "Look at a cluster, and change its nodes and its settings",
    long_about = "Look at a cluster, and change its nodes and its settings.\n\n\
                  Examples:\n\n  \
                  hutong cluster status\n  \
                  hutong cluster config set log.retention.ms=3d\n  \
                  hutong cluster status --bootstrap 10.0.0.7:9092,10.0.0.8:9092"
)]
pub struct ClusterArgs {
    /// Nodes of the cluster, any of them; the first that answers is asked about the others
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT,...",
        default_value = "127.0.0.1:9092",
        value_delimiter = ','
    )]
    bootstrap: Vec<Endpoint>,
    /// How long to wait for each answer
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 5,
          value_parser = seconds::<1, 3600>)]
    timeout: u64,
    #[command(flatten)]
    login: LoginArgs,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    Status(StatusArgs),
    Config(config::ConfigArgs),
    Add(AddArgs),
    Grow(grow::GrowArgs),
    Remove(remove::RemoveArgs),
    Drain(DrainArgs),
    Transfer(TransferArgs),
    AddGroups(AddGroupsArgs),
    Balance(balance::BalanceArgs),
    Upgrade(upgrade::UpgradeArgs),
    Recover(recover::RecoverArgs),
    Backup(backup::BackupArgs),
    Verify(backup::VerifyArgs),
    Restore(backup::RestoreArgs),
}

#[derive(Debug, Args)]
#[command(
    about = "Show which nodes are there, who leads each Raft group, and which replicas lag",
    long_about = "Show which nodes are there, who leads each Raft group, and which replicas \
                  lag.\n\n\
                  A group is a journal that many partitions share, with replicas on several nodes. \
                  COMMITTED is the last entry that a majority of them has on disk. What a replica \
                  lacks are entries that aren't on its disk, as far as the leader knows.\n\n\
                  Exit code 0: each group has a leader and a majority, so it loses no record, and \
                  takes new ones unless a disk is full, which is said. 1: some group has not, or \
                  no node answers.\n\n\
                  Examples:\n\n  \
                  hutong cluster status\n  \
                  hutong cluster status --json | jq '.groups[] | {group, leader, epoch}'"
)]
struct StatusArgs {
    /// Print JSON: one object with nodes and Raft groups
    #[arg(long)]
    json: bool,
}

/// Runs one of the cluster commands.
///
/// # Errors
/// If no node answers, if a change fails, or if the cluster isn't healthy.
pub fn run(args: &ClusterArgs) -> anyhow::Result<()> {
    let timeout = Duration::from_secs(args.timeout);
    let login = match args.command {
        // `recover`, `restore` and `verify` work on files, so they must not ask for a password.
        ClusterCommand::Recover(_) | ClusterCommand::Restore(_) | ClusterCommand::Verify(_) => {
            Login::default()
        }
        _ => args.login.login()?,
    };
    let cluster = Cluster { bootstrap: &args.bootstrap, timeout, login: &login };
    match &args.command {
        ClusterCommand::Config(own) => {
            config::run(&mut Client::connect_as(&args.bootstrap, timeout, &login)?, own)
        }
        ClusterCommand::Add(args) => cluster.add(args),
        ClusterCommand::Grow(args) => cluster.grow(args),
        ClusterCommand::Remove(args) => cluster.remove(args),
        ClusterCommand::Drain(args) => cluster.drain(args),
        ClusterCommand::Transfer(args) => cluster.transfer(args),
        ClusterCommand::AddGroups(args) => cluster.add_groups(args),
        ClusterCommand::Balance(args) => cluster.balance(args),
        ClusterCommand::Upgrade(args) => cluster.upgrade(args),
        ClusterCommand::Recover(args) => recover::run(args),
        ClusterCommand::Backup(args) => cluster.back_up(args),
        ClusterCommand::Verify(args) => backup::run_verify(args),
        ClusterCommand::Restore(args) => backup::run_restore(args),
        ClusterCommand::Status(status) => {
            let mut found = cluster.query_state()?;
            found.advice = cluster.advice(&found);
            let verdict = found.verdict();
            print_as(status.json, || view::json(&found), || view::text(&found))?;
            verdict.map(drop).map_err(|sentence| anyhow!(sentence))
        }
    }
}
