//! Takes the batches of aborted transactions out of what a reader of committed records gets.
//!
//! Kafka sends them, and lists their transactions for the client to filter. Some clients get that
//! wrong: kafkajs takes one item of the list for each record, and platformatic keeps one item for
//! each producer. Here no client has anything left to filter.
//!
//! Markers stay, and clients expect an item in the list for each abort marker. That item names the
//! marker's own offset, where the transaction begins in this answer. With the true first offset,
//! kafkajs could take an item after its marker, and drop the producer's next committed records.

use std::ops::Range;

use crate::journal::page::Page;
use crate::kafka::control_batch::{MARKER_BYTES, Marker};
use crate::kafka::fetch::AbortedTransaction;
use crate::kafka::record_batch::{self, BatchHeader};
use crate::model::position::Offset;
use crate::partition::Partition;
use crate::shard::clients::fetch::reader::Piece;

/// How many abort markers a partition's answer has, and so how long its list is. Further ones are
/// left out like the records of their transactions.
const FETCH_ABORTED_MAX: usize = 10_000;

/// What is left of the batches that one reader has taken.
#[derive(Clone, Debug)]
pub struct Sieve<P> {
    pub pieces: Vec<Piece<P>>,
    listed: Vec<AbortedTransaction>,
    /// The last batch that was taken, if it is left out.
    omitted_end: Option<BatchHeader>,
}

impl<P> Default for Sieve<P> {
    fn default() -> Self {
        Sieve { pieces: Vec::new(), listed: Vec::new(), omitted_end: None }
    }
}

impl<P: Page> Sieve<P> {
    /// Adds the next pieces, and leaves out the batches that were aborted among these `offsets`.
    pub fn add(&mut self, pieces: &[Piece<P>], offsets: Range<Offset>, partition: &Partition) {
        let mut aborted = aborted_batches(pieces, offsets, partition).into_iter().peekable();
        for piece in pieces {
            let (records, mut kept_from) = (piece.bytes(), 0);
            for (range, batch) in record_batch::batches(records) {
                let is_abort = Marker::read(&records[range.clone()]).is_some_and(|it| !it.commit);
                // The last place in the list is for the stand-in.
                let is_omitted = aborted.next_if_eq(&batch.base_offset).is_some()
                    || (is_abort && self.listed.len() + 1 == FETCH_ABORTED_MAX);
                self.omitted_end = is_omitted.then_some(batch);
                if is_omitted {
                    self.keep(piece, kept_from..range.start);
                    kept_from = range.end;
                } else if is_abort {
                    self.listed.push(item_for(&batch));
                }
            }
            self.keep(piece, kept_from..records.len());
        }
    }

    fn keep(&mut self, piece: &Piece<P>, part: Range<usize>) {
        if !part.is_empty() {
            let (start, end) = (piece.start + part.start, piece.start + part.end);
            self.pieces.push(Piece { page: piece.page.clone(), start, end });
        }
    }

    /// The abort marker that follows the pieces in place of an omitted last batch.
    ///
    /// A client goes on behind the last batch that it gets. The true marker may be gigabytes away,
    /// or behind the stable offset. An empty batch wouldn't do, since kafkajs stays in front of it.
    pub fn stand_in(&self) -> Option<[u8; MARKER_BYTES]> {
        let batch = self.omitted_end?;
        let (producer_id, epoch) = (batch.producer_id, batch.producer_epoch);
        let marker = Marker { producer_id, epoch, commit: false, coordinator_epoch: -1 };
        let (mut bytes, offset) = (marker.encode(batch.max_timestamp), batch.last_offset());
        record_batch::set_base_offset_and_epoch(&mut bytes, offset, batch.leader_epoch);
        Some(bytes)
    }

    /// The list of aborted transactions for the answer, by offset.
    pub fn list(&self) -> Vec<AbortedTransaction> {
        self.listed.iter().copied().chain(self.omitted_end.as_ref().map(item_for)).collect()
    }

    /// The size of the pieces and the stand-in.
    pub fn bytes(&self) -> usize {
        let kept: usize = self.pieces.iter().map(|piece| piece.end - piece.start).sum();
        kept + self.omitted_end.map_or(0, |_| MARKER_BYTES)
    }
}

fn item_for(batch: &BatchHeader) -> AbortedTransaction {
    AbortedTransaction { producer_id: batch.producer_id, first_offset: batch.last_offset() }
}

/// The base offsets of the aborted batches, in ascending order. The memory for this grows with the
/// batches. The transactions may be far more, where compaction has left few batches.
fn aborted_batches<P: Page>(
    pieces: &[Piece<P>],
    offsets: Range<Offset>,
    partition: &Partition,
) -> Vec<i64> {
    let mut batches: Vec<(i64, i64)> = pieces
        .iter()
        .flat_map(|piece| record_batch::batches(piece.bytes()))
        .filter(|(_, batch)| batch.is_transactional() && !batch.is_control())
        .map(|(_, batch)| (batch.producer_id, batch.base_offset))
        .collect();
    batches.sort_unstable();
    let mut found = Vec::new();
    for aborted in partition.aborted_by_marker(offsets.start, offsets.end) {
        let at = |offset: Offset| {
            batches.partition_point(|batch| *batch < (aborted.producer_id, offset.0))
        };
        found.extend(batches[at(aborted.first)..at(aborted.marker)].iter().map(|batch| batch.1));
    }
    found.sort_unstable();
    found
}
