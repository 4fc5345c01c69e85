//! WriteTxnMarkers, with which an operator aborts a transaction that is open in a partition.
//!
//! Kafka writes a marker into that partition alone, so the transaction may still commit in others.
//! Here its coordinator aborts all of it.

use std::collections::BTreeMap;

use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::Transacting;
use super::codes::code_of;
use super::waiting::{Reply, WaitingCall};
use crate::metadata::PartitionPlacement;
use crate::shard::boundary::request_ids::RequestContext;
use crate::transactions::Producer;
use hutong_protocol::kafka::admin_fields::began_of;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::limits::TRANSACTION_WAIT_MS;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

/// A response that waits for aborts.
#[derive(Debug, Default)]
pub(crate) struct Aborting {
    response: WriteTxnMarkersResponse,
    /// For each partition of the response: its group and the producer id, or why it is refused.
    asked: Vec<Result<(RaftGroupId, i64), ErrorCode>>,
    /// Whether each of these aborts is durable.
    is_done: BTreeMap<(RaftGroupId, i64), bool>,
}

impl Aborting {
    pub(super) fn done(&mut self, group: RaftGroupId, producer_id: i64) {
        self.is_done.insert((group, producer_id), true);
    }

    /// The response, with `otherwise` as the error of aborts that haven't happened.
    pub(super) fn response(mut self, otherwise: i16) -> WriteTxnMarkersResponse {
        let topics = self.response.markers.iter_mut().flat_map(|marker| &mut marker.topics);
        for (partition, asked) in topics.flat_map(|topic| &mut topic.partitions).zip(self.asked) {
            partition.error_code = match asked {
                Ok(abort) if self.is_done[&abort] => ErrorCode::NONE.code(),
                Ok(_) => otherwise,
                Err(code) => code.code(),
            };
        }
        self.response
    }
}

impl Transacting<'_> {
    /// Handles a WriteTxnMarkers request.
    pub fn abort(&mut self, request_context: RequestContext, request: &WriteTxnMarkersRequest) {
        let allowed = self.rights.cluster();
        let mut aborting = Aborting::default();
        for marker in &request.markers {
            let producer = Producer { id: marker.producer_id.0, epoch: marker.producer_epoch };
            let start = began_of(&marker.unknown_tagged_fields);
            // Only its producer can commit a transaction, so a request for a commit marker is
            // refused.
            let is_abort = (!marker.transaction_result).then_some(());
            let allowed = allowed.and(is_abort.ok_or(ErrorCode::INVALID_REQUEST));
            let topics = marker.topics.iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|number| {
                    let asked = allowed.and_then(|()| {
                        let header = &request_context.header;
                        self.abort_in(&topic.name, *number, producer, start, header)
                    });
                    aborting.asked.push(asked.map(|group| (group, producer.id)));
                    WritableTxnMarkerPartitionResult::default().with_partition_index(*number)
                });
                WritableTxnMarkerTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect())
            });
            let result = WritableTxnMarkerResult::default().with_topics(topics.collect());
            aborting.response.markers.push(result.with_producer_id(marker.producer_id));
        }
        aborting.is_done = aborting.asked.iter().flatten().map(|abort| (*abort, false)).collect();
        let missing = aborting.is_done.keys().map(|(group, _)| *group).collect();
        let reply = Reply::Abort(aborting);
        let until = self.now.time.after_ms(TRANSACTION_WAIT_MS);
        self.wait_or_respond(WaitingCall { request_context, reply, missing, until });
    }

    /// Aborts a producer's open transaction. With `start`, only if it begins at that offset.
    fn abort_in(
        &mut self,
        topic: &str,
        number: i32,
        producer: Producer,
        start: Option<i64>,
        header: &RequestHeader,
    ) -> Result<RaftGroupId, ErrorCode> {
        let PartitionPlacement { group, key, .. } = self.placement(topic, number)?;
        let meant = start.map(|start| self.number_at(group, key, producer.id, start));
        let caller = self.state.waitlist.next_caller();
        let now = self.now.time;
        let leader = self.leader(group).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        // The partition may still show the producer's previous transaction as open while the leader
        // has begun the next one. That newer transaction must not be aborted.
        if meant.is_some_and(|meant| meant != leader.open_number(producer.id)) {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        leader.abort(caller, producer, now).map_err(|fault| code_of(fault, header))?;
        Ok(group)
    }

    /// The number of a producer's open transaction, if it begins at this offset of a partition.
    fn number_at(
        &self,
        group: RaftGroupId,
        key: PartitionKey,
        producer_id: i64,
        start: i64,
    ) -> Option<u64> {
        let log = &self.groups.get(group)?.log;
        let mut open = log.partitions.by_key(key)?.open_transactions();
        open.find(|(id, first)| (*id, first.0) == (producer_id, start))?;
        Some(log.stores.transactions.opened(producer_id)?.number)
    }
}
