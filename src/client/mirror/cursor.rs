//! Turns the source's batches into those of the copy.
//!
//! Committed records keep their bytes and their offsets. Aborted and empty batches and markers
//! become gaps. So the copy has no transactions, and a promotion has nothing to repair.

use std::borrow::Cow;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;

use crate::records::Fetched;
use hutong_protocol::kafka::compact;
use hutong_protocol::kafka::mirror::{Excerpt, OFFSET_END};
use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, BatchHeader, has_old_format};
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::limits::{
    ENTRY_BYTES_TARGET, PRODUCE_DECOMPRESSED_BYTES_MAX, RECORD_BATCH_BYTES_MAX,
};

/// The cure for a copy that can't be trusted to be the beginning of its source.
const COPY_ANEW: &str = "delete the topic at the target to have it copied anew";

/// The cure if the copy may be the last one of some records.
pub(super) const KEEP_COPY: &str = "keep the copy with 'hutong mirror promote --force'. If you \
    delete it instead, it is copied anew, and the records that only it has are lost";
/// The cure for a batch that can't be copied.
pub(super) const TRIM: &str = "give up this and all earlier records of the partition, in both \
    clusters: run 'hutong topic trim' with --partition at the source, and start the mirror with \
    --skip-lost";

/// How far the copy of a partition has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cursor {
    /// The copy's log end, once all excerpts are written.
    pub end: i64,
    /// The offset to fetch. It is behind `end` if the source begins there.
    pub next: i64,
    /// The `delete.retention.ms` of a compacted topic.
    pub tombstone_ms: Option<i64>,
    /// The source hadn't compacted any tombstone that the copy needs before this time.
    pub safe_since_ms: i64,
}

impl Cursor {
    /// The next excerpt of the copy, if the source has sent anything new.
    ///
    /// # Errors
    /// The first batch can't be copied. An excerpt just ends before a later batch of that kind.
    pub(super) fn take(&mut self, fetched: &Fetched, now_ms: i64) -> Result<Option<Bytes>> {
        let (first, bytes) = (self.next, fetched.bytes());
        ensure!(
            !has_old_format(bytes),
            "offset {first} has a format from before Kafka 0.11: {TRIM}"
        );
        let is_readable = bytes.len() < BATCH_HEADER_BYTES || BatchHeader::read(bytes).is_some();
        ensure!(is_readable, damaged(first));
        if self.end == 0 {
            self.safe_since_ms = now_ms;
        }
        let (mut excerpt, mut timestamp) = (Excerpt::new(self.end, bytes.len()), now_ms);
        for (batch, header, is_committed) in fetched.batches() {
            let is_full = excerpt.bytes() > 0 && excerpt.bytes() + batch.len() > ENTRY_BYTES_TARGET;
            // No checksum covers the base offset.
            if is_full || !(self.next..fetched.end.min(OFFSET_END)).contains(&header.last_offset())
            {
                break;
            }
            let added = self.check(batch, &header, now_ms).and_then(|()| match is_committed {
                true => self.add(&mut excerpt, batch, &header),
                false => Ok(()),
            });
            match added {
                Err(error) if self.next == first => return Err(error),
                Err(_) => break,
                Ok(()) => (self.next, timestamp) = (header.last_offset() + 1, header.max_timestamp),
            }
            self.safe_since_ms = self.safe_since_ms.max(timestamp.min(now_ms));
        }
        // A partition without records must still end where its source does.
        if self.next > self.end && (self.next > first || self.next == fetched.high_watermark) {
            excerpt.add_marker(self.next - 1, timestamp);
            self.end = self.next;
        }
        Ok((excerpt.bytes() > 0).then(|| excerpt.finish()))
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

    fn add(&mut self, excerpt: &mut Excerpt, batch: &[u8], header: &BatchHeader) -> Result<()> {
        // If the copy ends within a batch, another replica of the source has compacted the rest.
        if header.record_count == 0 || header.base_offset < self.end {
            return Ok(());
        }
        let (next, bytes) = (self.next, batch.len());
        ensure!(
            bytes <= RECORD_BATCH_BYTES_MAX,
            "the batch at offset {next} has {bytes} bytes, and Hutong takes 16 MiB: {TRIM}"
        );
        let (mut batch, mut last) = (Cow::Borrowed(batch), header.last_offset());
        if header.has_gaps() {
            // Kafka's compaction lets batches end in gaps. Several clients never get past those.
            last = last_record(&batch, header).with_context(|| damaged(next))?;
            compact::end_at(batch.to_mut(), header, last);
        }
        if header.base_offset < next {
            // The source has deleted its first records, so nobody may read them from the copy.
            let mut rest = Vec::new();
            compact::retain(&batch, &mut Vec::new(), &mut rest, |it| it.offset >= next);
            batch = rest.into();
        }
        if !batch.is_empty() {
            excerpt.add(&batch);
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
    let last = unpacked.records().try_fold(-1, |_, it| it.map(|record| record.offset)).ok()?;
    (header.base_offset..=header.last_offset()).contains(&last).then_some(last)
}

#[cfg(test)]
mod tests;
