//! The transactions of a log, and what its entries do to them when they are applied.

use crate::coordinator;
use crate::journal::page::Page;
use crate::partition::Partition;
use crate::shard::log::Log;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::partitions::Partitions;
use crate::transactions::{Leader, Numbers, Record, Store};
use hutong_protocol::limits::ABORTED_TRANSACTIONS_MAX;
use hutong_protocol::model::ids::{ConnectionId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// How often aborted transactions are counted at most. That looks at every partition.
const COUNT_MS: u32 = 10_000;

/// A group's transactions.
#[derive(Debug, Default)]
pub struct GroupTransactions {
    pub store: Store,
    /// It is there while this node leads, once the shard has had to do with transactions.
    pub leader: Option<Box<Leader>>,
    /// The counters of earlier leaders on this node.
    counted: Numbers,
    /// How many aborted transactions the partitions keep, and when they are counted again.
    aborted: (usize, Time),
}

/// A batch that begins or ends a transaction in its partition.
#[derive(Clone, Copy, Debug)]
pub struct Edge {
    pub partition: PartitionKey,
    pub producer_id: i64,
    pub offset: Offset,
    /// For a marker: whether it commits, and the coordinator's epoch.
    pub end: Option<(bool, i32)>,
}

impl GroupTransactions {
    /// Continues from a checkpoint's store.
    pub fn new(store: Store) -> GroupTransactions {
        GroupTransactions { store, ..GroupTransactions::default() }
    }

    /// Drops the leader, with all decisions that aren't in the journal.
    pub(crate) fn resign(&mut self) {
        if let Some(leader) = self.leader.take() {
            self.counted = leader.counted();
        }
    }
}

impl<P: Page> Log<P> {
    /// Creates or drops the leader of transactions, so that there is one just while this node
    /// leads.
    pub(crate) fn lead_transactions(
        &mut self,
        now: Now,
        older: impl FnOnce() -> Option<ConnectionId>,
    ) {
        let term = self.replica.term();
        let led =
            (self.is_serving() && self.is_current() && self.replica.is_leader()).then_some(term);
        if self.transactions.leader.as_ref().map(|leader| leader.term()) == led {
            return;
        }
        self.transactions.resign();
        self.control.retain(|item| !matches!(item, ControlItem::Transactions(_)));
        if led.is_some() {
            let GroupTransactions { store, counted, .. } = &self.transactions;
            let written = self.partitions.iter().flat_map(|partition| {
                partition.open_transactions().map(|(producer_id, _)| (producer_id, partition.key))
            });
            let older = if store.is_empty() { None } else { older() };
            let leader = Leader::recover((self.id, term), store, written, older, *counted, now);
            self.transactions.leader = Some(Box::new(leader));
        }
    }

    fn aborted_kept(&self) -> usize {
        self.partitions.iter().map(Partition::aborted_count).sum()
    }

    /// Whether so many aborted transactions are kept that no new ones may begin.
    pub(crate) fn has_too_many_aborted(&mut self, now: Time) -> bool {
        if now >= self.transactions.aborted.1 {
            self.transactions.aborted = (self.aborted_kept(), now.after_ms(COUNT_MS));
        }
        self.transactions.aborted.0 >= ABORTED_TRANSACTIONS_MAX
    }

    /// The group's transactions, for the metrics. Only the leader has gauges.
    pub fn transaction_numbers(&self, now: Wallclock) -> Numbers {
        let GroupTransactions { store, leader, counted, .. } = &self.transactions;
        leader.as_ref().map_or(*counted, |leader| Numbers {
            aborted_kept: self.aborted_kept() as u64,
            ..leader.numbers(store, now)
        })
    }
}

/// Moves the stable offsets. The high watermarks must follow in the same step.
#[inline]
pub(crate) fn apply_edges(edges: &[Edge], partitions: &mut Partitions) {
    for edge in edges {
        let Some(partition) = partitions.by_key_mut(edge.partition) else { continue };
        match edge.end {
            None => partition.begin_transaction(edge.producer_id, edge.offset),
            Some((commit, coordinator_epoch)) => {
                partition.end_transaction(edge.producer_id, edge.offset, commit);
                partition.producers.marked(edge.producer_id, coordinator_epoch);
            }
        }
    }
}

/// Applies records about transactions.
///
/// # Errors
/// Why a record can't be decoded. Those before it are applied.
pub(crate) fn apply_records(
    data: &[u8],
    store: &mut Store,
    consumer_groups: &mut coordinator::Store,
) -> Result<(), String> {
    for record in Record::decode_all(data) {
        let record = record.map_err(|why| format!("in a record about transactions, {why}"))?;
        if let Record::Ended { producer_id, commit } = record {
            consumer_groups.end_transaction(producer_id, commit);
        }
        store.apply(record);
    }
    Ok(())
}

/// Applies records about consumer groups, except for offsets whose transaction has ended while
/// they waited for the journal. Nothing would ever commit or drop those.
///
/// # Errors
/// Why a record can't be decoded. Those before it are applied.
pub(crate) fn apply_group_records(
    data: &[u8],
    store: &Store,
    consumer_groups: &mut coordinator::Store,
) -> Result<(), String> {
    for record in coordinator::Record::decode_all(data) {
        let record = record.map_err(|why| format!("in a record about consumer groups, {why}"))?;
        if let coordinator::Record::OffsetsStaged { producer_id, number, .. } = record
            && store.opened(producer_id).is_none_or(|opened| opened.number != number)
        {
            continue;
        }
        consumer_groups.apply(record);
    }
    Ok(())
}
