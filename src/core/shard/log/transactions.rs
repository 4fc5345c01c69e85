//! The transactions of a log, and what its entries do to them when they are applied.

use crate::partition::Partition;
use crate::shard::log::Log;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::state_budget::BudgetUser;
use crate::transactions::{Numbers, TransactionLeader};
use hutong_protocol::model::ids::{ConnectionId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// The shortest time between two counts of aborted transactions. A count visits every partition.
const COUNT_MS: u32 = 10_000;

/// The counts of a group's transactions.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    /// The counters of ended transactions, summed over all terms in which this node has led the
    /// group.
    ended: Numbers,
    /// How many aborted transactions the partitions kept at the last count.
    aborted: usize,
    /// When the aborted transactions may be counted again.
    next_count: Time,
    has_too_many: bool,
}

/// A batch that begins or ends a transaction in its partition.
#[derive(Clone, Copy, Debug)]
pub struct Edge {
    pub partition: PartitionKey,
    pub producer_id: i64,
    pub offset: Offset,
    /// Set if the batch is a marker, which ends the transaction.
    pub end: Option<TransactionEnd>,
}

/// How a marker ends its transaction.
#[derive(Clone, Copy, Debug)]
pub struct TransactionEnd {
    /// False for an abort.
    pub commit: bool,
    pub coordinator_epoch: i32,
}

impl Log {
    /// Calls [`Log::lead`] for transactions. `older` returns the newest connection that was open
    /// while another node may have led.
    pub(crate) fn lead_transactions(
        &mut self,
        now: Now,
        older: impl FnOnce() -> Option<ConnectionId>,
    ) -> bool {
        self.lead(|log, term| {
            let store = &log.stores.transactions;
            // Copies of moving partitions are left out, since the source group ends their
            // transactions.
            let own = log
                .partitions
                .iter()
                .filter(|partition| !log.stores.moves.is_copying(partition.key));
            let written = own.flat_map(|partition| {
                partition.open_transactions().map(|(producer_id, _)| (producer_id, partition.key))
            });
            let older = if store.is_empty() { None } else { older() };
            let mut leader = TransactionLeader::recover(log.id, term, store, written, older, now);
            leader.bounds = log.transaction_bounds();
            leader
        })
    }

    /// Tells the leader of transactions that its batch with this number was applied.
    pub(crate) fn transactions_applied(&mut self, batch: u64) {
        if let Some(leader) = &mut self.leaders.transactions.leader {
            leader.applied(batch, &mut self.transaction_counts.ended);
        }
    }

    fn aborted_kept(&self) -> usize {
        self.partitions.iter().map(Partition::aborted_count).sum()
    }

    /// Whether so many aborted transactions are kept that no new ones may begin.
    pub(crate) fn has_too_many_aborted(&mut self, now: Time) -> bool {
        if now >= self.transaction_counts.next_count {
            self.transaction_counts.aborted = self.aborted_kept();
            self.transaction_counts.next_count = now.after_ms(COUNT_MS);
        }
        let most = self.state_room().max(BudgetUser::Aborted).min(self.memory.aborted_transactions);
        self.transaction_counts.has_too_many = self.transaction_counts.aborted >= most;
        self.had_too_many_aborted()
    }

    /// Whether the last count found too many aborted transactions for new ones to begin.
    pub(crate) fn had_too_many_aborted(&self) -> bool {
        self.transaction_counts.has_too_many
    }

    /// How many aborted transactions the last count has found.
    pub(super) fn aborted_counted(&self) -> usize {
        self.transaction_counts.aborted
    }

    /// Counts the aborted transactions again, if there were any. Retention may have deleted some,
    /// while no new transaction has asked for a count.
    pub(super) fn recount_aborted(&mut self) {
        if self.transaction_counts.aborted > 0 {
            self.transaction_counts.aborted = self.aborted_kept();
        }
    }

    /// The group's transactions, for the metrics. Only the leader has gauges.
    pub fn transaction_numbers(&self, now: Wallclock) -> Numbers {
        let ended = self.transaction_counts.ended;
        self.leaders.transactions.leader.as_ref().map_or(ended, |leader| Numbers {
            aborted_kept: self.aborted_kept() as u64,
            ..leader.numbers(&self.stores.transactions, ended, now)
        })
    }
}

/// Begins and ends the transactions of an applied entry, which moves the last stable offsets. The
/// caller must advance the high watermarks before anything is read.
#[inline]
pub(crate) fn apply_edges(edges: &[Edge], partitions: &mut Partitions) {
    for edge in edges {
        let Some(partition) = partitions.by_key_mut(edge.partition) else { continue };
        match edge.end {
            None => partition.begin_transaction(edge.producer_id, edge.offset),
            Some(TransactionEnd { commit, coordinator_epoch }) => {
                partition.end_transaction(edge.producer_id, edge.offset, commit);
                partition.producers.marked(edge.producer_id, coordinator_epoch);
            }
        }
    }
}
