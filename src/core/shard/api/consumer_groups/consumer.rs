//! The requests ConsumerGroupHeartbeat and ConsumerGroupDescribe, which are the protocol of
//! KIP-848.

use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member, TopicPartitions as DescribedTopic,
};
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::{Coordination, Reply, group_of, modern_settings, text};
use crate::coordinator::LiveGroup;
use crate::coordinator::modern::{
    DescribedMember, Env, ErrorKind, GroupError, Heartbeat, HeartbeatAnswer, PartitionSet,
    TopicPartition,
};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{RaftGroupId, TopicId};

/// The first version in which members choose their own ids.
const OWN_ID_FROM: i16 = 1;
/// The first version of ConsumerGroupDescribe whose response says which protocol a member speaks.
const MEMBER_TYPE_FROM: i16 = 1;
/// The epoch that a member sends when it joins.
const JOIN_EPOCH: i32 = 0;

impl Coordination<'_> {
    /// Handles a ConsumerGroupHeartbeat request.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        request_context: RequestContext,
        client_id: &str,
        request: &ConsumerGroupHeartbeatRequest,
    ) {
        let joins = request.member_epoch == JOIN_EPOCH;
        let raft_group = match self.route_named(&request.group_id) {
            Ok(_) if joins => self.route_recorded(&request.group_id),
            routed => routed,
        };
        let mut subscribed = request.subscribed_topic_names.iter().flatten();
        let raft_group = raft_group.and_then(|raft_group| {
            subscribed.try_for_each(|topic| self.rights.topic(topic)).map(|()| raft_group)
        });
        let raft_group = match raft_group {
            Ok(raft_group) => raft_group,
            Err(code) => return self.connections.respond(request_context, &refused(code, None)),
        };
        let drawn;
        let mut member_id = request.member_id.as_str();
        if member_id.is_empty() && joins && request_context.version() < OWN_ID_FROM {
            drawn = Uuid::from_bytes(self.random.uuid()).to_string();
            member_id = &drawn;
        }
        let host = self.connections.host(request_context.connection());
        let beat = word_heartbeat(member_id, client_id, &host, request);
        self.connections.hold(request_context.id);
        let reply = Reply::Heartbeat(request.group_id.clone());
        let caller = self.wait(request_context, reply, vec![raft_group]);
        // Use the settings that this consumer group overrides. Only this request depends on such
        // settings, so the others use the broker's.
        let settings =
            &super::modern_settings(&self.catalog.consumer_group_config(&request.group_id));
        self.with_env(raft_group, |coordinator, context, env| {
            let env = &Env { settings, ..*env };
            coordinator.consumer_heartbeat(context, env, caller, &request.group_id, &beat);
        });
    }

    /// Answers a ConsumerGroupDescribe request from the recorded state.
    pub(crate) fn describe_consumer_groups(
        &mut self,
        request_context: RequestContext,
        request: &ConsumerGroupDescribeRequest,
    ) {
        let wants_operations = request.include_authorized_operations;
        let groups = request.group_ids.iter().map(|id| {
            let described = DescribedGroup::default()
                .with_group_id(id.clone())
                .with_authorized_operations(self.operations_on(id, wants_operations));
            match self.route_named(id) {
                Ok(raft_group) => {
                    self.describe_consumer(request_context.version(), raft_group, described)
                }
                Err(code) => described.with_error_code(code.code()),
            }
        });
        let response = ConsumerGroupDescribeResponse::default().with_groups(groups.collect());
        self.connections.respond(request_context, &response);
    }

    fn describe_consumer(
        &self,
        version: i16,
        raft_group: RaftGroupId,
        described: DescribedGroup,
    ) -> DescribedGroup {
        let id = described.group_id.as_str();
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
        let live = self.coordinator(raft_group).and_then(|coordinator| coordinator.group(id));
        let is_classic = matches!(live, Some(LiveGroup::Classic(_)));
        let state = stored.and_then(|stored| stored.modern()).filter(|_| !is_classic);
        let Some(state) = state else {
            let there = stored.is_some() || is_classic;
            let what = if there { "is not a consumer group" } else { "not found" };
            let message = StrBytes::from_string(format!("Group {id} {what}."));
            return described
                .with_error_code(ErrorCode::GROUP_ID_NOT_FOUND.code())
                .with_error_message(Some(message));
        };
        let settings = modern_settings(&self.catalog.broker_config().consumer_groups);
        let told = state.describe(settings.default_assignor());
        let members = told.members.iter().map(|member| self.describe_member(version, member));
        let members: Vec<Member> = members.collect();
        let assigned =
            members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        let allowed = assigned
            .flat_map(|assignment| &assignment.topic_partitions)
            .try_for_each(|topic| self.rights.topic(&topic.topic_name));
        if let Err(code) = allowed {
            return described.with_error_code(code.code());
        }
        described
            .with_group_state(StrBytes::from_static_str(told.state.name()))
            .with_group_epoch(told.epoch)
            .with_assignment_epoch(told.assignment_epoch)
            .with_assignor_name(StrBytes::from_static_str(told.assignor))
            .with_members(members)
    }

    fn describe_member(&self, version: i16, told: &DescribedMember) -> Member {
        let names = told.subscription.names.iter().filter(|name| self.rights.sees_topic(name));
        let mut member = Member::default()
            .with_member_id(text(&told.member_id))
            .with_instance_id(told.instance_id.as_deref().map(text))
            .with_rack_id(told.rack_id.as_deref().map(text))
            .with_member_epoch(told.member_epoch)
            .with_client_id(text(&told.client_id))
            .with_client_host(text(&told.client_host))
            .with_subscribed_topic_names(names.map(|name| TopicName(text(name))).collect())
            .with_subscribed_topic_regex(told.subscription.regex.as_deref().map(text))
            .with_assignment(self.with_names(&told.assignment))
            .with_target_assignment(self.with_names(&told.target));
        if version >= MEMBER_TYPE_FROM {
            member.member_type = told.member_type;
        }
        member
    }

    /// Converts an assignment for the response, which also has the topics' names. Deleted topics
    /// are left out.
    fn with_names(&self, partitions: &PartitionSet) -> DescribedAssignment {
        let topics = partitions.by_topic().filter_map(|(id, run)| {
            let topic = self.catalog.topic_by_id(&id)?;
            Some(
                DescribedTopic::default()
                    .with_topic_id(Uuid::from_bytes(id.0))
                    .with_topic_name(TopicName(text(&topic.name)))
                    .with_partitions(run.iter().map(|partition| partition.partition).collect()),
            )
        });
        DescribedAssignment::default().with_topic_partitions(topics.collect())
    }
}

fn word_heartbeat<'a>(
    member_id: &'a str,
    client_id: &'a str,
    client_host: &'a str,
    request: &'a ConsumerGroupHeartbeatRequest,
) -> Heartbeat<'a> {
    let names = request.subscribed_topic_names.as_ref();
    let owned = request.topic_partitions.as_ref().map(|topics| {
        let all = topics.iter().flat_map(|topic| {
            let id = TopicId(*topic.topic_id.as_bytes());
            topic.partitions.iter().map(move |n| TopicPartition { topic: id, partition: *n })
        });
        all.collect::<PartitionSet>()
    });
    Heartbeat {
        member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_deref(),
        rack_id: request.rack_id.as_deref(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        subscribed_topic_names: names.map(|names| names.iter().map(|n| n.as_str()).collect()),
        subscribed_topic_regex: request.subscribed_topic_regex.as_deref(),
        server_assignor: request.server_assignor.as_deref(),
        owned,
        client_id,
        client_host,
    }
}

/// The response to a member's heartbeat.
pub(super) fn response(
    beaten: Result<HeartbeatAnswer, GroupError>,
) -> ConsumerGroupHeartbeatResponse {
    let answer = match beaten {
        Ok(answer) => answer,
        Err(error) => return refused(code_of(error.kind), Some(error.message)),
    };
    let assignment = answer.assignment.map(|partitions| {
        let topics = partitions.by_topic().map(|(id, run)| {
            TopicPartitions::default()
                .with_topic_id(Uuid::from_bytes(id.0))
                .with_partitions(run.iter().map(|partition| partition.partition).collect())
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    let interval = i32::try_from(answer.heartbeat_interval.as_millis()).unwrap_or(i32::MAX);
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(&answer.member_id)))
        .with_member_epoch(answer.member_epoch)
        .with_heartbeat_interval_ms(interval)
        .with_assignment(assignment)
}

/// The response to a member whose heartbeat is refused.
pub(super) fn refused(code: ErrorCode, message: Option<String>) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(code.code())
        .with_error_message(message.map(StrBytes::from_string))
}

fn code_of(kind: ErrorKind) -> ErrorCode {
    match kind {
        ErrorKind::InvalidRequest => ErrorCode::INVALID_REQUEST,
        ErrorKind::UnsupportedAssignor => ErrorCode::UNSUPPORTED_ASSIGNOR,
        ErrorKind::InvalidRegularExpression => ErrorCode::INVALID_REGULAR_EXPRESSION,
        ErrorKind::UnknownMemberId => ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorKind::FencedMemberEpoch => ErrorCode::FENCED_MEMBER_EPOCH,
        ErrorKind::StaleMemberEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        ErrorKind::FencedInstanceId => ErrorCode::FENCED_INSTANCE_ID,
        ErrorKind::UnreleasedInstanceId => ErrorCode::UNRELEASED_INSTANCE_ID,
        ErrorKind::GroupMaxSizeReached => ErrorCode::GROUP_MAX_SIZE_REACHED,
        ErrorKind::UnsupportedVersion => ErrorCode::UNSUPPORTED_VERSION,
        ErrorKind::InconsistentGroupProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ErrorKind::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
        ErrorKind::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorKind::GroupIdNotFound => ErrorCode::GROUP_ID_NOT_FOUND,
        ErrorKind::PolicyViolation => ErrorCode::POLICY_VIOLATION,
        ErrorKind::LoadInProgress => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    }
}
