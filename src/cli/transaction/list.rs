//! The `hutong transaction list` command.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use kafka_protocol::messages::ListTransactionsRequest;
use serde_json::json;

use super::ids::{self, Listed, OPEN_STATES};
use crate::cli::group::list::one_of;
use crate::cli::group::target::age;
use crate::cli::output::{human_age, or_dash, print, print_json, table};
use hutong_client::cluster::{Cluster, text};
use hutong_protocol::model::text::printable;

/// The states of an id without an open transaction.
const IDLE_STATES: [&str; 3] = ["Empty", "CompleteCommit", "CompleteAbort"];
/// The number of ids in one request. They fit even if each has the greatest length.
const IDS_PER_REQUEST: usize = 500;

#[derive(Debug, Args)]
#[command(
    about = "List the transactional ids of all brokers",
    long_about = "List the transactional ids of all brokers, each with the state of its latest \
                  transaction.\n\n\
                  Examples:\n\n  \
                  hutong transaction list\n  \
                  hutong transaction list --state ongoing --json\n  \
                  hutong transaction list --older-than 5m"
)]
pub struct ListArgs {
    /// Only ids in this state: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or
    /// CompleteAbort; may be given again for others
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<String>,
    /// Only transactions that have been open for this long: 30s, 15m, 2h or 7d
    #[arg(long, value_name = "AGE", value_parser = age)]
    older_than: Option<Duration>,
    /// Print JSON: an array with an object for each id
    #[arg(long)]
    json: bool,
}

fn state(text: &str) -> Result<String, String> {
    one_of(&[&OPEN_STATES[..], &IDLE_STATES].concat(), text)
}

/// Lists the ids in alphabetical order.
pub fn run(cluster: &mut Cluster, args: &ListArgs) -> Result<()> {
    let mut states: Vec<_> = args.state.iter().map(|state| text(state)).collect();
    if states.is_empty() && args.older_than.is_some() {
        states = OPEN_STATES.map(text).into();
    }
    let request = ListTransactionsRequest::default().with_state_filters(states);
    let mut listed = ids::list(cluster, &request)?;
    let ages = ages(cluster, &listed)?;
    // Older brokers have no filter by age, so it is applied here.
    if let Some(least) = args.older_than {
        listed.retain(|id, _| ages.get(id).is_some_and(|age| *age >= least));
    }
    if args.json {
        let objects = listed.iter().map(|(id, it)| {
            json!({
                "transactional_id": id,
                "state": it.state,
                "open_ms": ages.get(id).map(Duration::as_millis),
                "producer_id": it.producer_id,
                "coordinator": it.coordinator,
            })
        });
        return print_json(&objects.collect());
    }
    if listed.is_empty() {
        let such = if request.state_filters.is_empty() { "" } else { "such " };
        return print(&format!("there are no {such}transactions\n"));
    }
    let rows = listed.iter().map(|(id, Listed { coordinator, state, producer_id })| {
        let age = or_dash(ages.get(id).copied().map(human_age));
        [printable(id), printable(state), age, producer_id.to_string(), coordinator.to_string()]
    });
    print(&table(0, &["TRANSACTIONAL ID", "STATE", "OPEN FOR", "PRODUCER", "COORDINATOR"], rows))
}

/// The ages of the open transactions, which a list doesn't tell.
fn ages(
    cluster: &mut Cluster,
    listed: &BTreeMap<String, Listed>,
) -> Result<BTreeMap<String, Duration>> {
    let mut open: BTreeMap<i32, Vec<&str>> = BTreeMap::new();
    for (id, it) in listed.iter().filter(|(_, it)| OPEN_STATES.contains(&it.state.as_str())) {
        open.entry(it.coordinator).or_default().push(id);
    }
    let mut ages = BTreeMap::new();
    for (broker, open) in open {
        for some in open.chunks(IDS_PER_REQUEST) {
            let answer = cluster.broker(broker)?.send(&ids::describe_request(some))?;
            for mut found in answer.transaction_states {
                let id = found.transactional_id.to_string();
                // The coordinator may have moved since the list was made.
                if found.error_code != 0 {
                    found = ids::describe(cluster, &id)
                        .with_context(|| format!("can't describe transaction {id}"))?;
                }
                ages.extend(ids::open_for(&found).map(|age| (id, age)));
            }
        }
    }
    Ok(ages)
}
