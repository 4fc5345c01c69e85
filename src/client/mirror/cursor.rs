//! Turns batches fetched from the source into *copied ranges*: runs of batches that the target
//! appends at their original offsets.
//!
//! Committed records keep their bytes and their offsets. Aborted and empty batches and markers
//! become gaps. So the copy has no transactions, and a promotion has nothing to repair.

use std::borrow::Cow;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;

use crate::records::{Fetched, FetchedBatch};
use hutong_protocol::kafka::compact;
use hutong_protocol::kafka::mirror::{CopiedRange, OFFSET_END};
use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, BatchHeader, has_old_format};
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::limits::{
    ENTRY_BYTES_TARGET, PRODUCE_DECOMPRESSED_BYTES_MAX, STORED_BATCH_BYTES_MAX,
};

/// The advice in an error message if the target's topic may not be a prefix of the source's.
const COPY_ANEW: &str = "delete the topic at the target to have it copied anew";

/// The advice in an error message if the target may hold records that the source has lost.
pub(super) const KEEP_COPY: &str = "keep the copy with 'hutong mirror promote --force'. If you \
    delete it instead, it is copied anew, and the records that only it has are lost";
/// The advice in an error message if a batch of the source can't be copied.
pub(super) const TRIM: &str = "give up this and all earlier records of the partition, in both \
    clusters: run 'hutong topic trim' with --partition at the source, and start the mirror with \
    --skip-lost";

/// How far the copy of a partition has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CopyCursor {
    /// The partition's end offset at the target, once all batches that the mirror has converted so
    /// far are written there.
    pub end: i64,
    /// The offset to fetch next from the source. It is greater than `end` if the source has deleted
    /// the records in between.
    pub next: i64,
    /// The `delete.retention.ms` of a compacted topic.
    pub tombstone_ms: Option<i64>,
    /// A time in milliseconds since 1970, before which the source can't have written a tombstone
    /// that the target still lacks.
    pub safe_since_ms: i64,
}

impl CopyCursor {
    /// Converts fetched batches into the next copied range to append at the target, and advances
    /// the cursor. Returns `None` if the source has sent nothing new.
    ///
    /// # Errors
    /// Fails if the first batch can't be copied. If a later batch can't, the copied range ends
    /// before that batch.
    pub(super) fn take(&mut self, fetched: &Fetched, now_ms: i64) -> Result<Option<Bytes>> {
        let first = self.next;
        let bytes = fetched.bytes();
        ensure!(
            !has_old_format(bytes),
            "offset {first} has a format from before Kafka 0.11: {TRIM}"
        );
        let is_readable = bytes.len() < BATCH_HEADER_BYTES || BatchHeader::read(bytes).is_some();
        ensure!(is_readable, damaged(first));
        if self.end == 0 {
            self.safe_since_ms = now_ms;
        }
        let mut copied_range = CopiedRange::new(self.end, bytes.len());
        let mut timestamp = now_ms;
        for FetchedBatch { bytes: batch, header, is_visible } in fetched.batches() {
            let is_full =
                copied_range.bytes() > 0 && copied_range.bytes() + batch.len() > ENTRY_BYTES_TARGET;
            // No checksum covers a batch's base offset, so it is checked against the offsets that
            // the source can have.
            let possible_offsets = self.next..fetched.end.min(OFFSET_END);
            if is_full || !possible_offsets.contains(&header.last_offset()) {
                break;
            }
            let added = self.check(batch, &header, now_ms).and_then(|()| match is_visible {
                true => self.add(&mut copied_range, batch, &header),
                false => Ok(()),
            });
            match added {
                Err(error) if self.next == first => return Err(error),
                Err(_) => break,
                Ok(()) => {
                    self.next = header.last_offset() + 1;
                    timestamp = header.max_timestamp;
                }
            }
            self.safe_since_ms = self.safe_since_ms.max(timestamp.min(now_ms));
        }
        // If the last offsets fetched from the source hold no committed record, a marker is written
        // at the last of them. So the partition has the same end offset in both clusters.
        if self.next > self.end && (self.next > first || self.next == fetched.high_watermark) {
            copied_range.add_marker(self.next - 1, timestamp);
            self.end = self.next;
        }
        copied_range.set_arrival(fetched.arrived_by);
        Ok((copied_range.bytes() > 0).then(|| copied_range.finish()))
    }

    fn check(&self, batch: &[u8], header: &BatchHeader, now_ms: i64) -> Result<()> {
        let next = self.next;
        ensure!(header.has_crc_of(batch) && header.last_offset_delta >= 0, damaged(next));
        let has_gap = header.base_offset > next || header.has_gaps();
        let behind_ms = now_ms.saturating_sub(self.safe_since_ms);
        ensure!(
            !has_gap || self.tombstone_ms.is_none_or(|ms| behind_ms <= ms),
            "the copy is behind by more than delete.retention.ms, and the source has compacted \
             records from offset {next} on, so deleted keys could live on: {COPY_ANEW}, or accept \
             that with --skip-lost"
        );
        ensure!(
            header.base_offset >= self.end || self.tombstone_ms.is_some(),
            "the source has other records than the copy before offset {next}: {KEEP_COPY}"
        );
        Ok(())
    }

    fn add(
        &mut self,
        copied_range: &mut CopiedRange,
        batch: &[u8],
        header: &BatchHeader,
    ) -> Result<()> {
        // If the copy ends within a batch, another replica of the source has compacted the rest.
        if header.record_count == 0 || header.base_offset < self.end {
            return Ok(());
        }
        let next = self.next;
        let bytes = batch.len();
        ensure!(
            bytes <= STORED_BATCH_BYTES_MAX,
            "the batch at offset {next} has {bytes} bytes, and Hutong takes 16 MiB: {TRIM}"
        );
        let mut batch = Cow::Borrowed(batch);
        let mut last = header.last_offset();
        if header.has_gaps() {
            // Kafka's compaction lets batches end in gaps. Several clients never get past those.
            last = last_record(&batch, header).with_context(|| damaged(next))?;
            compact::end_at(batch.to_mut(), header, last);
        }
        if header.base_offset < next {
            // The source has deleted the first records of this batch, so they must not be readable
            // at the target either.
            let mut rest = Vec::new();
            compact::retain(&batch, &mut Vec::new(), &mut rest, |record| record.offset >= next);
            batch = rest.into();
        }
        if !batch.is_empty() {
            copied_range.add(&batch);
            self.end = last + 1;
        }
        Ok(())
    }
}

pub(super) fn damaged(offset: i64) -> String {
    format!("the source's batch at offset {offset} is damaged: mend it there, or {TRIM}")
}

fn last_record(batch: &[u8], header: &BatchHeader) -> Option<i64> {
    let unpacked = Unpacked::new(batch, &mut { PRODUCE_DECOMPRESSED_BYTES_MAX }).ok()?;
    let last =
        unpacked.records().try_fold(-1, |_, record| record.map(|record| record.offset)).ok()?;
    (header.base_offset..=header.last_offset()).contains(&last).then_some(last)
}

#[cfg(test)]
mod tests;
