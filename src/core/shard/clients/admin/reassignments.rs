//! The request ListPartitionReassignments: which partitions are moving to other brokers because a
//! client asked for it. There never are any, because the catalog decides where partitions are.
//! Kafka's tools send this request before they describe a topic.

use kafka_protocol::messages::ListPartitionReassignmentsResponse;

use crate::shard::boundary::request_ids::Ticket;
use crate::shard::clients::admin::Admin;

impl<P> Admin<'_, P> {
    /// Answers a ListPartitionReassignments request.
    pub(crate) fn list_reassignments(&mut self, ticket: Ticket) {
        let code = self.rights().cluster().err().unwrap_or_default();
        let none = ListPartitionReassignmentsResponse::default().with_error_code(code.code());
        self.connections.respond(ticket, &none);
    }
}
