//! The `hutong topic delete` command.

use anyhow::{bail, ensure};
use clap::Args;

use crate::cli::output::print;
use hutong_client::cluster::Cluster;
use hutong_client::connection::code_of;
use hutong_client::rights;
use hutong_client::topic::change::delete;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::Operation;

#[derive(Debug, Args)]
#[command(
    about = "Delete topics with all their records",
    long_about = "Delete topics with all their records. There is no way back. If one is \
                  missing or may not be deleted, none is deleted.\n\n\
                  Examples:\n\n  \
                  hutong topic delete orders\n  \
                  hutong topic delete orders payments --if-exists"
)]
pub struct DeleteArgs {
    /// The topics' names
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// Succeed also where there is no topic of that name
    #[arg(long)]
    if_exists: bool,
}

/// Checks all topics, and then deletes them.
pub fn run(cluster: &mut Cluster, args: &DeleteArgs) -> anyhow::Result<()> {
    let is_excused = |why: &anyhow::Error| {
        args.if_exists && code_of(why) == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    };
    if args.names.len() > 1 {
        for (name, allowed) in rights::on_topics(cluster, &args.names, Operation::Delete)? {
            if let Some(why) = allowed.err().filter(|why| !is_excused(why)) {
                bail!("can't delete topic {}, so none was deleted: {why}", printable(&name));
            }
        }
    }
    // A broker refuses a name that comes twice.
    let mut seen = std::collections::BTreeSet::new();
    let names = Vec::from_iter(args.names.iter().filter(|name| seen.insert(*name)).cloned());
    let mut failures = Vec::new();
    for (name, outcome) in delete(cluster, &names)? {
        let name = printable(&name);
        match outcome {
            Ok(()) => print(&format!("topic {name} deleted\n"))?,
            Err(why) if is_excused(&why) => print(&format!("there is no topic {name}\n"))?,
            Err(why) => failures.push(format!("can't delete topic {name}: {why}")),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}
