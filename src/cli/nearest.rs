//! Finds the topic or the group that a misspelt name may stand for.

use anyhow::{Result, anyhow};

use super::output::StdoutClosed;
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_client::connection::ClientError;
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_client::topic::metadata::name;
use hutong_protocol::model::words::nearest;

/// A question such as `; did you mean orders?` for a misspelt topic. It is empty if all typed
/// topics exist, if no other name is similar, or if the cluster doesn't list its topics.
pub fn topic(cluster: &mut Cluster, typed: &[String]) -> String {
    let topics = cluster.metadata(None).map(|answer| answer.topics).unwrap_or_default();
    question(typed, &Vec::from_iter(topics.iter().map(name)))
}

/// A question such as `; did you mean billing?` for a misspelt group. It is empty if all typed
/// groups exist, if no other name is similar, or if the cluster doesn't list its groups.
pub fn group(cluster: &mut Cluster, typed: &[String]) -> String {
    let groups = groups_of_all(cluster, Filter::default()).unwrap_or_default();
    question(typed, &Vec::from_iter(groups.iter().map(|(_, group)| group.group_id.to_string())))
}

fn question(typed: &[String], all: &[String]) -> String {
    let mut missing = typed.iter().filter(|name| !all.contains(name));
    let meant = missing.find_map(|name| nearest(name, all.iter().map(String::as_str)));
    meant.map_or(String::new(), |name| format!("; did you mean {name}?"))
}

/// Adds a "did you mean" question to the error of a command, if a misspelt name may be its cause.
pub fn ask_after(outcome: Result<()>, question: impl FnOnce() -> String) -> Result<()> {
    outcome.map_err(|error| {
        let is_other = |cause: &(dyn std::error::Error + 'static)| {
            cause.is::<ClientError>() || cause.is::<UsageError>() || cause.is::<StdoutClosed>()
        };
        let question = if error.chain().any(is_other) { String::new() } else { question() };
        match question.is_empty() {
            true => error,
            false => anyhow!("{}{question}", format!("{error:#}").trim_end_matches('.')),
        }
    })
}
