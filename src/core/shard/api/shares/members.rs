//! The requests ShareGroupHeartbeat and ShareGroupDescribe. A share group has the same coordinator
//! as a consumer group of its id would have, so an id belongs to only one kind of group.

use std::collections::BTreeSet;

use kafka_protocol::messages::share_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member as DescribedMember,
    TopicPartitions as DescribedTopic,
};
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, TopicName,
};
use uuid::Uuid;

use super::Sharing;
use crate::metadata::{Catalog, Command, ShareChange, name};
use crate::queues::QueueRefusal;
use crate::queues::members::{CoordinatorStart, Heartbeat, Members, ShareMember};
use crate::shard::api::admin::error_code;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::rights::Rights;
use crate::shard::log::Log;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::authorized_operations::{GROUP_OPERATIONS, told_if};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::{CLOSING_EPOCH, OPENING_EPOCH};
use hutong_protocol::kafka::text;
use hutong_protocol::limits::CONSUMER_GROUP_NAME_BYTES_MAX;
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::ResourceKind;

/// The maximum length of a member's id, which is the length of a UUID.
const MEMBER_ID_CHARS_MAX: usize = 36;

/// How many bytes of a member's client id and of its rack are kept.
const LABEL_BYTES_MAX: usize = 255;

/// The heartbeat intervals of a share group's member while it waits for the catalog to store its
/// subscription, and while its topic doesn't exist.
const SUBSCRIBING_MS: u32 = 100;
const MISSING_TOPIC_MS: u32 = 1_000;

/// How soon a subscription is proposed again if the catalog hasn't applied it.
const PROPOSAL_MS: u32 = 1_000;

const NOT_FOUND: QueueRefusal = (ErrorCode::GROUP_ID_NOT_FOUND, "There is no such share group.");

/// Refuses ids that no share group or member can have.
pub(super) fn check_ids(group: &str, member: &str) -> Result<(), QueueRefusal> {
    if !(1..=CONSUMER_GROUP_NAME_BYTES_MAX).contains(&group.len()) {
        return Err((ErrorCode::INVALID_REQUEST, "The id of a share group has 1 to 1024 bytes."));
    }
    match member.chars().count() {
        1..=MEMBER_ID_CHARS_MAX => Ok(()),
        _ => Err((ErrorCode::INVALID_REQUEST, "The id of a member has 1 to 36 characters.")),
    }
}

/// Whether an id belongs to a share group. `log` is the log of the Raft group that coordinates this
/// id.
pub(crate) fn is_share_group(catalog: &Catalog, log: &Log, id: &str) -> bool {
    catalog.share_groups().get(id).is_some()
        || log
            .leaders
            .queues
            .leader
            .as_ref()
            .is_some_and(|leader| leader.members.group(id).is_some())
}

/// The log and the members of a share group's coordinator, if that is this shard. The request's
/// right on the group is checked here.
pub(super) fn route<'g>(
    catalog: &Catalog,
    groups: &'g RaftGroups,
    rights: Rights<'_>,
    id: &str,
) -> Result<(&'g Log, &'g Members), QueueRefusal> {
    rights
        .group(id)
        .map_err(|code| (code, "No ACL allows this client to do that with the share group."))?;
    if !(1..=CONSUMER_GROUP_NAME_BYTES_MAX).contains(&id.len()) {
        return Err((ErrorCode::INVALID_GROUP_ID, "The id of a share group has 1 to 1024 bytes."));
    }
    let elsewhere = (ErrorCode::NOT_COORDINATOR, "Another broker coordinates the share group.");
    let log = &groups.get(catalog.coordinator_of(id)).ok_or(elsewhere)?.log;
    match (&log.leaders.queues.leader, &log.leaders.consumer_groups.leader) {
        (Some(leader), Some(consumers)) => {
            let is_taken =
                consumers.group(id).is_some() || log.stores.consumer_groups.group(id).is_some();
            match is_taken && !is_share_group(catalog, log, id) {
                true => Err((ErrorCode::GROUP_ID_NOT_FOUND, "A consumer group has this id.")),
                false => Ok((log, &leader.members)),
            }
        }
        _ if log.replica.is_leader() => {
            Err((ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, "The coordinator is starting."))
        }
        _ => Err(elsewhere),
    }
}

/// Checks that this shard coordinates a share group, and that the group has no members. Returns
/// whether it exists.
pub(crate) fn check_empty(
    catalog: &Catalog,
    groups: &RaftGroups,
    (rights, now): (Rights<'_>, Time),
    id: &str,
) -> Result<bool, QueueRefusal> {
    let (_, members) = route(catalog, groups, rights, id)?;
    if members.group(id).is_some() {
        return Err((ErrorCode::NON_EMPTY_GROUP, "The share group has members: stop them first."));
    }
    let Some(group) = catalog.share_groups().get(id) else { return Ok(false) };
    let CoordinatorStart { time: began, catalog_version: version } = members.since;
    let config = catalog.group_configs().of_share(id);
    if group.since <= version && now < began.after_ms(2 * config.heartbeat_ms) {
        let why =
            "The coordinator is new, and still waits for the share group's members. Try again.";
        return Err((ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, why));
    }
    Ok(true)
}

impl Sharing<'_> {
    /// Answers a ShareGroupHeartbeat request.
    pub(crate) fn share_heartbeat(
        &mut self,
        request_context: RequestContext,
        client_id: &str,
        request: &ShareGroupHeartbeatRequest,
    ) {
        let refused = |(code, why): (ErrorCode, String)| {
            let response = ShareGroupHeartbeatResponse::default().with_error_code(code.code());
            response.with_error_message(Some(text(&why)))
        };
        let response = match self.check_heartbeat(request) {
            Ok(topics) => {
                self.beat(request_context, client_id, request, topics).unwrap_or_else(refused)
            }
            Err((code, why)) => refused((code, why.to_owned())),
        };
        self.connections.respond(request_context, &response);
    }

    /// Validates a heartbeat, and checks the client's rights. Returns the topics that it subscribes
    /// to, if it names any.
    fn check_heartbeat(
        &self,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<Option<Vec<String>>, QueueRefusal> {
        let id = &request.group_id;
        let rights = self.rights();
        let (log, _) = route(self.catalog, self.groups, rights, id)?;
        check_ids(id, &request.member_id)?;
        let names = request.subscribed_topic_names.as_ref();
        match request.member_epoch {
            epoch if epoch < CLOSING_EPOCH => {
                return Err((ErrorCode::INVALID_REQUEST, "The epoch is below -1."));
            }
            OPENING_EPOCH if names.is_none_or(Vec::is_empty) => {
                return Err((ErrorCode::INVALID_REQUEST, "A member that joins must name topics."));
            }
            OPENING_EPOCH => {}
            _ if !is_share_group(self.catalog, log, id) => return Err(NOT_FOUND),
            _ => {}
        }
        for name in names.into_iter().flatten() {
            rights.topic(name).map_err(|code| (code, "This needs Describe on each topic."))?;
        }
        // Invalid names are dropped, since no topic can have them.
        let valid = |names: &Vec<TopicName>| {
            let names = names.iter().filter(|topic| name::validate(topic).is_ok());
            names.map(|topic| topic.to_string()).collect::<BTreeSet<_>>().into_iter().collect()
        };
        Ok(names.map(valid))
    }

    fn beat(
        &mut self,
        request_context: RequestContext,
        client_id: &str,
        request: &ShareGroupHeartbeatRequest,
        topics: Option<Vec<String>>,
    ) -> Result<ShareGroupHeartbeatResponse, (ErrorCode, String)> {
        let catalog = self.catalog;
        let group = request.group_id.as_str();
        let id = &request.member_id;
        let config = catalog.group_configs().of_share(group);
        let epoch = request.member_epoch;
        let response = ShareGroupHeartbeatResponse::default().with_member_id(Some(id.clone()));
        let until = self.now.time.after_ms(config.session_ms);
        let host = self.connections.host(request_context.connection());
        let members =
            &mut self.leader(catalog.coordinator_of(group)).expect("it was routed").members;
        if epoch == CLOSING_EPOCH {
            members.leave(group, id);
            return Ok(response.with_member_epoch(CLOSING_EPOCH));
        }
        let mut unsubscribed = Vec::new();
        let mut interval_ms = config.heartbeat_ms;
        let beat = Heartbeat { group, member: id, epoch, topics, until };
        let beaten = members.heartbeat(beat, |name| match catalog.topic(name.as_bytes()) {
            Some(topic) if catalog.share_groups().subscription(group, topic.id).is_some() => {
                Some((topic.id, topic.partitions.len()))
            }
            topic => {
                unsubscribed.extend(topic.map(|topic| topic.id));
                interval_ms = interval_ms.min(MISSING_TOPIC_MS);
                None
            }
        });
        let (member, is_told) = beaten.map_err(|(code, why)| (code, why.to_owned()))?;
        let label = |text: &str| text[..text.floor_char_boundary(LABEL_BYTES_MAX)].to_owned();
        (member.client_id, member.host) = (label(client_id), host.to_string());
        member.rack = request.rack_id.as_deref().map(label).or(member.rack.take());
        let topics = member.assignment.iter().map(|portion| {
            let topic = TopicPartitions::default().with_topic_id(Uuid::from_bytes(portion.topic.0));
            topic.with_partitions(portion.partitions())
        });
        let assignment =
            is_told.then(|| Assignment::default().with_topic_partitions(topics.collect()));
        let response = response.with_member_epoch(member.epoch).with_assignment(assignment);
        if !unsubscribed.is_empty() || catalog.share_groups().get(group).is_none() {
            self.subscribe(group, id, ShareChange::Subscribe(unsubscribed))?;
            interval_ms = SUBSCRIBING_MS;
        }
        Ok(response.with_heartbeat_interval_ms(interval_ms as i32))
    }

    /// Proposes a change of a share group's subscriptions to the catalog. If the catalog would
    /// refuse it, the member is removed from the group and gets the error.
    fn subscribe(
        &mut self,
        id: &str,
        member: &str,
        change: ShareChange,
    ) -> Result<(), (ErrorCode, String)> {
        let command = Command::ChangeShareGroup { id: id.to_owned(), change };
        if let Err(why) = self.cluster.admit(self.catalog, &command, &mut 0) {
            let leader = self.leader(self.catalog.coordinator_of(id)).expect("it was routed");
            leader.members.leave(id, member);
            return Err((error_code(&why), why.to_string()));
        }
        let again = self.state.subscribing.entry(id.to_owned()).or_default();
        if *again <= self.now.time {
            *again = self.now.time.after_ms(PROPOSAL_MS);
            self.state.proposals.push(command);
        }
        Ok(())
    }

    /// Answers a ShareGroupDescribe request.
    pub(crate) fn describe_share_groups(
        &mut self,
        request_context: RequestContext,
        request: &ShareGroupDescribeRequest,
    ) {
        let mut named = BTreeSet::new();
        let groups = request.group_ids.iter().filter(|id| named.insert(id.as_str())).map(|id| {
            let described = self.describe(id).unwrap_or_else(|(code, why)| {
                let described = DescribedGroup::default().with_error_code(code.code());
                described.with_error_message(Some(text(why)))
            });
            let allowed = self.rights().authorized(GROUP_OPERATIONS, ResourceKind::Group, id);
            let allowed = told_if(request.include_authorized_operations, allowed);
            described.with_group_id(id.clone()).with_authorized_operations(allowed)
        });
        let response = ShareGroupDescribeResponse::default().with_groups(groups.collect());
        self.connections.respond(request_context, &response);
    }

    fn describe(&self, id: &str) -> Result<DescribedGroup, QueueRefusal> {
        let (log, members) = route(self.catalog, self.groups, self.rights(), id)?;
        if !is_share_group(self.catalog, log, id) {
            return Err(NOT_FOUND);
        }
        let group = members.group(id);
        let members = group.into_iter().flat_map(|group| &group.members);
        let members = members.map(|(id, member)| self.describe_member(id, member));
        let epoch = group.map_or(0, |group| group.epoch);
        Ok(DescribedGroup::default()
            .with_group_state(text(if group.is_some() { "Stable" } else { "Empty" }))
            .with_group_epoch(epoch)
            .with_assignment_epoch(epoch)
            .with_assignor_name(text("simple"))
            .with_members(members.collect::<Result<_, _>>()?))
    }

    fn describe_member(
        &self,
        id: &str,
        member: &ShareMember,
    ) -> Result<DescribedMember, QueueRefusal> {
        for name in &member.topics {
            self.rights()
                .topic(name)
                .map_err(|code| (code, "This needs Describe on each topic."))?;
        }
        let topics = member.assignment.iter().filter_map(|portion| {
            let topic = DescribedTopic::default().with_topic_id(Uuid::from_bytes(portion.topic.0));
            let name = TopicName(text(&self.catalog.topic_by_id(&portion.topic)?.name));
            Some(topic.with_topic_name(name).with_partitions(portion.partitions()))
        });
        Ok(DescribedMember::default()
            .with_member_id(text(id))
            .with_rack_id(member.rack.as_deref().map(text))
            .with_member_epoch(member.epoch)
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.host))
            .with_subscribed_topic_names(
                member.topics.iter().map(|topic| TopicName(text(topic))).collect(),
            )
            .with_assignment(
                DescribedAssignment::default().with_topic_partitions(topics.collect()),
            ))
    }
}
