//! A transactional producer. It repeats no request, so a test sees each error.
//!
//! `send`, `commit` and `abort` must succeed. The `try_…` functions return the error. The
//! `…_request` functions only build a request. A clone is an instance that has fallen behind.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, ProduceResponse, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::Request;
use uuid::Uuid;

use super::layouts::{NEAR, Partition};
use crate::cluster::Cluster;
use crate::cluster::clients::Call;
use crate::errors::unless;
use crate::requests::text;
use hutong_protocol::kafka::crc::crc32c;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, NewRecord, build_timed_batch};

/// The value of `transaction.version` that a client follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The client adds its partitions, and keeps its epoch.
    V1,
    /// A batch adds its partition, and each end raises the epoch.
    V2,
}

impl Protocol {
    pub const BOTH: [Protocol; 2] = [Protocol::V1, Protocol::V2];

    /// The version of a request that Java 3.7 sends, or Java 4.
    pub fn version<R: Request>(self) -> i16 {
        let versions = match R::KEY {
            ProduceRequest::KEY => [10, 13],
            InitProducerIdRequest::KEY => [4, 5],
            EndTxnRequest::KEY | TxnOffsetCommitRequest::KEY => [3, 5],
            _ => [3, 3],
        };
        versions[self as usize]
    }
}

#[derive(Clone, Debug)]
pub struct Producer {
    /// The transactional id.
    pub name: String,
    pub protocol: Protocol,
    pub timeout_ms: i32,
    pub id: i64,
    pub epoch: i16,
    /// The next sequence number of each partition.
    pub sequences: BTreeMap<Partition, i32>,
    /// The partitions that were added to the open transaction.
    pub added: BTreeSet<Partition>,
}

impl Producer {
    /// A producer that has no producer id yet.
    pub fn new(name: &str, protocol: Protocol) -> Producer {
        let name = name.into();
        let sequences = BTreeMap::new();
        let added = BTreeSet::new();
        Producer { name, protocol, timeout_ms: 60_000, id: -1, epoch: -1, sequences, added }
    }

    /// Starts a producer whose coordinator is the group of [`NEAR`]. It fences the last one of
    /// these.
    #[track_caller]
    pub fn start(cluster: &mut Cluster, protocol: Protocol) -> Producer {
        let name = cluster.id_beside(NEAR, "writer");
        Producer::start_as(cluster, &name, protocol)
    }

    /// Starts a producer with this transactional id.
    #[track_caller]
    pub fn start_as(cluster: &mut Cluster, name: &str, protocol: Protocol) -> Producer {
        let mut producer = Producer::new(name, protocol);
        producer.try_init(cluster).expect("a producer id");
        producer
    }

    /// Writes a record in the open transaction, or in a new one. Returns its offset.
    #[track_caller]
    pub fn send(&mut self, cluster: &mut Cluster, to: Partition, value: &str) -> i64 {
        self.try_send(cluster, to, value).expect("the record is taken")
    }

    /// Commits, and waits a moment for the members to hear of it.
    #[track_caller]
    pub fn commit(&mut self, cluster: &mut Cluster) {
        self.try_end(cluster, true).expect("it commits");
        cluster.run_ms(20);
    }

    /// Aborts, and waits a moment for the members to hear of it.
    #[track_caller]
    pub fn abort(&mut self, cluster: &mut Cluster) {
        self.try_end(cluster, false).expect("it aborts");
        cluster.run_ms(20);
    }

    /// Asks for a new epoch. It names the one that it has, if any.
    pub fn try_init(&mut self, cluster: &mut Cluster) -> Result<(), ErrorCode> {
        let answer = self.ask_coordinator(cluster, &self.init_request()).answer(cluster);
        unless(answer.error_code, ())?;
        self.go_on_as(answer.producer_id.0, answer.producer_epoch);
        Ok(())
    }

    /// Adds partitions, if the protocol wants that and they aren't added yet.
    pub fn try_add(&mut self, cluster: &mut Cluster, all: &[Partition]) -> Result<(), ErrorCode> {
        if self.protocol == Protocol::V1 && !all.iter().all(|it| self.added.contains(it)) {
            let answer = self.ask_coordinator(cluster, &self.add_request(all)).answer(cluster);
            let topics = answer.results_by_topic_v3_and_below.iter();
            let mut results = topics.flat_map(|topic| &topic.results_by_partition);
            results.try_for_each(|result| unless(result.partition_error_code, ()))?;
            self.added.extend(all);
        }
        Ok(())
    }

    pub fn try_send(
        &mut self,
        cluster: &mut Cluster,
        to: Partition,
        value: &str,
    ) -> Result<i64, ErrorCode> {
        self.try_send_batch(cluster, to, &[record(value)])
    }

    /// Writes records in one batch. Returns the first offset.
    pub fn try_send_batch(
        &mut self,
        cluster: &mut Cluster,
        to: Partition,
        records: &[NewRecord<'_>],
    ) -> Result<i64, ErrorCode> {
        self.try_add(cluster, &[to])?;
        let offset = produced(&self.begin_send(cluster, to, records).answer(cluster))?;
        *self.sequences.entry(to).or_default() += records.len() as i32;
        Ok(offset)
    }

    /// Sends a batch. This neither adds the partition nor counts the sequence number up.
    pub fn begin_send(
        &self,
        cluster: &mut Cluster,
        to: Partition,
        records: &[NewRecord<'_>],
    ) -> Call<ProduceRequest> {
        let node = cluster.leader_of(to);
        let request = self.produce_request(cluster, &[to], records);
        cluster.send(node, self.protocol.version::<ProduceRequest>(), &request)
    }

    /// Commits offsets of a consumer group in the transaction. Returns the first error.
    pub fn try_stage(
        &self,
        cluster: &mut Cluster,
        request: &TxnOffsetCommitRequest,
    ) -> Result<(), ErrorCode> {
        if self.protocol == Protocol::V1 {
            let add = self.add_offsets_request(&request.group_id);
            unless(self.ask_coordinator(cluster, &add).answer(cluster).error_code, ())?;
        }
        let node = cluster.coordinator_of(&request.group_id);
        let answer = cluster.call(node, self.protocol.version::<TxnOffsetCommitRequest>(), request);
        let mut results = answer.topics.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| unless(result.error_code, ()))
    }

    /// Ends the transaction. Members may not have heard of it when this returns.
    pub fn try_end(&mut self, cluster: &mut Cluster, commit: bool) -> Result<(), ErrorCode> {
        let answer = self.ask_coordinator(cluster, &self.end_request(commit)).answer(cluster);
        unless(answer.error_code, ())?;
        match self.protocol {
            Protocol::V1 => self.added.clear(),
            Protocol::V2 => self.go_on_as(answer.producer_id.0, answer.producer_epoch),
        }
        Ok(())
    }

    /// Takes the producer id and epoch of an answer.
    pub fn go_on_as(&mut self, id: i64, epoch: i16) {
        (self.id, self.epoch) = (id, epoch);
        self.sequences.clear();
        self.added.clear();
    }

    /// Sends a request to the coordinator's leader, on a new connection.
    pub fn ask_coordinator<R: Request>(&self, cluster: &mut Cluster, request: &R) -> Call<R> {
        let node = cluster.coordinator_of(&self.name);
        cluster.send(node, self.protocol.version::<R>(), request)
    }

    pub fn init_request(&self) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(text(&self.name)))
            .with_transaction_timeout_ms(self.timeout_ms)
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
    }

    pub fn add_request(&self, partitions: &[Partition]) -> AddPartitionsToTxnRequest {
        let topics = partitions.chunk_by(|one, next| one.0 == next.0).map(|topic| {
            AddPartitionsToTxnTopic::default()
                .with_name(text(topic[0].0))
                .with_partitions(topic.iter().map(|(_, number)| *number).collect())
        });
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(&self.name))
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.collect())
    }

    pub fn add_offsets_request(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group))
    }

    /// A request for [`Producer::try_stage`] that names no member of the consumer group.
    pub fn offset_request(
        &self,
        group: &str,
        of: Partition,
        offset: i64,
    ) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(of.1)
            .with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default().with_name(text(of.0));
        TxnOffsetCommitRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group))
            .with_topics(vec![topic.with_partitions(vec![partition])])
    }

    pub fn end_request(&self, commit: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commit)
    }

    /// A request with a batch of these records for each of the partitions.
    pub fn produce_request(
        &self,
        cluster: &Cluster,
        partitions: &[Partition],
        records: &[NewRecord<'_>],
    ) -> ProduceRequest {
        let data = |to: &Partition| {
            let base_sequence = self.sequences.get(to).copied().unwrap_or(0);
            let producer =
                record_batch::BatchProducer { id: self.id, epoch: self.epoch, base_sequence };
            let batch = build_timed_batch(records, cluster.clocks().wallclock.0, producer);
            let batch = with_attributes(batch, TRANSACTIONAL);
            PartitionProduceData::default().with_index(to.1).with_records(Some(batch.into()))
        };
        let topics = partitions.chunk_by(|one, next| one.0 == next.0).map(|topic| {
            let id = cluster.catalog().topic(topic[0].0.as_bytes()).map(|topic| topic.id.0);
            TopicProduceData::default()
                .with_name(text(topic[0].0))
                .with_topic_id(Uuid::from_bytes(id.unwrap_or_default()))
                .with_partition_data(topic.iter().map(data).collect())
        });
        ProduceRequest::default()
            .with_transactional_id(Some(text(&self.name)))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(topics.collect())
    }
}

/// The attribute of a batch that belongs to a transaction.
pub const TRANSACTIONAL: u8 = 0x10;

/// The batch with other attributes, and the checksum for them.
pub fn with_attributes(mut batch: Vec<u8>, attributes: u8) -> Vec<u8> {
    batch[22] = attributes;
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// A record without a key.
pub fn record(value: &str) -> NewRecord<'_> {
    NewRecord { value: Some(value.as_bytes()), ..NewRecord::default() }
}

/// The offset that the first batch of a request has got.
pub fn produced(answer: &ProduceResponse) -> Result<i64, ErrorCode> {
    let partition = &answer.responses[0].partition_responses[0];
    unless(partition.error_code, partition.base_offset)
}
