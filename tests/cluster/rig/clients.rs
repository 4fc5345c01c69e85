//! Requests of clients to the nodes, and their results.

use bytes::{Buf, Bytes};
use hutong::kafka::error_code::ErrorCode;
use hutong::kafka::record_batch::{self, Producer, build_batch};
use hutong::kafka::snapshot_progress::SnapshotProgress;
use hutong::model::ids::ConnectionId;
use hutong::shard::input::Input;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_quorum_request::TopicData;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DescribeQuorumRequest, FetchRequest, FetchResponse,
    IncrementalAlterConfigsRequest, ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader,
    TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use super::Cluster;
use super::request_frame::request_frame;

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
    pub fn send<R: Request>(&mut self, node: usize, version: i16, request: &R) -> ConnectionId {
        self.send_frame(node, R::KEY, version, request)
    }

    /// The answer to a request, if it arrives within this time.
    pub fn answer<R: Request>(
        &mut self,
        node: usize,
        connection: ConnectionId,
        version: i16,
        milliseconds: u64,
    ) -> Option<R::Response> {
        for _ in 0..=milliseconds {
            if let Some(mut answer) = self.take_answer(node, connection) {
                ResponseHeader::decode(&mut answer, R::Response::header_version(version)).unwrap();
                return Some(R::Response::decode(&mut answer, version).expect("a response"));
            }
            self.run_ms(1);
        }
        None
    }

    /// Sends a request, and waits for a while for the answer.
    pub fn ask<R: Encodable + HeaderVersion>(
        &mut self,
        node: usize,
        key: i16,
        version: i16,
        request: &R,
    ) -> (ConnectionId, Option<Bytes>) {
        let connection = self.send_frame(node, key, version, request);
        for _ in 0..100 {
            self.run_ms(1);
            if let Some(answer) = self.take_answer(node, connection) {
                return (connection, Some(answer));
            }
        }
        (connection, None)
    }

    fn send_frame<R: Encodable + HeaderVersion>(
        &mut self,
        node: usize,
        key: i16,
        version: i16,
        request: &R,
    ) -> ConnectionId {
        let connection = self.new_connection(node);
        let header =
            RequestHeader::default().with_request_api_key(key).with_request_api_version(version);
        let frames = request_frame(&header, request).into();
        self.nodes[node].inputs.push_back(Input::Frames { connection, frames });
        connection
    }

    /// Sends a request on a connection that is open.
    pub fn send_on<R: Request>(
        &mut self,
        node: usize,
        on: ConnectionId,
        version: i16,
        request: &R,
    ) {
        let header = RequestHeader::default().with_request_api_key(R::KEY);
        let frames = request_frame(&header.with_request_api_version(version), request).into();
        self.nodes[node].inputs.push_back(Input::Frames { connection: on, frames });
    }

    /// Whether the node has closed a client's connection.
    pub fn hung_up(&self, node: usize, connection: ConnectionId) -> bool {
        self.hung_up.contains(&(node, connection))
    }

    pub(super) fn take_answer(&mut self, node: usize, connection: ConnectionId) -> Option<Bytes> {
        let whose = |(at, of, _): &(usize, ConnectionId, Bytes)| (*at, *of) == (node, connection);
        let at = self.answers.iter().position(whose)?;
        let frames = &mut self.answers[at].2;
        let length = frames.get_u32() as usize;
        let answer = frames.split_to(length);
        if frames.is_empty() {
            self.answers.remove(at);
        }
        Some(answer)
    }

    /// How far a node's snapshot of group 0 is, as the leader tells `hutong cluster status`.
    pub fn snapshot_progress(&mut self, node: usize) -> Option<SnapshotProgress> {
        let topic = TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let leader = self.leader();
        let connection = self.send(leader, 0, &request);
        let answer = self.answer::<DescribeQuorumRequest>(leader, connection, 0, 100).unwrap();
        SnapshotProgress::of(&answer.topics[0].partitions[0].current_voters[node])
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32) {
        let leader = self.leader();
        self.create_topic_at(leader, name, partitions);
    }

    pub fn create_topic_at(&mut self, node: usize, name: &str, partitions: i32) {
        assert_eq!(self.try_to_create_topic(node, name, partitions), ErrorCode::NONE);
    }

    /// Sets a setting of a topic, or else of all brokers.
    pub fn configure(&mut self, topic: Option<&str>, name: &'static str, value: &'static str) {
        let config =
            AlterableConfig::default().with_name(name.into()).with_value(Some(value.into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(if topic.is_some() { 2 } else { 4 })
            .with_resource_name(topic_name(topic.unwrap_or_default()).0)
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let leader = self.leader();
        let connection = self.send(leader, 1, &request);
        let answer = self.answer::<IncrementalAlterConfigsRequest>(leader, connection, 1, 1000);
        assert_eq!(answer.expect("an answer").responses[0].error_code, 0);
    }

    /// Asks a node to create a topic, and returns the error code.
    pub fn try_to_create_topic(&mut self, node: usize, name: &str, partitions: i32) -> ErrorCode {
        let answer = self.ask_for_topic(node, name, partitions);
        let mut answer = answer.expect("an answer");
        ResponseHeader::decode(&mut answer, CreateTopicsResponse::header_version(7)).unwrap();
        let response = CreateTopicsResponse::decode(&mut answer, 7).expect("a response");
        ErrorCode(response.topics[0].error_code)
    }

    /// Asks a node to create a topic, and returns the answer if it arrives soon.
    pub fn ask_for_topic(&mut self, node: usize, name: &str, partitions: i32) -> Option<Bytes> {
        // There is only one group, and all nodes hold it. A lower replication factor would create
        // another group.
        let factor = if self.nodes.len() > 3 { self.nodes.len() as i16 } else { -1 };
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(factor);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
        self.ask(node, 19, 7, &request).1
    }

    /// Produces a record.
    pub fn produce(&mut self, node: usize, topic: &str, acks: i16) -> Outcome {
        self.produce_as(Producer::NONE, b"record", node, topic, acks)
    }

    /// Produces a record with this value.
    pub fn produce_value(&mut self, node: usize, topic: &str, acks: i16, value: &[u8]) -> Outcome {
        self.produce_as(Producer::NONE, value, node, topic, acks)
    }

    /// Produces a record with a producer id and a sequence number.
    pub fn produce_as(
        &mut self,
        producer: Producer,
        value: &[u8],
        node: usize,
        topic: &str,
        acks: i16,
    ) -> Outcome {
        let request = produce_request(producer, value, topic, acks);
        let (connection, answer) = self.ask(node, 0, 11, &request);
        match answer {
            Some(answer) => produced(answer),
            None => {
                self.late.push((node, connection));
                Outcome::Nothing
            }
        }
    }

    /// The results of requests that weren't answered in time but have an answer now.
    pub fn late_answers(&mut self) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for (node, connection) in std::mem::take(&mut self.late) {
            match self.take_answer(node, connection) {
                Some(answer) => outcomes.push(produced(answer)),
                None => self.late.push((node, connection)),
            }
        }
        outcomes
    }

    /// Fetches all records from an offset on.
    pub fn fetch(&mut self, node: usize, topic: &str, from: i64) -> Outcome {
        let connection = self.send_fetch(node, topic, from, 0);
        for _ in 0..100 {
            self.run_ms(1);
            if let Some(outcome) = self.fetched(node, connection, from) {
                return outcome;
            }
        }
        Outcome::Nothing
    }

    /// Fetches the records from an offset on. If there are none, the node should wait this long.
    pub fn send_fetch(
        &mut self,
        node: usize,
        topic: &str,
        from: i64,
        wait_ms: i32,
    ) -> ConnectionId {
        let partition = FetchPartition::default()
            .with_current_leader_epoch(-1)
            .with_fetch_offset(from)
            .with_partition_max_bytes(1 << 20);
        let topic =
            FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        self.send(node, 12, &request)
    }

    /// The result of a fetch, if it was answered.
    pub fn fetched(&mut self, node: usize, connection: ConnectionId, from: i64) -> Option<Outcome> {
        let mut frame = self.take_answer(node, connection)?;
        ResponseHeader::decode(&mut frame, FetchResponse::header_version(12)).expect("a header");
        let response = FetchResponse::decode(&mut frame, 12).expect("a response");
        let part = &response.responses[0].partitions[0];
        let records = part.records.clone().unwrap_or_default();
        let last = record_batch::batches(&records).last();
        Some(match ErrorCode(part.error_code) {
            ErrorCode::NONE => Outcome::At(last.map_or(from, |(_, batch)| batch.last_offset() + 1)),
            code => failed(code, part.current_leader.leader_id.0),
        })
    }
}

/// A topic's name in the type that requests need.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.into()))
}

/// A request that produces a record to partition 0.
pub fn produce_request(producer: Producer, value: &[u8], topic: &str, acks: i16) -> ProduceRequest {
    let batch = build_batch(&[(None, value)], 1_718_000_000_000, producer);
    let data = PartitionProduceData::default().with_records(Some(batch.into()));
    let topic =
        TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

fn produced(mut frame: Bytes) -> Outcome {
    ResponseHeader::decode(&mut frame, ProduceResponse::header_version(11)).expect("a header");
    let response = ProduceResponse::decode(&mut frame, 11).expect("a response");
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
