//! Finds the partitions whose topic was deleted after the end of the catalog's journal.
//!
//! A deleted partition gets no marker when its transaction ends. If an older catalog brought the
//! partition back with its records, that transaction would stay open for ever, or would take the
//! outcome of a later one. So the partition comes back empty, as it does if its group's checkpoint
//! is from after the deletion.

use std::collections::{BTreeMap, BTreeSet};

use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::log::transactions::Edge;
use hutong_protocol::model::ids::PartitionKey;

/// Follows the transactions of one journal entry by entry, to find the partitions that got no
/// marker when their transaction ended.
#[derive(Debug, Default)]
pub(super) struct Unmarked {
    /// The partitions that wait for a marker, by producer id.
    waiting: BTreeMap<i64, BTreeSet<PartitionKey>>,
    pub deleted: Vec<PartitionKey>,
}

impl Unmarked {
    /// Begins with the open transactions in a checkpoint.
    pub fn after(checkpoint: &Checkpoint) -> Unmarked {
        let mut unmarked = Unmarked::default();
        // Copies of moving partitions are left out, since the source group ends their transactions.
        let moves = &checkpoint.stores.moves;
        for partition in checkpoint.partitions.iter().filter(|it| !moves.is_copying(it.key)) {
            for (producer_id, _) in partition.open_transactions() {
                if checkpoint.stores.transactions.opened(producer_id).is_some() {
                    unmarked.waiting.entry(producer_id).or_default().insert(partition.key);
                } else {
                    unmarked.deleted.push(partition.key);
                }
            }
        }
        unmarked
    }

    /// Notes an entry that begins and ends transactions in partitions (`edges`), and ends the
    /// transactions of the producers in `ended`. Its markers stand in front of its batches, which
    /// may belong to the producers' next transactions.
    pub(crate) fn note_entry(&mut self, edges: &[Edge], ended: &[i64]) {
        for marker in edges.iter().filter(|edge| edge.end.is_some()) {
            self.waiting.entry(marker.producer_id).or_default().remove(&marker.partition);
        }
        self.deleted.extend(ended.iter().filter_map(|id| self.waiting.remove(id)).flatten());
        for batch in edges.iter().filter(|edge| edge.end.is_none()) {
            self.waiting.entry(batch.producer_id).or_default().insert(batch.partition);
        }
    }
}
