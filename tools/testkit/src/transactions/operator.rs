//! The requests by which operators look at transactions and abort them.

use kafka_protocol::messages::DescribeTransactionsRequest;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::write_txn_markers_request::*;

use super::layouts::Partition;
use super::producer::Producer;
use crate::cluster::Cluster;
use crate::errors::unless;
use crate::requests::text;
use hutong_protocol::kafka::error_code::ErrorCode;

impl Cluster {
    /// The state of a transactional id, as its coordinator describes it.
    pub fn describe(&mut self, id: &str) -> TransactionState {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id)]);
        let node = self.coordinator_of(id);
        self.call(node, 0, &request).transaction_states.remove(0)
    }

    /// The state of a producer's transactional id, by Kafka's name.
    pub fn state_of(&mut self, producer: &Producer) -> String {
        self.describe(&producer.name).transaction_state.to_string()
    }

    /// Asks a partition's leader for a marker, as `kafka-transactions.sh abort` does.
    pub fn write_marker(
        &mut self,
        of: &Producer,
        to: Partition,
        commit: bool,
    ) -> Result<(), ErrorCode> {
        let node = self.leader_of(to);
        let answer = self.call(node, 1, &marker_request(of, to, commit));
        unless(answer.markers[0].topics[0].partitions[0].error_code, ())
    }
}

/// A request for the marker of a producer's open transaction.
pub fn marker_request(of: &Producer, to: Partition, commit: bool) -> WriteTxnMarkersRequest {
    let topic = WritableTxnMarkerTopic::default().with_name(text(to.0));
    let marker = WritableTxnMarker::default()
        .with_producer_id(of.id.into())
        .with_producer_epoch(of.epoch)
        .with_transaction_result(commit)
        .with_topics(vec![topic.with_partition_indexes(vec![to.1])]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}
