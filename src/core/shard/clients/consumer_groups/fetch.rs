//! The response to OffsetFetch: the committed offsets of groups.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::{Coordination, code_of, group_of, text};
use crate::coordinator::{CommittedOffset, StoredGroup};
use crate::shard::boundary::request_ids::Ticket;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::topic_id_requests::TOPIC_IDS_FROM;
use hutong_protocol::model::ids::FirstKey;

/// The first version whose request names many groups.
pub(super) const MANY_GROUPS_FROM: i16 = 8;
/// The first version that has one error for a whole group.
const GROUP_ERROR_FROM: i16 = 2;

impl Coordination<'_> {
    /// Answers an OffsetFetch request from the recorded state.
    pub(super) fn answer_fetch(&mut self, ticket: Ticket, request: &OffsetFetchRequest) {
        // The request may have waited, so the shard may be working for another client by now.
        let own = self.rights.of(ticket.into());
        let other = std::mem::replace(&mut self.rights, own);
        let by_id = ticket.version() >= TOPIC_IDS_FROM;
        let response = if ticket.version() >= MANY_GROUPS_FROM {
            let groups = request.groups.iter().map(|group| {
                let answer =
                    OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
                let (member, epoch) = (group.member_id.as_deref(), group.member_epoch);
                match self.stored(&group.group_id, member, epoch) {
                    Ok(stored) => {
                        let asked = group.topics.as_deref();
                        let stable = request.require_stable;
                        let mut topics = self.topics(by_id, stable, stored, asked);
                        if let Some(stored) = stored
                            && request.unknown_tagged_fields.contains_key(&MIRROR_TAG)
                        {
                            topics.iter_mut().for_each(|topic| self.add_copied(stored, topic));
                        }
                        answer.with_topics(topics)
                    }
                    Err(code) => answer.with_error_code(code.code()),
                }
            });
            OffsetFetchResponse::default().with_groups(groups.collect())
        } else {
            self.fetch_of_one(ticket.version(), request)
        };
        self.rights = other;
        self.connections.respond(ticket, &response);
    }

    /// Adds to a mirror's OffsetFetch response the offset that the mirror last committed in each
    /// partition.
    fn add_copied(&self, stored: &StoredGroup, topic: &mut OffsetFetchResponseTopics) {
        for told in &mut topic.partitions {
            let key = self.key_of(&topic.name, told.partition_index).ok();
            if let Some(copied) = key.and_then(|key| stored.offsets.get(&key)?.copied) {
                told.unknown_tagged_fields.insert(MIRROR_TAG, copied.to_le_bytes().to_vec().into());
            }
        }
    }

    /// The response to older versions. They use other types for the same content.
    fn fetch_of_one(&self, version: i16, request: &OffsetFetchRequest) -> OffsetFetchResponse {
        let (stored, code) = match self.stored(&request.group_id, None, -1) {
            Ok(stored) => (stored, ErrorCode::NONE),
            Err(code) => (None, code),
        };
        let failed = !code.is_none();
        let asked: Option<Vec<OffsetFetchRequestTopics>> =
            request.topics.as_ref().map(|topics| topics.iter().map(in_new_words).collect());
        let mut response = OffsetFetchResponse::default();
        if failed && version >= GROUP_ERROR_FROM {
            response.error_code = code.code();
            return response;
        }
        let topics = self.topics(false, request.require_stable, stored, asked.as_deref());
        let old = topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                OffsetFetchResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_committed_offset(partition.committed_offset)
                    .with_committed_leader_epoch(partition.committed_leader_epoch)
                    .with_metadata(partition.metadata)
                    .with_error_code(if failed { code.code() } else { partition.error_code })
            });
            OffsetFetchResponseTopic::default()
                .with_name(topic.name)
                .with_partitions(partitions.collect())
        });
        response.topics = old.collect();
        response
    }

    /// The recorded state of a group. `None` if it has never committed anything. A member must give
    /// its id and epoch. Otherwise it might continue from the offsets of the partition's new owner.
    fn stored(
        &self,
        id: &str,
        member: Option<&str>,
        epoch: i32,
    ) -> Result<Option<&StoredGroup>, ErrorCode> {
        let raft_group = self.route(id)?;
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
        if let Some(state) = stored.and_then(StoredGroup::modern) {
            state.check_fetch(member, epoch).map_err(|error| code_of(error.into()))?;
        }
        let mut keys =
            stored.into_iter().flat_map(|group| group.offsets.keys().chain(group.staged.keys()));
        let is_unheard_of = |key: &FirstKey| {
            let key = self.catalog.present_key(*key);
            self.catalog.partition(key).is_none() && !self.catalog.was_deleted(key)
        };
        if keys.any(is_unheard_of) {
            // This node's catalog is out of date. A topic that it doesn't know yet may still have
            // offsets.
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        Ok(stored)
    }

    fn topics(
        &self,
        by_id: bool,
        stable: bool,
        stored: Option<&StoredGroup>,
        asked: Option<&[OffsetFetchRequestTopics]>,
    ) -> Vec<OffsetFetchResponseTopics> {
        let Some(asked) = asked else { return self.all_topics(by_id, stable, stored) };
        let topics = asked.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|number| {
                let key = match by_id {
                    true => self.key_of_id(topic.topic_id, *number),
                    false => self.key_of(&topic.name, *number),
                };
                let partition = match (key, stored) {
                    (Ok(key), Some(stored)) => stored_partition(*number, key, stable, stored),
                    _ => to_partition(*number, None),
                };
                match key {
                    Err(code) if code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                        partition.with_error_code(code.code())
                    }
                    _ => partition,
                }
            });
            OffsetFetchResponseTopics::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect())
        });
        topics.collect()
    }

    /// A group's offsets in partitions that still exist.
    fn all_topics(
        &self,
        by_id: bool,
        stable: bool,
        stored: Option<&StoredGroup>,
    ) -> Vec<OffsetFetchResponseTopics> {
        let Some(stored) = stored else { return Vec::new() };
        let keys = stored.offsets.keys().chain(stored.staged.keys().filter(|_| stable));
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for key in keys.copied().collect::<BTreeSet<_>>() {
            if let Some((topic, number)) = self.catalog.partition(self.catalog.present_key(key)) {
                let partition = stored_partition(number, key, stable, stored);
                topics.entry(&*topic.name).or_default().push(partition);
            }
        }
        let visible = topics.into_iter().filter(|(name, _)| self.rights.sees_topic(name));
        let topics = visible.map(|(name, partitions)| {
            let answer = OffsetFetchResponseTopics::default().with_partitions(partitions);
            match self.catalog.topic(name.as_bytes()) {
                Some(topic) if by_id => answer.with_topic_id(Uuid::from_bytes(topic.id.0)),
                _ => answer.with_name(TopicName(text(name))),
            }
        });
        topics.collect()
    }
}

/// A partition of a stored group. A client that wants `stable` offsets must ask again while an open
/// transaction may still change the offset.
fn stored_partition(
    number: i32,
    key: FirstKey,
    stable: bool,
    stored: &StoredGroup,
) -> OffsetFetchResponsePartitions {
    if stable && stored.staged.contains_key(&key) {
        return to_partition(number, None)
            .with_error_code(ErrorCode::UNSTABLE_OFFSET_COMMIT.code());
    }
    to_partition(number, stored.offsets.get(&key))
}

fn in_new_words(topic: &OffsetFetchRequestTopic) -> OffsetFetchRequestTopics {
    OffsetFetchRequestTopics::default()
        .with_name(topic.name.clone())
        .with_partition_indexes(topic.partition_indexes.clone())
}

/// A partition in the response. Without a committed offset, the offset is -1 and there is no error.
/// Seven of librdkafka's tests expect exactly that.
fn to_partition(number: i32, offset: Option<&CommittedOffset>) -> OffsetFetchResponsePartitions {
    let partition = OffsetFetchResponsePartitions::default().with_partition_index(number);
    match offset {
        Some(offset) => partition
            .with_committed_offset(offset.offset)
            .with_committed_leader_epoch(offset.leader_epoch)
            .with_metadata(Some(text(&offset.metadata))),
        None => partition
            .with_committed_offset(-1)
            .with_committed_leader_epoch(-1)
            .with_metadata(Some(StrBytes::default())),
    }
}
