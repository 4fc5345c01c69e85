//! Decides about a batch that leaves a *gap* in its producer's sequence numbers.
//!
//! A gap has two kinds of cause, and the batch doesn't show which:
//!
//! - The producer still has an earlier batch, which was refused or went to another leader. The
//!   later batch must not be appended, because librdkafka takes its success for that of all earlier
//!   ones. It must not get OUT_OF_ORDER_SEQUENCE_NUMBER either, or librdkafka aborts a transaction.
//! - The earlier batches are done, but the partition doesn't know of them. The producer has
//!   expired, or has written to a topic or a cluster that this one replaces. The batch must be
//!   appended, because OUT_OF_ORDER_SEQUENCE_NUMBER would end librdkafka's producer.
//!
//! Only the producer knows, so the shard refuses the batch with an error that is retried. Every
//! client then resends its batches from the oldest one on. So the first batch that arrives with the
//! same or lower numbers is the producer's oldest, and only that batch may leave a gap.
//!
//! A batch needs this evidence to be appended, and none to be refused. So whatever the shard
//! forgets here costs a retry, and never a record.

use std::collections::BTreeMap;

use crate::metadata::Catalog;
use crate::partition::Partition;
use crate::partition::producers::{Sequence, is_ahead};
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::request_queue::{BatchOrder, QueuedBatch};
use crate::shard::log::restored_ends::RestoredEnds;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::limits::{GAPS_REMEMBERED, GAPS_REMEMBERED_MS};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;

/// Clients retry after this code on the same connection, and know that nothing was written.
const SEND_AGAIN: ProduceOutcome = ProduceOutcome::Refused(
    ErrorCode::NOT_ENOUGH_REPLICAS,
    "the partition lacks the producer's batch before this one: send the unacknowledged batches \
     again, the oldest first",
);

/// The sequence numbers of a batch, if an idempotent producer has sent it.
#[inline(always)]
pub(crate) fn sequence_of(header: &BatchHeader) -> Option<Sequence> {
    (header.producer_id >= 0).then_some(Sequence {
        producer_id: header.producer_id,
        epoch: header.producer_epoch,
        first: header.base_sequence,
        count: header.record_count,
    })
}

/// The batches that a shard has refused for a gap, until their producers send them again.
#[derive(Debug, Default)]
pub struct Gaps {
    refused: BTreeMap<SequenceStream, RefusedBatch>,
    /// The highest id of the connections that the shard has accepted.
    newest_connection: Option<ConnectionId>,
    /// Allows the gaps in sequence numbers that a restore from the trash has caused.
    pub(crate) restored: RestoredEnds,
}

/// The batches that share one series of sequence numbers. Clients keep that series for a topic's
/// name, also while no topic has the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct SequenceStream {
    producer_id: i64,
    topic: Box<[u8]>,
    partition: i32,
    epoch: i16,
}

impl SequenceStream {
    fn new(sequence: Sequence, topic: &[u8], partition: i32) -> SequenceStream {
        let Sequence { producer_id, epoch, .. } = sequence;
        SequenceStream { producer_id, topic: topic.into(), partition, epoch }
    }

    /// Sorts before all streams of a producer.
    fn before(producer_id: i64) -> SequenceStream {
        SequenceStream { producer_id, ..SequenceStream::default() }
    }
}

#[derive(Debug)]
struct RefusedBatch {
    first_sequence: i32,
    connection: ConnectionId,
    /// The shard's newest connection at the refusal.
    newest_connection: Option<ConnectionId>,
    at: Time,
}

impl Gaps {
    /// Whether no producer is expected to resend a batch.
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.refused.is_empty()
    }

    /// Notes a connection that the shard has accepted.
    pub(crate) fn on_connected(&mut self, connection: ConnectionId) {
        self.newest_connection = self.newest_connection.max(Some(connection));
    }

    /// Decides about a queued batch that doesn't follow its producer's last one in the partition.
    ///
    /// # Errors
    /// The batch's outcome, if it must not be appended.
    #[cold]
    #[inline(never)]
    pub(super) fn judge(
        &mut self,
        batch: &QueuedBatch,
        sequence: Sequence,
        partition: &Partition,
        catalog: &Catalog,
        now: Time,
    ) -> Result<(), ProduceOutcome> {
        let is_explained = self.is_explained(sequence, partition, catalog);
        // With `acks=0` no answer could ask for a retry.
        let connection = batch.answer.connection().filter(|_| batch.order != BatchOrder::Oldest);
        let Some(connection) = connection else {
            return if is_explained { Ok(()) } else { Err(ProduceOutcome::OutOfOrder) };
        };
        if !is_explained && batch.order == BatchOrder::AfterSuccesses {
            return Err(ProduceOutcome::OutOfOrder);
        }
        if let Some((topic, number)) = catalog.stored_partition(batch.key) {
            let stream = SequenceStream::new(sequence, topic.name.as_bytes(), number);
            if self.refused.len() < GAPS_REMEMBERED || self.refused.contains_key(&stream) {
                let newest_connection = self.newest_connection;
                let first_sequence = sequence.first;
                let refused =
                    RefusedBatch { first_sequence, connection, newest_connection, at: now };
                self.refused.insert(stream, refused);
            }
        }
        Err(SEND_AGAIN)
    }

    /// Whether the partition may lack batches of the producer without any fault of its own.
    fn is_explained(&self, sequence: Sequence, partition: &Partition, catalog: &Catalog) -> bool {
        if !partition.producers.knows(sequence.producer_id) {
            return true;
        }
        // A restored cluster lacks the batches that came after its backup.
        partition.producers.jumps_from(&sequence).is_some_and(|last| {
            catalog.restores() > 0 || self.restored.allows_gap(partition, last, catalog)
        })
    }

    /// Notes that a batch has arrived. Returns whether its producer begins to resend with it. Each
    /// batch must come here once, before anything can refuse it. `topic` is `None` if the request
    /// names it by an unknown id.
    pub(crate) fn is_first_resent(
        &mut self,
        connection: ConnectionId,
        sequence: Sequence,
        topic: Option<&[u8]>,
        partition: i32,
    ) -> bool {
        let producer_id = sequence.producer_id;
        let mut of_producer = (self.refused.range(SequenceStream::before(producer_id)..))
            .map(|(stream, _)| stream)
            .take_while(|stream| stream.producer_id == producer_id)
            .peekable();
        if of_producer.peek().is_none() {
            return false;
        }
        let Some(topic) = topic else {
            // The batch may be the oldest of any of them, and the next one must not pass for it.
            for stream in Vec::from_iter(of_producer.cloned()) {
                self.refused.remove(&stream);
            }
            return false;
        };
        let stream = SequenceStream::new(sequence, topic, partition);
        let is_first = self.refused.get(&stream).is_some_and(|refused| {
            // Any other connection may have brought an older batch before the refusal.
            let has_seen_all =
                connection == refused.connection || Some(connection) > refused.newest_connection;
            has_seen_all && !is_ahead(sequence.first, refused.first_sequence)
        });
        if is_first {
            self.refused.remove(&stream);
        }
        is_first
    }

    /// Forgets the batches whose producers haven't come back, so that other batches needn't be
    /// looked up any more.
    pub(crate) fn expire(&mut self, now: Time) {
        self.refused.retain(|_, refused| now < refused.at.after_ms(GAPS_REMEMBERED_MS));
    }
}
