//! The transactions of a node in a report, all its groups together.

use std::time::Duration;

use serde::Serialize;

use crate::output::{human_age, human_count, table};
use crate::top::snapshot::Snapshot;
use crate::top::view::per_second;
use hutong_node::metrics::families::{self, Family};

/// The transactions of a node in a report of `hutong top`. The fields whose names end in `_rate`
/// are per second.
#[derive(Default, PartialEq, Serialize)]
pub struct TransactionRates {
    ids: u64,
    open: u64,
    oldest_open_seconds: f64,
    hanging: u64,
    unconfirmed: u64,
    commit_rate: f64,
    abort_rate: f64,
    timeout_rate: f64,
}

impl TransactionRates {
    /// Computes a node's figures on transactions. `rate` returns how much a counter grew per
    /// second.
    pub fn new(now: &Snapshot, rate: impl Fn(&Family) -> f64) -> TransactionRates {
        let count = |family| now.number(family, &[]) as u64;
        let ages = now.labelled(families::OLDEST_TRANSACTION, []).map(|(_, seconds)| seconds);
        TransactionRates {
            ids: count(families::TRANSACTIONAL_IDS),
            open: count(families::TRANSACTIONS_OPEN),
            oldest_open_seconds: ages.fold(0.0, f64::max),
            hanging: count(families::TRANSACTIONS_HANGING),
            unconfirmed: count(families::TRANSACTIONS_UNCONFIRMED),
            commit_rate: rate(families::TRANSACTIONS_COMMITTED),
            abort_rate: rate(families::TRANSACTIONS_ABORTED),
            timeout_rate: rate(families::TRANSACTIONS_TIMED_OUT),
        }
    }

    /// A table with one row. `None` if the node has nothing to do with transactions.
    pub fn text(&self) -> Option<String> {
        let oldest = Duration::try_from_secs_f64(self.oldest_open_seconds).unwrap_or_default();
        let columns = [
            ("TRANSACTIONAL IDS", human_count(self.ids)),
            ("OPEN", human_count(self.open)),
            ("OLDEST", if oldest.is_zero() { "-".to_owned() } else { human_age(oldest) }),
            ("HANGING", human_count(self.hanging)),
            ("UNCONFIRMED", human_count(self.unconfirmed)),
            ("COMMITS/S", per_second(self.commit_rate)),
            ("ABORTS/S", per_second(self.abort_rate)),
            ("TIME-OUTS/S", per_second(self.timeout_rate)),
        ];
        let headings = columns.each_ref().map(|(heading, _)| *heading);
        (*self != Self::default()).then(|| table(0, &headings, [columns.map(|(_, cell)| cell)]))
    }
}
