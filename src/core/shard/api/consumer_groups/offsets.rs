//! The requests OffsetCommit, OffsetFetch and OffsetDelete.
//!
//! Offsets are stored by partition key. So the offsets of a deleted topic can't be mistaken for
//! those of a new topic with the same name.

use std::collections::BTreeSet;

use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest,
};
use uuid::Uuid;

use super::new_partitions::ended_by;
use super::{Coordination, Reply, code_of, group_of};
use crate::coordinator::classic::{
    Caller, ClassicGroup, ClassicGroupState, Context, Fault, MemberRef,
};
use crate::coordinator::modern::CompiledSubscriptions;
use crate::coordinator::modern::embedded::{self, CONSUMER};
use crate::coordinator::{CommittedOffset, Coordinator, LiveGroup};
use crate::metadata::Topic;
use crate::shard::api::fetch::place;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::topic_id_requests::TOPIC_IDS_FROM;
use hutong_protocol::limits::{
    COMMIT_METADATA_BYTES_MAX, COORDINATOR_UNAPPLIED_BYTES_MAX, OFFSET_METADATA_CHARS_MAX,
};
use hutong_protocol::model::ids::{FirstKey, RaftGroupId, TopicId};

impl Coordination<'_> {
    /// Handles an OffsetCommit request.
    pub(crate) fn commit_offsets(
        &mut self,
        request_context: RequestContext,
        request: &OffsetCommitRequest,
    ) {
        let by_id = request_context.version() >= TOPIC_IDS_FROM;
        let allowed = self.rights.group(&request.group_id);
        let is_copy = request.unknown_tagged_fields.contains_key(&MIRROR_TAG);
        let admitted = allowed.and_then(|()| self.may_commit(request_context.version(), request));
        let log = admitted.ok().map(|raft_group| &group_of(self.groups, raft_group).log);
        let mut offsets = Vec::new();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let number = partition.partition_index;
                let key = allowed.and_then(|()| match by_id {
                    true => self.key_of_id(topic.topic_id, number),
                    false => self.key_of(&topic.name, number),
                });
                let offset = self.to_offset(request.retention_time_ms, partition);
                let code = match (key, offset) {
                    (Ok(key), Ok(offset))
                        if admitted.is_ok_and(|raft_group| {
                            self.is_for_other_topic(raft_group, &request.group_id, key, &offset)
                        }) =>
                    {
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    }
                    (Ok(key), Ok(offset))
                        if log.is_some_and(|log| {
                            !log.has_room_for(&request.group_id, key, &offset)
                        }) =>
                    {
                        ErrorCode::POLICY_VIOLATION
                    }
                    (Ok(key), Ok(offset)) => {
                        let copied = is_copy.then_some(offset.offset);
                        offsets.push((key, CommittedOffset { copied, ..offset }));
                        ErrorCode::NONE
                    }
                    (Err(code), _) | (_, Err(code)) => code,
                };
                OffsetCommitResponsePartition::default()
                    .with_partition_index(number)
                    .with_error_code(code.code())
            });
            OffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect())
        });
        let mut response = OffsetCommitResponse::default().with_topics(topics.collect());
        let metadata_bytes: usize = offsets.iter().map(|(_, offset)| offset.metadata.len()).sum();
        match admitted {
            Ok(_) if offsets.is_empty() => {}
            Ok(_) if metadata_bytes > COMMIT_METADATA_BYTES_MAX => {
                refuse_commit(&mut response, ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
            }
            Ok(raft_group) => {
                self.audit_commit((request_context, raft_group), request, &offsets);
                let caller = self.wait(request_context, Reply::Commit(response), vec![raft_group]);
                let group = request.group_id.to_string();
                let begun = self.begun_by(raft_group, &group, offsets.iter().map(|(key, _)| *key));
                return self.record_offsets(
                    request_context,
                    raft_group,
                    caller,
                    |coordinator, context| {
                        coordinator.commit(context, caller, group, offsets)?;
                        coordinator.begin_topics(&request.group_id, begun);
                        Ok(())
                    },
                );
            }
            Err(code) => refuse_commit(&mut response, code),
        }
        self.connections.respond(request_context, &response);
    }

    fn may_commit(
        &mut self,
        version: i16,
        request: &OffsetCommitRequest,
    ) -> Result<RaftGroupId, ErrorCode> {
        // An empty group id is accepted, too, because old simple consumers use it.
        let raft_group = self.route_recorded(&request.group_id)?;
        let member = MemberRef {
            group: request.group_id.to_string(),
            generation: request.generation_id_or_member_epoch,
            member_id: request.member_id.to_string(),
            instance_id: request.group_instance_id.as_deref().map(str::to_owned),
        };
        let may = self.with(raft_group, |coordinator, context| {
            coordinator.may_commit(context, &member, version)
        });
        may.map_err(code_of)?;
        Ok(raft_group)
    }

    /// Lets a coordinator record the offsets of a waiting request, or refuse them.
    pub(super) fn record_offsets(
        &mut self,
        request_context: RequestContext,
        raft_group: RaftGroupId,
        caller: Caller,
        record: impl FnOnce(&mut Coordinator, Context<'_>) -> Result<(), Fault>,
    ) {
        let (result, unapplied) = self.with(raft_group, |coordinator, context| {
            let result = record(coordinator, context);
            (result, coordinator.unapplied_bytes())
        });
        match result {
            // A connection may pipeline its commits. But once the coordinator has too many
            // unapplied bytes, the connection's next request must wait for this one.
            Ok(()) if unapplied > COORDINATOR_UNAPPLIED_BYTES_MAX => {
                self.connections.hold(request_context.id)
            }
            Ok(()) => {}
            Err(fault) => {
                if let Some(waiting) = self.state.waitlist.requests.remove(&caller) {
                    self.refuse(waiting, code_of(fault));
                }
            }
        }
    }

    fn to_offset(
        &self,
        retention_ms: i64,
        partition: &OffsetCommitRequestPartition,
    ) -> Result<CommittedOffset, ErrorCode> {
        let now = self.now.wallclock.0;
        Ok(CommittedOffset {
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: checked_metadata(partition.committed_metadata.as_deref())?,
            committed_at: now,
            expires_at: (retention_ms >= 0).then(|| now.saturating_add(retention_ms)),
            copied: None,
        })
    }

    pub(super) fn key_of(&self, topic: &str, partition: i32) -> Result<FirstKey, ErrorCode> {
        self.rights.topic(topic)?;
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        partition_of(self.catalog.topic(topic.as_bytes()).ok_or(unknown)?, partition)
    }

    pub(super) fn key_of_id(&self, id: Uuid, partition: i32) -> Result<FirstKey, ErrorCode> {
        let topic = self.catalog.topic_by_id(&TopicId(*id.as_bytes()));
        let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        self.rights.topic(&topic.name)?;
        partition_of(topic, partition)
    }

    /// Handles an OffsetFetch request. The response waits until all earlier decisions have been
    /// recorded. So it includes everything that was committed before, on any connection.
    pub fn fetch_offsets(&mut self, request_context: RequestContext, request: OffsetFetchRequest) {
        let mut groups: BTreeSet<&str> =
            request.groups.iter().map(|group| group.group_id.as_str()).collect();
        if request_context.version() < super::fetch::MANY_GROUPS_FROM {
            groups.insert(&request.group_id);
        }
        let raft_groups: BTreeSet<RaftGroupId> =
            groups.into_iter().filter_map(|group| self.route(group).ok()).collect();
        let drained = |raft_group: &RaftGroupId| {
            let is_drained =
                self.coordinator(*raft_group).is_none_or(|coordinator| coordinator.is_drained());
            // Decisions that wait for room on a full disk haven't been acknowledged to anybody, so
            // they can be ignored.
            is_drained || group_of(self.groups, *raft_group).log.refuses_decisions()
        };
        let missing: Vec<RaftGroupId> =
            raft_groups.into_iter().filter(|raft_group| !drained(raft_group)).collect();
        if missing.is_empty() {
            return self.answer_fetch(request_context, request);
        }
        self.connections.hold(request_context.id);
        let caller = self.wait(request_context, Reply::Fetch(request), missing.clone());
        for raft_group in missing {
            self.with(raft_group, |coordinator, _| coordinator.answer_when_drained(caller));
        }
    }

    /// Handles an OffsetDelete request.
    pub fn delete_offsets(
        &mut self,
        request_context: RequestContext,
        request: &OffsetDeleteRequest,
    ) {
        let named = self.route_named(&request.group_id);
        let routed = named.and_then(|_| self.route_recorded(&request.group_id));
        let subscribed =
            routed.and_then(|raft_group| self.subscribed(raft_group, &request.group_id));
        let (raft_group, mut subscribed) = match (routed, subscribed) {
            (Ok(raft_group), Ok(subscribed)) => (raft_group, subscribed),
            (Err(code), _) | (_, Err(code)) => {
                let response = OffsetDeleteResponse::default().with_error_code(code.code());
                return self.connections.respond(request_context, &response);
            }
        };
        let mut keys = Vec::new();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let number = partition.partition_index;
                let code = match self.key_of(&topic.name, number) {
                    Err(code) => code,
                    Ok(_) if subscribed.contains(topic.name.as_str()) => {
                        ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
                    }
                    Ok(key) => {
                        keys.push(key);
                        ErrorCode::NONE
                    }
                };
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(number)
                    .with_error_code(code.code())
            });
            OffsetDeleteResponseTopic::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let response = OffsetDeleteResponse::default().with_topics(topics.collect());
        if keys.is_empty() {
            return self.connections.respond(request_context, &response);
        }
        self.connections.hold(request_context.id);
        let caller = self.wait(request_context, Reply::DeleteOffsets(response), vec![raft_group]);
        let group = request.group_id.to_string();
        let action = format!("delete offsets of group {group}");
        self.audit_change((request_context, raft_group), action, &group, Some(&keys));
        let catalog = self.catalog;
        self.with(raft_group, |coordinator, context| {
            if let Some(stored) = context.store.group(&group) {
                let lost = keys.iter().copied().collect();
                coordinator.end_topics(&group, ended_by(catalog, stored, &lost));
            }
            coordinator.delete_offsets(caller, group, keys);
        });
    }

    /// The topics that a group's members subscribe to.
    fn subscribed(&self, raft_group: RaftGroupId, id: &str) -> Result<Subscribed<'_>, ErrorCode> {
        let coordinator = self.coordinator(raft_group).ok_or(ErrorCode::NOT_COORDINATOR)?;
        let store = &group_of(self.groups, raft_group).log.stores.consumer_groups;
        match coordinator.group(id) {
            Some(LiveGroup::Modern(group)) => Ok(Subscribed::As(group.state().readers())),
            Some(LiveGroup::Classic(group)) if group.state != ClassicGroupState::Empty => {
                if group.protocol_type == CONSUMER {
                    Ok(Subscribed::of(group))
                } else {
                    Err(ErrorCode::NON_EMPTY_GROUP)
                }
            }
            None if store.group(id).is_none() => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            _ => Ok(Subscribed::To(BTreeSet::new())),
        }
    }
}

/// The topics that a group's members subscribe to.
pub(super) enum Subscribed<'a> {
    To(BTreeSet<String>),
    /// The topic names and regular expressions of a group with the new protocol (KIP-848).
    As(CompiledSubscriptions<'a>),
    /// A member's subscription can't be decoded, so it may include any topic.
    Unknown,
}

impl Subscribed<'_> {
    pub(super) fn of(group: &ClassicGroup) -> Subscribed<'static> {
        let protocol = group.protocol.clone().or_else(|| group.elect_protocol());
        let mut topics = BTreeSet::new();
        for member in group.members().values() {
            match embedded::subscription(&member.metadata(protocol.as_deref())) {
                Some(said) => topics.extend(said.topics.into_iter().map(str::to_owned)),
                None => return Subscribed::Unknown,
            }
        }
        Subscribed::To(topics)
    }

    pub(super) fn contains(&mut self, topic: &str) -> bool {
        match self {
            Subscribed::To(topics) => topics.contains(topic),
            Subscribed::As(readers) => readers.may_read(topic),
            Subscribed::Unknown => true,
        }
    }
}

/// The text to store with an offset, unless it is too long.
pub(super) fn checked_metadata(metadata: Option<&str>) -> Result<String, ErrorCode> {
    let metadata = metadata.unwrap_or_default();
    if metadata.chars().nth(OFFSET_METADATA_CHARS_MAX).is_some() {
        return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
    }
    Ok(metadata.to_owned())
}

fn partition_of(topic: &Topic, number: i32) -> Result<FirstKey, ErrorCode> {
    place(topic, number)
        .map(|placement| placement.first_key)
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn refuse_commit(response: &mut OffsetCommitResponse, code: ErrorCode) {
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.error_code == 0) {
        partition.error_code = code.code();
    }
}
