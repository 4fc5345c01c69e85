//! The queue of record batches that were checked and wait to be appended.
//!
//! Its size in bytes is limited. When it is full, the shard stops reading from its clients. Nothing
//! is dropped.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use crate::shard::boundary::request_ids::RequestId;
use crate::shard::log::duplicates::Duplicate;
use crate::shard::log::partitions::PartitionSlot;
use crate::transactions::Pass;
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::{ConnectionId, PartitionKey};
use hutong_protocol::model::time::Time;

/// A record batch that waits to be appended.
///
/// The struct is small, because there are as many as there are requests. The fields of the batch's
/// own header aren't copied here. Bytes that were read from a socket together are kept once for all
/// their batches.
#[derive(Clone, Debug)]
pub struct QueuedBatch {
    pub partition: PartitionSlot,
    /// The partition's key. By the time the batch is appended, the slot may belong to another
    /// partition.
    pub key: PartitionKey,
    /// How far the partition's leader epochs are above the Raft terms of its group.
    pub epoch_base: i32,
    pub place: BatchPlace,
    /// Whether the topic uses the append time as the records' timestamp.
    pub append_time: bool,
    pub order: BatchOrder,
    /// For a transactional batch: the transaction for which it was accepted. That transaction may
    /// end while the batch waits.
    pub pass: Option<Pass>,
    /// Whether the bytes are a mirror's batches with their offsets, instead of one batch of a
    /// producer.
    pub is_mirrored: bool,
    pub ack_level: AckLevel,
    pub queued_at: Time,
    pub deadline: Time,
    pub answer: ProduceAnswer,
}

/// What a batch's arrival has shown of its producer's earlier batches for the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOrder {
    /// An earlier batch may have been refused, and may come again.
    Unknown,
    /// All earlier batches on the connection have succeeded. But one may still be on its way to
    /// another broker.
    AfterSuccesses,
    /// The producer has no earlier batch that it could send again.
    Oldest,
}

/// Where a batch's bytes are. It is only valid for the queue that returned it.
#[derive(Clone, Copy, Debug)]
pub struct BatchPlace {
    /// The number of the socket read that has brought the batch.
    read: u64,
    at: u32,
    pub bytes: u32,
}

/// Where a batch's outcome must be sent.
#[derive(Clone, Debug)]
pub enum ProduceAnswer {
    /// No response is sent, because of `acks=0`.
    None,
    /// A request that has only this batch.
    Single(SingleProduce),
    /// A request with several batches. `part` is the number of this one.
    Multi { request: usize, part: usize, connection: ConnectionId },
    /// The schema registry's request with this number.
    Registry(u64),
    /// A repeated batch, which must be compared with the stored one before it is acknowledged.
    Duplicate(Box<Duplicate>),
}

impl ProduceAnswer {
    /// The connection that gets the outcome, if any does.
    pub(crate) fn connection(&self) -> Option<ConnectionId> {
        match self {
            ProduceAnswer::None | ProduceAnswer::Registry(_) => None,
            ProduceAnswer::Single(single) => Some(single.request_id.connection),
            ProduceAnswer::Multi { connection, .. } => Some(*connection),
            ProduceAnswer::Duplicate(duplicate) => duplicate.answer.connection(),
        }
    }
}

/// The data for the response to a request with one batch.
#[derive(Clone, Debug)]
pub struct SingleProduce {
    pub request_id: RequestId,
    pub correlation_id: i32,
    pub version: i16,
    /// The topic's name or id, as in the request.
    pub topic: Rc<[u8]>,
    pub partition: i32,
}

/// The queue of one group.
#[derive(Debug)]
pub struct RequestQueue {
    batches: VecDeque<QueuedBatch>,
    /// The bytes that were read from a socket together, in the order of their batches.
    reads: VecDeque<Bytes>,
    /// The number of the first read in `reads`.
    first_read: u64,
    bytes: usize,
    /// No batch has an earlier deadline than this. It may be too early, because it isn't updated
    /// when a batch leaves.
    earliest_deadline: Time,
    /// Whether any batch that was queued since the queue was last empty is acknowledged from
    /// memory, without waiting for a disk.
    hurries: bool,
}

impl Default for RequestQueue {
    fn default() -> Self {
        RequestQueue {
            batches: VecDeque::new(),
            reads: VecDeque::new(),
            first_read: 0,
            bytes: 0,
            earliest_deadline: Time::NEVER,
            hurries: false,
        }
    }
}

impl RequestQueue {
    /// Keeps the bytes of the next batch to be pushed: the range `records` of the socket read
    /// `read`. Consecutive batches from the same read share one reference to it.
    #[inline(always)]
    pub fn place(&mut self, read: &Bytes, records: Range<usize>) -> BatchPlace {
        let same = |last: &Bytes| last.as_ptr() == read.as_ptr() && last.len() == read.len();
        if !self.reads.back().is_some_and(same) {
            self.reads.push_back(read.clone());
        }
        let read = self.first_read + self.reads.len() as u64 - 1;
        // The casts are safe: frames and socket reads are far smaller than 4 GiB.
        BatchPlace { read, at: records.start as u32, bytes: records.len() as u32 }
    }

    /// Adds a batch at the end.
    #[inline]
    pub fn push(&mut self, batch: QueuedBatch) {
        self.bytes += batch.place.bytes as usize;
        self.earliest_deadline = self.earliest_deadline.min(batch.deadline);
        self.hurries |= matches!(batch.ack_level, AckLevel::Received | AckLevel::Replicated);
        self.batches.push_back(batch);
    }

    /// The size of each batch, from the front on.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = usize> {
        self.batches.iter().map(|batch| batch.place.bytes as usize)
    }

    /// The bytes of a batch in this queue.
    #[inline]
    pub fn bytes_of(&self, batch: &QueuedBatch) -> &[u8] {
        let BatchPlace { read, at, bytes } = batch.place;
        let read = &self.reads[(read - self.first_read) as usize];
        &read[at as usize..(at + bytes) as usize]
    }

    /// The bytes of a batch in this queue, for a caller that keeps them after the batch has left.
    pub(crate) fn shared_bytes_of(&self, batch: &QueuedBatch) -> Bytes {
        let read = &self.reads[(batch.place.read - self.first_read) as usize];
        read.slice_ref(self.bytes_of(batch))
    }

    /// The batch at an index, counted from the front. It must exist.
    pub fn get(&self, at: usize) -> &QueuedBatch {
        &self.batches[at]
    }

    /// Takes the batch at the front.
    #[inline(always)]
    pub fn pop(&mut self) -> Option<QueuedBatch> {
        let batch = self.batches.pop_front()?;
        self.bytes -= batch.place.bytes as usize;
        self.let_go();
        Some(batch)
    }

    /// Drops the bytes from sockets that no queued batch needs any more.
    #[inline(always)]
    fn let_go(&mut self) {
        let needed = match self.batches.front() {
            Some(first) => first.place.read,
            None => {
                self.earliest_deadline = Time::NEVER;
                self.hurries = false;
                self.first_read + self.reads.len() as u64
            }
        };
        while self.first_read < needed {
            self.reads.pop_front();
            self.first_read += 1;
        }
    }

    /// Removes and returns the batches for which `leaves` is true.
    #[cold]
    pub(crate) fn take_if(&mut self, leaves: impl FnMut(&QueuedBatch) -> bool) -> Vec<QueuedBatch> {
        let (taken, kept): (VecDeque<_>, _) = self.batches.drain(..).partition(leaves);
        self.batches = kept;
        self.bytes = self.sizes().sum();
        self.let_go();
        let deadlines = self.batches.iter().map(|batch| batch.deadline);
        self.earliest_deadline = deadlines.min().unwrap_or(Time::NEVER);
        taken.into()
    }

    /// When the next batch expires. It may be a little early, but never late.
    pub fn next_deadline(&self) -> Option<Time> {
        (self.earliest_deadline < Time::NEVER).then_some(self.earliest_deadline)
    }

    /// Whether no batch waits.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// How many batches wait.
    pub fn len(&self) -> usize {
        self.batches.len()
    }

    /// The size of the waiting batches.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a queued batch may be one that is acknowledged from memory. If so, the next entry
    /// must not wait for a disk write.
    pub(crate) fn hurries(&self) -> bool {
        self.hurries
    }
}

/// The requests that wait in all groups of a shard. The totals are computed once a turn, and each
/// request that is accepted during the turn is added to them.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueuedRequests {
    /// The size of the batches that wait to be appended.
    pub bytes: usize,
    /// How many requests wait to be appended, or for a position or a deadline.
    pub requests: usize,
}

impl QueuedRequests {
    /// Whether the shard must stop reading requests.
    pub fn is_full(&self, bytes_max: usize) -> bool {
        self.bytes >= bytes_max
    }

    /// Whether the shard may read requests again.
    pub(crate) fn has_room_again(&self, bytes_max: usize) -> bool {
        self.bytes <= bytes_max / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_kept_while_a_batch_needs_it() {
        let reads = ["ab", "cd", "ef"].map(|text| Bytes::from(text.to_owned()));
        let mut queue = RequestQueue::default();
        for (at, deadline) in [1, 9, 1, 1, 9, 5].into_iter().enumerate() {
            let place = queue.place(&reads[at / 2], at % 2..at % 2 + 1);
            queue.push(QueuedBatch {
                partition: PartitionSlot(0),
                key: PartitionKey(0),
                epoch_base: 0,
                place,
                append_time: false,
                order: BatchOrder::Unknown,
                pass: None,
                is_mirrored: false,
                ack_level: AckLevel::Received,
                queued_at: Time(0),
                deadline: Time(deadline),
                answer: ProduceAnswer::None,
            });
        }
        assert_eq!(queue.take_if(|batch| batch.deadline <= Time(1)).len(), 3);
        assert_eq!((queue.bytes(), queue.bytes_of(queue.get(0))), (3, &b"b"[..]));
        queue.pop();
        assert_eq!(queue.bytes_of(queue.get(0)), b"e");
        assert_eq!(reads.each_ref().map(Bytes::is_unique), [true, true, false]);
        assert_eq!(queue.take_if(|_| true).len(), 2);
        assert!(reads[2].is_unique() && !queue.hurries());
        assert_eq!((queue.bytes(), queue.next_deadline()), (0, None));
    }
}
