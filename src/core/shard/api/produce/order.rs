//! Finds out at a batch's arrival whether its producer may still have an earlier batch for the
//! partition. `log/gaps` needs that if the batch turns out to leave a gap.

use super::Produce;
use super::checks::find_topic;
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::log::gaps::sequence_of;
use crate::shard::log::request_queue::BatchOrder;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::{PRODUCE_TOPIC_IDS_FROM, ProducePartition};
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::model::ids::ConnectionId;

/// The version of Produce that Java's producer uses from release 2.4 on. That client sends to a new
/// leader while an earlier batch is still on its way to the old one. The clients with older
/// versions wait, so they are spared a retry. That matters for kafkajs, which chooses the
/// partitions anew for each retry.
const OVERTAKES_FROM: i16 = 8;

impl Produce<'_> {
    /// Must be called once for each batch of a producer, in the order of their arrival.
    #[inline(always)]
    pub(super) fn order_of(
        &mut self,
        request_id: RequestId,
        header: &RequestHeader,
        frame: &[u8],
        partition: &ProducePartition<'_>,
    ) -> BatchOrder {
        if !self.state.gaps.is_empty()
            && self.is_first_resent(request_id.connection, header, frame, partition)
        {
            BatchOrder::Oldest
        } else if !self.connections.follows_successes(request_id) {
            BatchOrder::Unknown
        } else if header.api_version < OVERTAKES_FROM {
            BatchOrder::Oldest
        } else {
            BatchOrder::AfterSuccesses
        }
    }

    #[cold]
    #[inline(never)]
    fn is_first_resent(
        &mut self,
        connection: ConnectionId,
        header: &RequestHeader,
        frame: &[u8],
        partition: &ProducePartition<'_>,
    ) -> bool {
        let batch = partition.records.clone().and_then(|at| BatchHeader::read(&frame[at]));
        let Some(sequence) = batch.as_ref().and_then(sequence_of) else { return false };
        let name = match header.api_version >= PRODUCE_TOPIC_IDS_FROM {
            true => find_topic(self.catalog, true, partition, &mut self.state.last_topic)
                .map(|topic| topic.name.as_bytes()),
            false => Some(partition.topic),
        };
        self.state.gaps.is_first_resent(connection, sequence, name, partition.partition)
    }
}
