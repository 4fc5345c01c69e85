//! The requests JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{Coordination, Reply, code_of, code_of_result};
use crate::coordinator::classic::{Caller, Fault, Join, Joined, MemberRef, Sync, Synced};
use crate::coordinator::record::millis;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{
    CLASSIC_PROTOCOLS_MAX, CONSUMER_GROUP_NAME_BYTES_MAX, MEMBER_STRING_BYTES_MAX,
};

/// The first version of JoinGroup whose clients can get a member id before they join.
const JOIN_ID_FIRST_FROM: i16 = 4;
/// The first version of JoinGroup with a separate rebalance timeout.
const REBALANCE_TIMEOUT_FROM: i16 = 1;
/// The first version of JoinGroup whose response has a protocol type. From here on, the protocol's
/// name may be null.
const NULL_PROTOCOL_FROM: i16 = 7;
/// The first version in which the group's leader can be told to skip the assignment.
const SKIP_ASSIGNMENT_FROM: i16 = 9;
/// The first version of SyncGroup that must name the group's protocol and its type.
const SYNC_PROTOCOL_FROM: i16 = 5;
/// The first version of LeaveGroup that names many members.
const MANY_LEAVE_FROM: i16 = 3;
/// The size of the suffix that makes a member's id unique: a dash and a UUID.
const ID_SUFFIX_BYTES: usize = 37;

impl Coordination<'_> {
    /// Handles a JoinGroup request.
    pub(crate) fn join_group(
        &mut self,
        request_context: RequestContext,
        client_id: &str,
        request: JoinGroupRequest,
    ) {
        let raft_group = match self.route_named(&request.group_id) {
            Ok(_) if says_too_much(&request) => Err(ErrorCode::INVALID_REQUEST),
            // The result of a rebalance must be written to the journal. If that isn't possible now,
            // the join is refused, and the present members just continue.
            routed => routed.and_then(|_| self.route_recorded(&request.group_id)),
        };
        let raft_group = match raft_group {
            Ok(raft_group) => raft_group,
            Err(mut code) => {
                // The id belongs to a share group. Clients of the classic protocol expect
                // INCONSISTENT_GROUP_PROTOCOL in this case.
                if code == ErrorCode::GROUP_ID_NOT_FOUND {
                    code = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
                }
                let response = join_refused(request_context.version(), code, request.member_id);
                return self.connections.respond(request_context, &response);
            }
        };
        self.connections.hold(request_context.id);
        let caller = self.wait(request_context, Reply::Join, vec![raft_group]);
        let join = self.word_join(caller, request_context, client_id, request);
        self.with_env(raft_group, |coordinator, context, env| coordinator.join(context, env, join));
    }

    fn word_join(
        &mut self,
        caller: Caller,
        request_context: RequestContext,
        client_id: &str,
        request: JoinGroupRequest,
    ) -> Join {
        let instance_id = request.group_instance_id.as_deref().map(str::to_owned);
        let random = uuid::Uuid::from_bytes(self.random.uuid());
        let name = instance_id.as_deref().unwrap_or(client_id);
        let name = cut(name, MEMBER_STRING_BYTES_MAX - ID_SUFFIX_BYTES);
        let new_member_id = format!("{name}-{random}");
        let session_timeout = millis(request.session_timeout_ms);
        let own_timeout = request_context.version() >= REBALANCE_TIMEOUT_FROM;
        let protocols = request.protocols.iter();
        Join {
            caller,
            group: request.group_id.to_string(),
            member_id: request.member_id.to_string(),
            instance_id,
            client_id: cut(client_id, MEMBER_STRING_BYTES_MAX).to_owned(),
            client_host: self.connections.host(request_context.connection()).to_string(),
            session_timeout,
            rebalance_timeout: if own_timeout {
                millis(request.rebalance_timeout_ms)
            } else {
                session_timeout
            },
            protocol_type: request.protocol_type.to_string(),
            // The metadata is copied, because the group keeps it, and a slice would keep the whole
            // request in memory.
            protocols: protocols
                .map(|p| (p.name.to_string(), Bytes::copy_from_slice(&p.metadata)))
                .collect(),
            takes_id_first: request_context.version() >= JOIN_ID_FIRST_FROM,
            skips_assignment: request_context.version() >= SKIP_ASSIGNMENT_FROM,
            new_member_id,
        }
    }

    /// Handles a SyncGroup request.
    pub(crate) fn sync_group(
        &mut self,
        request_context: RequestContext,
        request: SyncGroupRequest,
    ) {
        let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
        let raft_group = match self.route_named(&request.group_id) {
            // Kafka also checks the protocol's name and type before anything else.
            _ if request_context.version() >= SYNC_PROTOCOL_FROM && !names_protocol => {
                Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
            }
            routed => routed.and_then(|_| self.route_recorded(&request.group_id)),
        };
        let raft_group = match raft_group {
            Ok(raft_group) => raft_group,
            Err(code) => return self.connections.respond(request_context, &sync_refused(code)),
        };
        self.connections.hold(request_context.id);
        let caller =
            self.wait(request_context, Reply::Sync(request.group_id.clone()), vec![raft_group]);
        let assignments = request.assignments.iter();
        let sync = Sync {
            caller,
            member: MemberRef {
                group: request.group_id.to_string(),
                generation: request.generation_id,
                member_id: request.member_id.to_string(),
                instance_id: owned(&request.group_instance_id),
            },
            protocol_type: owned(&request.protocol_type),
            protocol: owned(&request.protocol_name),
            assignments: assignments
                .map(|member| {
                    (member.member_id.to_string(), Bytes::copy_from_slice(&member.assignment))
                })
                .collect(),
        };
        self.with_env(raft_group, |coordinator, context, env| coordinator.sync(context, env, sync));
    }

    /// Answers a Heartbeat request.
    pub fn heartbeat(&mut self, request_context: RequestContext, request: &HeartbeatRequest) {
        let code = match self.route_named(&request.group_id) {
            Ok(raft_group) => {
                let member = MemberRef {
                    group: request.group_id.to_string(),
                    generation: request.generation_id,
                    member_id: request.member_id.to_string(),
                    instance_id: owned(&request.group_instance_id),
                };
                let result = self.with_env(raft_group, |coordinator, context, env| {
                    coordinator.heartbeat(context, env, &member)
                });
                code_of_result(result)
            }
            Err(code) => code,
        };
        let response = HeartbeatResponse::default().with_error_code(code.code());
        self.connections.respond(request_context, &response);
    }

    /// Handles a LeaveGroup request.
    pub(crate) fn leave_group(
        &mut self,
        request_context: RequestContext,
        request: &LeaveGroupRequest,
    ) {
        let raft_group = match self.route_named(&request.group_id) {
            Ok(raft_group) => raft_group,
            Err(code) => {
                let response = LeaveGroupResponse::default().with_error_code(code.code());
                return self.connections.respond(request_context, &response);
            }
        };
        let mut response = LeaveGroupResponse::default();
        let leaving: Vec<(&str, Option<&str>)> = if request_context.version() < MANY_LEAVE_FROM {
            vec![(request.member_id.as_str(), None)]
        } else {
            let told = request.members.iter().map(|member| {
                MemberResponse::default()
                    .with_member_id(member.member_id.clone())
                    .with_group_instance_id(member.group_instance_id.clone())
            });
            response.members = told.collect();
            let all = request.members.iter();
            all.map(|m| (m.member_id.as_str(), m.group_instance_id.as_deref())).collect()
        };
        self.connections.hold(request_context.id);
        let caller = self.wait(request_context, Reply::Leave(response), vec![raft_group]);
        self.with_env(raft_group, |coordinator, context, env| {
            coordinator.leave(context, env, caller, &request.group_id, &leaving);
        });
    }
}

/// The response to members that have left.
pub(super) fn left_response(
    version: i16,
    response: LeaveGroupResponse,
    left: &[Result<(), Fault>],
) -> LeaveGroupResponse {
    let codes = left.iter().map(|left| code_of_result(*left).code());
    if version < MANY_LEAVE_FROM {
        return response.with_error_code(codes.sum());
    }
    let members = response.members.iter().zip(codes);
    let members = members.map(|(member, code)| member.clone().with_error_code(code)).collect();
    response.with_members(members)
}

/// Whether a name is too long, or there are too many protocols.
fn says_too_much(request: &JoinGroupRequest) -> bool {
    let protocols = request.protocols.iter().map(|protocol| &protocol.name);
    let mut names = protocols.chain([&request.protocol_type]).chain(&request.group_instance_id);
    request.protocols.len() > CLASSIC_PROTOCOLS_MAX
        || names.any(|name| name.len() > CONSUMER_GROUP_NAME_BYTES_MAX)
}

/// Truncates a text to at most `bytes_max` bytes, at a character boundary.
fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// The response to a member that wanted to join.
pub(super) fn join_response(version: i16, joined: Joined) -> JoinGroupResponse {
    if let Some(fault) = joined.fault {
        let member_id = StrBytes::from_string(joined.member_id);
        return join_refused(version, code_of(fault), member_id);
    }
    let members = joined.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(StrBytes::from_string(member.id))
            .with_group_instance_id(member.instance_id.map(StrBytes::from_string))
            .with_metadata(member.metadata)
    });
    JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(Some(StrBytes::from_string(joined.protocol_type)))
        .with_protocol_name(Some(StrBytes::from_string(joined.protocol.unwrap_or_default())))
        .with_leader(StrBytes::from_string(joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(StrBytes::from_string(joined.member_id))
        .with_members(members.collect())
}

/// The response to a member that may not join.
pub(super) fn join_refused(
    version: i16,
    code: ErrorCode,
    member_id: StrBytes,
) -> JoinGroupResponse {
    let no_protocol = (version < NULL_PROTOCOL_FROM).then(StrBytes::default);
    JoinGroupResponse::default()
        .with_error_code(code.code())
        .with_generation_id(-1)
        .with_protocol_name(no_protocol)
        .with_member_id(member_id)
}

/// The response to a member that asked for its assignment.
pub(super) fn sync_response(synced: Result<Synced, Fault>) -> SyncGroupResponse {
    match synced {
        Ok(synced) => SyncGroupResponse::default()
            .with_protocol_type(Some(StrBytes::from_string(synced.protocol_type)))
            .with_protocol_name(Some(StrBytes::from_string(synced.protocol)))
            .with_assignment(synced.assignment),
        Err(fault) => sync_refused(code_of(fault)),
    }
}

/// The response to a member that gets no assignment.
pub(super) fn sync_refused(code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse::default().with_error_code(code.code())
}

fn owned(text: &Option<StrBytes>) -> Option<String> {
    text.as_deref().map(str::to_owned)
}
