//! Requests about topics and groups. Unless a test names a partition, it is partition 0.

use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::cluster::START_MS;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

/// A text in the type that a request needs.
pub fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.into()).into()
}

pub fn each<T>(topics: &[&str], part: impl Fn(TopicName) -> T) -> Vec<T> {
    topics.iter().map(|name| part(text(name))).collect()
}

/// One record of this size for each topic.
pub fn produce(topics: &[&str], bytes: usize) -> ProduceRequest {
    let mut request = produce_request(BatchProducer::NONE, &vec![b'x'; bytes], "", -1);
    let topic = request.topic_data.remove(0);
    request
        .with_timeout_ms(1000)
        .with_topic_data(each(topics, |name| topic.clone().with_name(name)))
}

/// One record with this value.
pub fn produce_request(
    producer: BatchProducer,
    value: &[u8],
    topic: &str,
    acks: i16,
) -> ProduceRequest {
    produce_batch(topic, 0, build_batch(&[(None, value)], START_MS, producer)).with_acks(acks)
}

/// A batch with `acks=all`.
pub fn produce_batch(topic: &str, partition: i32, batch: Vec<u8>) -> ProduceRequest {
    use produce_request::*;
    let data =
        PartitionProduceData::default().with_index(partition).with_records(Some(batch.into()));
    let topic = TopicProduceData::default().with_name(text(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

/// The same request for version 13, with these ids for its topics.
pub fn with_ids(mut request: ProduceRequest, ids: &[Uuid]) -> ProduceRequest {
    request.topic_data.iter_mut().zip(ids).for_each(|(topic, id)| topic.topic_id = *id);
    request
}

/// For versions up to 12.
pub fn fetch(topics: &[&str]) -> FetchRequest {
    use fetch_request::*;
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_partitions(vec![partition]);
    FetchRequest::default().with_topics(each(topics, |name| topic.clone().with_topic(name)))
}

/// A fetch of up to 1 MiB that doesn't wait. It names these partitions, each with an offset.
pub fn fetch_from(topic: &str, partitions: &[(i32, i64)]) -> FetchRequest {
    let mut request = fetch(&[topic]).with_min_bytes(1).with_max_bytes(1 << 20);
    let first = request.topics[0].partitions.remove(0);
    let wanted = |&(number, from)| first.clone().with_partition(number).with_fetch_offset(from);
    request.topics[0].partitions = partitions.iter().map(wanted).collect();
    request
}

pub fn fetch_by_id(id: Uuid) -> FetchRequest {
    let mut request = fetch(&[""]);
    request.topics[0].topic_id = id;
    request
}

pub fn list_offsets(topics: &[&str]) -> ListOffsetsRequest {
    list_offsets_at(topics, -1)
}

pub fn list_offsets_at(topics: &[&str], timestamp: i64) -> ListOffsetsRequest {
    use list_offsets_request::*;
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_partitions(vec![partition]);
    let topics = each(topics, |name| topic.clone().with_name(name));
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics)
}

pub fn leader_epochs(topics: &[&str]) -> OffsetForLeaderEpochRequest {
    use offset_for_leader_epoch_request::*;
    let topic = OffsetForLeaderTopic::default().with_partitions(vec![Default::default()]);
    let topics = each(topics, |name| topic.clone().with_topic(name));
    OffsetForLeaderEpochRequest::default().with_topics(topics)
}

/// It lets the broker create the topics.
pub fn metadata(topics: &[&str]) -> MetadataRequest {
    let topic = |name| metadata_request::MetadataRequestTopic::default().with_name(Some(name));
    MetadataRequest::default().with_topics(Some(each(topics, topic)))
}

pub fn describe_partitions(topics: &[&str]) -> DescribeTopicPartitionsRequest {
    let topic = |name| describe_topic_partitions_request::TopicRequest::default().with_name(name);
    DescribeTopicPartitionsRequest::default().with_topics(each(topics, topic))
}

pub fn describe_producers(topics: &[&str]) -> DescribeProducersRequest {
    let topic = describe_producers_request::TopicRequest::default().with_partition_indexes(vec![0]);
    let topics = each(topics, |name| topic.clone().with_name(name));
    DescribeProducersRequest::default().with_topics(topics)
}

pub fn create_topics(topics: &[&str], partitions: i32) -> CreateTopicsRequest {
    use create_topics_request::*;
    let topic =
        CreatableTopic::default().with_num_partitions(partitions).with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(each(topics, |name| topic.clone().with_name(name)))
}

/// One topic with this replication factor and these settings.
pub fn create_topic(
    name: &str,
    partitions: i32,
    factor: i16,
    settings: &[(&str, &str)],
) -> CreateTopicsRequest {
    let config = create_topics_request::CreatableTopicConfig::default();
    let setting = |&(key, value)| config.clone().with_name(text(key)).with_value(Some(text(value)));
    let mut request = create_topics(&[name], partitions).with_timeout_ms(1000);
    request.topics[0].replication_factor = factor;
    request.topics[0].configs = settings.iter().map(setting).collect();
    request
}

pub fn delete_topics(version: i16, topics: &[&str]) -> DeleteTopicsRequest {
    let topic = |name| delete_topics_request::DeleteTopicState::default().with_name(Some(name));
    let request = DeleteTopicsRequest::default().with_timeout_ms(1000);
    match version {
        6.. => request.with_topics(each(topics, topic)),
        _ => request.with_topic_names(each(topics, |name| name)),
    }
}

pub fn create_partitions(topics: &[&str], count: i32) -> CreatePartitionsRequest {
    use create_partitions_request::*;
    let topic = CreatePartitionsTopic::default().with_count(count).with_assignments(None);
    let topics = each(topics, |name| topic.clone().with_name(name));
    CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(1000)
}

pub fn delete_records(topics: &[&str]) -> DeleteRecordsRequest {
    use delete_records_request::*;
    let partition = DeleteRecordsPartition::default().with_offset(-1);
    let topic = DeleteRecordsTopic::default().with_partitions(vec![partition]);
    let topics = each(topics, |name| topic.clone().with_name(name));
    DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(1000)
}

pub fn delete_before(topic: &str, partition: i32, offset: i64) -> DeleteRecordsRequest {
    let mut request = delete_records(&[topic]);
    let wanted = &mut request.topics[0].partitions[0];
    (wanted.partition_index, wanted.offset) = (partition, offset);
    request
}

pub fn commit(group: &str, topics: &[&str], offset: i64) -> OffsetCommitRequest {
    use offset_commit_request::*;
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_partitions(vec![partition]);
    let topics = each(topics, |name| topic.clone().with_name(name));
    OffsetCommitRequest::default().with_group_id(text(group)).with_topics(topics)
}

/// Without a list of topics, it asks for all.
pub fn committed(version: i16, group: &str, topics: Option<&[&str]>) -> OffsetFetchRequest {
    use offset_fetch_request::*;
    if version < 8 {
        let topic = OffsetFetchRequestTopic::default().with_partition_indexes(vec![0]);
        let topics = topics.map(|topics| each(topics, |name| topic.clone().with_name(name)));
        return OffsetFetchRequest::default().with_group_id(text(group)).with_topics(topics);
    }
    let topic = OffsetFetchRequestTopics::default().with_partition_indexes(vec![0]);
    let topics = topics.map(|topics| each(topics, |name| topic.clone().with_name(name)));
    let group = OffsetFetchRequestGroup::default().with_group_id(text(group)).with_topics(topics);
    OffsetFetchRequest::default().with_groups(vec![group])
}

pub fn delete_offsets(group: &str, topics: &[&str]) -> OffsetDeleteRequest {
    use offset_delete_request::*;
    let topic = OffsetDeleteRequestTopic::default().with_partitions(vec![Default::default()]);
    let topics = each(topics, |name| topic.clone().with_name(name));
    OffsetDeleteRequest::default().with_group_id(text(group)).with_topics(topics)
}

/// A member's first request in the classic protocol.
pub fn join(group: &str) -> JoinGroupRequest {
    let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
    JoinGroupRequest::default()
        .with_group_id(text(group))
        .with_session_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
}

/// A member's first request in the consumer protocol (KIP-848).
pub fn subscribe(group: &str, member: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group))
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(each(topics, |name| name)))
        .with_topic_partitions(Some(Vec::new()))
}

pub fn find_coordinator(version: i16, key: &str) -> FindCoordinatorRequest {
    match version {
        4.. => FindCoordinatorRequest::default().with_coordinator_keys(vec![text(key)]),
        _ => FindCoordinatorRequest::default().with_key(text(key)),
    }
}

/// A heartbeat in the classic protocol.
pub fn heartbeat(group: &str, member: &str, generation: i32) -> HeartbeatRequest {
    let request = HeartbeatRequest::default().with_group_id(text(group));
    request.with_member_id(text(member)).with_generation_id(generation)
}

/// A classic member's request for its assignment.
pub fn sync(group: &str, member: &str, generation: i32) -> SyncGroupRequest {
    let request = SyncGroupRequest::default().with_group_id(text(group));
    request.with_member_id(text(member)).with_generation_id(generation)
}

pub fn describe_groups(groups: &[&str]) -> DescribeGroupsRequest {
    DescribeGroupsRequest::default().with_groups(each(groups, |name| name.0.into()))
}

pub fn delete_groups(groups: &[&str]) -> DeleteGroupsRequest {
    DeleteGroupsRequest::default().with_groups_names(each(groups, |name| name.0.into()))
}

pub fn api_versions(version: i16) -> ApiVersionsRequest {
    let request = ApiVersionsRequest::default();
    match version {
        3.. => {
            request.with_client_software_name(text("test")).with_client_software_version(text("1"))
        }
        _ => request,
    }
}

/// Asks about these Raft groups. Without any, it asks about all.
pub fn describe_quorum(groups: &[i32]) -> DescribeQuorumRequest {
    use describe_quorum_request::*;
    let groups = groups.iter().map(|group| PartitionData::default().with_partition_index(*group));
    let topic = TopicData::default().with_topic_name(text("__cluster_metadata"));
    DescribeQuorumRequest::default().with_topics(vec![topic.with_partitions(groups.collect())])
}
