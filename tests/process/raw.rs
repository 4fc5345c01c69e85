//! A client that sends any bytes that a test wants, and waits only as long as the test allows.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteRecordsRequest, FetchRequest, GroupId, JoinGroupRequest,
    ListOffsetsRequest, ProduceRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use crate::waiting::wait_until;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

/// The version of Produce that this client uses.
pub const PRODUCE: i16 = 9;
/// The version of Fetch that this client uses: the last one that names topics instead of giving
/// their ids.
pub const FETCH: i16 = 12;
pub const KAFKA_STORAGE_ERROR: i16 = 56;
/// How long an answer may take before the test fails.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// One connection.
pub struct RawClient<S = TcpStream> {
    pub stream: S,
    correlation_id: i32,
}

/// How a wait for a response ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Answer {
    Frame(Bytes),
    Closed,
    Silence,
}

impl RawClient {
    pub fn connect(address: &str) -> RawClient {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(ANSWER_TIMEOUT)).unwrap();
        RawClient::over(stream)
    }
}

impl<S: Read + Write> RawClient<S> {
    /// Uses a stream that is connected already, such as one with TLS.
    pub fn over(stream: S) -> RawClient<S> {
        RawClient { stream, correlation_id: 0 }
    }

    /// Sends a request and waits for its answer.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_call(version, request).unwrap_or_else(|why| panic!("API {}: {why}", R::KEY))
    }

    /// Like `call`, for tests in which the broker may go away.
    pub fn try_call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        self.correlation_id += 1;
        let frame = frame_of(version, self.correlation_id, request);
        self.stream.write_all(&frame).map_err(|error| error.to_string())?;
        self.try_receive::<R>(version, self.correlation_id)
    }

    /// Reads the response to the request with this correlation id.
    pub fn try_receive<R: Request>(
        &mut self,
        version: i16,
        correlation_id: i32,
    ) -> Result<R::Response, String> {
        let mut frame = match self.answer() {
            Answer::Frame(frame) => frame,
            other => return Err(format!("{other:?}")),
        };
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version));
        let header = header.map_err(|error| error.to_string())?;
        assert_eq!(header.correlation_id, correlation_id, "answers come in order");
        R::Response::decode(&mut frame, version).map_err(|error| error.to_string())
    }

    /// Sends bytes. It is no error here if the broker has closed the connection: `answer` will show
    /// that.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Waits for a frame, or for the end of the connection.
    pub fn answer(&mut self) -> Answer {
        let mut prefix = [0; 4];
        if let Some(end) = self.fill(&mut prefix) {
            return end;
        }
        let mut frame = vec![0; prefix.as_slice().get_u32() as usize];
        self.fill(&mut frame).unwrap_or(Answer::Frame(frame.into()))
    }

    fn fill(&mut self, mut into: &mut [u8]) -> Option<Answer> {
        while !into.is_empty() {
            match self.stream.read(into) {
                Ok(0) => return Some(Answer::Closed),
                Ok(read) => into = &mut into[read..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    return Some(Answer::Silence);
                }
                Err(_) => return Some(Answer::Closed),
            }
        }
        None
    }

    /// Makes a topic. Leadership may just be moving, as after a start: then it tries again.
    pub fn create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let request = &create_topic(name, partitions, configs);
        let mut asked = false;
        wait_until("the topic is made", ANSWER_TIMEOUT, || {
            let response = self.call(5, request);
            let topic = &response.topics[0];
            // An earlier try may have made the topic under a leader that could no longer answer.
            let is_there = topic.error_code == 0
                || asked && topic.error_code == ErrorCode::TOPIC_ALREADY_EXISTS.0;
            let again = topic.error_code == ErrorCode::NOT_CONTROLLER.0;
            assert!(is_there || again, "{topic:?}");
            asked = true;
            is_there
        });
    }

    /// Sends one batch to one partition. Returns the error code and the base offset.
    pub fn produce(&mut self, topic: &str, partition: i32, batch: Vec<u8>) -> (i16, i64) {
        let response = self.call(PRODUCE, &produce(topic, partition, -1, batch));
        let partition = &response.responses[0].partition_responses[0];
        (partition.error_code, partition.base_offset)
    }

    /// Appends a record of this size for each of these offsets of partition 0.
    #[track_caller]
    pub fn append(&mut self, topic: &str, offsets: Range<i64>, value_bytes: usize) {
        for offset in offsets {
            assert_eq!(self.produce(topic, 0, one_record(value_bytes)), (0, offset));
        }
    }

    /// Reads the response to a Produce request that was sent earlier. Returns its only partition.
    pub fn produced(&mut self, correlation_id: i32) -> PartitionProduceResponse {
        let mut response = self.try_receive::<ProduceRequest>(PRODUCE, correlation_id).unwrap();
        response.responses[0].partition_responses.remove(0)
    }

    /// Reads the response to a Fetch request that was sent earlier. Returns its records.
    pub fn fetched(&mut self, correlation_id: i32) -> Bytes {
        let mut response = self.try_receive::<FetchRequest>(FETCH, correlation_id).unwrap();
        response.responses[0].partitions.remove(0).records.unwrap()
    }

    /// Deletes records of partition 0. Returns the error code and the low watermark.
    pub fn delete_records(&mut self, version: i16, topic: &str, before: i64) -> (i16, i64) {
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(before)]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        let response = self.call(version, &request.with_timeout_ms(30_000));
        let partition = &response.topics[0].partitions[0];
        (partition.error_code, partition.low_watermark)
    }

    /// Fetches a partition from an offset. Returns the error code, high watermark, log start and
    /// records.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> (i16, i64, i64, Bytes) {
        let response = self.call(FETCH, &fetch(topic, partition, offset, 1 << 20, 500));
        let part = &response.responses[0].partitions[0];
        let records = part.records.clone().unwrap_or_default();
        (part.error_code, part.high_watermark, part.log_start_offset, records)
    }

    /// The offset for a timestamp: -2 is the log start, -1 the end.
    pub fn offset(&mut self, topic: &str, partition: i32, timestamp: i64) -> i64 {
        let request = list_offsets(topic, partition, timestamp);
        let response = self.call(4, &request);
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.error_code, 0, "{partition:?}");
        partition.offset
    }
}

/// A request with its header and length.
pub fn frame_of<R: Request>(version: i16, correlation_id: i32, request: &R) -> BytesMut {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("process-test")));
    let mut frame = BytesMut::new();
    frame.put_u32(0);
    header.encode(&mut frame, R::header_version(version)).unwrap();
    request.encode(&mut frame, version).unwrap();
    let length = frame.len() as u32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

/// A frame with this body, and with the header that the version calls for.
pub fn frame_around(key: i16, version: i16, flexible: bool, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![0; 4];
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(7);
    // No client id, and no tagged fields.
    frame.put_i16(-1);
    if flexible {
        frame.put_u8(0);
    }
    frame.put_slice(body);
    let length = frame.len() as u32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_string()))
}

pub fn create_topic(name: &str, partitions: i32, configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let text = |text: &str| StrBytes::from_string(text.to_string());
    let configs = configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000)
}

pub fn produce(topic: &str, partition: i32, acks: i16, batch: Vec<u8>) -> ProduceRequest {
    let partition =
        PartitionProduceData::default().with_index(partition).with_records(Some(batch.into()));
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

pub fn fetch(
    topic: &str,
    partition: i32,
    offset: i64,
    bytes_max: i32,
    wait_ms: i32,
) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(bytes_max);
    let topic =
        FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(bytes_max)
        .with_topics(vec![topic])
}

pub fn list_offsets(topic: &str, partition: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(timestamp);
    let topic =
        ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic])
}

/// The first request of a member of the classic protocol.
pub fn join(group: &'static str, session_ms: i32, rebalance_ms: i32) -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(GroupId(group.into()))
        .with_session_timeout_ms(session_ms)
        .with_rebalance_timeout_ms(rebalance_ms)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("range".into())])
}

/// A batch of one record, whose value has this many bytes.
pub fn one_record(value_bytes: usize) -> Vec<u8> {
    batch_of(&vec![b'v'; value_bytes])
}

/// A batch of one record with the present time.
pub fn batch_of(value: &[u8]) -> Vec<u8> {
    batch_at(value, now_ms())
}

/// A batch of one record from an idempotent producer. If no response came, it can be sent again and
/// is still stored only once.
pub fn numbered(value: &[u8], number: i64) -> Vec<u8> {
    let producer = BatchProducer { id: 4711, epoch: 0, base_sequence: number as i32 };
    build_batch(&[(None, value)], now_ms(), producer)
}

/// A batch of one record with another time.
pub fn batch_at(value: &[u8], timestamp_ms: i64) -> Vec<u8> {
    build_batch(&[(None, value)], timestamp_ms, BatchProducer::NONE)
}

pub fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}
