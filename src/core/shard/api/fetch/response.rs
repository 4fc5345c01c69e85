//! Builds the response to a fetch, by adding the protocol's fields around the batches that were
//! read.

use bytes::Bytes;

use crate::shard::api::fetch::context::{FetchContext, moved_place};
use crate::shard::api::fetch::job::{Fetch, Job, NamedTopic};
use crate::shard::api::fetch::racks::send_to_leader;
use crate::shard::boundary::output::ResponseSlice;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::read::partition::{PartitionReader, Piece};
use crate::shard::read::progress::FetchPartition;
use hutong_protocol::kafka::api::FETCH_INDEX;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::{FetchPartitionHeader, FetchResponseEncoder};
use hutong_protocol::kafka::leader_hint::NodeEndpoint;
use hutong_protocol::model::time::Wallclock;

/// Answers a fetch without any partition.
pub(crate) fn answer_empty(
    request_context: RequestContext,
    code: ErrorCode,
    session_id: i32,
    context: &mut FetchContext<'_>,
) {
    let version = request_context.version();
    let correlation_id = request_context.header.correlation_id;
    let throttle_ms = context.connections.throttle_ms(request_context.connection());
    let encoder =
        FetchResponseEncoder::begin(version, correlation_id, throttle_ms, code, session_id, 0);
    context.connections.traffic.error(FETCH_INDEX, code);
    context.connections.answer_parts(
        request_context.id,
        vec![ResponseSlice::Bytes(encoder.finish(&[]).bytes.into())],
    );
}

/// The response to a finished job.
pub fn fetch_response(job: &Job, fetch: &Fetch, context: &FetchContext<'_>) -> Vec<ResponseSlice> {
    let version = fetch.request_context.version();
    let correlation_id = fetch.request_context.header.correlation_id;
    let topics = fetch.topics.len();
    let code = ErrorCode::NONE;
    let session_id = fetch.session_id;
    let throttle_ms = context.connections.throttle_ms(fetch.request_context.connection());
    let mut encoder =
        FetchResponseEncoder::begin(version, correlation_id, throttle_ms, code, session_id, topics);
    let mut hints: Vec<NodeEndpoint<'_>> = Vec::new();
    let listener = context.connections.listener(fetch.request_context.connection());
    let mut rest = job.progress.parts.iter();
    for (named, count) in &fetch.topics {
        match named {
            NamedTopic::Name(name) => encoder.topic(name, [0; 16], *count),
            NamedTopic::Id(id) => encoder.topic("", id.0, *count),
        }
        for part in rest.by_ref().take(*count) {
            let mut header = partition_header(part, context);
            if header.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                follow_move(&mut header, named, part, context);
            }
            if fetch.stays_at_follower {
                send_to_leader(&mut header, context.cluster, listener);
            }
            hints.extend(context.cluster.hint(header.current_leader, listener));
            let is_read = part.error.is_none() && header.error.is_none();
            let reader = part.reader.as_ref().filter(|_| is_read);
            // Only tools such as the mirror ask for records without their delay.
            let of_tool = reader.filter(|_| !part.asked.is_delayed);
            let arrived_by = of_tool.and_then(|reader| arrival(part, reader, context));
            let list = reader.and_then(|reader| reader.sieve.as_ref()).map(|sieve| sieve.list());
            let aborted = list.as_deref().or(part.asked.committed_only.then_some(&[]));
            encoder.partition_with_arrival(&header, aborted, arrived_by);
        }
    }
    hints.sort_unstable_by_key(|hint| hint.node_id);
    hints.dedup();
    let frame = encoder.finish(&hints);
    let bytes = Bytes::from(frame.bytes);
    let mut response = Response::new();
    let mut at = 0;
    for splice in frame.splices {
        response.bytes(&bytes[at..splice.at]);
        at = splice.at;
        if let Some(reader) = &job.progress.parts[splice.partition_index].reader {
            response.records(reader);
        }
    }
    response.bytes(&bytes[at..]);
    response.finish()
}

/// The time by which the records that a reader has found had arrived at the broker. It is only
/// recorded for late records, whose timestamps were already old when they arrived.
#[cold]
fn arrival(
    part: &FetchPartition,
    reader: &PartitionReader,
    context: &FetchContext<'_>,
) -> Option<Wallclock> {
    let log = &context.groups.get(part.group_id?)?.log;
    log.stores.arrival_times.latest_before(reader.key, reader.next_offset())
}

/// Sends the consumer to the new leader if its partition has moved while the fetch waited.
#[cold]
fn follow_move(
    header: &mut FetchPartitionHeader,
    named: &NamedTopic,
    part: &FetchPartition,
    context: &FetchContext<'_>,
) {
    let topic = match named {
        NamedTopic::Name(name) => context.catalog.topic(name.as_bytes()),
        NamedTopic::Id(id) => context.catalog.topic_by_id(id),
    };
    if let Some(moved) = topic.and_then(|topic| moved_place(topic, part.partition, part.asked.key))
    {
        header.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        header.current_leader = context.cluster.leader_of(moved);
    }
}

/// The fields of one partition in the response, except for its records.
pub(crate) fn partition_header(
    part: &FetchPartition,
    context: &FetchContext<'_>,
) -> FetchPartitionHeader {
    let mut header = FetchPartitionHeader::failed(part.partition, part.error);
    let partition = part.partition_in(context.groups);
    if let Some(partition) = partition {
        header.high_watermark = partition.high_watermark().0;
        header.last_stable_offset = partition.stable_offset().0;
        header.log_start_offset = partition.log_start().0;
    } else if context.catalog.was_deleted(part.asked.key)
        && (matches!(part.error, ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE)
            || part.preferred_replica >= 0)
    {
        // The partition has moved or was deleted, while the disk was read for another one.
        header.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        return header;
    }
    let group = || part.group_id.and_then(|id| context.groups.get(id));
    let is_led_here = || group().is_some_and(|group| group.log.is_serving());
    let is_in_range = || partition.is_some_and(|partition| part.is_in_range_of(partition));
    let placement = || context.catalog.placement(part.asked.key);
    let error = match part.error {
        // This node has discarded its replica while the fetch waited, so it no longer knows the
        // partition's offsets.
        ErrorCode::NONE if partition.is_none() => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    };
    match error {
        ErrorCode::NONE => {
            header.records_bytes = part.reader.as_ref().map_or(0, |reader| reader.answer_bytes());
        }
        _ if part.preferred_replica >= 0 => {
            header.error = ErrorCode::NONE;
            header.preferred_replica = part.preferred_replica;
        }
        // This replica may have caught up and been elected while the disk was read for another
        // partition. Then the consumer gets no records, and asks again.
        ErrorCode::OFFSET_OUT_OF_RANGE if is_led_here() && is_in_range() => {
            header.error = ErrorCode::NONE;
        }
        ErrorCode::OFFSET_OUT_OF_RANGE if is_led_here() => {}
        // A follower never says that an offset is out of range. It may lack offsets that exist at
        // the leader, and the consumer would reset its position.
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::OFFSET_OUT_OF_RANGE => {
            header.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            header.current_leader = placement().and_then(|at| context.cluster.other_leader_of(at));
        }
        ErrorCode::FENCED_LEADER_EPOCH => {
            header.current_leader = placement().and_then(|at| context.cluster.leader_of(at));
        }
        _ => {}
    }
    header
}

/// A response that is being built. Large slices of records are sent straight from their buffers.
/// Small ones are copied, because that is cheaper than to send them one by one.
pub(crate) struct Response {
    parts: Vec<ResponseSlice>,
    tail: Vec<u8>,
}

/// Slices of records that are smaller than this are copied into the response.
const COPY_BELOW_BYTES: usize = 4096;

impl Response {
    pub(crate) fn new() -> Response {
        Response { parts: Vec::new(), tail: Vec::new() }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    fn records(&mut self, reader: &PartitionReader) {
        let sieve = reader.sieve.as_ref();
        for piece in sieve.map_or(&reader.pieces, |sieve| &sieve.pieces) {
            self.piece(piece);
        }
        if let Some(marker) = sieve.and_then(|sieve| sieve.stand_in()) {
            self.bytes(&marker);
        }
    }

    pub(crate) fn piece(&mut self, piece: &Piece) {
        if piece.end - piece.start < COPY_BELOW_BYTES {
            return self.bytes(piece.bytes());
        }
        self.flush_tail();
        self.parts.push(ResponseSlice::Buffer {
            buffer: piece.buffer.clone(),
            start: piece.start,
            end: piece.end,
        });
    }

    fn flush_tail(&mut self) {
        if !self.tail.is_empty() {
            self.parts.push(ResponseSlice::Bytes(std::mem::take(&mut self.tail).into()));
        }
    }

    pub(crate) fn finish(mut self) -> Vec<ResponseSlice> {
        self.flush_tail();
        self.parts
    }
}
