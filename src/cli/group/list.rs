//! The `hutong group list` command.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::behind::Ages;
use crate::output::{human_age, or_dash, print, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_client::group::standing::{Standing, standings};
use hutong_client::queue::describe::{SHARE, sum};
use hutong_client::queue::letters::{self, LetterCount};
use hutong_client::topic::offsets::offsets;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "List all consumer groups and share groups, with their lag",
    long_about = "List all consumer groups and share groups, with their states and their lag.\n\n\
                  LAG is the number of records that a group has yet to read, and BEHIND the age of \
                  the oldest of them. That age needs the right READ on the topics, and is left out \
                  where three seconds don't suffice to find it. A lag is 'up to' a number if a \
                  member has never committed in a partition, and may have begun at its end.\n\n\
                  Groups of the type share are queues. LETTERS counts their dead letters that \
                  weren't sent back.\n\n\
                  Examples:\n\n  \
                  hutong group list\n  \
                  hutong group list --state empty --json"
)]
pub struct GroupListArgs {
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

/// Finds `text` among `words` whatever its case, and returns the word as brokers spell it. Older
/// brokers accept only that spelling.
pub fn one_of(words: &[&str], text: &str) -> Result<String, String> {
    let found = words.iter().find(|word| word.eq_ignore_ascii_case(text));
    found.map(|word| (*word).to_owned()).ok_or_else(|| format!("it is one of {}", words.join(", ")))
}

/// Lists the groups in the order of their ids.
pub fn run(cluster: &mut Cluster, args: &GroupListArgs) -> anyhow::Result<()> {
    let listed = groups_of_all(
        cluster,
        Filter { states: &args.state, kinds: &args.kind, ..Filter::default() },
    )?;
    let groups = standings(cluster, listed, |_| true);
    let lags = lags(cluster, &groups)?;
    if args.json {
        let objects = groups.iter().zip(lags).map(|(group, lag)| {
            json!({
                "group": group.id,
                "state": group.state,
                "type": group.kind,
                "protocol_type": group.protocol_type,
                "coordinator": group.coordinator,
                "lag": lag.records,
                "lag_is_upper_bound": lag.is_bound,
                "lag_ms": lag.behind.map(|age| age.as_millis()),
                "dead_letters": lag.letters.map(|count| count.letters),
            })
        });
        return print_json(&objects.collect());
    }
    if groups.is_empty() {
        return print("there are no consumer groups or share groups\n");
    }
    let headings =
        ["GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR", "LAG", "BEHIND", "LETTERS"];
    let has_queues = groups.iter().any(|group| group.kind == SHARE);
    let headings = &headings[..headings.len() - usize::from(!has_queues)];
    let rows = groups.iter().zip(lags).map(|(group, lag)| {
        let cells = [
            printable(&group.id),
            field(&group.state),
            field(&group.kind),
            field(&group.protocol_type),
            group.coordinator.to_string(),
            up_to(lag.is_bound, or_dash(lag.records)),
            or_dash(lag.behind.map(human_age)),
            or_dash(lag.letters.map(|count| up_to(count.is_bound, count.letters.to_string()))),
        ];
        cells.into_iter().take(headings.len())
    });
    print(&table(0, headings, rows))
}

/// Marks an amount that is only an upper bound.
pub fn up_to(is_bound: bool, amount: String) -> String {
    if is_bound { format!("up to {amount}") } else { amount }
}

/// How far a group is behind, as far as that is known.
struct Lag {
    /// How many records the group has yet to read.
    records: Option<i64>,
    /// Whether there may be fewer such records.
    is_bound: bool,
    /// The age of the oldest record that the group has yet to read.
    behind: Option<Duration>,
    /// The dead letters of a share group that weren't sent back.
    letters: Option<LetterCount>,
}

fn lags(cluster: &mut Cluster, groups: &[Standing]) -> anyhow::Result<Vec<Lag>> {
    let mut names = letters::topics_of(groups);
    names.extend(groups.iter().flat_map(Standing::topics));
    let topics =
        cluster.metadata(Some(&Vec::from_iter(names.into_iter().map(String::from))))?.topics;
    let ends = offsets(cluster, &topics);
    let mut ages = Ages::new(&topics);
    let lags = groups.iter().map(|group| {
        let lag = group.lag(&ends, None);
        let behind = match sum(group.queues.values()) {
            Some(state) => Some(Duration::from_millis(state.age_ms as u64)),
            None => lag.and_then(|_| ages.oldest(cluster, group.unread(&ends))),
        };
        let is_bound = lag.is_some() && group.is_lag_bound(&ends, None);
        let letters = letters::count(cluster, group, groups, &ends);
        Lag { records: lag, is_bound, behind, letters }
    });
    Ok(lags.collect())
}

/// A table cell with the text of a broker's field. It is a dash if the field is empty, as when an
/// older broker doesn't send it.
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
