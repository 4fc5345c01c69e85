//! The marker that ends a transaction in a partition: a control batch with one record.
//!
//! ```text
//!  0 the header of a batch: transactional and control, one record, base sequence -1
//! 61 record length 16 | attributes 0 | timestamp delta 0 | offset delta 0
//! 65 key length 4     | version i16 = 0 | type i16: 0 abort, 1 commit
//! 70 value length 6   | version i16 = 0 | coordinator epoch i32            77 no headers
//! ```

use super::record_batch::{
    BATCH_HEADER_BYTES, BatchHeader, CONTROL_BIT, LENGTH_PREFIX_BYTES, MAGIC_AT, TRANSACTIONAL_BIT,
    update_crc,
};

/// The size of a marker.
pub const MARKER_BYTES: usize = 78;

/// The record of an abort in coordinator epoch 0. Lengths are zigzag varints, so they are doubled.
const RECORD: [u8; MARKER_BYTES - BATCH_HEADER_BYTES] =
    [32, 0, 0, 0, 8, 0, 0, 0, 0, 12, 0, 0, 0, 0, 0, 0, 0];
/// The low byte of the type.
const TYPE_AT: usize = 69;
const COORDINATOR_EPOCH_AT: usize = 73;

/// The end of a producer's transaction. It takes one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer whose transaction ends.
    pub producer_id: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// Whether the transaction is committed. Otherwise it is aborted.
    pub commit: bool,
    /// The term of the leader that has decided.
    pub coordinator_epoch: i32,
}

impl Marker {
    /// The batch, with offset 0 and leader epoch 0. `timestamp` is in milliseconds since 1970.
    pub fn encode(&self, timestamp: i64) -> [u8; MARKER_BYTES] {
        let mut batch = [0; MARKER_BYTES];
        batch[8..12].copy_from_slice(&((MARKER_BYTES - LENGTH_PREFIX_BYTES) as i32).to_be_bytes());
        batch[MAGIC_AT] = 2;
        batch[21..23].copy_from_slice(&(TRANSACTIONAL_BIT | CONTROL_BIT).to_be_bytes());
        batch[27..35].copy_from_slice(&timestamp.to_be_bytes());
        batch[35..43].copy_from_slice(&timestamp.to_be_bytes());
        batch[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        batch[51..53].copy_from_slice(&self.epoch.to_be_bytes());
        batch[53..57].copy_from_slice(&(-1i32).to_be_bytes());
        batch[57..61].copy_from_slice(&1i32.to_be_bytes());
        batch[BATCH_HEADER_BYTES..].copy_from_slice(&RECORD);
        batch[TYPE_AT] = u8::from(self.commit);
        batch[COORDINATOR_EPOCH_AT..][..4].copy_from_slice(&self.coordinator_epoch.to_be_bytes());
        update_crc(&mut batch);
        batch
    }

    /// Reads the batch at the front of `batch`. `None` if it is no marker. The crc isn't checked.
    pub fn read(batch: &[u8]) -> Option<Marker> {
        let header = BatchHeader::read(batch)?;
        let batch = batch.first_chunk::<MARKER_BYTES>()?;
        let is_marker = header.is_control()
            && header.batch_bytes == MARKER_BYTES
            && RECORD.starts_with(&batch[BATCH_HEADER_BYTES..TYPE_AT])
            && batch[TYPE_AT] <= 1;
        is_marker.then_some(Marker {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            commit: batch[TYPE_AT] == 1,
            coordinator_epoch: i32::from_be_bytes(*batch[COORDINATOR_EPOCH_AT..].first_chunk()?),
        })
    }
}
