//! Asks coordinators about transactional ids.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, ListTransactionsRequest, TransactionalId,
};

use crate::cluster::{Cluster, text};
use crate::connection::check;
use crate::group::coordinator::{Subject, retry_while};
use crate::records::now_ms;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The state of a transaction that nobody has decided yet.
pub const ONGOING: &str = "Ongoing";
/// The states in which a transaction may hold consumers back.
pub const OPEN_STATES: [&str; 4] = [ONGOING, "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
/// The most transactional ids in one request. So many fit even if each has the greatest length.
const IDS_PER_REQUEST: usize = 500;

/// A transactional id in a broker's list.
pub struct ListedTransaction {
    pub coordinator: i32,
    pub state: String,
    pub producer_id: i64,
}

/// Asks every broker for the ids that pass the request's filters.
pub fn list(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> Result<BTreeMap<String, ListedTransaction>> {
    let mut found = BTreeMap::new();
    for broker in cluster.metadata(Some(&[]))?.brokers {
        let coordinator = *broker.node_id;
        let connection = cluster.broker(coordinator)?;
        let answer = retry_while(
            || Ok(connection.send(request)?),
            |answer| ErrorCode(answer.error_code) == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        )?;
        check(answer.error_code, None)
            .with_context(|| format!("broker {coordinator} can't list its transactions"))?;
        for told in answer.transaction_states {
            let state = told.transaction_state.to_string();
            let listed = ListedTransaction { coordinator, state, producer_id: *told.producer_id };
            found.insert(told.transactional_id.to_string(), listed);
        }
    }
    Ok(found)
}

/// The request that asks a coordinator about these ids.
fn describe_request(ids: &[&str]) -> DescribeTransactionsRequest {
    let ids = ids.iter().map(|id| TransactionalId(text(id)));
    DescribeTransactionsRequest::default().with_transactional_ids(ids.collect())
}

/// Asks an id's coordinator about it. An unknown id is an error.
pub fn describe(cluster: &mut Cluster, id: &str) -> Result<TransactionState> {
    let mut answer = Subject::Transaction(id).ask(cluster, &describe_request(&[id]), |answer| {
        answer.transaction_states.iter().map(|told| told.error_code).collect()
    })?;
    let found = answer.transaction_states.pop().context("the answer leaves it out")?;
    ensure!(
        ErrorCode(found.error_code) != ErrorCode::TRANSACTIONAL_ID_NOT_FOUND,
        "there is no such transactional id; 'hutong transaction list' shows those that exist"
    );
    check(found.error_code, None)?;
    Ok(found)
}

/// When the open transaction began, in milliseconds since 1970. `None` if none is open.
pub fn began(found: &TransactionState) -> Option<i64> {
    let is_open = OPEN_STATES.contains(&found.transaction_state.as_str());
    Some(found.transaction_start_time_ms).filter(|began| is_open && *began >= 0)
}

/// How long the transaction has been open, by this machine's clock.
pub fn open_for(found: &TransactionState) -> Option<Duration> {
    began(found).map(|began| Duration::from_millis((now_ms() - began).max(0) as u64))
}

/// Requests the details that ListTransactions lacks for its open transactions, such as their ages.
pub fn describe_open(
    cluster: &mut Cluster,
    listed: &BTreeMap<String, ListedTransaction>,
) -> Result<BTreeMap<String, TransactionState>> {
    let mut open: BTreeMap<i32, Vec<&str>> = BTreeMap::new();
    for (id, transaction) in
        listed.iter().filter(|(_, transaction)| OPEN_STATES.contains(&transaction.state.as_str()))
    {
        open.entry(transaction.coordinator).or_default().push(id);
    }
    let mut described = BTreeMap::new();
    for (broker, open) in open {
        for some in open.chunks(IDS_PER_REQUEST) {
            let answer = cluster.broker(broker)?.send(&describe_request(some))?;
            for mut found in answer.transaction_states {
                let id = found.transactional_id.to_string();
                // The coordinator may have moved since the list was made.
                if found.error_code != 0 {
                    found = describe(cluster, &id)
                        .with_context(|| format!("can't describe transaction {id}"))?;
                }
                described.insert(id, found);
            }
        }
    }
    Ok(described)
}
