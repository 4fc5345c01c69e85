//! The `hutong topic delete` command.

use anyhow::{Result, ensure};
use clap::Args;

use crate::complain;
use crate::output::print;
use hutong_client::cluster::Cluster;
use hutong_client::connection::code_of;
use hutong_client::topic::change::delete;
use hutong_client::topic::trash::{crowded_node, trash};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::{Deletion, TopicFate};
use hutong_protocol::limits::TRASH_DISK_PERCENT;
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units::setting_with_unit;

#[derive(Debug, Args)]
#[command(
    about = "Delete topics with all their records",
    long_about = "Delete topics with all their records. They stay in the trash for a day, or as \
                  hutong.trash.ms says, and 'hutong topic undelete' brings them back. Kafka has \
                  no trash.\n\n\
                  Examples:\n\n  \
                  hutong topic delete orders\n  \
                  hutong topic delete orders payments --if-exists\n  \
                  hutong topic delete orders --purge"
)]
pub struct TopicDeleteArgs {
    /// The topics' names
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// Succeed also where there is no topic of that name
    #[arg(long)]
    if_exists: bool,
    /// Skip the trash: the space is freed, and there is no way back
    #[arg(long)]
    purge: bool,
}

/// Deletes the topics of a node that is given up, without a way back and without waiting for that
/// node. Fails if one couldn't be deleted.
pub fn delete_for_good(cluster: &mut Cluster, names: Vec<String>) -> Result<()> {
    delete_as(cluster, &TopicDeleteArgs { names, if_exists: false, purge: true }, Deletion::Forced)
}

/// Deletes each topic that can be deleted. Fails if one couldn't be.
pub fn run(cluster: &mut Cluster, args: &TopicDeleteArgs) -> Result<()> {
    delete_as(cluster, args, if args.purge { Deletion::Final } else { Deletion::Usual })
}

fn delete_as(cluster: &mut Cluster, args: &TopicDeleteArgs, kind: Deletion) -> Result<()> {
    let mut failures = Vec::new();
    let mut is_any_kept = false;
    for (name, outcome) in delete(cluster, &args.names, kind)? {
        let name = printable(&name);
        match outcome {
            Ok(fate) => {
                is_any_kept |= matches!(fate, Some(TopicFate::Kept { .. }));
                print(&format!("topic {name} deleted{}\n", way_back(&name, fate, args.purge)))?;
            }
            Err(why)
                if args.if_exists
                    && code_of(&why) == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) =>
            {
                print(&format!("there is no topic {name}\n"))?;
            }
            Err(why) => failures.push(format!("can't delete topic {name}: {why}")),
        }
    }
    if is_any_kept && let Some(node) = crowded_node(cluster) {
        complain(&format!(
            "the disk of node {node} is at least {TRASH_DISK_PERCENT} % full, so it may purge \
             the deleted topics that it has within seconds"
        ));
    }
    if args.purge {
        tell_of_namesakes(cluster, &args.names);
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// The end of the line that says that a topic is deleted.
pub fn way_back(name: &str, fate: Option<TopicFate>, is_purged: bool) -> String {
    match fate {
        Some(TopicFate::Kept { ms }) => {
            let time = setting_with_unit("hutong.trash.ms", &ms.to_string());
            let time = time.unwrap_or_else(|| format!("{ms}ms"));
            format!(": 'hutong topic undelete {name}' brings it back within {time}")
        }
        Some(TopicFate::Gone) if !is_purged => " for good, as hutong.trash.ms says".to_owned(),
        _ => " for good".to_owned(),
    }
}

/// Somebody who purges a topic may want its data erased, so they must hear of what is left.
fn tell_of_namesakes(cluster: &mut Cluster, names: &[String]) {
    let topics = trash(cluster).unwrap_or_default().topics;
    for name in names.iter().filter(|name| topics.iter().any(|topic| topic.name == **name)) {
        complain(&format!(
            "the trash has an earlier topic {name}: 'hutong topic purge {name}' deletes it for good"
        ));
    }
}
