//! The requests of a transactional producer, in both versions of the protocol.

use std::fmt;

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    GroupId, InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, ProducerId, TopicName,
    TransactionalId, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};

use crate::clients::group_requests::{Identity, text};
use crate::connection::{PartitionId, SentBatch, What};
use crate::plan::{MS, SECOND};
use crate::world::World;

/// The time-out in a Produce request.
const PRODUCE_TIMEOUT: u64 = 2 * SECOND;
/// How long a node may hold a Produce request while it asks the transaction's coordinator.
const HOLD: u64 = 11 * SECOND;

/// A producer id and its epoch.
pub type Epoch = (i64, i16);

/// A producer's right to use a transactional id.
#[derive(Clone, Copy, Debug)]
pub struct Grant {
    pub epoch: Epoch,
    /// The correlation id of the last request that has confirmed the right, and its times.
    pub correlation: i32,
    pub asked_at: u64,
    pub answered_at: u64,
}

/// The producer that sends a request.
#[derive(Clone, Debug)]
pub struct Sender {
    pub id: String,
    /// Whether it speaks `transaction.version` 2.
    pub is_modern: bool,
    /// The time-out of its transactions.
    pub timeout: u64,
    pub grant: Option<Grant>,
    /// The number that the checks have for its transaction.
    pub transaction: Option<usize>,
}

/// A batch of a transaction.
#[derive(Clone)]
pub struct Batch {
    pub sent: SentBatch,
    pub records: Bytes,
}

impl fmt::Debug for Batch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = crate::checkers::name(&self.sent.partition);
        write!(out, "record {} for {partition}", self.sent.first.sequence)
    }
}

/// A partition that a producer consumes, as this member of a consumer group.
#[derive(Clone, Debug)]
pub struct Source {
    pub who: Identity,
    pub partition: PartitionId,
}

/// What a request asks for.
#[derive(Clone, Debug)]
pub enum Step {
    /// FindCoordinator, for the sender's id or for a consumer group.
    Find(String),
    /// InitProducerId. It names the sender's epoch, if that has one.
    Init,
    /// OffsetFetch with `require_stable`.
    Read(Source),
    AddPartitions(Vec<PartitionId>),
    /// Batches for different partitions of one topic.
    Produce(Vec<Batch>),
    AddOffsets(String),
    /// TxnOffsetCommit. The offset is the number of the transaction.
    Stage(Source),
    /// WriteTxnMarkers, with which an operator aborts the transaction.
    Kill(PartitionId),
    End {
        commit: bool,
    },
}

/// A request, with all that its answer is checked against.
#[derive(Clone, Debug)]
pub struct Question {
    pub step: Step,
    pub by: Sender,
    /// Whether it is held up on its way. Its sender doesn't wait for the answer.
    pub is_late: bool,
}

impl Sender {
    /// Its producer id and epoch, as requests name them.
    pub fn epoch(&self) -> Epoch {
        self.grant.map_or((-1, -1), |grant| grant.epoch)
    }
}

/// Sends a request.
pub fn send(world: &mut World, connection: u64, question: &Question) {
    let Question { step, by, .. } = question;
    let what = What::Transaction(Box::new(question.clone()));
    let (id, (producer, epoch)) = (TransactionalId(text(&by.id)), by.epoch());
    let version = version(world, question);
    match step {
        Step::Find(key) => {
            let request = FindCoordinatorRequest::default()
                .with_key(text(key))
                .with_key_type(i8::from(*key == by.id));
            world.ask(connection, (10, version), what, None, &request);
        }
        Step::Init => {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(Some(id))
                .with_transaction_timeout_ms((by.timeout / MS) as i32)
                .with_producer_id(ProducerId(producer))
                .with_producer_epoch(epoch);
            world.ask(connection, (22, version), what, None, &request);
        }
        Step::Read(source) => {
            let request = read(world, source);
            world.ask(connection, (9, version), what, None, &request);
        }
        Step::AddPartitions(partitions) => {
            let request = add_partitions(world, by, partitions);
            world.ask(connection, (24, version), what, None, &request);
        }
        Step::Produce(batches) => {
            let request = produce(world, batches).with_transactional_id(Some(id));
            // The time of a request behind another one begins when the node gets to it.
            let is_first = world.connections[&connection].awaiting.is_empty();
            let timeout = is_first.then_some(HOLD + PRODUCE_TIMEOUT);
            world.ask(connection, (0, version), what, timeout, &request);
        }
        Step::AddOffsets(group) => {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(id)
                .with_producer_id(ProducerId(producer))
                .with_producer_epoch(epoch)
                .with_group_id(GroupId(text(group)));
            world.ask(connection, (25, version), what, None, &request);
        }
        Step::Stage(source) => {
            let request = stage(world, by, source);
            world.ask(connection, (28, version), what, None, &request);
        }
        Step::Kill(partition) => {
            let request = kill(world, by, partition);
            world.ask(connection, (27, version), what, None, &request);
        }
        Step::End { commit } => {
            let request = EndTxnRequest::default()
                .with_transactional_id(id)
                .with_producer_id(ProducerId(producer))
                .with_producer_epoch(super::bugs::epoch_of_end(world, by))
                .with_committed(*commit);
            world.ask(connection, (26, version), what, None, &request);
        }
    }
}

fn version(world: &mut World, Question { step, by, .. }: &Question) -> i16 {
    let (lowest, highest) = match step {
        Step::Find(_) => (1, 3),
        Step::Read(_) => (7, 7),
        Step::Kill(_) => (1, 1),
        Step::Produce(_) if by.is_modern => (12, 12),
        _ if by.is_modern => (5, 5),
        Step::Produce(_) => (3, 11),
        Step::AddPartitions(_) => (0, 3),
        Step::Init if by.grant.is_some() => (3, 4),
        Step::Stage(source) if source.who.generation >= 0 => (3, 4),
        Step::Init | Step::Stage(_) | Step::AddOffsets(_) | Step::End { .. } => (0, 4),
    };
    world.random.between(lowest, highest) as i16
}

fn topic_of(world: &World, partition: &PartitionId) -> TopicName {
    TopicName(text(&world.topics.by_id(&partition.0).expect("topics are never forgotten").name))
}

fn read(world: &World, Source { who, partition }: &Source) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_of(world, partition))
        .with_partition_indexes(vec![partition.1]);
    OffsetFetchRequest::default()
        .with_group_id(GroupId(text(&who.group)))
        .with_topics(Some(vec![topic]))
        .with_require_stable(true)
}

fn add_partitions(world: &World, by: &Sender, added: &[PartitionId]) -> AddPartitionsToTxnRequest {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(topic_of(world, &added[0]))
        .with_partitions(added.iter().map(|partition| partition.1).collect());
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(text(&by.id)))
        .with_v3_and_below_producer_id(ProducerId(by.epoch().0))
        .with_v3_and_below_producer_epoch(by.epoch().1)
        .with_v3_and_below_topics(vec![topic])
}

fn produce(world: &World, batches: &[Batch]) -> ProduceRequest {
    let partitions = batches.iter().map(|batch| {
        PartitionProduceData::default()
            .with_index(batch.sent.partition.1)
            .with_records(Some(batch.records.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(topic_of(world, &batches[0].sent.partition))
        .with_partition_data(partitions.collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms((PRODUCE_TIMEOUT / MS) as i32)
        .with_topic_data(vec![topic])
}

fn stage(world: &World, by: &Sender, Source { who, partition }: &Source) -> TxnOffsetCommitRequest {
    let part = TxnOffsetCommitRequestPartition::default()
        .with_partition_index(partition.1)
        .with_committed_offset(by.transaction.expect("a transaction has begun") as i64);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(topic_of(world, partition))
        .with_partitions(vec![part]);
    TxnOffsetCommitRequest::default()
        .with_transactional_id(TransactionalId(text(&by.id)))
        .with_producer_id(ProducerId(by.epoch().0))
        .with_producer_epoch(by.epoch().1)
        .with_group_id(GroupId(text(&who.group)))
        .with_generation_id(who.generation)
        .with_member_id(text(&who.id))
        .with_group_instance_id(who.instance.as_deref().map(text))
        .with_topics(vec![topic])
}

fn kill(world: &World, by: &Sender, partition: &PartitionId) -> WriteTxnMarkersRequest {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_of(world, partition))
        .with_partition_indexes(vec![partition.1]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(by.epoch().0))
        .with_producer_epoch(by.epoch().1)
        .with_topics(vec![topic]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}
