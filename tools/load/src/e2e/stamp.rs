//! The stamp that `e2e` writes into records: which run they belong to, and when they were due.
//!
//! The first record of a batch carries the stamp at the front of its value. It counts for the whole
//! batch, because all its records are due, sent and received together.
//!
//! ```text
//! 0 run u64    8 due u64: nanoseconds of the run's clock    16 the rest of the value
//! ```

use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, update_crc};
use hutong_protocol::kafka::varint::take_signed;

/// How many bytes of the value a stamp takes.
pub const STAMP_BYTES: usize = 16;

/// Writes the stamp into a complete, uncompressed batch and updates its CRC. The first value must
/// have room for the stamp.
pub fn stamp(batch: &mut [u8], run: u64, due: u64) {
    let at = first_value(batch).expect("we have built it");
    batch[at..at + 8].copy_from_slice(&run.to_be_bytes());
    batch[at + 8..at + 16].copy_from_slice(&due.to_be_bytes());
    update_crc(batch);
}

/// When the records of a complete, uncompressed batch were due. `None` if they don't belong to this
/// run.
pub fn read_stamp(batch: &[u8], run: u64) -> Option<u64> {
    let stamp = batch.get(first_value(batch)?..)?.first_chunk::<STAMP_BYTES>()?;
    let (found, due) = stamp.split_at(8);
    (found == run.to_be_bytes()).then(|| u64::from_be_bytes(due.try_into().expect("8 bytes")))
}

/// Where the first record's value begins. `None` if it has no room for a stamp.
fn first_value(batch: &[u8]) -> Option<usize> {
    let mut rest = batch.get(BATCH_HEADER_BYTES..)?;
    let _record_bytes = take_signed(&mut rest)?;
    let _attributes = rest.split_off_first()?;
    let _timestamp_delta = take_signed(&mut rest)?;
    let _offset_delta = take_signed(&mut rest)?;
    let key_bytes = take_signed(&mut rest)?;
    rest.split_off(..usize::try_from(key_bytes.max(0)).ok()?)?;
    let value_bytes = take_signed(&mut rest)?;
    (value_bytes >= STAMP_BYTES as i64).then_some(batch.len() - rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch, crc_matches};

    #[test]
    fn a_stamp_is_read_back_and_leaves_the_batch_whole() {
        for (key, bytes) in [(None, 16), (Some(&b"key-7"[..]), 100), (Some(&[7; 300][..]), 5000)] {
            let value = vec![3; bytes];
            let mut batch = build_batch(&[(key, &value), (None, b"x")], 5, BatchProducer::NONE);
            stamp(&mut batch, 77, 123_456_789);
            assert!(crc_matches(&batch));
            assert_eq!(read_stamp(&batch, 77), Some(123_456_789));
            assert_eq!(read_stamp(&batch, 78), None, "another run's");
        }
    }

    #[test]
    fn records_of_others_have_none() {
        let short = build_batch(&[(None, b"short")], 5, BatchProducer::NONE);
        assert_eq!(read_stamp(&short, 0), None);
        for end in 0..short.len() {
            assert_eq!(read_stamp(&short[..end], 0), None);
        }
        assert_eq!(read_stamp(&[0xff; 200], 0), None);
    }
}
