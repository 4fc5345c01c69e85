//! The outcomes of a partition's transactions, for a round of compaction.

use rustc_hash::FxHashSet;

use crate::partition::transactions::Aborted;
use hutong_protocol::kafka::record_batch::BatchHeader;

/// A round ends before the stable offset. So each transaction that isn't aborted is committed.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// Sorted by producer, then by offset.
    aborted: Vec<Aborted>,
    /// The producers of which a batch has stayed since their last marker.
    with_batches: FxHashSet<i64>,
}

impl Outcomes {
    /// Takes all aborted transactions that begin before the end of the round, in any order.
    pub fn new(aborted: Vec<Aborted>) -> Outcomes {
        Outcomes { aborted, with_batches: FxHashSet::default() }
    }

    /// Begins the round. The list may be long, so the job sorts it and not the shard.
    pub(super) fn begin(&mut self) {
        self.aborted.sort_unstable_by_key(|it| (it.producer_id, it.marker));
    }

    /// Whether a batch has records of an aborted transaction.
    pub(super) fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let (producer_id, offset) = (batch.producer_id, batch.base_offset);
        let has_ended = |it: &Aborted| (it.producer_id, it.marker.0) <= (producer_id, offset);
        let next = self.aborted.get(self.aborted.partition_point(has_ended));
        batch.is_transactional()
            && next.is_some_and(|it| it.producer_id == producer_id && it.first.0 <= offset)
    }

    /// Notes that records of this batch stay.
    pub(super) fn keep(&mut self, batch: &BatchHeader) {
        if batch.is_transactional() {
            self.with_batches.insert(batch.producer_id);
        }
    }

    /// Notes a marker. Returns whether a batch of its transaction stays.
    pub(super) fn end(&mut self, marker: &BatchHeader) -> bool {
        self.with_batches.remove(&marker.producer_id)
    }
}
