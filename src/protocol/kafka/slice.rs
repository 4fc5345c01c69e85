//! Makes a small batch of some records of a large one, for a consumer that takes only a few.
//!
//! The records keep their bytes and their base offset, as in `compact`. A slice isn't compressed.

use std::ops::Range;

use super::compact::{Kept, open};
use super::record_batch::{ATTRIBUTES_AT, BATCH_HEADER_BYTES, BatchHeader, CODEC_BITS, CODEC_NONE};
use super::records::record_front;
use super::unpack::{Record, UnpackError, records_in};

/// A decompressed batch, with the place of each record.
#[derive(Debug)]
pub struct OpenBatch {
    /// The header of the stored batch.
    pub header: BatchHeader,
    header_bytes: [u8; BATCH_HEADER_BYTES],
    records: Vec<u8>,
    /// For each record its offset delta, and where it begins.
    places: Vec<(u32, u32)>,
}

impl OpenBatch {
    /// `None` if the batch can't be read to its end, or if its records have more than `bytes_max`.
    pub fn new(batch: &[u8], bytes_max: usize) -> Option<OpenBatch> {
        let mut records = Vec::new();
        let header = open(batch, &mut records, bytes_max as u64)?;
        let (header_bytes, stored) = batch.split_first_chunk()?;
        if header.codec() == CODEC_NONE {
            records.extend_from_slice(stored.get(..bytes_max.min(stored.len()))?);
        }
        records.shrink_to_fit();
        let mut places = Vec::new();
        let mut at = 0;
        while let Some(record) = record_front(&records[at..]) {
            places.push((record.offset as u32, at as u32));
            at += record.bytes;
        }
        let is_whole = places.len() == header.record_count as usize;
        is_whole.then_some(OpenBatch { header, header_bytes: *header_bytes, records, places })
    }

    /// The records in their order. The caller must stop at the first error.
    pub fn records(&self) -> impl Iterator<Item = Result<Record<'_>, UnpackError>> {
        records_in(&self.records, &self.header)
    }

    /// How much memory it takes.
    pub fn memory(&self) -> usize {
        size_of::<OpenBatch>() + self.records.len() + size_of_val(&self.places[..])
    }

    /// The size of an average record. It is never 0.
    pub fn record_bytes(&self) -> usize {
        self.records.len().checked_div(self.places.len()).unwrap_or(1)
    }

    /// The runs of offsets that have a record, from an offset on.
    pub fn runs_from(&self, offset: i64) -> impl Iterator<Item = Range<i64>> {
        let runs = self.places[self.index_of(offset)..]
            .chunk_by(|(delta, _), (next, _)| delta + 1 == *next);
        runs.map(|run| {
            let (delta, _) = run[0];
            let first = self.header.base_offset + i64::from(delta);
            first..first + run.len() as i64
        })
    }

    /// Appends a batch of the records at these offsets, which must be in ascending order.
    pub fn slice(&self, offsets: impl Iterator<Item = Range<i64>>, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.header_bytes);
        out[start + ATTRIBUTES_AT + 1] &= !(CODEC_BITS as u8);
        let mut kept = Kept::NONE;
        for range in offsets {
            for (_, at) in &self.places[self.index_of(range.start)..self.index_of(range.end)] {
                let rest = &self.records[*at as usize..];
                let record = record_front(rest).expect("it was read before");
                kept.add(&self.header, &record);
                out.extend_from_slice(&rest[..record.bytes]);
            }
        }
        match out.len() - start {
            BATCH_HEADER_BYTES => out.truncate(start),
            _ => kept.correct_header(&self.header, &mut out[start..]),
        }
    }

    /// The index of the first record from an offset on.
    fn index_of(&self, offset: i64) -> usize {
        let delta = offset.saturating_sub(self.header.base_offset);
        self.places.partition_point(|(own, _)| i64::from(*own) < delta)
    }
}
