//! Requests of clients to the nodes, and their results.

use std::marker::PhantomData;

use kafka_protocol::messages::{DeleteTopicsRequest, FetchRequest, FetchResponse, ProduceResponse};
use kafka_protocol::protocol::Request;

use super::Cluster;
use crate::admin::{On, set};
use crate::errors::unless;
use crate::requests::{create_topic, delete_topics, describe_quorum, fetch_from, produce_request};
use crate::wire::{decode, frame_of};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchProducer};
use hutong_protocol::kafka::replica_lag::ReplicaLag;
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::kafka::trash_fields::Deletion;
use hutong_protocol::model::ids::ConnectionId;

/// Longer than a broker holds any request of a transaction.
pub const PATIENCE_MS: u64 = 12_000;

/// A request that was sent.
pub struct Call<R> {
    pub node: usize,
    pub connection: ConnectionId,
    pub(crate) version: i16,
    request: PhantomData<R>,
}

impl<R: Request> Call<R> {
    /// The answer, if it has come.
    pub fn take(&self, cluster: &mut Cluster) -> Option<R::Response> {
        cluster.take_answer(self.connection).map(|answer| decode(self.version, answer))
    }

    /// The answer, if it comes within this time.
    pub fn within(&self, cluster: &mut Cluster, milliseconds: u64) -> Option<R::Response> {
        for _ in 0..=milliseconds {
            if let Some(answer) = self.take(cluster) {
                return Some(answer);
            }
            cluster.run_ms(1);
        }
        None
    }

    /// The answer, which must come.
    #[track_caller]
    pub fn answer(&self, cluster: &mut Cluster) -> R::Response {
        self.within(cluster, PATIENCE_MS).expect("an answer")
    }
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A record was produced at this offset, or all records before it were fetched.
    At(i64),
    /// This other node is the leader.
    Elsewhere(usize),
    Error(ErrorCode),
    /// There is no answer yet.
    Nothing,
}

impl Cluster {
    /// Sends a request on a new connection.
    pub fn send<R: Request>(&mut self, node: usize, version: i16, request: &R) -> Call<R> {
        let connection = self.new_connection(node);
        self.send_on(connection, version, request)
    }

    /// Sends a request on a connection that is open.
    pub fn send_on<R: Request>(&mut self, on: ConnectionId, version: i16, request: &R) -> Call<R> {
        self.write(on, &frame_of(self.client_id, version, request));
        Call { node: self.sockets[&on].node, connection: on, version, request: PhantomData }
    }

    /// Sends a request on a new connection, and waits for the answer.
    #[track_caller]
    pub fn call<R: Request>(&mut self, node: usize, version: i16, request: &R) -> R::Response {
        self.call_within(node, version, request, PATIENCE_MS)
    }

    /// The same for an answer that must come within this time.
    #[track_caller]
    pub fn call_within<R: Request>(
        &mut self,
        node: usize,
        version: i16,
        request: &R,
        milliseconds: u64,
    ) -> R::Response {
        self.send(node, version, request).within(self, milliseconds).expect("an answer")
    }

    /// How far a node's snapshot of group 0 is, as the leader tells `hutong cluster status`.
    pub fn snapshot_progress(&mut self, node: usize) -> Option<SnapshotProgress> {
        let answer = self.call_within(self.leader(), 0, &describe_quorum(&[]), 100);
        SnapshotProgress::of(&answer.topics[0].partitions[0].current_voters[node])
    }

    /// How far a node is behind in group 0, as the leader tells `hutong cluster status`.
    pub fn replica_lag(&mut self, node: usize) -> Option<ReplicaLag> {
        let answer = self.call_within(self.leader(), 0, &describe_quorum(&[]), 100);
        ReplicaLag::of(&answer.topics[0].partitions[0].current_voters[node])
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32) {
        self.create_topic_at(self.leader(), name, partitions);
    }

    pub fn create_topic_at(&mut self, node: usize, name: &str, partitions: i32) {
        assert_eq!(self.try_to_create_topic(node, name, partitions), Some(ErrorCode::NONE));
    }

    /// Asks a node to create a topic, and returns the error code if the answer arrives soon.
    pub fn try_to_create_topic(
        &mut self,
        node: usize,
        name: &str,
        partitions: i32,
    ) -> Option<ErrorCode> {
        // There is only one group, and all nodes hold it. A lower replication factor would create
        // another group.
        let factor = if self.nodes.len() > 3 { self.nodes.len() as i16 } else { -1 };
        let call = self.send(node, 7, &create_topic(name, partitions, factor, &[]));
        Some(ErrorCode(call.within(self, 100)?.topics[0].error_code))
    }

    /// Deletes a topic as Kafka's clients do, so it goes into the trash.
    pub fn delete_topic(&mut self, node: usize, name: &str) {
        self.delete_by(node, &delete_topics(6, &[name]));
    }

    /// Deletes a topic for good.
    pub fn purge_topic(&mut self, node: usize, name: &str) {
        self.delete_by(node, &Deletion::Final.tag(delete_topics(6, &[name])));
    }

    /// Deletes a topic as `hutong cluster remove --delete-topics` does, without waiting for its
    /// nodes.
    pub fn give_up_topic(&mut self, node: usize, name: &str) {
        self.delete_by(node, &Deletion::Forced.tag(delete_topics(6, &[name])));
    }

    fn delete_by(&mut self, node: usize, request: &DeleteTopicsRequest) {
        let answer = self.call_within(node, 6, request, 1000);
        assert_eq!(ErrorCode(answer.responses[0].error_code), ErrorCode::NONE);
    }

    /// Sets a setting of a topic, or else of all brokers, at the leader.
    pub fn configure(&mut self, topic: Option<&str>, name: &str, value: &str) {
        let request = set(topic.map_or(On::Cluster, On::Topic), name, value);
        assert_eq!(self.call_within(self.leader(), 1, &request, 1000).responses[0].error_code, 0);
    }

    /// Tries the same at the first node that runs, and gives the others a moment to hear of it.
    pub fn set(&mut self, topic: Option<&str>, name: &str, value: &str) -> Result<(), ErrorCode> {
        let request = set(topic.map_or(On::Cluster, On::Topic), name, value);
        let (node, _) = self.shards().next().expect("a node runs");
        let code = self.call(node, 1, &request).responses[0].error_code;
        self.run_ms(10);
        unless(code, ())
    }

    /// Produces a record.
    pub fn produce(&mut self, node: usize, topic: &str, acks: i16) -> Outcome {
        self.produce_as(BatchProducer::NONE, b"record", node, topic, acks)
    }

    /// Produces records to the topic `t`, one after the other. They must get these offsets.
    #[track_caller]
    pub fn fill(&mut self, node: usize, acks: i16, offsets: impl Iterator<Item = i64>) {
        self.fill_with(node, acks, b"record", offsets);
    }

    /// The same with this value.
    #[track_caller]
    pub fn fill_with(
        &mut self,
        node: usize,
        acks: i16,
        value: &[u8],
        offsets: impl Iterator<Item = i64>,
    ) {
        for offset in offsets {
            assert_eq!(self.produce_value(node, "t", acks, value), Outcome::At(offset));
        }
    }

    /// Produces a record with this value.
    pub fn produce_value(&mut self, node: usize, topic: &str, acks: i16, value: &[u8]) -> Outcome {
        self.produce_as(BatchProducer::NONE, value, node, topic, acks)
    }

    /// Produces a record with a producer id and a sequence number.
    pub fn produce_as(
        &mut self,
        producer: BatchProducer,
        value: &[u8],
        node: usize,
        topic: &str,
        acks: i16,
    ) -> Outcome {
        let call = self.send(node, 11, &produce_request(producer, value, topic, acks));
        call.within(self, 100).map(produced).unwrap_or_else(|| {
            self.late.push(call.connection);
            Outcome::Nothing
        })
    }

    /// The results of requests that weren't answered in time but have an answer now.
    pub fn late_answers(&mut self) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for connection in std::mem::take(&mut self.late) {
            match self.take_answer(connection) {
                Some(answer) => outcomes.push(produced(decode(11, answer))),
                None => self.late.push(connection),
            }
        }
        outcomes
    }

    /// Fetches all records from an offset on.
    pub fn fetch(&mut self, node: usize, topic: &str, from: i64) -> Outcome {
        let answer = self.send_fetch(node, topic, from, 0).within(self, 100);
        answer.map_or(Outcome::Nothing, |answer| fetched(&answer, from))
    }

    /// Fetches the records from an offset on. If there are none, the node should wait this long.
    pub fn send_fetch(
        &mut self,
        node: usize,
        topic: &str,
        from: i64,
        wait_ms: i32,
    ) -> Call<FetchRequest> {
        self.send(node, 12, &fetch_from(topic, &[(0, from)]).with_max_wait_ms(wait_ms))
    }

    /// The result of a fetch, if it was answered.
    pub fn fetched(&mut self, call: &Call<FetchRequest>, from: i64) -> Option<Outcome> {
        call.take(self).map(|answer| fetched(&answer, from))
    }
}

fn fetched(response: &FetchResponse, from: i64) -> Outcome {
    let part = &response.responses[0].partitions[0];
    let last = record_batch::batches(part.records.as_deref().unwrap_or_default()).last();
    match ErrorCode(part.error_code) {
        ErrorCode::NONE => Outcome::At(last.map_or(from, |(_, batch)| batch.last_offset() + 1)),
        code => failed(code, part.current_leader.leader_id.0),
    }
}

fn produced(response: ProduceResponse) -> Outcome {
    let part = &response.responses[0].partition_responses[0];
    match ErrorCode(part.error_code) {
        ErrorCode::NONE => Outcome::At(part.base_offset),
        code => failed(code, part.current_leader.leader_id.0),
    }
}

fn failed(code: ErrorCode, leader: i32) -> Outcome {
    match code {
        ErrorCode::NOT_LEADER_OR_FOLLOWER if leader >= 0 => {
            Outcome::Elsewhere((leader / 1000) as usize)
        }
        code => Outcome::Error(code),
    }
}
