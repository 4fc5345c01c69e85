//! Remembers the batches of idempotent producers that a shard has refused for the moment, for
//! example because their partition was about to arrive, or because the disk was full.
//!
//! A producer has several batches in flight, so its next ones may arrive when the cause is gone.
//! They get the same error, and the producer sends them all again in order. If they got an
//! out-of-order error instead, librdkafka would abort its transaction. And a partition that doesn't
//! know the producer yet would append them, and could then never accept the first batch.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use crate::metadata::Catalog;
use crate::partition::producers::Sequence;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::request_queue::{QueuedBatch, RequestQueue};
use crate::shard::log::restored_ends::RestoredEnds;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::limits::{PRODUCER_BATCHES_REMEMBERED, REFUSED_BATCHES_MAX};
use hutong_protocol::model::ids::FirstKey;

/// The earliest refused batch for each producer id and partition.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    all: FxHashMap<(i64, FirstKey), Refused>,
    /// The keys of `all`, the oldest first.
    order: VecDeque<(i64, FirstKey)>,
    /// Allows the gaps in sequence numbers that a restore from the trash has caused.
    pub(crate) restored: RestoredEnds,
}

#[derive(Debug)]
struct Refused {
    epoch: i16,
    sequence: i32,
    code: ErrorCode,
    /// How many more later batches get the same error. The limit is what a producer may have in
    /// flight. Another node may have accepted the refused batch long ago, so a real gap must not
    /// stay hidden for longer.
    later_left: usize,
}

impl RefusedBatches {
    /// Notes that a batch has got an error after which its producer sends it again.
    pub fn note(&mut self, key: FirstKey, batch: &BatchHeader, outcome: ProduceOutcome) {
        if batch.producer_id < 0 {
            return;
        }
        let (id, epoch) = ((batch.producer_id, key), batch.producer_epoch);
        let sequence = match self.all.get(&id) {
            // A fenced producer must not make the shard forget a batch of its successor.
            Some(earlier) if earlier.epoch > epoch => return,
            Some(earlier) if earlier.epoch == epoch => earlier.sequence.min(batch.base_sequence),
            _ => batch.base_sequence,
        };
        let code = outcome.code();
        let refused =
            Refused { epoch, sequence, code, later_left: PRODUCER_BATCHES_REMEMBERED - 1 };
        if self.all.insert(id, refused).is_none() {
            self.order.push_back(id);
        }
        if self.order.len() > REFUSED_BATCHES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.all.remove(&oldest);
        }
    }

    /// Takes the batches that `is_refused` chooses out of a queue, and notes their error.
    pub(crate) fn take_from(
        &mut self,
        queue: &mut RequestQueue,
        catalog: &Catalog,
        outcome: ProduceOutcome,
        mut is_refused: impl FnMut(&QueuedBatch, &[u8]) -> bool,
    ) -> Vec<QueuedBatch> {
        queue.take_if(|batch, bytes| {
            let leaves = is_refused(batch, bytes);
            if leaves
                && !batch.is_mirrored
                && let Some(placement) = catalog.placement(batch.key)
                && let Some(header) = BatchHeader::read(bytes)
            {
                self.note(placement.first_key, &header, outcome);
            }
            leaves
        })
    }

    /// For a batch with a gap in its sequence numbers: the error of an earlier refused batch, if
    /// that refusal may explain the gap.
    #[cold]
    pub fn repeat_for(&mut self, key: FirstKey, batch: Sequence) -> Option<ErrorCode> {
        let refused = self.all.get_mut(&(batch.producer_id, key))?;
        if refused.epoch != batch.epoch || refused.sequence >= batch.first {
            return None;
        }
        refused.later_left = refused.later_left.checked_sub(1)?;
        Some(refused.code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::kafka::record_batch::{Producer, build_batch};

    #[test]
    fn only_later_batches_of_the_same_epoch_wait_and_the_oldest_refusal_makes_room() {
        let (mut refused, key) = (RefusedBatches::default(), FirstKey(1));
        let code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        for id in 0..=REFUSED_BATCHES_MAX as i64 {
            for base_sequence in [3, 4] {
                let batch =
                    build_batch(&[(None, b"")], 0, Producer { id, epoch: 0, base_sequence });
                refused.note(key, &BatchHeader::read(&batch).unwrap(), ProduceOutcome::Elsewhere);
            }
        }
        let found =
            [(0, 0, 4), (1, 0, 3), (1, 1, 4), (1, 0, 4)].map(|(producer_id, epoch, first)| {
                refused.repeat_for(key, Sequence { producer_id, epoch, first, count: 1 })
            });
        assert_eq!(found, [None, None, None, Some(code)]);
    }

    #[test]
    fn a_refusal_of_an_older_epoch_replaces_none_of_a_newer_one() {
        let (mut refused, key) = (RefusedBatches::default(), FirstKey(1));
        for epoch in [0, 1, 0] {
            let batch = build_batch(&[(None, b"")], 0, Producer { id: 7, epoch, base_sequence: 0 });
            refused.note(key, &BatchHeader::read(&batch).unwrap(), ProduceOutcome::NoSpace);
        }
        let second = Sequence { producer_id: 7, epoch: 1, first: 1, count: 1 };
        assert_eq!(refused.repeat_for(key, second), Some(ErrorCode::KAFKA_STORAGE_ERROR));
    }
}
