//! An idempotent producer that sends what Java's does by default, and checks every offset.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, InitProducerIdRequest, ProduceRequest, TopicName,
};

use crate::cluster::Cluster;
use crate::support::frames::TOPIC;
use hutong_protocol::kafka::crc::crc32c;
use hutong_protocol::kafka::record_batch::{
    self, BATCH_HEADER_BYTES, CODEC_NONE, CODEC_ZSTD, NewRecord, build_full_batch,
};
use hutong_protocol::model::ids::ConnectionId;

/// The partitions of the topic. A producer writes to them in turn.
pub const PARTITIONS: usize = 100;
/// The number of lz4 in a batch's attributes.
pub const CODEC_LZ4: u8 = 3;

/// The batches of one request, each for another partition.
#[derive(Clone, Copy)]
pub struct Batches {
    pub count: usize,
    pub records: usize,
    pub record_bytes: usize,
    pub codec: u8,
}

/// A producer with one request under way at a time.
pub struct Producer {
    connection: ConnectionId,
    batches: Batches,
    /// Each batch is this one, with another sequence number.
    batch: Vec<u8>,
    /// The topic, without partitions.
    pub topic: TopicProduceData,
    /// The next offset of each partition, which is its next sequence number, too.
    pub ends: [i64; PARTITIONS],
    next_partition: usize,
}

impl Producer {
    /// Creates the topic, and gets a producer id.
    pub fn new(cluster: &mut Cluster, batches: Batches) -> Producer {
        let connection = cluster.connect();
        let topic = CreatableTopic::default()
            .with_name(TopicName(TOPIC.into()))
            .with_num_partitions(PARTITIONS as i32)
            .with_replication_factor(-1);
        let create = CreateTopicsRequest::default().with_topics(vec![topic]);
        let created = cluster.ask(connection, 7, &create).topics.remove(0);
        let init = InitProducerIdRequest::default().with_transactional_id(None);
        let given = cluster.ask(connection, 5, &init);
        assert_eq!((created.error_code, given.error_code), (0, 0), "the producer can begin");
        let id = given.producer_id.0;
        let epoch = given.producer_epoch;
        Producer {
            connection,
            batches,
            batch: batch(batches, record_batch::BatchProducer { id, epoch, base_sequence: 0 }),
            topic: TopicProduceData::default().with_topic_id(created.topic_id),
            ends: [0; PARTITIONS],
            next_partition: 0,
        }
    }

    /// Sends a request with acks=all, and waits for its response.
    ///
    /// # Panics
    /// If a batch hasn't got the next offset of its partition.
    pub fn produce(&mut self, cluster: &mut Cluster) {
        let mut topic = self.topic.clone();
        let mut expected = Vec::new();
        for _ in 0..self.batches.count {
            let partition = self.next_partition as i32;
            let end = self.ends[self.next_partition];
            let mut batch = self.batch.clone();
            batch[53..57].copy_from_slice(&(end as i32).to_be_bytes());
            let crc = crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            let data = PartitionProduceData::default().with_index(partition);
            topic.partition_data.push(data.with_records(Some(batch.into())));
            expected.push((partition, 0, end));
            self.ends[self.next_partition] += self.batches.records as i64;
            self.next_partition = (self.next_partition + 1) % PARTITIONS;
        }
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
        let response = cluster.ask(self.connection, 13, &request.with_topic_data(vec![topic]));
        let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let got: Vec<_> = partitions.map(|it| (it.index, it.error_code, it.base_offset)).collect();
        assert_eq!(got, expected, "every batch is appended");
    }
}

/// A batch without its checksum.
fn batch(shape: Batches, producer: record_batch::BatchProducer) -> Vec<u8> {
    let text = json(shape.records * shape.record_bytes);
    let record = |value| (NewRecord { value: Some(value), ..NewRecord::default() }, &[][..]);
    let records = text.chunks(shape.record_bytes).map(record);
    let codec = if shape.codec == CODEC_ZSTD { CODEC_NONE } else { shape.codec };
    let mut batch = build_full_batch(records, 1_700_000_000_000, producer, codec).expect("a codec");
    if shape.codec == CODEC_ZSTD {
        // Clients write a stream, which doesn't state its size and asks for a whole window.
        let plain = batch.split_off(BATCH_HEADER_BYTES);
        batch.extend(zstd::encode_all(&plain[..], 3).expect("into memory"));
        let length = batch.len() as u32 - 12;
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[22] = CODEC_ZSTD;
    }
    batch
}

/// Text of this size, which compresses as events in JSON do.
fn json(bytes: usize) -> Vec<u8> {
    let next = |seed: &u64| Some(seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let events = std::iter::successors(Some(u64::MAX / 3), next).enumerate().map(|(time, seed)| {
        let user = seed >> 44;
        let page = (seed >> 30) & 0xff_ffff;
        format!(r#"{{"time":1700000{time},"kind":"view","user":{user},"page":"/item/{page:x}"}}"#)
    });
    events.flat_map(String::into_bytes).take(bytes).collect()
}
