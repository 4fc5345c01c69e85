//! The records that the sink pretends to have. It is a single batch, which is sent for every
//! requested offset.

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, ListOffsetsResponse};

use hutong_core::shard::output::ResponseSlice;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::{FetchPartitionHeader, FetchResponseEncoder};
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

/// The approximate size of the batch. Brokers send as much to a consumer that lags behind.
const BATCH_BYTES: usize = 512 << 10;
/// The size of the base offset, which comes before the batch's length. The CRC doesn't cover it.
const OFFSET_BYTES: usize = 8;
/// The timestamp by which ListOffsets requests the first offset.
const EARLIEST: i64 = -2;

/// The records of all partitions.
pub struct Records {
    /// How many records each partition has.
    count: i64,
    batch_records: i64,
    /// The batch without its base offset.
    batch: Bytes,
}

impl Records {
    /// `count` records in each partition, with values of `record_bytes` bytes.
    pub fn new(count: u64, record_bytes: usize) -> Records {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let batch_records = (BATCH_BYTES / (record_bytes + 12)).clamp(1, count.max(1) as usize);
        let mut values = vec![0; record_bytes];
        fastrand::Rng::with_seed(1).fill(&mut values);
        let batch = build_batch(&vec![(None, &values[..]); batch_records], 0, BatchProducer::NONE);
        let batch = Bytes::from(batch).slice(OFFSET_BYTES..);
        Records { count, batch_records: batch_records as i64, batch }
    }

    /// Appends the response to a Fetch request.
    pub fn fetch(
        &self,
        header: &RequestHeader,
        request: &FetchRequest,
        parts: &mut Vec<ResponseSlice>,
    ) {
        let version = header.api_version;
        let correlation = header.correlation_id;
        let topics = request.topics.len();
        let mut encoder =
            FetchResponseEncoder::begin(version, correlation, 0, ErrorCode::NONE, 0, topics);
        let batch_bytes = OFFSET_BYTES + self.batch.len();
        let mut left = request.max_bytes.max(1) as usize;
        let mut offsets = Vec::new();
        for topic in &request.topics {
            encoder.topic(&topic.topic, [0; 16], topic.partitions.len());
            for wanted in &topic.partitions {
                let shown = left > 0 && wanted.fetch_offset < self.count;
                if shown {
                    left = left.saturating_sub(batch_bytes);
                    offsets.push(wanted.fetch_offset.min(self.count - self.batch_records));
                }
                let mut partition = FetchPartitionHeader::failed(wanted.partition, ErrorCode::NONE);
                partition.high_watermark = self.count;
                partition.last_stable_offset = self.count;
                partition.log_start_offset = 0;
                partition.records_bytes = if shown { batch_bytes } else { 0 };
                encoder.partition(&partition);
            }
        }
        let frame = encoder.finish(&[]);
        let bytes = Bytes::from(frame.bytes);
        let mut from = 0;
        for (splice, offset) in frame.splices.iter().zip(offsets) {
            parts.push(ResponseSlice::Bytes(bytes.slice(from..splice.at)));
            parts.push(ResponseSlice::Bytes(Bytes::copy_from_slice(&offset.to_be_bytes())));
            parts.push(ResponseSlice::Bytes(self.batch.clone()));
            from = splice.at;
        }
        if from < bytes.len() {
            parts.push(ResponseSlice::Bytes(bytes.slice(from..)));
        }
    }

    /// The response to a ListOffsets request.
    pub fn offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let offset = if partition.timestamp == EARLIEST { 0 } else { self.count };
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_offset(offset)
            });
            ListOffsetsTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }
}
