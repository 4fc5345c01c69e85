//! A share group's members, and how far it has come in each partition.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest, TopicName,
    alter_share_group_offsets_request as alter, describe_share_group_offsets_request as describe,
    describe_share_group_offsets_response as described,
};

use crate::cluster::Cluster;
use crate::connection::check;
use crate::group::consumer_group::{ConsumerGroup, MemberDescription};
use crate::group::coordinator::{Committed, Subject, group_id};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::job_fields::{LETTERS_TAG, LetterTopics};
use hutong_protocol::kafka::share_offsets::{
    ALTERED_START_TAG, QUEUE_STATE_TAG, QueueState, UNLESS_SET_TAG,
};
use hutong_protocol::model::codec::Reader;

/// The type and the protocol of share groups.
pub const SHARE: &str = "share";

/// A share group's queue in one partition.
#[derive(Clone, Copy, Debug)]
pub struct DescribedQueue {
    /// `None` if the group hasn't begun to read the partition, or its leader hasn't answered.
    pub start: Option<i64>,
    /// The counts of the queue's records by state. Only Hutong reports them.
    pub state: Option<QueueState>,
    /// Why the queue is unknown, if its leader hasn't answered.
    pub error: ErrorCode,
}

/// The queues of a share group, by partition.
pub type Queues = BTreeMap<(TopicName, i32), DescribedQueue>;

/// A share group with its members. `None` if there is none with this id.
pub fn share_group(cluster: &mut Cluster, id: &str) -> Result<Option<ConsumerGroup>> {
    let broker = Subject::Group(id).coordinator(cluster)?;
    if id.is_empty() || cluster.broker(broker)?.version::<ShareGroupDescribeRequest>().is_err() {
        return Ok(None);
    }
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(id)]);
    let answer = Subject::Group(id).ask(cluster, &request, |answer| {
        answer.groups.iter().map(|group| group.error_code).collect()
    })?;
    let group = answer.groups.into_iter().next().context("the answer names no group")?;
    // Kafka names the request even if share groups are turned off.
    if let ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION =
        ErrorCode(group.error_code)
    {
        return Ok(None);
    }
    check(group.error_code, group.error_message.as_ref())?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        let partitions = topics.flat_map(|topic| {
            topic.partitions.iter().map(|number| (topic.topic_name.clone(), *number))
        });
        MemberDescription {
            id: member.member_id.to_string(),
            instance: None,
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            kind: SHARE,
            partitions: partitions.collect(),
        }
    });
    Ok(Some(ConsumerGroup {
        members: members.collect(),
        id: id.to_owned(),
        state: group.group_state.to_string(),
        kind: SHARE,
        protocol_type: SHARE.to_owned(),
        assignor: group.assignor_name.to_string(),
        epoch: Some(group.group_epoch),
    }))
}

/// The queues of all topics that a share group reads.
pub fn queues(cluster: &mut Cluster, id: &str) -> Result<Queues> {
    queues_of(&described(cluster, id, queues_request(&[id]))?)
}

/// The queues of a share group, and where its dead letters are. Only Hutong tells the latter.
pub fn queues_and_letters(
    cluster: &mut Cluster,
    id: &str,
) -> Result<(Queues, Option<LetterTopics>)> {
    let group = described(cluster, id, with_letters(queues_request(&[id])))?;
    Ok((queues_of(&group)?, letters_of(&group)))
}

/// Lets a request for queues also ask where the groups' dead letters are.
pub(crate) fn with_letters(
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsRequest {
    request.with_unknown_tagged_field(LETTERS_TAG, Default::default())
}

/// Extracts the topics of one group's dead letters from the response to such a request.
pub(crate) fn letters_of(
    group: &described::DescribeShareGroupOffsetsResponseGroup,
) -> Option<LetterTopics> {
    LetterTopics::decode(group.unknown_tagged_fields.get(&LETTERS_TAG)?).ok()
}

/// The offsets to which the starts of a share group's queues were last altered. Only Hutong reports
/// them.
pub fn altered_starts(cluster: &mut Cluster, id: &str) -> Result<Committed> {
    let group = described(cluster, id, queues_request(&[id]))?;
    check(group.error_code, group.error_message.as_ref())?;
    let all = group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|partition| {
            let field = partition.unknown_tagged_fields.get(&ALTERED_START_TAG)?;
            let key = (topic.topic_name.clone(), partition.partition_index);
            Some((key, Reader::new(field).i64().ok()?))
        })
    });
    Ok(all.collect())
}

fn described(
    cluster: &mut Cluster,
    id: &str,
    request: DescribeShareGroupOffsetsRequest,
) -> Result<described::DescribeShareGroupOffsetsResponseGroup> {
    let answer = Subject::Group(id).ask(cluster, &request, |answer| {
        answer.groups.iter().map(|group| group.error_code).collect()
    })?;
    answer.groups.into_iter().next().context("the answer names no group")
}

/// The request for all queues of these groups.
pub(crate) fn queues_request(ids: &[&str]) -> DescribeShareGroupOffsetsRequest {
    let all = describe::DescribeShareGroupOffsetsRequestGroup::default().with_topics(None);
    let groups = ids.iter().map(|id| all.clone().with_group_id(group_id(id)));
    DescribeShareGroupOffsetsRequest::default().with_groups(groups.collect())
}

/// Extracts one group's queues from a DescribeShareGroupOffsets response.
pub(crate) fn queues_of(
    group: &described::DescribeShareGroupOffsetsResponseGroup,
) -> Result<Queues> {
    check(group.error_code, group.error_message.as_ref())?;
    let all = group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let field = partition.unknown_tagged_fields.get(&QUEUE_STATE_TAG);
            let state = field.and_then(|bytes| QueueState::of_field(bytes).ok());
            let start = Some(partition.start_offset)
                .filter(|start| *start >= 0 && partition.error_code == 0);
            let queue = DescribedQueue { start, state, error: ErrorCode(partition.error_code) };
            ((topic.topic_name.clone(), partition.partition_index), queue)
        })
    });
    Ok(all.collect())
}

/// The start offsets of the queues that have one.
pub fn starts(queues: &Queues) -> Committed {
    queues.iter().filter_map(|(key, queue)| Some((key.clone(), queue.start?))).collect()
}

/// The sum of these queues. `None` unless each has a state.
pub fn sum<'a>(mut queues: impl Iterator<Item = &'a DescribedQueue>) -> Option<QueueState> {
    let first = queues.next()?.state?;
    queues.try_fold(first, |mut sum, queue| {
        sum.add(&queue.state?);
        Some(sum)
    })
}

/// Lets a share group without members begin again at these offsets. A missing group is created.
pub fn alter_starts(cluster: &mut Cluster, id: &str, starts: &Committed) -> Result<()> {
    send_starts(cluster, id, starts, AlterShareGroupOffsetsRequest::default())
}

/// Like [`alter_starts`], but Hutong changes nothing if the group has a
/// `share.auto.offset.reset`.
pub fn offer_starts(cluster: &mut Cluster, id: &str, starts: &Committed) -> Result<()> {
    let request = AlterShareGroupOffsetsRequest::default();
    let request = request.with_unknown_tagged_field(UNLESS_SET_TAG, Default::default());
    send_starts(cluster, id, starts, request)
}

/// Like [`alter_starts`], but fills in and sends a request that the caller may have given tagged
/// fields.
pub(crate) fn send_starts(
    cluster: &mut Cluster,
    id: &str,
    starts: &Committed,
    request: AlterShareGroupOffsetsRequest,
) -> Result<()> {
    let mut topics = BTreeMap::<&TopicName, Vec<_>>::new();
    for ((topic, number), start) in starts {
        let partition = alter::AlterShareGroupOffsetsRequestPartition::default();
        let partition = partition.with_partition_index(*number).with_start_offset(*start);
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        let topic = alter::AlterShareGroupOffsetsRequestTopic::default();
        topic.with_topic_name(name.clone()).with_partitions(partitions)
    });
    let request = request.with_group_id(group_id(id));
    let codes = |answer: &AlterShareGroupOffsetsResponse| vec![answer.error_code];
    let answer = Subject::Group(id).ask(cluster, &request.with_topics(topics.collect()), codes)?;
    check(answer.error_code, answer.error_message.as_ref())?;
    let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    partitions
        .try_for_each(|partition| check(partition.error_code, partition.error_message.as_ref()))
}
