//! The `hutong group list` command.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use crate::cli::output::{print, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "List the groups of all brokers",
    long_about = "List the groups of all brokers, with their states.\n\n\
                  Examples:\n\n  \
                  hutong group list\n  \
                  hutong group list --state empty --json"
)]
pub struct ListArgs {
    /// Only groups in this state: Empty, PreparingRebalance, CompletingRebalance, Assigning,
    /// Reconciling or Stable
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<String>,
    /// Only groups that use this protocol: classic, consumer or share
    #[arg(long = "type", value_name = "TYPE", value_parser = kind)]
    kind: Vec<String>,
    /// Print JSON: an array with an object for each group
    #[arg(long)]
    json: bool,
}

/// All states that a group can have, in Hutong and in any Kafka.
const STATES: [&str; 8] = [
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "Stable",
    "Dead",
    "NotReady",
];
/// All protocols that a group can use.
const KINDS: [&str; 4] = ["classic", "consumer", "share", "streams"];

fn state(text: &str) -> Result<String, String> {
    one_of(&STATES, text)
}

fn kind(text: &str) -> Result<String, String> {
    one_of(&KINDS, text)
}

/// Finds the word whatever its case, and returns it as brokers spell it. Older brokers accept only
/// that spelling.
pub fn one_of(words: &[&str], text: &str) -> Result<String, String> {
    let found = words.iter().find(|word| word.eq_ignore_ascii_case(text));
    found.map(|word| (*word).to_owned()).ok_or_else(|| format!("it is one of {}", words.join(", ")))
}

/// Lists the groups in the order of their ids.
pub fn run(cluster: &mut Cluster, args: &ListArgs) -> anyhow::Result<()> {
    let mut groups = BTreeMap::new();
    let filter = Filter { states: &args.state, kinds: &args.kind };
    for (broker, group) in groups_of_all(cluster, filter)? {
        groups.insert(group.group_id.to_string(), (broker, group));
    }
    if args.json {
        let objects = groups.iter().map(|(id, (broker, group))| {
            json!({
                "group": id,
                "state": group.group_state.to_string(),
                "type": group.group_type.to_string(),
                "protocol_type": group.protocol_type.to_string(),
                "coordinator": broker,
            })
        });
        return print_json(&objects.collect());
    }
    if groups.is_empty() {
        return print("there are no groups\n");
    }
    let rows = groups.iter().map(|(id, (broker, it))| {
        let (state, kind) = (field(&it.group_state), field(&it.group_type));
        [printable(id), state, kind, field(&it.protocol_type), broker.to_string()]
    });
    print(&table(0, &["GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR"], rows))
}

/// The text, or a dash if it is empty. It is, if an older broker doesn't send the field.
pub fn field(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { printable(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_and_protocols_are_spelled_as_brokers_do() {
        assert_eq!(state("preparingrebalance"), Ok("PreparingRebalance".to_owned()));
        assert_eq!(kind("CONSUMER"), Ok("consumer".to_owned()));
        assert!(state("stabel").is_err_and(|why| why.contains("Stable")));
        assert!(kind("").is_err());
    }
}
