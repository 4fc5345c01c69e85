//! The `hutong-load sink` command: a broker that accepts all records, stores nothing, and makes up
//! the records that consumers request.

mod args;
mod records;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiVersionsResponse, BrokerId, CreateTopicsRequest, CreateTopicsResponse, MetadataRequest,
    MetadataResponse,
};
use kafka_protocol::protocol::StrBytes;

pub use args::SinkArgs;
use hutong_core::shard::input::Input;
use hutong_core::shard::output::{Output, ResponseSlice};
use hutong_node::driver::Core;
use hutong_node::driver::solo::serve_alone;
use hutong_protocol::kafka::api::{Request, decode_request, encode_response};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::frame::next_frame;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::{
    PRODUCE_KEY, PartitionOutcome, ProduceRequest, ProduceResponseEncoder,
};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::{Now, Time};
use records::Records;

/// The APIs that it knows, each with its lowest and highest version.
const APIS: [(i16, i16, i16); 6] =
    [(PRODUCE_KEY, 3, 11), (1, 4, 11), (2, 1, 5), (3, 0, 12), (18, 0, 4), (19, 2, 6)];

/// Serves clients until the process is killed.
///
/// # Errors
/// A message, if it couldn't start.
pub fn run(args: &SinkArgs) -> anyhow::Result<()> {
    let partitions = args.partitions;
    let records = Records::new(args.records, args.record_bytes);
    serve_alone(args.listen, args.cpu, move |address| {
        eprintln!("hutong-load sink ready: {address}");
        Sink::new(address, partitions, records)
    })
}

/// The client sent something that the sink doesn't know, so the connection is closed.
struct Unknown;

struct Sink {
    address: SocketAddr,
    default_partitions: u32,
    topics: BTreeMap<String, u32>,
    offset: i64,
    records: Records,
    outputs: VecDeque<Output>,
}

impl Sink {
    fn new(address: SocketAddr, default_partitions: u32, records: Records) -> Sink {
        let outputs = VecDeque::from([Output::Ready]);
        Sink { address, default_partitions, topics: BTreeMap::new(), offset: 0, records, outputs }
    }

    fn answer_all(&mut self, connection: ConnectionId, mut frames: Bytes) {
        let mut out = Vec::with_capacity(frames.len() / 2);
        let mut parts = Vec::new();
        while let Some(frame) = next_frame(&mut frames) {
            if self.answer(&frame, &mut out, &mut parts).is_err() {
                self.outputs.push_back(Output::CloseConnection { connection });
                return;
            }
        }
        if !out.is_empty() {
            parts.push(ResponseSlice::Bytes(out.into()));
        }
        if !parts.is_empty() {
            self.outputs.push_back(Output::Respond { connection, parts });
        }
    }

    /// Appends the response to `out`. If the response has several parts, everything in `out` moves
    /// to `parts` first.
    fn answer(
        &mut self,
        frame: &Bytes,
        out: &mut Vec<u8>,
        parts: &mut Vec<ResponseSlice>,
    ) -> Result<(), Unknown> {
        let header = RequestHeader::decode(frame).map_err(|_| Unknown)?;
        if header.api_key == PRODUCE_KEY {
            return self.produce(&header, frame, out);
        }
        let encoded = match decode_request(&header, frame).map_err(|_| Unknown)? {
            Request::ApiVersions(_) => encode_response(out, &header, &api_versions()),
            Request::Metadata(request) => encode_response(out, &header, &self.metadata(&request)),
            Request::CreateTopics(request) => {
                encode_response(out, &header, &self.create_topics(&request))
            }
            Request::ListOffsets(request) => {
                encode_response(out, &header, &self.records.offsets(&request))
            }
            Request::Fetch(request) => {
                if !out.is_empty() {
                    parts.push(ResponseSlice::Bytes(std::mem::take(out).into()));
                }
                self.records.fetch(&header, &request, parts);
                return Ok(());
            }
            _ => return Err(Unknown),
        };
        encoded.map_err(|_| Unknown)
    }

    fn produce(
        &mut self,
        header: &RequestHeader,
        frame: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Unknown> {
        let request = ProduceRequest::decode(header, frame).map_err(|_| Unknown)?;
        if request.acks == 0 {
            return Ok(());
        }
        let outcome = PartitionOutcome {
            error: ErrorCode::NONE,
            base_offset: self.offset,
            log_append_time_ms: -1,
            log_start_offset: 0,
            error_message: None,
            current_leader: None,
        };
        self.offset += 1;
        let parts = request.check().map_err(|_| Unknown)?;
        let version = header.api_version;
        let correlation = header.correlation_id;
        // Each partition is written as a topic of its own. Clients accept that, and the request
        // needn't be read twice.
        let mut encoder = ProduceResponseEncoder::begin(out, version, correlation, parts);
        for part in request.partitions().flatten() {
            encoder.topic(part.topic, 1);
            encoder.partition(part.partition, &outcome);
        }
        encoder.finish(&[]);
        Ok(())
    }

    fn metadata(&mut self, request: &MetadataRequest) -> MetadataResponse {
        let broker = MetadataResponseBroker::default()
            .with_host(StrBytes::from_string(self.address.ip().to_string()))
            .with_port(i32::from(self.address.port()));
        let named = request.topics.iter().flatten().filter_map(|topic| topic.name.clone());
        let topics = named.map(|name| {
            let known = self.topics.get(name.as_str());
            let partitions = *known.unwrap_or(&self.default_partitions) as i32;
            let of_number = |partition| {
                MetadataResponsePartition::default()
                    .with_partition_index(partition)
                    .with_replica_nodes(vec![BrokerId(0)])
                    .with_isr_nodes(vec![BrokerId(0)])
            };
            MetadataResponseTopic::default()
                .with_name(Some(name))
                .with_partitions((0..partitions).map(of_number).collect())
        });
        MetadataResponse::default().with_brokers(vec![broker]).with_topics(topics.collect())
    }

    fn create_topics(&mut self, request: &CreateTopicsRequest) -> CreateTopicsResponse {
        let results = request.topics.iter().map(|topic| {
            let partitions = u32::try_from(topic.num_partitions).unwrap_or(self.default_partitions);
            self.topics.insert(topic.name.to_string(), partitions);
            CreatableTopicResult::default().with_name(topic.name.clone())
        });
        CreateTopicsResponse::default().with_topics(results.collect())
    }
}

fn api_versions() -> ApiVersionsResponse {
    let ranges = APIS.iter().map(|&(key, min, max)| {
        ApiVersion::default().with_api_key(key).with_min_version(min).with_max_version(max)
    });
    ApiVersionsResponse::default().with_api_keys(ranges.collect())
}

impl Core for Sink {
    fn handle(&mut self, _: Now, input: Input) {
        if let Input::Frames { connection, frames } = input {
            self.answer_all(connection, frames);
        }
    }

    fn advance(&mut self, _: Now) {}

    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn next_deadline(&self) -> Option<Time> {
        None
    }
}
