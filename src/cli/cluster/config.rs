//! `hutong cluster config`: the settings that all brokers share. It works with any Kafka.

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};

use crate::access_settings::{ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS};
use crate::complain;
use crate::confirm::accept_losses;
use crate::output::{plural, print, print_as};
use crate::settings::{self, Setting, changes};
use crate::silent_nodes::name_silent_nodes;
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_client::losses::losses;
use hutong_client::settings::{Described, Of, SOURCE_START, alter, describe, value};
use hutong_core::metadata::settings::first_settings::instead;
use hutong_protocol::model::words::nearest;

#[derive(Debug, Args)]
#[command(
    about = "Show and change the settings of the cluster",
    long_about = "Show and change the settings of the cluster. They count for all nodes.\n\n\
                  Examples:\n\n  \
                  hutong cluster config list\n  \
                  hutong cluster config set transaction.max.timeout.ms=1h\n  \
                  hutong cluster config unset transaction.max.timeout.ms"
)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    #[command(
        about = "List the settings in effect, and where each comes from",
        long_about = "List the settings in effect, and where each comes from.\n\n\
                      Examples:\n\n  \
                      hutong cluster config list\n  \
                      hutong cluster config list retention --json"
    )]
    List {
        /// Only the settings whose names contain this
        #[arg(value_name = "TEXT", default_value = "", hide_default_value = true)]
        part: String,
        /// Print JSON: an object with a field for each setting
        #[arg(long)]
        json: bool,
    },
    #[command(
        about = "Set settings, all or none",
        long_about = "Set settings, all or none. A warning names each one that has no effect. A \
                      change that would delete records at once says how many, and needs a \
                      confirmation or --execute.\n\n\
                      Example:\n\n  \
                      hutong cluster config set log.retention.ms=3d message.max.bytes=4MiB"
    )]
    Set {
        /// The settings with their values
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<Setting>,
        /// Make the change without asking, even if it deletes records at once
        #[arg(long)]
        execute: bool,
    },
    #[command(
        about = "Put settings back to their defaults",
        long_about = "Put settings back to their defaults, or to the options of the nodes. A \
                      change that would delete records at once says how many, and needs a \
                      confirmation or --execute.\n\n\
                      Example:\n\n  \
                      hutong cluster config unset log.retention.ms"
    )]
    Unset {
        /// The names of the settings
        #[arg(required = true, value_name = "KEY")]
        names: Vec<String>,
        /// Make the change without asking, even if it deletes records at once
        #[arg(long)]
        execute: bool,
    },
}

/// Runs `hutong cluster config list`, `set` or `unset`.
pub fn run(cluster: &mut Cluster, args: &ConfigArgs) -> Result<()> {
    let (set, unset, execute) = match &args.command {
        ConfigCommand::List { part, json } => {
            let mut all = read(cluster)?;
            all.retain(|setting| setting.name.contains(part));
            let none = || format!("no setting has '{part}' in its name\n");
            let text = || if all.is_empty() { none() } else { settings::to_text(&all) };
            return print_as(*json, || settings::to_json(&all), text);
        }
        ConfigCommand::Set { settings, execute } => (&settings[..], &[][..], execute),
        ConfigCommand::Unset { names, execute } => (&[][..], check_names(cluster, names)?, execute),
    };
    const FAILURE: &str = "can't change the settings of the cluster";
    let changes = Vec::from_iter(changes(set, unset));
    let lost = losses(cluster, &[(Of::Cluster, changes.clone())]).context(FAILURE)?;
    let old = read(cluster).unwrap_or_default();
    let old_values = settings::with_old_values(Of::Cluster, &changes, &old);
    accept_losses(&lost, &old_values, *execute)?;
    alter(cluster, Of::Cluster, changes.clone()).context(FAILURE)?;
    if changes.iter().any(|(name, _)| [AUTHORIZER, ALLOW_EVERYONE, SUPER_USERS].contains(name)) {
        name_silent_nodes(cluster);
    }
    settings::warn_of_idle(cluster, Of::Cluster, set, instead);
    if !unset.is_empty() {
        tell_of_options(cluster, unset);
    }
    print(&format!("{} of the cluster changed\n{old_values}", plural(changes.len(), "setting")))
}

/// Names each of these settings that doesn't have its default although it was unset.
fn tell_of_options(cluster: &mut Cluster, unset: &[String]) {
    // The settings are already changed, so a failure to read them must not fail the command.
    for setting in read(cluster).unwrap_or_default() {
        if setting.config_source == SOURCE_START && unset.iter().any(|name| **name == *setting.name)
        {
            let name = setting.name.as_str();
            let value = value(&setting);
            complain(&format!(
                "{name} is {value}, since nodes were started with that; 'hutong cluster config \
                 set' overrides it"
            ));
        }
    }
}

/// The cluster's settings as the controller has them. The controller is the first node to know of a
/// change.
pub(super) fn read(cluster: &mut Cluster) -> Result<Vec<Described>> {
    let id = cluster.controller_id()?.to_string();
    let (_, told) = describe(cluster, &[Of::Broker(&id)])?.pop().context("the answer is empty")?;
    told.context("can't read the settings of the cluster")
}

/// Fails if a name is not that of a setting in effect. A broker accepts the deletion of any name,
/// so deleting a misspelt setting would seem to have worked.
fn check_names<'a>(cluster: &mut Cluster, names: &'a [String]) -> Result<&'a [String]> {
    let Ok(all) = read(cluster) else { return Ok(names) };
    let known = || all.iter().map(|setting| setting.name.as_str());
    if let Some(name) = names.iter().find(|name| known().all(|known| known != *name)) {
        let near = nearest(name, known()).map(|near| format!("did you mean {near}?"));
        let cure = near.unwrap_or("'hutong cluster config list' shows those that are".into());
        bail!(UsageError(format!("no setting {name} is in effect; {cure}")));
    }
    Ok(names)
}
