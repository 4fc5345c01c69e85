//! The requests that move partitions to other brokers in Kafka, and list such moves. Here a
//! partition stays in its group, and the layout decides where that is. So there never are any
//! moves. Kafka's tools ask for the list before they describe a topic.

use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::shard::boundary::request_ids::Ticket;
use crate::shard::clients::admin::{Admin, text};
use crate::shard::clients::fetch::place;
use hutong_protocol::kafka::error_code::ErrorCode;

const NOT_ALONE: &str = "Here a partition only moves with all others of its journal: 'hutong \
    cluster balance' spreads the journals over the nodes and racks.";

impl Admin<'_> {
    /// Answers a ListPartitionReassignments request.
    pub(crate) fn list_reassignments(&mut self, ticket: Ticket) {
        let code = self.rights().cluster().err().unwrap_or_default();
        let none = ListPartitionReassignmentsResponse::default().with_error_code(code.code());
        self.connections.respond(ticket, &none);
    }

    /// Answers an AlterPartitionReassignments request. It may only name the replicas that there
    /// are.
    pub(crate) fn reassign(
        &mut self,
        ticket: Ticket,
        request: &AlterPartitionReassignmentsRequest,
    ) {
        let denied = self.rights().cluster().err();
        let topics = request.topics.iter().filter(|_| denied.is_none()).map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let (code, why) = self.reassigned(&topic.name, asked);
                ReassignablePartitionResponse::default()
                    .with_partition_index(asked.partition_index)
                    .with_error_code(code.code())
                    .with_error_message(why.map(StrBytes::from_static_str))
            });
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let response = AlterPartitionReassignmentsResponse::default()
            .with_error_code(denied.unwrap_or_default().code())
            .with_error_message(denied.map(|code| text(&self.rights().message(code))))
            .with_responses(topics.collect());
        self.connections.respond(ticket, &response);
    }

    fn reassigned(
        &self,
        topic: &str,
        asked: &ReassignablePartition,
    ) -> (ErrorCode, Option<&'static str>) {
        let topic = self.control.catalog.topic(topic.as_bytes());
        let Some(placement) = topic.and_then(|topic| place(topic, asked.partition_index)) else {
            return (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None);
        };
        let Some(replicas) = &asked.replicas else {
            return (ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, None);
        };
        match replicas.iter().map(|broker| broker.0).eq(self.cluster.replicas(placement.group)) {
            true => (ErrorCode::NONE, None),
            false => (ErrorCode::INVALID_REPLICA_ASSIGNMENT, Some(NOT_ALONE)),
        }
    }
}
