//! Tests unusual batches, timeouts and strings. Kafka 4.4 has given the same verdicts.

use kafka_protocol::messages::FindCoordinatorResponse;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{
    BATCH_HEADER_BYTES, BatchProducer, build_batch, update_crc,
};
use hutong_testkit::requests::{find_coordinator, produce_batch, produce_request};
use hutong_testkit::{Cluster, START_MS, decode, frame};

/// Two records without a key, with the offsets 0 and 1.
const FIRST: &[u8] = b"\x0e\0\0\0\x01\x02x\0";
const SECOND: &[u8] = b"\x0e\0\0\x02\x01\x02x\0";

const GZIP: u8 = 1;
const SNAPPY: u8 = 2;
const LZ4: u8 = 3;

/// A batch whose header has this codec and this number of records.
fn batch(codec: u8, count: usize, parts: &[&[u8]]) -> Vec<u8> {
    let mut batch = build_batch(&vec![(None, &b"x"[..]); count], START_MS, BatchProducer::NONE);
    batch.truncate(BATCH_HEADER_BYTES);
    batch.extend(parts.concat());
    let length = batch.len() as u32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[22] = codec;
    update_crc(&mut batch);
    batch
}

/// A member of gzip with one stored block.
fn gzip(record: &[u8]) -> Vec<u8> {
    let crc = crc32fast::hash(record).to_le_bytes();
    [b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01\x08\0\xf7\xff", record, &crc, &[8, 0, 0, 0]].concat()
}

/// A stream of Java's snappy with one literal.
fn snappy(version: u8, record: &[u8]) -> Vec<u8> {
    let versions = [0, 0, 0, version, 0, 0, 0, version];
    [&b"\x82SNAPPY\0"[..], &versions, b"\0\0\0\x0a\x08\x1c", record].concat()
}

/// A frame of LZ4 with one stored block. The descriptor has the flags and their checksum.
fn lz4(descriptor: &[u8], end: &[u8]) -> Vec<u8> {
    batch(LZ4, 1, &[b"\x04\x22\x4d\x18", descriptor, b"\x08\0\0\x80", FIRST, end])
}

/// Returns the error code, and checks that only an accepted batch is stored.
fn verdict(cluster: &mut Cluster, batch: Vec<u8>) -> ErrorCode {
    let before = cluster.fetch(0, "t", 0);
    let answer = cluster.call(0, 9, &produce_batch("t", 0, batch));
    let code = ErrorCode(answer.responses[0].partition_responses[0].error_code);
    assert_eq!(cluster.fetch(0, "t", 0) != before, code.is_none());
    code
}

#[test]
fn batches_are_taken_and_refused_as_by_kafka() {
    const END: &[u8] = &[0; 4];
    let mut with_offset = batch(0, 1, &[FIRST]);
    with_offset[7] = 5;
    let frame = |blocks: &[u8]| [b"\x04\x22\x4d\x18\x60\x40\x82", blocks, END].concat();
    let [first, second] = [FIRST, SECOND].map(|record| [b"\x08\0\0\x80", record].concat());
    let empty = b"\0\0\0\x80".to_vec();
    let taken = [
        ("an empty last block", batch(LZ4, 1, &[&frame(&[&first[..], &empty].concat())])),
        ("independent blocks", lz4(b"\x60\x40\x82", END)),
        ("a content size", lz4(b"\x68\x40\x08\0\0\0\0\0\0\0\x70", END)),
        ("checksums of blocks", lz4(b"\x70\x40\xad", b"\x09\x88\xe9\xa9\0\0\0\0")),
        ("bytes behind LZ4", lz4(b"\x60\x40\x82", b"\0\0\0\0abcdefghij")),
        ("two members of gzip", batch(GZIP, 2, &[&gzip(FIRST), &gzip(SECOND)])),
        ("bytes behind gzip", batch(GZIP, 1, &[&gzip(FIRST), b"abcdefghijklmnop"])),
        ("two streams of snappy", batch(SNAPPY, 2, &[&snappy(1, FIRST), &snappy(1, SECOND)])),
        ("a length of five bytes", batch(0, 1, &[b"\x8e\x80\x80\x80\0", &FIRST[1..]])),
    ];
    let linked = lz4(b"\x40\x40\xc0", END);
    let refused = [
        ("linked blocks", linked.clone()),
        ("two frames", batch(LZ4, 2, &[&frame(&first), &frame(&second)])),
        ("an empty first block", batch(LZ4, 1, &[&frame(&[&empty[..], &first].concat())])),
        ("no end mark", lz4(b"\x60\x40\x82", b"")),
        ("half an end mark", lz4(b"\x60\x40\x82", b"\0\0")),
        ("legacy LZ4", batch(LZ4, 1, &[b"\x02\x21\x4c\x18\x09\0\0\0\x80", FIRST])),
        ("an uncounted member", batch(GZIP, 1, &[&gzip(FIRST), &gzip(SECOND)])),
        ("snappy of version 0", batch(SNAPPY, 2, &[&snappy(1, FIRST), &snappy(0, SECOND)])),
        ("a length of six bytes", batch(0, 1, &[b"\x8e\x80\x80\x80\x80\0", &FIRST[1..]])),
        ("a long offset", batch(0, 1, &[b"\x18\0\0\x80\x80\x80\x80\x80\0\x01\x02x\0"])),
        ("a long key length", batch(0, 1, &[b"\x18\0\0\0\x81\x80\x80\x80\x80\0\x02x\0"])),
        ("a base offset", with_offset),
    ];
    let cluster = &mut Cluster::with_topic(1);
    for (what, batch) in taken {
        assert_eq!(verdict(cluster, batch), ErrorCode::NONE, "{what}");
    }
    for (what, batch) in refused {
        assert_eq!(verdict(cluster, batch), ErrorCode::INVALID_RECORD, "{what}");
    }
    cluster.configure(Some("t"), "hutong.check.compressed", "false");
    assert_eq!(verdict(cluster, linked), ErrorCode::INVALID_RECORD, "the frame is still checked");
}

#[test]
fn a_short_timeout_leaves_time_for_the_disk_and_a_hung_disk_is_still_told() {
    let cluster = &mut Cluster::with_topic(1);
    for (acks, timeout_ms) in [(1, 0), (1, -1), (1, 1), (-1, 0), (-1, -1)] {
        for (stall_ms, code) in [(100, ErrorCode::NONE), (5100, ErrorCode::REQUEST_TIMED_OUT)] {
            cluster.stall_disk(0, true);
            let request = produce_request(BatchProducer::NONE, b"x", "t", acks);
            let call = cluster.send(0, 9, &request.with_timeout_ms(timeout_ms));
            cluster.run_ms(stall_ms);
            cluster.stall_disk(0, false);
            let told = call.answer(cluster).responses[0].partition_responses[0].error_code;
            assert_eq!(ErrorCode(told), code, "acks {acks}, timeout {timeout_ms}");
            cluster.run_ms(100);
        }
    }
}

#[test]
fn bytes_that_are_not_utf_8_are_read_as_replacement_characters() {
    let cluster = &mut Cluster::start(1);
    for version in [2, 4] {
        let mut request = frame(version, &find_coordinator(version, "g####x"));
        let at = request.iter().position(|byte| *byte == b'g').expect("the key") + 1;
        request[at..at + 4].copy_from_slice(b"\xff\xfe\xe2\x82");
        let connection = cluster.new_connection(0);
        cluster.write(connection, &request);
        cluster.run_ms(10);
        let answer = cluster.take_answer(connection).expect("an answer");
        let told: FindCoordinatorResponse = decode(version, answer);
        match told.coordinators.first() {
            None => assert_eq!((told.error_code, told.port), (0, 9092)),
            Some(found) => assert_eq!(found.key.as_str(), "g\u{fffd}\u{fffd}\u{fffd}x"),
        }
    }
}
