//! The requests of a mirror, whose batches keep the offsets of their source.
//!
//! The request is Produce with [`MIRROR_ACKS`]. In place of its records, each partition has a
//! *copied range*:
//!
//! ```text
//! 0 from i64     8 any number of batches, whose offsets rise from there on, with gaps
//! ```
//!
//! The batches are only appended if the log ends at `from`. So retries, reordered requests and two
//! mirrors at once are harmless. A copied range without batches moves the log start to `from`.
//!
//! The target sets the leader epochs of the batches. So that field of the first batch is free to
//! say when late records have arrived at the source, in seconds since 1970 as u32.

use bytes::Bytes;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::control_batch::{MARKER_BYTES, Marker};
use super::record_batch::{
    ATTRIBUTES_AT, BatchHeader, CODEC_ZSTD, TRANSACTIONAL_BIT, batches, set_base_offset_and_epoch,
    update_crc,
};
use crate::limits::STORED_BATCH_BYTES_MAX;
use crate::model::time::Wallclock;

/// The `acks` of a mirror. Kafka refuses it, and so does Hutong for a topic that is no mirror.
pub const MIRROR_ACKS: i16 = 1000;

/// If a Metadata request has this tagged field, each mirror topic in the response has it too, with
/// the value of [`MIRROR_SOURCE`](crate::model::MIRROR_SOURCE). Kafka numbers its own tags from 0.
pub const SOURCE_TAG: i32 = 10_000;

/// The size of `from`.
pub const FROM_BYTES: usize = 8;

/// All offsets of a mirror are below this. So no sum of two of them overflows.
pub const OFFSET_END: i64 = 1 << 61;

/// The leader epoch of a copied range that tells no arrival time.
const NO_ARRIVAL: i32 = -1;

/// The source of a topic, if it is a mirror.
pub fn source_of(topic: &MetadataResponseTopic) -> Option<&str> {
    str::from_utf8(topic.unknown_tagged_fields.get(&SOURCE_TAG)?).ok()
}

/// A marker of no transaction, which only takes this offset.
pub fn filler(offset: i64, timestamp: i64) -> [u8; MARKER_BYTES] {
    let marker = Marker { producer_id: -1, epoch: -1, commit: true, coordinator_epoch: 0 };
    let mut batch = marker.encode(timestamp);
    set_base_offset_and_epoch(&mut batch, offset, 0);
    batch
}

/// A copied range that is being built.
#[derive(Debug)]
pub struct CopiedRange(Vec<u8>);

impl CopiedRange {
    /// A copied range without batches, with room for this many bytes of them.
    pub fn new(from: i64, room: usize) -> CopiedRange {
        let mut bytes = Vec::with_capacity(FROM_BYTES + room + MARKER_BYTES);
        bytes.extend(from.to_be_bytes());
        CopiedRange(bytes)
    }

    /// Adds a whole batch of records, without its producer. A new producer here may get the same
    /// id, and its batches would count as duplicates.
    pub fn add(&mut self, batch: &[u8]) {
        let at = self.0.len();
        self.0.extend_from_slice(batch);
        let batch = &mut self.0[at..];
        batch[ATTRIBUTES_AT + 1] &= !(TRANSACTIONAL_BIT as u8);
        // The producer's id, its epoch and the base sequence become -1.
        batch[43..57].fill(0xff);
        update_crc(batch);
    }

    /// Adds a marker that only takes this offset, so that the log doesn't end in a gap. Several
    /// clients would wait for ever in front of an empty batch.
    pub fn add_marker(&mut self, offset: i64, timestamp: i64) {
        self.0.extend(filler(offset, timestamp));
    }

    /// Says by which time the late records among the added batches have arrived at the source.
    pub fn set_arrival(&mut self, by: Option<Wallclock>) {
        let batches = &mut self.0[FROM_BYTES..];
        let Some(first) = BatchHeader::read(batches) else { return };
        let seconds = by.and_then(|by| u32::try_from(by.0.saturating_add(999) / 1000).ok());
        let field = seconds.map_or(NO_ARRIVAL, u32::cast_signed);
        set_base_offset_and_epoch(batches, first.base_offset, field);
    }

    /// The size of its batches.
    pub fn bytes(&self) -> usize {
        self.0.len() - FROM_BYTES
    }

    /// Returns the copied range's bytes for the request.
    pub fn finish(mut self) -> Bytes {
        self.0.shrink_to_fit();
        self.0.into()
    }
}

/// The `from` and the batches of a copied range.
pub fn split(copied_range: &[u8]) -> Option<(i64, &[u8])> {
    copied_range.split_first_chunk().map(|(from, batches)| (i64::from_be_bytes(*from), batches))
}

/// The time by which the late records among a copied range's batches have arrived at the source.
/// The mirror of an older release leaves a leader epoch there, which gives a harmless time in 1970.
pub fn arrival_of(batches: &[u8]) -> Option<Wallclock> {
    let field = BatchHeader::read(batches)?.leader_epoch;
    (field != NO_ARRIVAL).then(|| Wallclock(i64::from(field.cast_unsigned()) * 1000))
}

/// Checks a copied range, without looking into its records. The source has done that.
///
/// # Errors
/// A sentence for the sender.
pub fn check(copied_range: &[u8]) -> Result<(), &'static str> {
    let parts = split(copied_range).filter(|(from, _)| *from >= 0);
    let (mut next, all) = parts.ok_or("a mirror's batches must follow an offset")?;
    if all.len() > STORED_BATCH_BYTES_MAX + MARKER_BYTES {
        return Err("a mirror may send a partition 16 MiB at a time");
    }
    let mut read = 0;
    for (range, header) in batches(all) {
        read = range.end;
        let batch = &all[range];
        let last = header.last_offset();
        if !header.has_crc_of(batch) || header.codec() > CODEC_ZSTD {
            return Err("a mirror's batch is damaged");
        }
        let offsets = i64::from(header.last_offset_delta) + 1;
        let has_room = (1..=offsets).contains(&header.record_count.into());
        if header.base_offset < next || last >= OFFSET_END || !has_room {
            return Err("a mirror's batches must have records, whose offsets rise");
        }
        let is_marker = offsets == 1 && Marker::read(batch).is_some_and(|marker| marker.commit);
        if header.producer_id != -1
            || [header.is_control(), header.is_transactional()] != [is_marker; 2]
        {
            return Err("a mirror's batches must have no producer and no transaction");
        }
        next = last + 1;
    }
    if read == all.len() { Ok(()) } else { Err("a mirror's batch is cut off, or has no magic 2") }
}
