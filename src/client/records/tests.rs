//! Tests the reading of batches that only other brokers send, and of damaged ones.

use super::*;
use hutong_protocol::kafka::crc::crc32c;
use hutong_protocol::kafka::record_batch::{
    BatchProducer, CODEC_ZSTD, NewRecord, build_full_batch, set_base_offset_and_epoch,
};

const TRANSACTIONAL: u8 = 0x10;
const MARKER: u8 = 0x30;

/// Two records of 1000 bytes. `change` may alter the batch before its crc is set.
fn batch(offset: i64, id: i64, codec: u8, change: impl Fn(&mut [u8])) -> Vec<u8> {
    let record = NewRecord { value: Some(&[7; 1000]), ..NewRecord::default() };
    let producer = BatchProducer { id, ..BatchProducer::NONE };
    let mut batch =
        build_full_batch([(record, &[][..]); 2].into_iter(), 0, producer, codec).unwrap();
    set_base_offset_and_epoch(&mut batch, offset, 0);
    change(&mut batch);
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// The offsets of the records and the next offset, with room for one compressed batch.
fn read(batches: &[u8], from: i64, aborted: &[(i64, i64)]) -> anyhow::Result<(Vec<i64>, i64)> {
    let batches = Bytes::copy_from_slice(batches);
    let aborted = aborted
        .iter()
        .map(|&(first_offset, producer_id)| AbortedTransaction { first_offset, producer_id });
    let aborted = Vec::from_iter(aborted);
    let (topic, code) = Default::default();
    let fetched = Fetched {
        topic,
        partition: 0,
        code,
        end: 99,
        high_watermark: 99,
        from,
        arrived_by: None,
        batches,
        aborted,
    };
    let mut offsets = Vec::new();
    let next = fetched.read(&mut 3000, |record| {
        offsets.push(record.offset);
        ControlFlow::Continue(())
    })?;
    Ok((offsets, next))
}

#[test]
fn markers_and_aborted_records_are_left_out() {
    let log = [(0, 1, TRANSACTIONAL), (2, 2, TRANSACTIONAL), (4, 1, MARKER), (6, 1, TRANSACTIONAL)];
    let log = log.map(|(offset, id, kind)| batch(offset, id, 0, |bytes| bytes[22] = kind)).concat();
    assert_eq!(read(&log, 0, &[(0, 1)]).unwrap(), (vec![2, 3, 6, 7], 8));
    assert_eq!(read(&log, 1, &[(6, 1)]).unwrap(), (vec![1, 2, 3], 8));
}

#[test]
fn reading_goes_on_behind_a_gap_and_before_a_batch_that_is_cut_off() {
    let log = [batch(0, -1, 0, |bytes| bytes[26] = 9), batch(20, -1, 0, |_| ())].concat();
    assert_eq!(read(&log[..log.len() - 1], 2, &[]).unwrap(), (vec![], 10));
    assert_eq!(read(&log, 2, &[]).unwrap(), (vec![20, 21], 22));
}

#[test]
fn decompression_ends_with_its_budget() {
    let log = [0, 2].map(|offset| batch(offset, -1, CODEC_ZSTD, |_| ())).concat();
    assert_eq!(read(&log, 0, &[]).unwrap(), (vec![0, 1], 2));
    assert!(read(&log, 2, &[]).unwrap_err().to_string().contains("too large"));
}

#[test]
fn damage_is_an_error_and_no_panic() {
    let mut flipped = batch(0, -1, 0, |_| ());
    flipped[100] ^= 1;
    assert!(read(&flipped, 0, &[]).unwrap_err().to_string().contains("is damaged"));
    for (codec, at) in (0..=CODEC_ZSTD).flat_map(|codec| (0..80).map(move |at| (codec, at))) {
        for byte in [0, 0x7f, 0xff] {
            let _ = read(&batch(0, -1, codec, |bytes| bytes[at] = byte), 0, &[]);
        }
    }
}
