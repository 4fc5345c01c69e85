//! The `hutong acl` command: adds, lists, removes and explains ACLs over the Kafka protocol.
//!
//! Only `enable` and `disable` are specific to Hutong.

mod add;
mod explain;
mod list;
mod remove;
pub mod words;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};

pub use list::count_of;

use super::access_settings::{ALLOW_EVERYONE, AUTHORIZER, AccessSettings};
use super::output::print;
use super::silent_nodes::revoking;
use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_protocol::security::acl::Permission;

#[derive(Debug, Args)]
#[command(
    about = "Say who may do what, and find out why somebody may not",
    long_about = "Say who may do what, and find out why somebody may not, here or in any Kafka \
                  cluster.\n\n\
                  A principal is User:NAME, or just NAME. '*' is every user. Reading ACLs needs \
                  DESCRIBE on the cluster, and changing them needs ALTER.\n\n\
                  Examples:\n\n  \
                  hutong acl enable\n  \
                  hutong acl produce alice --topic orders\n  \
                  hutong acl consume bob --topic orders --group billing\n  \
                  hutong acl explain bob write --topic orders"
)]
pub struct AclArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: AclCommand,
}

// A command that has its own struct of arguments gets its help text from that struct.
#[derive(Debug, Subcommand)]
enum AclCommand {
    #[command(
        about = "Allow operations on resources",
        long_about = "Allow operations on resources. READ, WRITE, DELETE and ALTER include \
                      DESCRIBE.\n\n\
                      Examples:\n\n  \
                      hutong acl allow alice read,write --topic shop. --prefixed\n  \
                      hutong acl allow monitor describe --cluster --topic '*' --group '*'"
    )]
    Allow(add::RuleArgs),
    #[command(
        about = "Deny operations on resources, whatever other ACLs allow",
        long_about = "Deny operations on resources, whatever other ACLs allow.\n\n\
                      Example:\n\n  hutong acl deny alice all --topic shop.cards"
    )]
    Deny(add::RuleArgs),
    Produce(add::ProduceArgs),
    Consume(add::ConsumeArgs),
    List(list::AclListArgs),
    Remove(remove::RemoveArgs),
    Explain(explain::ExplainArgs),
    #[command(
        about = "Turn ACLs on",
        long_about = "Turn ACLs on. From then on, a client may do only what an ACL allows. Only a \
                      super user can do this, and a cluster of several nodes needs \
                      --peer-security required.\n\n\
                      Example:\n\n  hutong acl enable --user admin"
    )]
    Enable,
    #[command(
        about = "Turn ACLs off",
        long_about = "Turn ACLs off. From then on, every client that can connect may do \
                      everything. The ACLs are kept.\n\n\
                      Example:\n\n  hutong acl disable --user admin"
    )]
    Disable,
}

/// Runs one of the ACL commands.
pub fn run(args: &AclArgs) -> Result<()> {
    let leaves_catalog = matches!(args.command, AclCommand::List(_) | AclCommand::Explain(_));
    let connect = || args.connect.connect_for(!leaves_catalog);
    match &args.command {
        AclCommand::Allow(args) => add::run(&args.acls(Permission::Allow)?, &mut connect()?),
        AclCommand::Deny(args) => {
            let acls = args.acls(Permission::Deny)?;
            revoking(&mut connect()?, |cluster| add::run(&acls, cluster))
        }
        AclCommand::Produce(args) => add::run(&args.acls()?, &mut connect()?),
        AclCommand::Consume(args) => add::run(&args.acls()?, &mut connect()?),
        AclCommand::List(args) => list::run(&mut connect()?, args),
        AclCommand::Remove(args) => revoking(&mut connect()?, |cluster| remove::run(cluster, args)),
        AclCommand::Explain(args) => explain::run(&mut connect()?, args),
        AclCommand::Enable => {
            revoking(&mut connect()?, |cluster| turn(cluster, true)).context("can't turn ACLs on")
        }
        AclCommand::Disable => turn(&mut connect()?, false).context("can't turn ACLs off"),
    }
}

fn turn(cluster: &mut Cluster, on: bool) -> Result<()> {
    let settings = AccessSettings::read(cluster)?;
    settings.set(cluster, AUTHORIZER, &on.to_string())?;
    print(match (on, settings.is_on(ALLOW_EVERYONE)) {
        (true, false) => {
            "ACLs are on: except for super users, clients need an ACL for everything\n"
        }
        (true, true) => "ACLs are on: a resource without any ACL stays open to every client\n",
        (false, _) => "ACLs are off: every client that can connect may do everything\n",
    })
}
