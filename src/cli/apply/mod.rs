//! `hutong apply` and `hutong export`: the topics, settings, users, ACLs and quotas of a cluster as
//! a file. Both are ordinary Kafka clients.
//!
//! A *plan* is the list of *steps* that bring a cluster to what the file says. A step is a group of
//! changes that are made together.
//!
//! - `file`: the types of the TOML file
//! - `rules`: the file's ACLs and quotas
//! - `current`: reads topics and settings from a cluster
//! - `plan`: plans the steps for topics, settings and quotas
//! - `plan_rights`: plans the steps for users and ACLs
//! - `order`: orders the changes so that a run may stop after any of them

mod current;
mod file;
mod order;
mod plan;
mod plan_rights;
mod rules;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use super::output::{plural, print};
use super::schema::adopt::is_adopted;
use super::silent_nodes::revoking;
use super::{complain, confirm};
use file::{File, User};
use hutong_client::access::{self, AclsOff};
use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_client::command_line::UsageError;
use hutong_client::settings;
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;
use hutong_protocol::model::text::printable;
use plan::{PlanPurpose, PlanStep};

/// The pause before `apply` checks again whether the cluster shows all changes.
const READ_BACK_PAUSE: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
#[command(
    about = "Bring topics, settings, users, ACLs and quotas to what a file says",
    long_about = "Bring topics, settings, users, ACLs and quotas to what a file says. The \
                  cluster checks topics, settings and quotas before the first change. Settings \
                  that would delete records at once need a confirmation, or --execute. 'hutong \
                  export' writes such a file.\n\n\
                  Examples:\n\n  \
                  hutong apply shop.toml --dry-run\n  \
                  hutong apply shop.toml --delete acls,quotas"
)]
pub struct ApplyArgs {
    /// A file in TOML
    file: PathBuf,
    /// Only check and print the changes
    #[arg(long)]
    dry_run: bool,
    /// Make the changes without asking, even if new settings delete records at once
    #[arg(long)]
    execute: bool,
    /// Delete all of these kinds that the file doesn't have
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    delete: Vec<DeletionKind>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DeletionKind {
    Topics,
    EmptyTopics,
    Settings,
    Users,
    Acls,
    Quotas,
}

#[derive(Debug, Args)]
#[command(
    about = "Print topics, settings, users, ACLs and quotas as a file for 'hutong apply'",
    long_about = "Print topics, settings, users, ACLs and quotas as a file for 'hutong apply'. It \
                  has no passwords.\n\n\
                  Example:\n\n  hutong export >shop.toml"
)]
pub struct ExportArgs {
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Plans the changes, lets the cluster validate them, makes them, and checks that the cluster then
/// matches the file.
pub fn run(args: &ApplyArgs) -> Result<()> {
    let wanted = File::read(&args.file).map_err(UsageError)?;
    // A template or an export that has failed leaves an empty file, which must not empty the
    // cluster.
    ensure!(
        args.delete.is_empty() || !wanted.is_empty(),
        "the file is empty, so all would be deleted"
    );
    let cluster = &mut args.connect.connect()?;
    match args.dry_run {
        true => apply(cluster, &wanted, args),
        false => revoking(cluster, |cluster| apply(cluster, &wanted, args)),
    }
}

fn apply(cluster: &mut Cluster, wanted: &File, args: &ApplyArgs) -> Result<()> {
    const UNCHANGED: &str = "nothing was changed";
    let plan = plan::plan(cluster, wanted, &args.delete, PlanPurpose::Change).context(UNCHANGED)?;
    let steps = &plan.steps;
    for step in steps {
        step.validate(cluster).with_context(|| format!("{UNCHANGED}: can't {}", title(step)))?;
    }
    let losses = plan.losses(cluster).context(UNCHANGED)?;
    if !args.dry_run {
        let titles = steps.iter().flat_map(|step| &step.titles);
        let titles = String::from_iter(titles.map(|title| format!("  {}\n", printable(title))));
        confirm::accept_losses(&losses, &titles, args.execute)?;
    }
    let count = plural(steps.iter().map(|step| step.titles.len()).sum(), "change");
    let mut made = 0;
    for step in steps {
        if !args.dry_run {
            step.make(cluster).with_context(|| {
                format!("stopped after {made} of {count}: can't {}", title(step))
            })?;
        }
        made += step.titles.len();
        for title in &step.titles {
            // An error in printing is ignored: a closed standard output, as after `| head`, must
            // not stop `apply` with its changes half made.
            let _ = print(&format!("{}\n", printable(title)));
        }
    }
    if args.dry_run {
        confirm::tell_of(&losses);
    } else if !steps.is_empty() {
        read_back(cluster, wanted, args).with_context(|| {
            format!("{count} made, but the cluster can't be seen to be as the file says")
        })?;
    }
    print(&match args.dry_run {
        _ if steps.is_empty() => "nothing to change\n".into(),
        true => format!("{count} would be made\n"),
        false => format!("{count} made\n"),
    })
}

fn title(step: &PlanStep<'_>) -> String {
    let others = (step.titles.len() > 1).then(|| format!(" and {} more", step.titles.len() - 1));
    format!("{}{}", step.titles[0], others.unwrap_or_default())
}

/// Fails unless the cluster comes to match the file within the timeout. The check is repeated,
/// because Kafka's brokers learn of a change a little later.
fn read_back(cluster: &mut Cluster, wanted: &File, args: &ApplyArgs) -> Result<()> {
    let began = Instant::now();
    while let Some(left) =
        plan::plan(cluster, wanted, &args.delete, PlanPurpose::ReadBack)?.steps.first()
    {
        ensure!(
            began.elapsed() < args.connect.timeout(),
            "run the command again to {}",
            title(left)
        );
        std::thread::sleep(READ_BACK_PAUSE);
    }
    Ok(())
}

/// Prints the topics, settings, users, ACLs and quotas that this login may read, as TOML.
pub fn export(args: &ExportArgs) -> Result<()> {
    let cluster = &mut args.connect.connect()?;
    if let Err(why) = cluster.turn_to_up_to_date() {
        complain(&format!("the export may be out of date: {why:#}"));
    }
    let acls = match access::acls(cluster, None, None) {
        Err(error) if error.is::<AclsOff>() => {
            complain("ACLs are off, so none is exported");
            BTreeSet::new()
        }
        acls => acls?,
    };
    let groups = settings::groups(cluster)?;
    let mut file = File {
        cluster: current::cluster(cluster)?,
        topics: current::topics(cluster, |name| !name.starts_with("__"))?,
        groups: current::groups(cluster, groups.iter())?,
        users: access::users(cluster, None)?
            .into_keys()
            .map(|name| (name, User::default()))
            .collect(),
        acls: rules::of_acls(acls),
        quotas: access::quotas(cluster)?.into_iter().map(rules::Quota::from).collect(),
    };
    // Each cluster makes its own topics for dead letters when it needs them.
    file.topics.retain(|_, topic| !current::is_automatic(&topic.settings));
    // So does its schema registry, which wouldn't write to a topic that `apply` has made.
    file.topics.retain(|name, topic| name != SCHEMAS_TOPIC || !is_adopted(&topic.settings.0));
    for (name, _) in file.topics.iter().filter(|(_, topic)| topic.has_more_replicas) {
        complain(&format!("some partitions of topic {name} have more replicas than is exported"));
    }
    // A cluster that is made from the file must keep as much, whatever options its nodes have.
    order::settings::add_keeping_options(&mut file.cluster, settings::started_with(cluster)?);
    let of_topics = file.topics.values_mut().map(|topic| &mut topic.settings);
    for settings in of_topics.chain([&mut file.cluster]) {
        settings.0.retain(|name, _| !current::is_state(name));
    }
    print(&toml::to_string(&file)?)
}
