//! The request FindCoordinator: which broker coordinates a consumer group or a transactional id.

use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

use super::{Coordination, text};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::ListenerId;

/// The first version whose request names many keys.
const MANY_KEYS_FROM: i16 = 4;
const CONSUMER_GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

impl Coordination<'_> {
    /// Answers a FindCoordinator request. Every shard can do that.
    pub fn find_coordinator(
        &mut self,
        request_context: RequestContext,
        request: &FindCoordinatorRequest,
    ) {
        let listener = self.connections.listener(request_context.connection());
        let mut response = FindCoordinatorResponse::default();
        if request_context.version() >= MANY_KEYS_FROM {
            let keys = request.coordinator_keys.iter();
            let found = keys.map(|key| self.find(request.key_type, key, listener));
            response.coordinators = found.collect();
        } else {
            let found = self.find(request.key_type, &request.key, listener);
            response.error_code = found.error_code;
            response.error_message = found.error_message;
            response.node_id = found.node_id;
            response.host = found.host;
            response.port = found.port;
        }
        self.connections.respond(request_context, &response);
    }

    fn find(&self, key_type: i8, key: &StrBytes, listener: ListenerId) -> Coordinator {
        let found = Coordinator::default().with_key(key.clone());
        let allowed = match key_type {
            CONSUMER_GROUP => self.rights.group(key),
            TRANSACTION => self.rights.transactional_id(key),
            _ => Ok(()),
        };
        let (code, why) = match (allowed.map(|()| key_type), self.coordinator_of(key, listener)) {
            (Err(code), _) => (code, "no ACL allows this client to describe it"),
            (Ok(CONSUMER_GROUP | TRANSACTION), Some((id, host, port))) => {
                return found.with_node_id(BrokerId(id)).with_host(text(host)).with_port(port);
            }
            (Ok(CONSUMER_GROUP), None) => {
                (ErrorCode::COORDINATOR_NOT_AVAILABLE, "the group's coordinator is being elected")
            }
            (Ok(TRANSACTION), None) => {
                (ErrorCode::COORDINATOR_NOT_AVAILABLE, "the id's coordinator is being elected")
            }
            _ => (ErrorCode::INVALID_REQUEST, "only groups and transactions have coordinators"),
        };
        found
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(code.code())
            .with_error_message(Some(StrBytes::from_static_str(why)))
    }

    fn coordinator_of(&self, id: &str, listener: ListenerId) -> Option<(i32, &str, i32)> {
        let leader = self.cluster.leader(self.catalog.coordinator_of(id));
        let endpoint = self.cluster.hint(leader, listener)?;
        Some((endpoint.node_id, endpoint.host, endpoint.port))
    }
}
