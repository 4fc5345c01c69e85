//! The `hutong group delete` command.

use anyhow::ensure;
use clap::Args;
use kafka_protocol::messages::DeleteGroupsRequest;

use crate::output::print;
use hutong_client::cluster::Cluster;
use hutong_client::connection::explained;
use hutong_client::group::coordinator::{Subject, group_id};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Delete consumer groups or share groups with their offsets",
    long_about = "Delete consumer groups or share groups with their offsets. They must have no \
                  members.\n\n\
                  Examples:\n\n  \
                  hutong group delete billing\n  \
                  hutong group delete billing audit --if-exists"
)]
pub struct GroupDeleteArgs {
    /// The groups' ids
    #[arg(required = true, value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Succeed also where there is no group of that id
    #[arg(long)]
    if_exists: bool,
}

/// Deletes each group that can be deleted. Fails if one couldn't be.
pub fn run(cluster: &mut Cluster, args: &GroupDeleteArgs) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for id in &args.groups {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(id)]);
        let answer = Subject::Group(id).ask(cluster, &request, |answer| {
            answer.results.iter().map(|result| result.error_code).collect()
        })?;
        let code = answer.results.first().map_or(0, |result| result.error_code);
        let name = printable(id);
        let mut fail = |why: &str| failures.push(format!("can't delete group {name}: {why}"));
        match ErrorCode(code) {
            ErrorCode::NONE => print(&format!("group {name} deleted\n"))?,
            ErrorCode::GROUP_ID_NOT_FOUND if args.if_exists => {
                print(&format!("there is no group {name}\n"))?
            }
            ErrorCode::NON_EMPTY_GROUP => fail("it has members, stop them first"),
            ErrorCode::GROUP_ID_NOT_FOUND => fail("there is no such group"),
            ErrorCode(code) => fail(&explained(code)),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}
