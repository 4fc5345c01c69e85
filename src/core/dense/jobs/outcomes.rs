//! The outcomes of a partition's transactions, for a round of compaction.

use rustc_hash::FxHashSet;

use crate::partition::transactions::Aborted;
use hutong_protocol::kafka::record_batch::BatchHeader;

/// Tells compaction which transactions were aborted. A round ends before the last stable offset, so
/// every other transaction is committed.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// The aborted transactions, sorted by producer and then by offset.
    aborted: Vec<Aborted>,
    /// The producers of which compaction has kept a batch since their last transaction marker.
    with_batches: FxHashSet<i64>,
}

impl Outcomes {
    /// Takes all aborted transactions that begin before the end of the round, in any order.
    pub fn new(aborted: Vec<Aborted>) -> Outcomes {
        Outcomes { aborted, with_batches: FxHashSet::default() }
    }

    /// Prepares for a round of compaction. The list of aborted transactions may be long, so the
    /// job's thread sorts it rather than the shard.
    pub(super) fn begin(&mut self) {
        self.aborted.sort_unstable_by_key(|aborted| (aborted.producer_id, aborted.marker));
    }

    /// Whether a batch has records of an aborted transaction.
    pub(super) fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let producer_id = batch.producer_id;
        let offset = batch.base_offset;
        let has_ended =
            |aborted: &Aborted| (aborted.producer_id, aborted.marker.0) <= (producer_id, offset);
        let next = self.aborted.get(self.aborted.partition_point(has_ended));
        batch.is_transactional()
            && next.is_some_and(|aborted| {
                aborted.producer_id == producer_id && aborted.first.0 <= offset
            })
    }

    /// Notes that compaction keeps records of this batch.
    pub(super) fn keep(&mut self, batch: &BatchHeader) {
        if batch.is_transactional() {
            self.with_batches.insert(batch.producer_id);
        }
    }

    /// Notes a transaction marker. Returns whether compaction has kept a batch of its transaction.
    pub(super) fn end(&mut self, marker: &BatchHeader) -> bool {
        self.with_batches.remove(&marker.producer_id)
    }
}
