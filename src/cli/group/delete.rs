//! The `hutong group delete` command.

use anyhow::{Context, ensure};
use clap::Args;
use kafka_protocol::messages::DeleteGroupsRequest;

use crate::cli::output::print;
use hutong_client::cluster::Cluster;
use hutong_client::connection::explained;
use hutong_client::group::consumer_group::find_group;
use hutong_client::group::coordinator::{Subject, group_id};
use hutong_client::rights;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::Operation;

const HAS_MEMBERS: &str = "it has members, stop them first";
const MISSING: &str = "there is no such group";

#[derive(Debug, Args)]
#[command(
    about = "Delete groups with their offsets",
    long_about = "Delete groups with their offsets. They must have no members. If one can't \
                  be deleted, none is.\n\n\
                  Examples:\n\n  \
                  hutong group delete billing\n  \
                  hutong group delete billing audit --if-exists"
)]
pub struct DeleteArgs {
    /// The groups' ids
    #[arg(required = true, value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Succeed also where there is no group of that id
    #[arg(long)]
    if_exists: bool,
}

/// Checks all groups, and then deletes them.
pub fn run(cluster: &mut Cluster, args: &DeleteArgs) -> anyhow::Result<()> {
    for id in args.groups.iter().filter(|_| args.groups.len() > 1) {
        check(cluster, id, args.if_exists).with_context(|| {
            format!("can't delete group {}, so none was deleted", printable(id))
        })?;
    }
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
            ErrorCode::NON_EMPTY_GROUP => fail(HAS_MEMBERS),
            ErrorCode::GROUP_ID_NOT_FOUND => fail(MISSING),
            ErrorCode(code) => fail(&explained(code)),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

fn check(cluster: &mut Cluster, id: &str, may_be_missing: bool) -> anyhow::Result<()> {
    match find_group(cluster, id)? {
        Some(group) => ensure!(group.members.is_empty(), HAS_MEMBERS),
        None => ensure!(may_be_missing, MISSING),
    }
    rights::on_group(cluster, id, Operation::Delete)
}
