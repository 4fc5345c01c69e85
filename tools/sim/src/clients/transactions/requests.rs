//! The requests of a transactional producer, in both versions of the protocol.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    GroupId, InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, ProducerId,
    TransactionalId, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};

use crate::base::{Lie, MS, PartitionId, SECOND};
use crate::clients::requests::{produce_request, topic_of};
use crate::kafka::{Batch, Question, Sender, Source, Step, What, text};
use crate::world::World;

/// The time-out in a Produce request.
const PRODUCE_TIMEOUT: u64 = 2 * SECOND;
/// How long a node may hold a Produce request while it asks the transaction's coordinator.
const HOLD: u64 = 11 * SECOND;

/// Sends a request.
pub fn send(world: &mut World, connection: u64, question: &Question) {
    let Question { step, by, .. } = question;
    let what = What::Transaction(Box::new(question.clone()));
    let version = version(world, question);
    match step {
        Step::Find(key) => {
            let request = FindCoordinatorRequest::default()
                .with_key(text(key))
                .with_key_type(i8::from(*key == by.id));
            world.ask(connection, version, what, None, &request);
        }
        Step::Init => world.ask(connection, version, what, None, &by.init()),
        Step::Read(source) => world.ask(connection, version, what, None, &read(world, source)),
        Step::AddPartitions(partitions) => {
            let request = by.add_partitions(world.topics.name(&partitions[0]), partitions);
            world.ask(connection, version, what, None, &request);
        }
        Step::Produce(batches) => {
            let request = by.produce(world.topics.name(&batches[0].sent.partition), batches);
            // The time of a request behind another one begins when the node gets to it.
            let is_first = world.connections[&connection].awaiting.is_empty();
            let timeout = is_first.then_some(HOLD + PRODUCE_TIMEOUT);
            world.ask(connection, version, what, timeout, &request);
        }
        Step::AddOffsets(group) => {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(text(&by.id).into())
                .with_producer_id(ProducerId(by.epoch().0))
                .with_producer_epoch(by.epoch().1)
                .with_group_id(GroupId(text(group)));
            world.ask(connection, version, what, None, &request);
        }
        Step::Stage(source) => {
            world.ask(connection, version, what, None, &stage(world, by, source))
        }
        Step::Kill(victim) => world.ask(connection, version, what, None, &kill(world, by, victim)),
        Step::End { commit } => {
            let request = by.end(*commit).with_producer_epoch(epoch_of_end(world, by));
            world.ask(connection, version, what, None, &request);
        }
    }
}

/// The requests that the producers of a restored node send, too.
impl Sender {
    /// InitProducerId.
    pub fn init(&self) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(text(&self.id).into()))
            .with_transaction_timeout_ms((self.timeout / MS) as i32)
            .with_producer_id(ProducerId(self.epoch().0))
            .with_producer_epoch(self.epoch().1)
    }

    /// AddPartitionsToTxn, for partitions of one topic.
    pub fn add_partitions(&self, topic: &str, added: &[PartitionId]) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(text(topic).into())
            .with_partitions(added.iter().map(|partition| partition.1).collect());
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(&self.id).into())
            .with_v3_and_below_producer_id(ProducerId(self.epoch().0))
            .with_v3_and_below_producer_epoch(self.epoch().1)
            .with_v3_and_below_topics(vec![topic])
    }

    /// Produce.
    pub fn produce(&self, topic: &str, batches: &[Batch]) -> ProduceRequest {
        produce_request(topic, batches)
            .with_transactional_id(Some(text(&self.id).into()))
            .with_acks(-1)
            .with_timeout_ms((PRODUCE_TIMEOUT / MS) as i32)
    }

    /// EndTxn.
    pub fn end(&self, commit: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(text(&self.id).into())
            .with_producer_id(ProducerId(self.epoch().0))
            .with_producer_epoch(self.epoch().1)
            .with_committed(commit)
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

fn read(world: &World, Source { who, partition }: &Source) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_of(world, partition))
        .with_partition_indexes(vec![partition.1]);
    OffsetFetchRequest::default()
        .with_group_id(who.group_id())
        .with_topics(Some(vec![topic]))
        .with_require_stable(true)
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
        .with_group_id(who.group_id())
        .with_generation_id(who.generation)
        .with_member_id(text(&who.id))
        .with_group_instance_id(who.instance_id())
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

/// The epoch with which an EndTxn reaches the node. A planted bug changes it.
fn epoch_of_end(world: &World, by: &Sender) -> i16 {
    let is_repeated =
        by.transaction.is_some_and(|transaction| world.checks.transactions.has_ended(transaction));
    let is_forgotten = world.lie == Lie::ForgetsPreviousEpoch && by.is_modern && is_repeated;
    if is_forgotten { i16::MAX } else { by.epoch().1 }
}
