//! The requests that several kinds of clients send.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, FindCoordinatorRequest,
    GroupId, IncrementalAlterConfigsRequest, InitProducerIdRequest, ListOffsetsRequest,
    OffsetFetchRequest, OffsetForLeaderEpochRequest, ProduceRequest, ProducerId, TopicName,
};
use uuid::Uuid;

use crate::base::{MS, PartitionId, lie};
use crate::kafka::{
    Batch, FetchSession, LastRead, Policy, RecordId, SentBatch, Topic, What, text, wire,
};
use crate::world::World;
use hutong_protocol::kafka::record_batch::{BatchHeader, BatchProducer};
use hutong_protocol::kafka::trash_fields::{Deletion, Restore};

/// Kafka's resource types, in ACLs and settings.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const GROUP: i8 = 32;

/// The settings of a Produce request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Produce {
    pub version: i16,
    pub acks: i16,
    pub timeout_ms: i32,
}

impl Produce {
    /// The level Durable, for clients that aren't producers.
    pub const DURABLE: Produce = Produce { version: 9, acks: -1, timeout_ms: 3000 };

    /// Sends batches for different partitions of one topic.
    pub fn send(self, world: &mut World, connection: u64, batches: &[Batch]) {
        let Produce { version, acks, timeout_ms } = self;
        let request = produce_request(world.topics.name(&batches[0].sent.partition), batches)
            .with_acks(lie::acks(world.lie, acks))
            .with_timeout_ms(timeout_ms);
        // As in Kafka, a short timeout doesn't fail `acks=1`.
        let timeout_ms = if request.acks == 1 { timeout_ms.max(5000) } else { timeout_ms };
        let header = BatchHeader::read(&batches[0].records);
        let is_idempotent = header.is_some_and(|header| header.producer_id >= 0);
        let batches = batches.iter().map(|batch| batch.sent.clone()).collect();
        let what = What::Produce { acks, batches, is_idempotent };
        world.ask(connection, version, what, Some(timeout_ms as u64 * MS), &request);
    }
}

/// A Produce request with these batches, and no settings yet.
pub fn produce_request(topic: &str, batches: &[Batch]) -> ProduceRequest {
    let partitions = batches.iter().map(|Batch { sent, records }| {
        PartitionProduceData::default()
            .with_index(sent.partition.1)
            .with_records(Some(records.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(text(topic).into())
        .with_topic_id(Uuid::from_bytes(batches[0].sent.partition.0))
        .with_partition_data(partitions.collect());
    ProduceRequest::default().with_topic_data(vec![topic])
}

/// InitProducerId, without a transactional id.
pub fn ask_producer_id(world: &mut World, connection: u64) {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    world.ask(connection, 3, What::InitProducerId, None, &request);
}

/// A batch of one record, which may overtake the earlier ones of its producer.
pub fn lone_record(world: &mut World, partition: PartitionId, first: RecordId) -> Batch {
    world.checks.order.reconnected(first.producer, first.sequence);
    let records = wire::batch(first, 1, 0, world.timestamp(0), BatchProducer::NONE);
    Batch { sent: SentBatch { partition, first, count: 1 }, records }
}

/// The settings of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    pub version: i16,
    pub wait_ms: i32,
    pub bytes_max: i32,
    /// Whether it asks for committed records only.
    pub committed: bool,
    /// The consumer's rack, or nothing.
    pub rack: &'static str,
}

impl Fetch {
    /// Asks for the records of these partitions, each from its offset.
    pub fn send(
        self,
        world: &mut World,
        connection: u64,
        wanted: &[(PartitionId, i64)],
        session: Option<&FetchSession>,
    ) {
        self.send_with_epochs(world, connection, wanted, session, &BTreeMap::new());
    }

    /// Like `send`, and names the current leader epochs of some partitions.
    pub fn send_with_epochs(
        self,
        world: &mut World,
        connection: u64,
        wanted: &[(PartitionId, i64)],
        session: Option<&FetchSession>,
        epochs: &BTreeMap<PartitionId, i32>,
    ) {
        let Fetch { version, wait_ms, bytes_max, committed, rack } = self;
        let wanted = by_topic(wanted, |(partition, _)| *partition);
        let topics = wanted.iter().map(|wanted| {
            let partitions = wanted.iter().map(|(partition, offset)| {
                FetchPartition::default()
                    .with_partition(partition.1)
                    .with_current_leader_epoch(epochs.get(partition).copied().unwrap_or(-1))
                    .with_fetch_offset(lie::fetch_offset(world.lie, *offset))
                    .with_partition_max_bytes(bytes_max)
            });
            let topic = FetchTopic::default().with_partitions(partitions.collect());
            let first = wanted[0].0;
            match version {
                13.. => topic.with_topic_id(Uuid::from_bytes(first.0)),
                _ => topic.with_topic(topic_of(world, &first)),
            }
        });
        let mut request = FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_isolation_level(i8::from(committed))
            .with_max_bytes(4 << 20)
            .with_session_epoch(-1)
            .with_rack_id(text(rack))
            .with_topics(topics.collect());
        let session = session.map(|session| session.shorten(connection, &mut request));
        let wait = wait_ms as u64 * MS;
        let has_epochs = !epochs.is_empty();
        let what =
            What::Fetch { wanted: wanted.concat(), wait, committed, rack, session, has_epochs };
        world.ask(connection, version, what, Some(wait), &request);
    }
}

/// OffsetForLeaderEpoch, by a consumer that knows of the leader epoch `current`.
pub fn validate(
    world: &mut World,
    connection: u64,
    partition: PartitionId,
    read: LastRead,
    current: i32,
) {
    let wanted = OffsetForLeaderPartition::default()
        .with_partition(partition.1)
        .with_current_leader_epoch(current)
        .with_leader_epoch(read.epoch);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(topic_of(world, &partition))
        .with_partitions(vec![wanted]);
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic]);
    world.ask(connection, 4, What::Validate { partition, read }, Some(0), &request);
}

/// ListOffsets.
pub fn list_offsets(
    world: &mut World,
    connection: u64,
    wanted: &[PartitionId],
    timestamp: i64,
    committed: bool,
) {
    let wanted = by_topic(wanted, |partition| *partition);
    let topics = wanted.iter().map(|wanted| {
        let partitions = wanted.iter().map(|(_, number)| {
            ListOffsetsPartition::default()
                .with_partition_index(*number)
                .with_current_leader_epoch(-1)
                .with_timestamp(timestamp)
        });
        ListOffsetsTopic::default()
            .with_name(topic_of(world, &wanted[0]))
            .with_partitions(partitions.collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(i8::from(committed))
        .with_topics(topics.collect());
    let what = What::ListOffsets { wanted: wanted.concat(), timestamp, committed };
    world.ask(connection, 5, what, Some(0), &request);
}

/// Groups items by the topics of their partitions, in the order in which the topics first appear.
fn by_topic<T: Copy>(items: &[T], partition: impl Fn(&T) -> PartitionId) -> Vec<Vec<T>> {
    let mut topics: Vec<Vec<T>> = Vec::new();
    for item in items {
        match topics.iter_mut().find(|topic| partition(&topic[0]).0 == partition(item).0) {
            Some(topic) => topic.push(*item),
            None => topics.push(vec![*item]),
        }
    }
    topics
}

/// The name of a partition's topic, for a request.
pub fn topic_of(world: &World, partition: &PartitionId) -> TopicName {
    text(world.topics.name(partition)).into()
}

/// CreateTopics. Returns the topic, as the clients know it from now on.
pub fn create_topic<'a>(
    world: &'a mut World,
    connection: u64,
    name: &str,
    partitions: i32,
    settings: &[(&str, String)],
    timeout_ms: i32,
) -> &'a mut Topic {
    let mut request = new_topic(name, partitions, settings, timeout_ms);
    if world.plan.lasting.removals && world.random.chance(60) {
        request.topics[0].replication_factor = 1;
    }
    let what = What::CreateTopic { name: name.into() };
    world.ask(connection, 7, what, Some(timeout_ms as u64 * MS), &request);
    world.topics.create(name.into(), partitions)
}

/// A request for a topic that the checks don't know.
pub fn new_topic(
    name: &str,
    partitions: i32,
    settings: &[(&str, String)],
    timeout_ms: i32,
) -> CreateTopicsRequest {
    let configs = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms)
}

/// A request that deletes or purges a topic. It is for version 6.
pub fn delete_by_id(id: [u8; 16], deletion: Deletion, timeout_ms: i32) -> DeleteTopicsRequest {
    let state = DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_bytes(id));
    deletion
        .tag(DeleteTopicsRequest::default().with_topics(vec![state]).with_timeout_ms(timeout_ms))
}

/// A request that takes a topic out of the trash.
pub fn restore(asked: &Restore, name: &str, timeout_ms: i32) -> CreateTopicsRequest {
    CreateTopicsRequest::default().with_topics(vec![asked.named(name)]).with_timeout_ms(timeout_ms)
}

/// A request that changes settings of a topic, or of all nodes.
pub fn alter(kind: i8, name: &str, settings: &[(&str, &str)]) -> IncrementalAlterConfigsRequest {
    let configs = settings.iter().map(|(name, value)| {
        AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

/// Sends a request that changes a topic's retention and compaction. With `is_ignored`, which
/// simulates a planted bug, the change is confirmed but not applied.
pub fn change_policy(
    world: &mut World,
    connection: u64,
    name: &str,
    policy: Policy,
    is_ignored: bool,
) {
    let topic = world.topics.named(name);
    let what = What::ChangePolicy { name: name.into(), number: topic.policies.send(policy) };
    if let Some(keyed) = &mut topic.keyed {
        keyed.has_deadline = false;
    }
    if let Some(id) = topic.id.filter(|_| policy.has_retention()) {
        world.checks.visibility.retains(id);
    }
    let settings = policy.settings();
    let settings = settings.each_ref().map(|(name, value)| (*name, value.as_str()));
    let request = alter(TOPIC, name, &settings).with_validate_only(is_ignored);
    world.ask(connection, 1, what, None, &request);
}

/// FindCoordinator, for a consumer group.
pub fn find_coordinator(world: &mut World, connection: u64, group: &str) {
    let keys = vec![text(group)];
    let (version, request) = if world.random.chance(50) {
        (4, FindCoordinatorRequest::default().with_coordinator_keys(keys))
    } else {
        (2, FindCoordinatorRequest::default().with_key(text(group)))
    };
    world.ask(connection, version, What::FindCoordinator, None, &request);
}

/// OffsetFetch for one group, in the old form or the new one.
pub fn fetch_offsets(world: &mut World, connection: u64, group: &str, wanted: &[PartitionId]) {
    let topics: Vec<_> =
        wanted.iter().map(|partition| (topic_of(world, partition), partition.1)).collect();
    let bounds = wanted
        .iter()
        .map(|partition| (*partition, world.checks.groups.acknowledged(group, partition)))
        .collect();
    let id = GroupId(text(group));
    let (version, request) = if world.random.chance(50) {
        let topics = topics.into_iter().map(|(name, number)| {
            OffsetFetchRequestTopics::default().with_name(name).with_partition_indexes(vec![number])
        });
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(id)
            .with_topics(Some(topics.collect()));
        (8, OffsetFetchRequest::default().with_topics(Some(Vec::new())).with_groups(vec![group]))
    } else {
        let topics = topics.into_iter().map(|(name, number)| {
            OffsetFetchRequestTopic::default().with_name(name).with_partition_indexes(vec![number])
        });
        let request =
            OffsetFetchRequest::default().with_group_id(id).with_topics(Some(topics.collect()));
        (5, request)
    };
    let what = What::FetchOffsets { group: group.to_owned(), wanted: bounds };
    world.ask(connection, version, what, None, &request);
}
