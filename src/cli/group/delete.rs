//! The `hutong group delete` command.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use clap::Args;
use kafka_protocol::messages::DeleteGroupsRequest;
use kafka_protocol::messages::list_groups_response::ListedGroup;

use crate::output::{human_age, or_dash, plural, print, table};
use crate::patterns::whole_names;
use crate::{complain, confirm};
use hutong_client::cluster::Cluster;
use hutong_client::connection::explained;
use hutong_client::group::coordinator::{Subject, group_id};
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::idle_groups;
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units::duration;

/// How many groups one request deletes. The longest ids then still fit into it.
const GROUPS_AT_ONCE: usize = 500;
/// By how much two idle times of one group may disagree, since brokers tell a lower bound.
const IDLE_TIME_ERROR: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(
    about = "Delete consumer groups or share groups with their offsets",
    long_about = "Delete consumer groups or share groups with their offsets. They must have no \
                  members.\n\n\
                  With --match or --idle, the command lists the groups that it would delete. It \
                  deletes them with --execute, or if you confirm that on a terminal.\n\n\
                  Examples:\n\n  \
                  hutong group delete billing\n  \
                  hutong group delete billing audit --if-exists\n  \
                  hutong group delete --match 'console-consumer-.*' --idle 7d"
)]
pub struct GroupDeleteArgs {
    /// The groups' ids
    #[arg(value_name = "GROUP", required_unless_present_any = ["pattern", "idle"],
          conflicts_with_all = ["pattern", "idle", "execute"])]
    pub groups: Vec<String>,
    /// Succeed also where there is no group of that id
    #[arg(long)]
    if_exists: bool,
    /// Instead of ids: the groups without members whose whole id matches this regular expression
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Instead of ids: the consumer groups that have had no member and no commit for this long,
    /// such as 7d. Share groups have no such time, and stay
    #[arg(long, value_name = "TIME", value_parser = duration)]
    idle: Option<Duration>,
    /// Delete what --match and --idle find, without a question
    #[arg(long)]
    execute: bool,
}

/// Deletes each group that can be deleted. Fails if one couldn't be.
pub fn run(cluster: &mut Cluster, args: &GroupDeleteArgs) -> anyhow::Result<()> {
    if args.groups.is_empty() {
        return delete_found(cluster, args);
    }
    let mut failures = Vec::new();
    for id in &args.groups {
        let name = printable(id);
        match delete_one(cluster, id)? {
            ErrorCode::NONE => print(&format!("group {name} deleted\n"))?,
            ErrorCode::GROUP_ID_NOT_FOUND if args.if_exists => {
                print(&format!("there is no group {name}\n"))?
            }
            code => failures.push(failure(id, code)),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

fn delete_one(cluster: &mut Cluster, id: &str) -> anyhow::Result<ErrorCode> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(id)]);
    let answer = Subject::Group(id).ask(cluster, &request, |answer| {
        answer.results.iter().map(|result| result.error_code).collect()
    })?;
    Ok(ErrorCode(answer.results.first().map_or(0, |result| result.error_code)))
}

fn failure(id: &str, code: ErrorCode) -> String {
    let why = match code {
        ErrorCode::NON_EMPTY_GROUP => "it has members, stop them first".into(),
        ErrorCode::GROUP_ID_NOT_FOUND => "there is no such group".into(),
        ErrorCode(code) => explained(code),
    };
    format!("can't delete group {}: {why}", printable(id))
}

/// Lists the groups that `--match` and `--idle` find, and deletes them if the user confirms that.
fn delete_found(cluster: &mut Cluster, args: &GroupDeleteArgs) -> anyhow::Result<()> {
    let mut found = find(cluster, args)?;
    if found.is_empty() {
        let idle = args.idle.map(|least| format!(" that has been idle for {}", human_age(least)));
        let idle = idle.unwrap_or_default();
        return print(&format!("there is no such group without members{idle}\n"));
    }
    let listed_at = Instant::now();
    let rows = found.iter().map(|(id, (_, group))| {
        let idle = or_dash(idle_groups::of(group).map(human_age));
        [printable(id), printable(&group.group_type), idle]
    });
    print(&table(0, &["GROUP", "TYPE", "IDLE"], rows))?;
    if !args.execute {
        confirm::ask(&format!("delete {} with all offsets", plural(found.len(), "group")))?;
        let waited = listed_at.elapsed();
        let mut still = find(cluster, args)?;
        still.retain(|id, (_, now)| {
            found.get(id).is_some_and(|(_, shown)| has_stayed_idle(shown, now, waited))
        });
        for id in found.keys().filter(|id| !still.contains_key(*id)) {
            print(&format!("group {} is left alone, since it has just changed\n", printable(id)))?;
        }
        found = still;
    }
    let mut by_coordinator = BTreeMap::<i32, Vec<_>>::new();
    for (broker, group) in found.into_values() {
        by_coordinator.entry(broker).or_default().push(group.group_id);
    }
    let mut deleted = 0;
    let mut failed = 0;
    for (broker, ids) in by_coordinator {
        for some in ids.chunks(GROUPS_AT_ONCE) {
            let request = DeleteGroupsRequest::default().with_groups_names(some.to_vec());
            for result in cluster.broker(broker)?.send(&request)?.results {
                // After an error, the coordinator may have to be looked for.
                let code = match result.error_code {
                    0 => ErrorCode::NONE,
                    _ => delete_one(cluster, &result.group_id)?,
                };
                if matches!(code, ErrorCode::NONE | ErrorCode::GROUP_ID_NOT_FOUND) {
                    deleted += 1;
                } else {
                    complain(&failure(&result.group_id, code));
                    failed += 1;
                }
            }
        }
    }
    print(&format!("{} deleted\n", plural(deleted, "group")))?;
    ensure!(failed == 0, "{} couldn't be deleted", plural(failed, "group"));
    Ok(())
}

/// Whether a group has had no commit in the time between two lists, as far as its broker tells.
fn has_stayed_idle(before: &ListedGroup, after: &ListedGroup, waited: Duration) -> bool {
    let before = idle_groups::of(before);
    before.is_none_or(|before| {
        idle_groups::of(after).is_some_and(|after| after + IDLE_TIME_ERROR >= before + waited)
    })
}

/// The groups without members that pass `--match` and `--idle`, by id, each with its coordinator.
fn find(
    cluster: &mut Cluster,
    args: &GroupDeleteArgs,
) -> anyhow::Result<BTreeMap<String, (i32, ListedGroup)>> {
    let pattern = args.pattern.clone().map(|text| whole_names([text].into_iter())).transpose()?;
    let states = &["Empty".to_owned()];
    let mut all = groups_of_all(cluster, Filter { states, kinds: &[], with_idle_times: true })?;
    all.retain(|(_, group)| pattern.as_ref().is_none_or(|it| it.is_match(&group.group_id)));
    if let Some(least) = args.idle {
        let idle_times = all.iter().filter(|(_, group)| group.group_type.as_str() != "share");
        let idle_times = Vec::from_iter(idle_times.map(|(_, group)| idle_groups::of(group)));
        if !idle_times.is_empty() && idle_times.iter().all(Option::is_none) {
            bail!(
                "the brokers tell no idle times: that needs Hutong 0.7 or later, on nodes whose \
                 clocks agree. Leave --idle out"
            );
        }
        all.retain(|(_, group)| idle_groups::of(group).is_some_and(|idle| idle >= least));
    }
    Ok(all.into_iter().map(|listed| (listed.1.group_id.to_string(), listed)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_commits_while_the_question_is_open_is_not_idle() {
        let idle_for = |ms: Option<u64>| {
            let mut group = ListedGroup::default();
            ms.into_iter().for_each(|ms| idle_groups::tell(&mut group, ms));
            group
        };
        for (before, after, is_idle) in [
            (Some(200), Some(10_100), true),
            (Some(200), Some(4000), false),
            (Some(200), None, false),
            (None, None, true),
        ] {
            let waited = Duration::from_secs(10);
            assert_eq!(has_stayed_idle(&idle_for(before), &idle_for(after), waited), is_idle);
        }
    }
}
