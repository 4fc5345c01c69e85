//! The `hutong topic delete` command.

use anyhow::ensure;
use clap::Args;

use crate::cli::output::print;
use hutong_client::cluster::Cluster;
use hutong_client::connection::code_of;
use hutong_client::topic::change::delete;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Delete topics with all their records",
    long_about = "Delete topics with all their records. There is no way back.\n\n\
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

/// Runs the command.
pub fn run(cluster: &mut Cluster, args: &DeleteArgs) -> anyhow::Result<()> {
    delete_all(cluster, &args.names, args.if_exists)
}

/// Deletes each topic that can be deleted. Fails if one couldn't be.
pub fn delete_all(cluster: &mut Cluster, names: &[String], if_exists: bool) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for (name, outcome) in delete(cluster, names)? {
        let name = printable(&name);
        match outcome {
            Ok(()) => print(&format!("topic {name} deleted\n"))?,
            Err(why)
                if if_exists && code_of(&why) == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) =>
            {
                print(&format!("there is no topic {name}\n"))?;
            }
            Err(why) => failures.push(format!("can't delete topic {name}: {why}")),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}
