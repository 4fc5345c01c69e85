//! The `hutong transaction list` command.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kafka_protocol::messages::ListTransactionsRequest;
use serde_json::json;

use crate::group::list::one_of;
use crate::output::{human_age, or_dash, print, print_json, table};
use hutong_client::cluster::{Cluster, text};
use hutong_client::transaction::ids::{self, ListedTransaction, OPEN_STATES};
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units::duration;

/// The states of an id without an open transaction.
const IDLE_STATES: [&str; 3] = ["Empty", "CompleteCommit", "CompleteAbort"];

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
pub struct TransactionListArgs {
    /// Only ids in this state: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or
    /// CompleteAbort; may be given again for others
    #[arg(long, value_name = "STATE", value_parser = state)]
    state: Vec<String>,
    /// Only transactions that have been open for this long: 30s, 15m, 2h or 7d
    #[arg(long, value_name = "AGE", value_parser = duration)]
    older_than: Option<Duration>,
    /// Print JSON: an array with an object for each id
    #[arg(long)]
    json: bool,
}

fn state(text: &str) -> Result<String, String> {
    one_of(&[&OPEN_STATES[..], &IDLE_STATES].concat(), text)
}

/// Lists the ids in alphabetical order.
pub fn run(cluster: &mut Cluster, args: &TransactionListArgs) -> Result<()> {
    let mut states: Vec<_> = args.state.iter().map(|state| text(state)).collect();
    if states.is_empty() && args.older_than.is_some() {
        states = OPEN_STATES.map(text).into();
    }
    let request = ListTransactionsRequest::default().with_state_filters(states);
    let mut listed = ids::list(cluster, &request)?;
    let open = ids::describe_open(cluster, &listed)?;
    let age = |id: &str| open.get(id).and_then(ids::open_for);
    // Older brokers have no filter by age, so it is applied here.
    if let Some(least) = args.older_than {
        listed.retain(|id, _| age(id) >= Some(least));
    }
    if args.json {
        let objects = listed.iter().map(|(id, transaction)| {
            json!({
                "transactional_id": id,
                "state": transaction.state,
                "open_ms": age(id).map(|age| age.as_millis()),
                "producer_id": transaction.producer_id,
                "coordinator": transaction.coordinator,
            })
        });
        return print_json(&objects.collect());
    }
    if listed.is_empty() {
        let such = if request.state_filters.is_empty() { "" } else { "such " };
        return print(&format!("there are no {such}transactions\n"));
    }
    let rows = listed.iter().map(|(id, ListedTransaction { coordinator, state, producer_id })| {
        let age = or_dash(age(id).map(human_age));
        [printable(id), printable(state), age, producer_id.to_string(), coordinator.to_string()]
    });
    print(&table(0, &["TRANSACTIONAL ID", "STATE", "OPEN FOR", "PRODUCER", "COORDINATOR"], rows))
}
