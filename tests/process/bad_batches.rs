//! Tests wrong record batches, names and partitions. Each must be answered with its error.

use std::io::Write;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::bystander::Arena;
use crate::raw::{Answer, PRODUCE, create_topic, frame_of, one_record, produce, topic_name};
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::limits::{PRODUCE_DECOMPRESSED_BYTES_MAX, RECORD_BATCH_BYTES_DEFAULT};

/// The records here are from 1970.
const NO_RETENTION: [&str; 2] = ["--set", "log.retention.ms=-1"];

const CORRUPT_MESSAGE: i16 = 2;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const MESSAGE_TOO_LARGE: i16 = 10;
const INVALID_TOPIC_EXCEPTION: i16 = 17;
const INVALID_REQUIRED_ACKS: i16 = 21;
const UNSUPPORTED_FOR_MESSAGE_FORMAT: i16 = 43;
const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
const INVALID_RECORD: i16 = 87;

/// A good batch with some bytes replaced.
fn altered(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut batch = three_records();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    batch
}

/// A good batch with some bytes replaced, and with the checksum of the new bytes.
fn altered_with_crc(at: usize, bytes: &[u8]) -> Vec<u8> {
    sealed(altered(at, bytes))
}

fn three_records() -> Vec<u8> {
    let record: (Option<&[u8]>, &[u8]) = (None, b"value");
    build_batch(&[record, record, record], 1, BatchProducer::NONE)
}

#[test]
fn each_wrong_batch_gets_the_error_that_kafka_gives() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.broker.with_topic("batches", 1, &[]);
    client.create_topic("small", 1, &[("max.message.bytes", "1000")]);
    let good = three_records();
    let two = [good.clone(), good.clone()].concat();
    let most = i32::MAX.to_be_bytes();
    let one_too_many = (good.len() as u32 - 11).to_be_bytes();
    let cases = [
        ("wrong crc", altered(17, &[1, 2, 3, 4]), CORRUPT_MESSAGE),
        ("a flipped bit", altered(70, &[0xee]), CORRUPT_MESSAGE),
        ("magic 0", altered(16, &[0]), UNSUPPORTED_FOR_MESSAGE_FORMAT),
        ("magic 1", altered(16, &[1]), UNSUPPORTED_FOR_MESSAGE_FORMAT),
        ("magic 3", altered(16, &[3]), INVALID_RECORD),
        ("magic -1", altered(16, &[0xff]), INVALID_RECORD),
        ("more records than bytes", altered_with_crc(57, &most), INVALID_RECORD),
        ("four records of three", altered_with_crc(57, &[0, 0, 0, 4]), INVALID_RECORD),
        ("no records", altered_with_crc(57, &[0, 0, 0, 0]), INVALID_RECORD),
        ("-1 records", altered_with_crc(57, &[0xff; 4]), INVALID_RECORD),
        ("last offset delta 0", altered_with_crc(23, &[0, 0, 0, 0]), INVALID_RECORD),
        ("last offset delta 2^31-1", altered_with_crc(23, &most), INVALID_RECORD),
        ("last offset delta -1", altered_with_crc(23, &[0xff; 4]), INVALID_RECORD),
        ("codec 7", altered_with_crc(21, &[0, 7]), UNSUPPORTED_COMPRESSION_TYPE),
        ("a control batch", altered_with_crc(21, &[0, 0x20]), INVALID_RECORD),
        ("a producer without a sequence", altered_with_crc(43, &[0; 8]), INVALID_RECORD),
        ("length 0", altered(8, &[0; 4]), CORRUPT_MESSAGE),
        ("length -1", altered(8, &[0xff; 4]), CORRUPT_MESSAGE),
        ("length 2^31-1", altered(8, &most), MESSAGE_TOO_LARGE),
        ("length one too many", altered(8, &one_too_many), INVALID_RECORD),
        ("half a header", good[..30].to_vec(), INVALID_RECORD),
        ("three bytes", good[..3].to_vec(), INVALID_RECORD),
        ("no bytes", Vec::new(), INVALID_RECORD),
        ("two batches", two, INVALID_RECORD),
        ("too large", one_record(RECORD_BATCH_BYTES_DEFAULT), MESSAGE_TOO_LARGE),
    ];
    for (what, batch, error) in cases {
        assert_eq!(client.produce("batches", 0, batch).0, error, "{what}");
    }
    assert_eq!(client.produce("small", 0, one_record(1000)).0, MESSAGE_TOO_LARGE);
    assert_eq!(client.produce("small", 0, one_record(800)), (0, 0));
    for acks in [6, 100, i16::MAX, -2, i16::MIN] {
        let response = client.call(PRODUCE, &produce("batches", 0, acks, good.clone()));
        let error = response.responses[0].partition_responses[0].error_code;
        assert_eq!(error, INVALID_REQUIRED_ACKS, "acks {acks}");
    }
    // None of the wrong batches was appended, so the first good one gets offset 0.
    assert_eq!(client.produce("batches", 0, good), (0, 0));
    arena.finish("wrong batches");
}

#[test]
fn a_wrong_batch_that_wants_no_answer_gets_a_closed_connection() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.client();
    let wrong = altered(17, &[1, 2, 3, 4]);
    client.send(&frame_of(PRODUCE, 1, &produce("bystander", 0, 0, wrong)));
    assert_eq!(client.answer(), Answer::Closed);
    arena.finish("a wrong batch with acks=0");
}

/// A batch whose header names this codec. `compress` compresses its records.
fn compressed(plain: &[u8], codec: u8, compress: Compress) -> Vec<u8> {
    let mut batch = [&plain[..61], &compress(&plain[61..])].concat();
    batch[22] = codec;
    sealed(batch)
}

/// Sets a batch's length and checksum to what they must be.
fn sealed(mut batch: Vec<u8>) -> Vec<u8> {
    let length = batch.len() as u32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = hutong_protocol::kafka::crc::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// The same batch with another number of records in its header.
fn claiming(batch: &[u8], records: i32) -> Vec<u8> {
    let mut batch = batch.to_vec();
    batch[23..27].copy_from_slice(&(records - 1).to_be_bytes());
    batch[57..61].copy_from_slice(&records.to_be_bytes());
    sealed(batch)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn snappy(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).unwrap()
}

fn lz4(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::encode_all(bytes, 3).unwrap()
}

/// Compresses with level 22 as librdkafka and the Java client do. They don't tell the encoder how
/// much will come, so it announces a window of 128 MiB.
fn zstd_22(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 22).unwrap();
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

type Compress = fn(&[u8]) -> Vec<u8>;
const CODECS: [(u8, Compress); 5] =
    [(0, <[u8]>::to_vec), (1, gzip), (2, snappy), (3, lz4), (4, zstd)];

#[test]
fn a_record_count_that_lies_is_refused_with_every_codec() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.broker.with_topic("counts", 1, &[]);
    let mut end = 0;
    for (codec, compress) in CODECS {
        let good = compressed(&three_records(), codec, compress);
        for records in [1, 2, 4, 1000, i32::MAX] {
            let answer = client.produce("counts", 0, claiming(&good, records));
            assert_eq!(answer.0, INVALID_RECORD, "codec {codec}, {records} records");
        }
        let mut delta = good.clone();
        delta[23..27].copy_from_slice(&i32::MAX.to_be_bytes());
        assert_eq!(client.produce("counts", 0, sealed(delta)).0, INVALID_RECORD, "codec {codec}");
        for cut in [61, 62, good.len() - 10] {
            let cut = sealed(good[..cut].to_vec());
            assert_eq!(client.produce("counts", 0, cut).0, INVALID_RECORD, "codec {codec}");
        }
        if codec > 0 {
            let not_compressed = altered_with_crc(21, &[0, codec]);
            assert_eq!(client.produce("counts", 0, not_compressed).0, INVALID_RECORD, "{codec}");
        }
        // None of the wrong batches was appended: the next offset is still the old end.
        assert_eq!(client.produce("counts", 0, good), (0, end), "codec {codec}");
        end += 3;
    }
    arena.finish("record counts that lie");
}

#[test]
fn the_widest_zstd_windows_are_taken_and_searched() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.broker.with_topic("windows", 1, &[]);
    let batch = compressed(&three_records(), 4, zstd_22);
    assert_eq!(batch[61 + 5], 17 << 3, "a window of 2^(10 + 17) bytes");
    assert_eq!(client.produce("windows", 0, batch.clone()), (0, 0));
    // All records have the timestamp 1. A lookup finds the first of them in the compressed batch.
    assert_eq!(client.offset("windows", 0, 1), 0);
    let mut wider = batch;
    wider[61 + 5] = 18 << 3;
    assert_eq!(client.produce("windows", 0, sealed(wider)).0, INVALID_RECORD);
    arena.finish("zstd windows");
}

#[test]
fn a_bomb_is_refused_and_keeps_nobody_waiting() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.broker.with_topic("bombs", 1, &[]);
    // One value of zeros, a little larger than the broker decompresses for a request.
    let zeros = vec![0; PRODUCE_DECOMPRESSED_BYTES_MAX as usize];
    let plain = build_batch(&[(None, &zeros[..])], 1, BatchProducer::NONE);
    for (codec, compress) in [(1, gzip as Compress), (3, lz4), (4, zstd)] {
        let bomb = compressed(&plain, codec, compress);
        assert!(bomb.len() < RECORD_BATCH_BYTES_DEFAULT, "codec {codec}: {}", bomb.len());
        // Many at once: the broker must serve the bystander in between.
        for id in 0..10 {
            client.send(&frame_of(PRODUCE, id, &produce("bombs", 0, -1, bomb.clone())));
        }
        for id in 0..10 {
            assert_eq!(client.produced(id).error_code, MESSAGE_TOO_LARGE, "codec {codec}");
        }
    }
    assert_eq!(client.produce("bombs", 0, three_records()), (0, 0));
    arena.finish("bombs");
}

#[test]
fn a_topic_that_believes_its_producers_harms_only_their_readers() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.broker.with_topic("liars", 1, &[("hutong.check.compressed", "false")]);
    // In this topic only compressed records go unchecked. The broker still checks each byte of
    // structure in the others.
    let mut refused = 0;
    for at in 61..three_records().len() {
        match client.produce("liars", 0, altered_with_crc(at, &[0xff])).0 {
            0 => {}
            error => {
                assert_eq!(error, INVALID_RECORD, "byte {at}");
                refused += 1;
            }
        }
    }
    // Each record has a length, two deltas, two more lengths and a count of headers. A wrong byte
    // in most of these must be refused.
    assert!(refused >= 3 * 5, "{refused} were refused");
    for codec in 1..=4 {
        // The frame of LZ4 is checked in any case, so that batch lies about its records instead.
        let batch = match codec {
            3 => claiming(&compressed(&three_records(), codec, lz4), 5),
            _ => altered_with_crc(21, &[0, codec]),
        };
        assert_eq!(client.produce("liars", 0, batch).0, 0, "codec {codec}");
        for timestamp in [0, 1, 2, i64::MAX, -3] {
            let _ = client.offset("liars", 0, timestamp);
        }
    }
    assert_eq!(client.fetch("liars", 0, 0).0, 0);
    arena.finish("records that lie");
}

#[test]
fn names_and_partitions_that_cannot_be_are_refused() {
    let arena = Arena::new(&NO_RETENTION);
    let mut client = arena.client();
    let long = "x".repeat(300);
    for name in [long.as_str(), "", ".", "..", "a b", "a/b", "ä", "a\0b"] {
        let response = client.call(5, &create_topic(name, 1, &[]));
        assert_eq!(response.topics[0].error_code, INVALID_TOPIC_EXCEPTION, "create {name:?}");
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(true);
        let response = client.call(9, &request);
        assert_eq!(response.topics[0].error_code, INVALID_TOPIC_EXCEPTION, "ask for {name:?}");
        let (error, _) = client.produce(name, 0, one_record(10));
        assert_eq!(error, UNKNOWN_TOPIC_OR_PARTITION, "produce to {name:?}");
    }
    for partitions in [0, -2, i32::MAX, i32::MIN] {
        let response = client.call(5, &create_topic("partitions", partitions, &[]));
        // INVALID_PARTITIONS.
        assert_eq!(response.topics[0].error_code, 37, "{partitions} partitions");
    }
    for partition in [1, -1, i32::MAX, i32::MIN] {
        let (error, _) = client.produce("bystander", partition, one_record(10));
        assert_eq!(error, UNKNOWN_TOPIC_OR_PARTITION, "produce to partition {partition}");
        let (error, ..) = client.fetch("bystander", partition, 0);
        assert_eq!(error, UNKNOWN_TOPIC_OR_PARTITION, "fetch from partition {partition}");
    }
    for offset in [-1, i64::MIN, i64::MAX, 1 << 40] {
        // OFFSET_OUT_OF_RANGE.
        assert_eq!(client.fetch("bystander", 0, offset).0, 1, "fetch from offset {offset}");
    }
    arena.finish("names and partitions");
}
