//! The `hutong topic purge` command.

use anyhow::Result;
use clap::Args;

use super::trash::{TrashChoice, drop_namesakes, report};
use crate::confirm;
use crate::output::{plural, print};
use hutong_client::cluster::Cluster;
use hutong_client::topic::trash::purge;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Delete topics in the trash for good",
    long_about = "Delete topics in the trash for good, and free their space. There is no way back. \
                  A topic that has the same name now isn't touched.\n\n\
                  Examples:\n\n  \
                  hutong topic purge orders\n  \
                  hutong topic purge --all --execute"
)]
pub struct PurgeArgs {
    #[command(flatten)]
    choice: TrashChoice,
    /// With --all: don't ask for a confirmation
    #[arg(long)]
    execute: bool,
}

/// Purges each chosen topic that can be purged. Fails if one couldn't be.
pub fn run(cluster: &mut Cluster, args: &PurgeArgs) -> Result<()> {
    let choice = &args.choice;
    let mut failures = Vec::new();
    let mut topics = choice.topics(cluster, &mut failures)?;
    drop_namesakes(cluster, &mut topics, |it| choice.all || choice.has_id(it), &mut failures)?;
    if choice.all && !args.execute {
        confirm::ask(&format!("purge {}", plural(topics.len(), "topic")))?;
    }
    let ids = Vec::from_iter(topics.iter().map(|topic| topic.id));
    let mut said = String::new();
    for (topic, outcome) in topics.iter().zip(purge(cluster, &ids)?) {
        let name = printable(&topic.name);
        match outcome {
            Ok(()) => said += &format!("topic {name} purged\n"),
            Err(why) => failures.push(format!("can't purge topic {name}: {why}")),
        }
    }
    print(&said)?;
    report(&failures)
}
