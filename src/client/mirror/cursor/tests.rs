//! Tests what becomes of each kind of batch that a source can send.

use kafka_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};

use super::*;
use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::kafka::mirror::{check, split};
use hutong_protocol::kafka::record_batch::{
    BatchProducer, CODEC_ZSTD, NewRecord, batches, build_full_batch, set_base_offset_and_epoch,
    update_crc,
};

const NOW: i64 = 1_000_000;

/// Builds a transactional batch of three records. `change` may edit its bytes before the checksum
/// is computed.
fn batch_with(offset: i64, id: i64, codec: u8, change: impl Fn(&mut Vec<u8>)) -> Vec<u8> {
    let record = NewRecord { key: Some(b"k"), value: Some(&[7; 99]), timestamp_delta_ms: 0 };
    let records = [(record, &[][..]); 3];
    let producer = BatchProducer { id, epoch: 1, base_sequence: 0 };
    let mut batch = build_full_batch(records.into_iter(), 500, producer, codec).unwrap();
    set_base_offset_and_epoch(&mut batch, offset, 40);
    batch[22] |= 0x10;
    change(&mut batch);
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    update_crc(&mut batch);
    batch
}

fn batch(offset: i64, id: i64) -> Vec<u8> {
    batch_with(offset, id, 0, |_| ())
}

fn marker(offset: i64, producer_id: i64, commit: bool) -> Vec<u8> {
    let mut batch = Marker { producer_id, epoch: 1, commit, coordinator_epoch: 3 }.encode(500);
    set_base_offset_and_epoch(&mut batch, offset, 40);
    batch.to_vec()
}

/// Lets a cursor take these batches, and returns the offsets of the copied records. A marker's
/// offset is negated. The source ends at offset 100, and producer 9 has aborted its first
/// transaction.
fn take(cursor: &mut CopyCursor, log: &[Vec<u8>]) -> Result<Vec<i64>, String> {
    let aborted = AbortedTransaction::default().with_producer_id(9.into());
    let data = PartitionData::default().with_high_watermark(100).with_last_stable_offset(100);
    let data = data.with_aborted_transactions(Some(vec![aborted]));
    let fetched = Fetched::new(data.with_records(Some(log.concat().into())), cursor.next, true);
    let end = cursor.end;
    let mut offsets = Vec::new();
    if let Some(copied_range) = cursor.take(&fetched, NOW).map_err(|why| why.to_string())? {
        assert_eq!(check(&copied_range), Ok(()));
        let (from, all) = split(&copied_range).unwrap();
        for (range, header) in batches(all) {
            let unpacked = Unpacked::new(&all[range], &mut 9999).unwrap();
            let sign = if header.is_control() { -1 } else { 1 };
            offsets.extend(unpacked.records().map(|record| sign * record.unwrap().offset));
            assert_eq!(offsets.last(), Some(&(sign * header.last_offset())));
        }
        assert_eq!((from, offsets.last().unwrap().abs() + 1), (end, cursor.end));
    }
    Ok(offsets)
}

fn at(end: i64, next: i64) -> CopyCursor {
    CopyCursor { end, next, ..CopyCursor::default() }
}

#[test]
fn only_committed_records_are_copied_and_a_marker_takes_the_last_offset() {
    let log = [batch(0, 9), batch(3, 1), marker(6, 9, false), batch(7, 9), marker(10, 9, true)];
    assert_eq!(take(&mut at(0, 0), &log), Ok(vec![3, 4, 5, 7, 8, 9, -10]));
    assert_eq!(take(&mut at(0, 0), &log[..1]), Ok(vec![-2]));
}

#[test]
fn no_batch_is_empty_or_ends_in_a_gap() {
    let empty = batch_with(20, 1, 0, |bytes| drop(bytes.splice(57.., [0; 4])));
    for codec in 0..=CODEC_ZSTD {
        let log = [batch_with(4, 1, codec, |bytes| bytes[26] = 9), empty.clone()];
        assert_eq!(take(&mut at(1, 1), &log[..1]), Ok(vec![4, 5, 6, -13]));
        assert_eq!(take(&mut at(1, 1), &log), Ok(vec![4, 5, 6, -22]));
    }
}

#[test]
fn a_copy_begins_where_its_source_does() {
    assert_eq!(take(&mut at(0, 51), &[batch_with(50, 1, CODEC_ZSTD, |_| ())]), Ok(vec![51, 52]));
    assert_eq!(take(&mut at(0, 51), &[]), Ok(vec![]));
    assert_eq!(take(&mut at(0, 100), &[]), Ok(vec![-99]));
    assert_eq!(take(&mut at(100, 100), &[]), Ok(vec![]));
}

#[test]
fn a_bad_batch_stops_the_copy_at_its_own_offset() {
    let mut damaged = batch(3, 1);
    damaged[90] ^= 1;
    for (bad, words) in [
        (damaged, "at offset 3 is damaged"),
        (batch_with(3, 1, 0, |bytes| bytes[16] = 1), "offset 3 has a format from before"),
        (batch_with(3, 1, 0, |bytes| bytes.resize(17 << 20, 0)), "at offset 3 has 17825792 bytes"),
        (batch(2, 1), "other records than the copy before offset 3"),
    ] {
        let mut cursor = at(0, 0);
        let log = [batch(0, 1), bad, batch(6, 1)];
        assert_eq!(take(&mut cursor, &log), Ok(vec![0, 1, 2]));
        assert!(take(&mut cursor, &log[1..]).unwrap_err().contains(words), "{words}");
    }
    assert_eq!(take(&mut at(0, 0), &[batch(i64::MAX - 1, 1)]), Ok(vec![]));
}

#[test]
fn a_gap_stops_a_copy_that_may_have_missed_tombstones() {
    let behind = |ms| CopyCursor { tombstone_ms: Some(1000), safe_since_ms: NOW - ms, ..at(3, 3) };
    assert!(take(&mut behind(1001), &[batch(5, 1)]).unwrap_err().contains("deleted keys"));
    assert_eq!(take(&mut behind(1001), &[batch(3, 1)]), Ok(vec![3, 4, 5]));
    assert_eq!(take(&mut behind(1000), &[batch(5, 1)]), Ok(vec![5, 6, 7]));
    assert_eq!(take(&mut CopyCursor { end: 0, ..behind(1001) }, &[batch(5, 1)]), Ok(vec![5, 6, 7]));
}
