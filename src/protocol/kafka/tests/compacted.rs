//! Compacts batches that the `kafka_protocol` crate has written, and lets it read what is left.

use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::super::compact::{Keyed, keys, retain};
use super::super::record_batch::{
    BATCH_HEADER_BYTES, BatchHeader, BatchProducer, build_batch, find_timestamp,
    max_timestamp_record, set_append_time,
};
use super::compressed::{FORMS, compressed};
use super::{Numbers, with_crc};
use crate::limits::{PRODUCE_DECOMPRESSED_BYTES_MAX, RECORD_BATCH_BYTES_MAX};

const BASE_OFFSET: i64 = 5_000_000_000;
const APPENDED_AT: i64 = 777;

/// A batch in one of the `FORMS`. The number behind the last one leaves it uncompressed.
fn in_form(plain: &[u8], form: usize) -> Vec<u8> {
    with_crc(match FORMS.get(form) {
        Some(&(codec, compress)) => compressed(plain, codec, compress),
        None => plain.to_vec(),
    })
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut numbers = Numbers(bytes as u64);
    (0..bytes).map(|_| numbers.below(256) as u8).collect()
}

/// The records of a batch. A few values are longer than the blocks of the codecs.
fn records() -> impl Strategy<Value = Vec<Record>> {
    let value = option::of(prop_oneof![40 => 0..200usize, 1 => Just(70_000)]);
    let fields = (option::of(vec(any::<u8>(), 0..4)), value, -1..1000i64, 0..3usize);
    vec(fields, 1..12).prop_map(|all| {
        let header = |number: usize| {
            (StrBytes::from_string(number.to_string()), (number > 0).then(|| Bytes::from("h")))
        };
        let records = (0..).zip(all).map(|(index, (key, value, timestamp, headers))| Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: 9,
            producer_id: 41,
            producer_epoch: 3,
            timestamp_type: TimestampType::Creation,
            offset: BASE_OFFSET + i64::from(index),
            sequence: 100 + index,
            timestamp,
            key: key.map(Bytes::from),
            value: value.map(|bytes| noise(bytes).into()),
            headers: (0..headers).map(header).collect(),
        });
        records.collect()
    })
}

/// Takes only the framings that Kafka's brokers write.
fn decompress(bytes: &mut Bytes, codec: Compression) -> anyhow::Result<Bytes> {
    let mut plain = Vec::new();
    match codec {
        Compression::None => return Ok(bytes.clone()),
        Compression::Gzip => {
            flate2::read::GzDecoder::new(&bytes[..]).read_to_end(&mut plain)?;
        }
        Compression::Snappy => {
            assert_eq!(bytes.split_to(16), b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"[..]);
            while bytes.has_remaining() {
                let length = bytes.get_u32() as usize;
                plain.extend(snap::raw::Decoder::new().decompress_vec(&bytes.split_to(length))?);
            }
        }
        Compression::Lz4 => {
            assert_eq!(bytes[4..6], [0x60, 0x40], "independent blocks of 64 KiB, and no extras");
            lz4_flex::frame::FrameDecoder::new(&bytes[..]).read_to_end(&mut plain)?;
        }
        Compression::Zstd => plain = zstd::decode_all(&bytes[..])?,
    }
    Ok(plain.into())
}

fn decode(batch: &[u8]) -> Vec<Record> {
    let mut bytes = Bytes::copy_from_slice(batch);
    let read = RecordBatchDecoder::decode_with_custom_compression(&mut bytes, Some(decompress));
    assert!(bytes.is_empty());
    read.unwrap().records
}

/// The bytes that `retain` appends, when neither of its buffers is empty.
fn retained(batch: &[u8], keeps: impl FnMut(Keyed<'_>) -> bool) -> Vec<u8> {
    let mut out = b"before".to_vec();
    retain(batch, &mut vec![7; 9], &mut out, keeps);
    out.strip_prefix(b"before").expect("what was there stays").to_vec()
}

fn keyed(record: &Record) -> Keyed<'_> {
    let is_tombstone = record.value.is_none();
    Keyed { offset: record.offset, key: record.key.as_deref(), is_tombstone }
}

/// Checks what the crate doesn't read: the header's end and its timestamp, and lookups by time.
fn assert_ends_and_lookups(batch: &[u8], records: &[Record]) {
    let header = BatchHeader::read(batch).unwrap();
    let time = |record: &Record| if header.append_time() { APPENDED_AT } else { record.timestamp };
    assert_eq!(header.last_offset(), records.last().unwrap().offset);
    assert_eq!(Some(header.max_timestamp), records.iter().map(time).max());
    for from in BASE_OFFSET..=header.last_offset() {
        let rest = records
            .iter()
            .filter(|record| record.offset >= from)
            .map(|record| (record.offset, time(record)));
        let found = find_timestamp(batch, from, 500, &mut (1 << 30));
        assert_eq!(found, rest.clone().find(|(_, timestamp)| *timestamp >= 500));
        let latest = max_timestamp_record(batch, from, &mut (1 << 30));
        assert_eq!(latest, rest.min_by_key(|(_, timestamp)| -timestamp));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_stays_is_read_as_before_round_after_round(
        records in records(),
        form in 0..=FORMS.len(),
        append_time in any::<bool>(),
        rounds in vec(vec(prop::bool::weighted(0.7), 12), 3),
    ) {
        let mut plain = BytesMut::new();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        RecordBatchEncoder::encode(&mut plain, &records, &options).unwrap();
        if append_time {
            set_append_time(&mut plain, APPENDED_AT);
        }
        let mut records = decode(&plain);
        let mut batch = in_form(&plain, form);
        for round in rounds {
            let stays = |offset: i64| round[(offset - BASE_OFFSET) as usize];
            let mut expected = records.iter().chain(&records).map(keyed);
            keys(&batch, &mut Vec::new(), |seen| assert_eq!(Some(seen), expected.next()));
            let next = retained(&batch, |seen| {
                assert_eq!(Some(seen), expected.next());
                stays(seen.offset)
            });
            prop_assert_eq!(expected.next(), None);
            let before = records.len();
            records.retain(|record| stays(record.offset));
            if records.is_empty() {
                prop_assert!(next.is_empty());
                break;
            } else if records.len() == before {
                prop_assert_eq!(&next, &batch);
            } else {
                prop_assert_eq!(&decode(&next), &records);
                prop_assert_eq!((&next[..8], &next[21..23]), (&batch[..8], &batch[21..23]));
            }
            assert_ends_and_lookups(&next, &records);
            batch = next;
        }
    }
}

fn assert_left_alone(batch: &[u8], what: &str) {
    keys(batch, &mut Vec::new(), |_| panic!("a key in spite of {what}"));
    assert!(retained(batch, |_| panic!("a question in spite of {what}")) == batch, "{what}");
}

#[test]
fn a_batch_that_can_not_be_read_to_its_end_is_left_alone() {
    let plain = build_batch(&[(Some(&b"k"[..]), &b"v"[..]); 3], 1, BatchProducer::NONE);
    let second = BATCH_HEADER_BYTES + 9;
    for form in 0..=FORMS.len() {
        let mut good = in_form(&plain, form);
        assert!(retained(&good, |_| false).is_empty());
        for (what, changes) in [
            ("too few records", &[(60, 4), (26, 3)][..]),
            ("too many records", &[(60, 2), (26, 1)]),
            ("an offset beyond the end", &[(26, 1)]),
            ("the same offset twice", &[(second + 3, 0)]),
            ("a key longer than its record", &[(second + 4, 40)]),
            ("an unknown codec", &[(22, 7)]),
            ("the control bit", &[(22, 0x20)]),
        ] {
            let mut bad = plain.clone();
            changes.iter().for_each(|&(at, byte)| bad[at] = byte);
            assert_left_alone(&in_form(&bad, form), what);
        }
        (0..good.len()).for_each(|length| assert_left_alone(&good[..length], "a cut"));
        good[30] ^= 1;
        assert_left_alone(&good, "a wrong crc");
    }
}

#[test]
fn a_bomb_is_decompressed_no_further_than_produce_would() {
    let plain = build_batch(&[(None, b"")], 1, BatchProducer::NONE);
    let zeros = |_: &[u8]| zstd::bulk::compress(&vec![0; 1 << 20], 1).unwrap().repeat(200);
    let mut scratch = Vec::new();
    keys(&with_crc(compressed(&plain, 4, zeros)), &mut scratch, |_| panic!("a key"));
    assert_eq!(scratch.len() as u64, PRODUCE_DECOMPRESSED_BYTES_MAX);
    keys(&in_form(&plain, 0), &mut scratch, |_| {});
    assert!(scratch.capacity() <= RECORD_BATCH_BYTES_MAX);
}

#[test]
fn a_batch_does_not_grow_beyond_the_largest_size() {
    // Blocks that refer to earlier ones have the value once. Independent ones each have it again.
    let value = noise(60_000);
    let plain = build_batch(&[(Some(&b"k"[..]), &value[..]); 330], 1, BatchProducer::NONE);
    let batch = in_form(&plain, 5);
    assert!(batch.len() < RECORD_BATCH_BYTES_MAX);
    assert!(retained(&batch, |record| record.offset > 0) == batch);
    assert_eq!(decode(&retained(&batch, |record| record.offset < 30)).len(), 30);
}
