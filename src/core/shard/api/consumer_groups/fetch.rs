//! The response to OffsetFetch: the committed offsets of groups, and the log starts of the new
//! partitions in which they have none.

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

use super::log_starts::LogStarts;
use super::new_partitions::{assigned_among, has_offsets_in, new_partitions, reading};
use super::{Coordination, code_of, group_of, text};
use crate::coordinator::{CommittedOffset, StoredGroup};
use crate::metadata::Topic;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::topic_id_requests::TOPIC_IDS_FROM;
use hutong_protocol::model::ids::{FirstKey, TopicId};

/// The first version whose request names many groups.
pub(super) const MANY_GROUPS_FROM: i16 = 8;
/// The first version that has one error for a whole group.
const GROUP_ERROR_FROM: i16 = 2;

/// The options of an OffsetFetch request that shape its response.
#[derive(Clone, Copy)]
struct OffsetFetchForm {
    /// Whether topics are named by their ids.
    by_id: bool,
    /// Whether the client wants no offset that an open transaction may still change.
    stable: bool,
}

impl Coordination<'_> {
    /// Answers an OffsetFetch request from the recorded state, or lets it wait for log starts.
    pub(super) fn answer_fetch(
        &mut self,
        request_context: RequestContext,
        request: OffsetFetchRequest,
    ) {
        let mut starts = LogStarts::default();
        let response = self.fetch_response(request_context, &request, &mut starts);
        if starts.missing().next().is_some() {
            return self.wait_for_starts(request_context, request, starts);
        }
        self.connections.respond(request_context, &response);
    }

    /// The response with the log starts that are known so far.
    pub(super) fn fetch_response(
        &mut self,
        request_context: RequestContext,
        request: &OffsetFetchRequest,
        starts: &mut LogStarts,
    ) -> OffsetFetchResponse {
        // The request may have waited, so the shard may be working for another client by now.
        let own = self.rights.of(request_context.into());
        let other = std::mem::replace(&mut self.rights, own);
        let form = OffsetFetchForm {
            by_id: request_context.version() >= TOPIC_IDS_FROM,
            stable: request.require_stable,
        };
        let response = if request_context.version() >= MANY_GROUPS_FROM {
            let groups = request.groups.iter().map(|group| {
                let answer =
                    OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
                let member = group.member_id.as_deref();
                let epoch = group.member_epoch;
                match self.stored(&group.group_id, member, epoch) {
                    Ok(stored) => {
                        let mut topics = self.topics(form, stored, group.topics.as_deref(), starts);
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
            self.fetch_of_one(request_context.version(), form, request, starts)
        };
        self.rights = other;
        response
    }

    /// Adds to a mirror's OffsetFetch response the offset that the mirror last committed in each
    /// partition. The field is empty for a new partition, whose offset nobody has committed.
    fn add_copied(&self, stored: &StoredGroup, topic: &mut OffsetFetchResponseTopics) {
        for told in &mut topic.partitions {
            let Ok(key) = self.key_of(&topic.name, told.partition_index) else { continue };
            let field = match stored.offsets.get(&key) {
                Some(offset) => offset.copied.map(|copied| copied.to_le_bytes().to_vec()),
                None => (told.committed_offset >= 0).then(Vec::new),
            };
            told.unknown_tagged_fields.extend(field.map(|field| (MIRROR_TAG, field.into())));
        }
    }

    /// The response to the older versions of OffsetFetch, which ask about a single group. They use
    /// other types for the same content.
    fn fetch_of_one(
        &self,
        version: i16,
        form: OffsetFetchForm,
        request: &OffsetFetchRequest,
        starts: &mut LogStarts,
    ) -> OffsetFetchResponse {
        let asked: Option<Vec<OffsetFetchRequestTopics>> =
            request.topics.as_ref().map(|topics| topics.iter().map(in_new_words).collect());
        let mut topics_of = |stored| self.topics(form, stored, asked.as_deref(), starts);
        let mut response = OffsetFetchResponse::default();
        let (topics, code) = match self.stored(&request.group_id, None, -1).map(&mut topics_of) {
            Ok(topics) => (topics, ErrorCode::NONE),
            Err(code) if version >= GROUP_ERROR_FROM => {
                return response.with_error_code(code.code());
            }
            Err(code) => (topics_of(None), code),
        };
        let failed = !code.is_none();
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
            self.catalog.stored_partition(key).is_none() && !self.catalog.was_deleted(key)
        };
        if keys.any(is_unheard_of) {
            // This node's catalog is out of date. A topic that it doesn't know yet may still have
            // offsets.
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        Ok(stored)
    }

    /// The group's offsets in the `asked` partitions, or all its offsets if none are asked for.
    fn topics(
        &self,
        form: OffsetFetchForm,
        stored: Option<&StoredGroup>,
        asked: Option<&[OffsetFetchRequestTopics]>,
        starts: &mut LogStarts,
    ) -> Vec<OffsetFetchResponseTopics> {
        let Some(asked) = asked else { return self.all_topics(form, stored, starts) };
        let topics = asked.iter().map(|topic| {
            let known = match form.by_id {
                true => self.catalog.topic_by_id(&TopicId(*topic.topic_id.as_bytes())),
                false => self.catalog.topic(topic.name.as_bytes()),
            };
            let read = stored.zip(known).and_then(|(stored, known)| {
                let read = reading(stored, known)?;
                let names_new = topic.partition_indexes.iter().any(|number| read.is_new(*number));
                (names_new && has_offsets_in(stored, known)).then_some(read)
            });
            let unheard_of = stored.zip(known).filter(|_| read.is_some());
            let unheard_of = unheard_of.map_or_else(BTreeSet::new, |(stored, known)| {
                unheard_of_among(stored, known, &topic.partition_indexes)
            });
            let partitions = topic.partition_indexes.iter().map(|&number| {
                let key = match form.by_id {
                    true => self.key_of_id(topic.topic_id, number),
                    false => self.key_of(&topic.name, number),
                };
                let found = key.map(|key| {
                    (key, stored.and_then(|stored| stored_partition(number, key, form, stored)))
                });
                match found {
                    Ok((_, Some(partition))) => partition,
                    Ok((key, None)) if read.is_some_and(|read| read.is_new(number)) => {
                        new_partition(number, starts.get(key))
                    }
                    Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) if unheard_of.contains(&number) => {
                        new_partition(number, None)
                    }
                    Ok(_) | Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                        to_partition(number, None)
                    }
                    Err(code) => to_partition(number, None).with_error_code(code.code()),
                }
            });
            OffsetFetchResponseTopics::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect())
        });
        topics.collect()
    }

    /// All of a group's offsets in partitions that still exist.
    fn all_topics(
        &self,
        form: OffsetFetchForm,
        stored: Option<&StoredGroup>,
        starts: &mut LogStarts,
    ) -> Vec<OffsetFetchResponseTopics> {
        let Some(stored) = stored else { return Vec::new() };
        let keys = stored.offsets.keys().chain(stored.staged.keys().filter(|_| form.stable));
        let keys = keys.copied().chain(new_partitions(self.catalog, stored));
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for key in keys.collect::<BTreeSet<_>>() {
            if let Some((topic, number)) =
                self.catalog.live_partition(self.catalog.present_key(key))
            {
                let partition = stored_partition(number, key, form, stored)
                    .unwrap_or_else(|| new_partition(number, starts.get(key)));
                topics.entry(&*topic.name).or_default().push(partition);
            }
        }
        let visible = topics.into_iter().filter(|(name, _)| self.rights.sees_topic(name));
        let topics = visible.map(|(name, partitions)| {
            let answer = OffsetFetchResponseTopics::default().with_partitions(partitions);
            match self.catalog.topic(name.as_bytes()) {
                Some(topic) if form.by_id => answer.with_topic_id(Uuid::from_bytes(topic.id.0)),
                _ => answer.with_name(TopicName(text(name))),
            }
        });
        topics.collect()
    }
}

/// The `asked` partitions that are assigned to a group's members, but that this node's catalog
/// lacks. They were added to the topic a moment ago.
fn unheard_of_among(stored: &StoredGroup, topic: &Topic, asked: &[i32]) -> BTreeSet<i32> {
    let count = topic.partitions.len() as i32;
    let unknown = BTreeSet::from_iter(asked.iter().copied().filter(|number| *number >= count));
    if unknown.is_empty() { unknown } else { assigned_among(stored, topic, unknown) }
}

/// The response for a partition in which a group has a committed or pending offset. A client that
/// wants stable offsets must ask again while an open transaction may still change it.
fn stored_partition(
    number: i32,
    key: FirstKey,
    form: OffsetFetchForm,
    stored: &StoredGroup,
) -> Option<OffsetFetchResponsePartitions> {
    if form.stable && stored.staged.contains_key(&key) {
        let code = ErrorCode::UNSTABLE_OFFSET_COMMIT.code();
        return Some(to_partition(number, None).with_error_code(code));
    }
    stored.offsets.get(&key).map(|offset| to_partition(number, Some(offset)))
}

/// The response for a newly added partition without a committed offset. It names the log start, so
/// that the group begins at the first record. An unknown log start is guessed as 0, since clients
/// repeat the whole request after an error in one partition, and read no other partition meanwhile.
fn new_partition(number: i32, log_start: Option<i64>) -> OffsetFetchResponsePartitions {
    to_partition(number, None).with_committed_offset(log_start.unwrap_or(0))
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
