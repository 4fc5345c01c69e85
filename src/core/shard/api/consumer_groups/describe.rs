//! The requests DescribeGroups, ListGroups and DeleteGroups.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    GroupId as ConsumerGroupId, ListGroupsRequest, ListGroupsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{ConsumerGroups, Coordination, Reply, code_of, group_of, text};
use crate::coordinator::classic::{ClassicGroup, ClassicGroupState};
use crate::coordinator::modern::embedded::{CONSUMER, assignment_within, subscription_within};
use crate::coordinator::{LiveGroup, StoredGroup, StoredMembers};
use crate::metadata::{Command, ShareChange};
use crate::replicated::Caller;
use crate::shard::api::shares::{check_empty, is_share_group};
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::rights::Rights;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::catalog_control::CommandWaiter;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::idle_groups;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::security::acl::ResourceKind;

/// The first version of DescribeGroups that has an error for a missing group. Before, the response
/// had the state "Dead".
const NOT_FOUND_FROM: i16 = 6;
/// The first version of ListGroups that has the groups' states.
const STATES_FROM: i16 = 4;
/// The first version of ListGroups that has the groups' types.
const TYPES_FROM: i16 = 5;
const CLASSIC: &str = "classic";
const SHARE: &str = "share";
const DEAD: &str = "Dead";

impl Coordination<'_> {
    /// Answers a DescribeGroups request.
    pub(crate) fn describe_groups(
        &mut self,
        request_context: RequestContext,
        request: &DescribeGroupsRequest,
    ) {
        let wants_operations = request.include_authorized_operations;
        let groups = request.groups.iter().map(|id| {
            let described = DescribedGroup::default()
                .with_group_id(id.clone())
                .with_authorized_operations(self.operations_on(id, wants_operations));
            // An empty group id is accepted, too, because old simple consumers use it.
            match self.route(id) {
                Ok(raft_group) => self.describe(request_context.version(), raft_group, described),
                Err(code) => described.with_error_code(code.code()),
            }
        });
        let response = DescribeGroupsResponse::default().with_groups(groups.collect());
        self.connections.respond(request_context, &response);
    }

    fn describe(
        &self,
        version: i16,
        raft_group: RaftGroupId,
        described: DescribedGroup,
    ) -> DescribedGroup {
        let id = described.group_id.to_string();
        let coordinator = self.coordinator(raft_group).expect("route has found it");
        if let Some(LiveGroup::Classic(group)) = coordinator.group(&id) {
            return describe_members(group, described, self.rights);
        }
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(&id);
        let modern = stored.is_some_and(|stored| stored.modern().is_some());
        if let Some(stored) = stored.filter(|_| !modern) {
            return described
                .with_group_state(StrBytes::from_static_str(ClassicGroupState::Empty.name()))
                .with_protocol_type(text(protocol_type(stored)));
        }
        let described = described.with_group_state(StrBytes::from_static_str(DEAD));
        if version < NOT_FOUND_FROM {
            return described;
        }
        let what = if modern { "is not a classic group" } else { "not found" };
        let message = StrBytes::from_string(format!("Group {id} {what}."));
        described
            .with_error_code(ErrorCode::GROUP_ID_NOT_FOUND.code())
            .with_error_message(Some(message))
    }

    /// Answers a ListGroups request with the groups that this shard coordinates.
    pub(crate) fn list_groups(
        &mut self,
        request_context: RequestContext,
        request: &ListGroupsRequest,
    ) {
        let passes = |filter: &[StrBytes], value: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
        };
        let mut groups = Vec::new();
        for group in self.groups.iter() {
            if self.is_loading(group) {
                // The whole request fails. Without the consumer groups of this coordinator, the
                // list would look complete although it isn't.
                let code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.code();
                let response = ListGroupsResponse::default().with_error_code(code);
                return self.connections.respond(request_context, &response);
            }
            let listed = self.listed(group.log.id).into_iter();
            groups.extend(
                listed
                    .filter(|(id, _)| self.rights.has(ResourceKind::Group, id))
                    .filter(|(_, told)| passes(&request.states_filter, told.state))
                    .filter(|(_, told)| passes(&request.types_filter, told.group_type))
                    .map(|(id, told)| {
                        let mut listed = ListedGroup::default()
                            .with_group_id(ConsumerGroupId(text(id)))
                            .with_protocol_type(text(told.protocol_type));
                        if request_context.version() >= STATES_FROM {
                            listed.group_state = StrBytes::from_static_str(told.state);
                        }
                        if request_context.version() >= TYPES_FROM {
                            listed.group_type = StrBytes::from_static_str(told.group_type);
                        }
                        if idle_groups::is_asked(request)
                            && let Some(idle_ms) = self.idle_ms(group.log.id, id)
                        {
                            idle_groups::tell(&mut listed, idle_ms);
                        }
                        listed
                    }),
            );
        }
        let response = ListGroupsResponse::default().with_groups(groups);
        self.connections.respond(request_context, &response);
    }

    /// The consumer groups and share groups of one coordinator.
    fn listed(&self, raft_group: RaftGroupId) -> BTreeMap<&str, GroupListing<'_>> {
        let Some(coordinator) = self.coordinator(raft_group) else { return BTreeMap::new() };
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.groups();
        let mut listed: BTreeMap<&str, GroupListing<'_>> = stored
            .map(|(id, stored)| {
                let modern = stored.modern();
                let state =
                    modern.map_or(ClassicGroupState::Empty.name(), |m| m.group_state().name());
                let group_type = if modern.is_some() { CONSUMER } else { CLASSIC };
                (id, GroupListing { state, protocol_type: protocol_type(stored), group_type })
            })
            .collect();
        for (id, group) in coordinator.classic_groups() {
            let state = group.state.name();
            let protocol_type = &group.protocol_type;
            listed.insert(id, GroupListing { state, protocol_type, group_type: CLASSIC });
        }
        if let Some(shares) = &group_of(self.groups, raft_group).log.leaders.queues.leader {
            let all = self.catalog.share_groups().ids();
            let own = all.filter(|id| self.catalog.coordinator_of(id) == raft_group);
            let stable = shares.members.ids().map(|id| (id, ClassicGroupState::Stable));
            for (id, state) in own.map(|id| (id, ClassicGroupState::Empty)).chain(stable) {
                listed.insert(
                    id,
                    GroupListing { state: state.name(), protocol_type: SHARE, group_type: SHARE },
                );
            }
        }
        listed
    }

    /// Handles a DeleteGroups request. Returns the commands that delete share groups.
    pub(crate) fn delete_groups(
        &mut self,
        request_context: RequestContext,
        request: &DeleteGroupsRequest,
    ) -> Vec<(Command, CommandWaiter)> {
        // Clients discard a response that has two entries for one group.
        let mut named = BTreeSet::new();
        let mut request = request.clone();
        request.groups_names.retain(|id| named.insert(id.clone()));
        self.connections.hold(request_context.id);
        let reply = Reply::DeleteGroups(DeleteGroupsResponse::default());
        let caller = self.wait(request_context, reply, Vec::new());
        let mut missing = Vec::new();
        let mut results = Vec::new();
        let mut commands = Vec::new();
        for (part, id) in request.groups_names.iter().enumerate() {
            let deleted = self.route(id).and_then(|raft_group| {
                if is_share_group(self.catalog, &group_of(self.groups, raft_group).log, id) {
                    let asker = (self.rights, self.now.time);
                    check_empty(self.catalog, self.groups, asker, id).map_err(|(code, _)| code)?;
                    let command = Command::ChangeShareGroup {
                        id: id.to_string(),
                        change: ShareChange::Delete,
                    };
                    commands
                        .push((command, CommandWaiter::ShareGroup { caller, part, raft_group }));
                    missing.push(raft_group);
                    return Ok(());
                }
                self.route_recorded(id)?;
                let delete = self.with(raft_group, |coordinator, context| {
                    coordinator.delete_group(context, caller, id.to_string())
                });
                delete.map_err(code_of)?;
                let action = format!("delete group {}", id.as_str());
                self.audit_change((request_context, raft_group), action, id, None);
                missing.push(raft_group);
                Ok(())
            });
            let code = deleted.err().unwrap_or(ErrorCode::NONE);
            results.push(
                DeletableGroupResult::default()
                    .with_group_id(id.clone())
                    .with_error_code(code.code()),
            );
        }
        let response = DeleteGroupsResponse::default().with_results(results);
        if missing.is_empty() {
            self.state.waitlist.requests.remove(&caller);
            self.connections.respond(request_context, &response);
        } else if let Some(waiting) = self.state.waitlist.requests.get_mut(&caller) {
            (waiting.missing, waiting.reply) = (missing, Reply::DeleteGroups(response));
        }
        commands
    }
}

impl ConsumerGroups {
    /// Handles the result of a catalog command that deletes a share group for a DeleteGroups
    /// request. Answers the request if it waits for nothing else.
    pub(crate) fn on_share_group_deleted(
        &mut self,
        (caller, part, raft_group): (Caller, usize, RaftGroupId),
        has_failed: bool,
        connections: &mut Connections,
        outputs: &mut VecDeque<Output>,
    ) {
        let Some(waiting) = self.waitlist.answered(raft_group, caller) else { return };
        let Reply::DeleteGroups(response) = &mut waiting.reply else { return };
        if has_failed {
            response.results[part].error_code = ErrorCode::COORDINATOR_NOT_AVAILABLE.code();
        }
        if waiting.missing.is_empty() {
            outputs.extend(self.audited.take(waiting.request_context, None));
            connections.respond(waiting.request_context, response);
            self.waitlist.requests.remove(&caller);
        }
    }
}

/// A group as ListGroups describes it.
struct GroupListing<'a> {
    state: &'static str,
    protocol_type: &'a str,
    group_type: &'static str,
}

fn protocol_type(stored: &StoredGroup) -> &str {
    match &stored.members {
        StoredMembers::None => "",
        StoredMembers::Classic(state) => &state.protocol_type,
        StoredMembers::Modern(_) => CONSUMER,
    }
}

/// Describes a classic group with its members. Subscriptions and assignments are only included
/// while the group is stable. Those of consumers name topics, so a client only gets the topics that
/// it may describe.
fn describe_members(
    group: &ClassicGroup,
    described: DescribedGroup,
    rights: Rights<'_>,
) -> DescribedGroup {
    let is_screened = group.protocol_type == CONSUMER && rights.is_restricted();
    let sees = |topic: &str| rights.sees_topic(topic);
    let stable = group.state == ClassicGroupState::Stable;
    let members = group.members().iter().map(|(id, member)| {
        let mut told = DescribedGroupMember::default()
            .with_member_id(text(id))
            .with_group_instance_id(member.instance_id.as_deref().map(text))
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.client_host));
        if stable {
            told.member_metadata = member.metadata(group.protocol.as_deref());
            told.member_assignment = member.assignment.clone();
        }
        if is_screened {
            told.member_metadata = subscription_within(&told.member_metadata, &sees);
            told.member_assignment = assignment_within(&told.member_assignment, &sees);
        }
        told
    });
    let protocol = group.protocol.as_deref().filter(|_| stable);
    described
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_protocol_type(text(&group.protocol_type))
        .with_protocol_data(text(protocol.unwrap_or_default()))
        .with_members(members.collect())
}
