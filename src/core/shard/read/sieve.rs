//! Filters the batches of aborted transactions out of the records for a `read_committed` consumer.
//!
//! Kafka sends these batches, and lists their transactions for the client to filter. Some clients
//! get that wrong: kafkajs takes one item of the list for each record, and platformatic keeps one
//! item for each producer. Here no client has anything left to filter.
//!
//! Transaction markers are still sent, and the list has an item for each abort marker in the
//! response.

use std::ops::Range;

use crate::partition::Partition;
use crate::shard::read::partition::Piece;
use hutong_protocol::kafka::control_batch::{MARKER_BYTES, Marker};
use hutong_protocol::kafka::fetch::AbortedTransaction;
use hutong_protocol::kafka::record_batch::{self, BatchHeader};
use hutong_protocol::limits::FETCH_ABORTED_MAX;
use hutong_protocol::model::position::Offset;

/// The batches that one reader has taken, without the aborted ones.
#[derive(Clone, Debug, Default)]
pub struct Sieve {
    pub pieces: Vec<Piece>,
    listed: Vec<AbortedTransaction>,
    /// The last batch that was taken, if it is left out, with its transaction.
    omitted_end: Option<(BatchHeader, AbortedTransaction)>,
}

impl Sieve {
    /// Adds the batches in `pieces`, which cover these `offsets`, except for the aborted ones.
    pub fn add(&mut self, pieces: &[Piece], offsets: Range<Offset>, partition: &Partition) {
        let mut aborted = aborted_batches(pieces, offsets, partition).into_iter().peekable();
        for piece in pieces {
            let records = piece.bytes();
            let mut kept_from = 0;
            for (range, batch) in record_batch::batches(records) {
                let is_abort =
                    Marker::read(&records[range.clone()]).is_some_and(|marker| !marker.commit);
                let found = aborted.next_if(|(offset, _)| *offset == batch.base_offset);
                let first_offset = found.map_or(batch.base_offset, |(_, first)| first);
                let item = AbortedTransaction { producer_id: batch.producer_id, first_offset };
                // A response lists a limited number of aborted transactions. The last slot is kept
                // for the abort marker that is sent if the response's last batch is left out.
                let is_full = self.listed.len() + 1 == FETCH_ABORTED_MAX;
                let is_omitted = if is_abort { is_full } else { found.is_some() };
                self.omitted_end = is_omitted.then_some((batch, item));
                if is_omitted {
                    self.keep(piece, kept_from..range.start);
                    kept_from = range.end;
                } else if is_abort {
                    self.listed.push(item);
                }
            }
            self.keep(piece, kept_from..records.len());
        }
    }

    fn keep(&mut self, piece: &Piece, part: Range<usize>) {
        if !part.is_empty() {
            let start = piece.start + part.start;
            let end = piece.start + part.end;
            self.pieces.push(Piece { buffer: piece.buffer.clone(), start, end });
        }
    }

    /// A made-up abort marker that is sent in place of the last batch, if that batch is left out.
    ///
    /// A client continues after the last batch that it gets, so without a replacement it would
    /// fetch the aborted batches again. The real marker may be gigabytes away, or after the stable
    /// offset. An empty batch wouldn't do, since kafkajs doesn't advance past one.
    pub(crate) fn stand_in(&self) -> Option<[u8; MARKER_BYTES]> {
        let (batch, _) = self.omitted_end?;
        let producer_id = batch.producer_id;
        let epoch = batch.producer_epoch;
        let marker = Marker { producer_id, epoch, commit: false, coordinator_epoch: -1 };
        let mut bytes = marker.encode(batch.max_timestamp);
        let offset = batch.last_offset();
        record_batch::set_base_offset_and_epoch(&mut bytes, offset, batch.leader_epoch);
        Some(bytes)
    }

    /// The list of aborted transactions for the answer, in the order of their markers.
    ///
    /// In another order, kafkajs could take an item after its marker, and drop the producer's next
    /// committed records. Clients also expect ascending first offsets. So a transaction that
    /// encloses another one is listed with that one's first offset.
    pub fn list(&self) -> Vec<AbortedTransaction> {
        let all = self.listed.iter().copied().chain(self.omitted_end.map(|(_, item)| item));
        let mut first_offset = 0;
        let raised = all.map(|item| {
            first_offset = item.first_offset.max(first_offset);
            AbortedTransaction { first_offset, ..item }
        });
        raised.collect()
    }

    /// The size of the batches that are sent. If the last batch is left out as aborted, it includes
    /// the marker that is sent in its place.
    pub fn bytes(&self) -> usize {
        let kept: usize = self.pieces.iter().map(|piece| piece.end - piece.start).sum();
        kept + self.omitted_end.map_or(0, |_| MARKER_BYTES)
    }
}

/// The base offset of each aborted batch and abort marker in `pieces`, in ascending order, with the
/// first offset of its transaction. The memory for this depends on the number of batches and not on
/// that of the transactions, which can be far larger after compaction.
fn aborted_batches(
    pieces: &[Piece],
    offsets: Range<Offset>,
    partition: &Partition,
) -> Vec<(i64, i64)> {
    let mut batches: Vec<(i64, i64)> = pieces
        .iter()
        .flat_map(|piece| record_batch::batches(piece.bytes()))
        .filter(|(_, batch)| batch.is_transactional())
        .map(|(_, batch)| (batch.producer_id, batch.base_offset))
        .collect();
    batches.sort_unstable();
    let mut found = Vec::new();
    for aborted in partition.aborted_by_marker(offsets.start, offsets.end) {
        let start =
            batches.partition_point(|batch| *batch < (aborted.producer_id, aborted.first.0));
        let last = (aborted.producer_id, aborted.marker.0);
        let own = batches[start..].iter().take_while(|batch| **batch <= last);
        found.extend(own.map(|(_, offset)| (*offset, aborted.first.0)));
    }
    found.sort_unstable();
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::buffer::{Buffer, align_up};
    use hutong_protocol::model::ids::PartitionKey;

    #[test]
    fn the_list_is_bounded_and_the_answer_still_reaches_the_last_batch() {
        let marker = Marker { producer_id: 7, epoch: 0, commit: false, coordinator_epoch: 1 };
        let count = FETCH_ABORTED_MAX + 50;
        let mut bytes = marker.encode(0).repeat(count);
        for (batch, offset) in bytes.chunks_mut(MARKER_BYTES).zip(0..) {
            record_batch::set_base_offset_and_epoch(batch, offset, 1);
        }
        let end = bytes.len();
        let mut sieve = Sieve::default();
        bytes.resize(align_up(end), 0);
        let piece = Piece { buffer: Buffer::copy_of(&bytes), start: 0, end };
        sieve.add(&[piece], Offset(0)..Offset(count as i64), &Partition::new(PartitionKey(1)));
        assert_eq!(sieve.list().len(), FETCH_ABORTED_MAX);
        assert_eq!(sieve.bytes(), FETCH_ABORTED_MAX * MARKER_BYTES);
        let last = sieve.stand_in().and_then(|marker| BatchHeader::read(&marker));
        assert_eq!(last.map(|batch| batch.base_offset), Some(count as i64 - 1));
    }
}
