//! The transactions that are open.

use kafka_protocol::messages::ListTransactionsRequest;
use serde_json::{Value, json};

use super::{Form, Result, Visitor, table};
use hutong_client::cluster::text;
use hutong_client::transaction::ids::{self, OPEN_STATES};

/// How many topics the list shows for each transaction.
const TOPICS_NAMED: usize = 3;

/// The open transactions that fit the filter.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    visitor.check_majority()?;
    let request =
        ListTransactionsRequest::default().with_state_filters(OPEN_STATES.map(text).into());
    let listed = ids::list(&mut visitor.cluster, &request)?;
    let open = ids::describe_open(&mut visitor.cluster, &listed)?;
    let rows = open.iter().filter_map(|(id, transaction)| {
        let topics = transaction.topics.iter().take(TOPICS_NAMED).map(|topic| topic.topic.as_str());
        Some(json!({
            "name": id,
            "state": transaction.transaction_state.as_str(),
            "began": ids::began(transaction)?,
            "ageMs": ids::open_for(transaction)?.as_millis(),
            "timeoutMs": transaction.transaction_timeout_ms,
            "topics": topics.collect::<Value>(),
            "moreTopics": transaction.topics.len().saturating_sub(TOPICS_NAMED),
        }))
    });
    Ok(table(form, rows))
}
