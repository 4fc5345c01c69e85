//! Puts a damaged block together again, from its own intact batches and those of another node.
//!
//! A batch's checksum covers neither its offsets nor its partition. So a batch of a damaged block
//! may look intact and still be wrong. Such a batch is called *salvaged*. A block that was repaired
//! with salvaged batches is accepted if it has the checksum with which it was written. If the block
//! can't be repaired, that checksum may still verify the batches around the damage.

use std::ops::Range;

use crate::dense::gather::{Gather, intact_runs};
use crate::dense::storage::read_around_bad_sectors;
use crate::dense::{Block, Storage};
use crate::journal::format::{checksum, u32_at};
use hutong_protocol::kafka::record_batch::{self, BatchHeader};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;

/// A search for batches computes checksums of at most this many times the block's size. Records may
/// be full of bytes that look like the head of a batch.
const SEARCH_TIMES_MAX: usize = 16;

/// The length of the start of a batch that its own checksum doesn't cover.
const UNCHECKED_BYTES: usize = 21;

/// A batch that looks intact.
#[derive(Clone, Copy)]
struct Batch<'a> {
    header: BatchHeader,
    bytes: &'a [u8],
}

/// Decides whether another node's batch replaces a batch of the damaged block that looks intact.
/// `next` is the offset after the previous batch.
type ReplacementRule = fn(own: &BatchHeader, salvaged: &BatchHeader, next: i64) -> bool;

const RULES: [ReplacementRule; 4] = [
    |_, _, _| false,
    // The damaged block's batch has a wrong base offset.
    |own, salvaged, next| own.base_offset != next && salvaged.base_offset == next,
    // The damaged block's batch has a wrong leader epoch, or is old data that the disk never
    // overwrote.
    |_, salvaged, next| salvaged.base_offset == next,
    // Compaction has left gaps, so only the content tells which batches are the same.
    |own, salvaged, _| own.crc == salvaged.crc,
];

/// The bytes of a damaged block, as far as the disk can read them.
pub(super) struct DamagedBlock {
    key: PartitionKey,
    block: Block,
    extent: Vec<u8>,
    batches: Vec<u8>,
}

impl DamagedBlock {
    /// Reads a damaged block, with zeros for bad sectors. A scattered block can only be read if its
    /// list of runs is intact.
    pub fn read(
        storage: &mut dyn Storage,
        group: RaftGroupId,
        key: PartitionKey,
        block: Block,
    ) -> Option<DamagedBlock> {
        let mut read = |(at, length): (u64, usize)| {
            let mut bytes = vec![0; length];
            let read = |at, into: &mut [u8]| storage.read(group, block.file, at, into);
            read_around_bad_sectors(at, &mut bytes, read, IoFailure::is_bad_sector)
                .ok()
                .map(|_| bytes)
        };
        let extent = read(block.extent())?;
        let batches = if !block.is_scattered() {
            extent[block.stored()].to_vec()
        } else if block.is_intact(key, &extent) {
            let mut gather = <Gather>::default();
            gather.add(key, block, &extent);
            while let Some(next) = gather.next_read() {
                gather.fill(&next, &read((next.at, next.bytes))?);
            }
            gather.into_unchecked()?
        } else {
            return None;
        };
        Some(DamagedBlock { key, block, extent, batches })
    }

    /// The batches of the damaged block that look intact. Their offsets rise, as a `BatchRange`
    /// requires.
    pub fn salvaged_batches(&self) -> Vec<u8> {
        let mut found = Vec::<Batch<'_>>::new();
        let mut rest = &self.batches[..];
        let mut budget = SEARCH_TIMES_MAX * rest.len();
        while !rest.is_empty() && budget > 0 {
            let Some(batch @ Batch { header, bytes }) = intact_batch(rest) else {
                let tried = BatchHeader::read(rest).map_or(0, |header| header.batch_bytes);
                budget = budget.saturating_sub(if tried <= rest.len() { tried } else { 0 });
                rest = &rest[1..];
                continue;
            };
            rest = &rest[bytes.len()..];
            // The offsets of the found batches must rise. If the new batch conflicts with just one
            // earlier batch, the earlier one is dropped. If it conflicts with more, the new one is.
            let before = found.partition_point(|old| old.header.last_offset() < header.base_offset);
            if found.len() - before <= 1 {
                found.truncate(before);
                found.push(batch);
            }
        }
        Vec::from_iter(found.into_iter().map(|batch| batch.bytes)).concat()
    }

    /// Saves as many of the `wanted` offsets as possible, with the help of the batches in
    /// `batch_ranges`. Returns ranges of offsets, each with all its batches.
    pub fn save<'a>(
        self,
        wanted: Range<Offset>,
        batch_ranges: impl Iterator<Item = &'a [u8]>,
    ) -> Vec<(Range<Offset>, Vec<u8>)> {
        let mut salvaged_batches = Vec::from_iter(batch_ranges.flat_map(|bytes| {
            record_batch::batches(bytes)
                .map(move |(range, header)| Batch { header, bytes: &bytes[range] })
        }));
        salvaged_batches.sort_by_key(|salvaged| salvaged.header.base_offset);
        let is_whole = |batches: &Vec<u8>| {
            self.proven(batches).iter().map(Range::len).sum::<usize>() == batches.len()
        };
        let repaired = RULES
            .into_iter()
            .filter_map(|rule| self.splice(&salvaged_batches, rule))
            .find(is_whole);
        let bytes = repaired.as_ref().unwrap_or(&self.batches);
        let proven = self.proven(bytes);
        let saved = proven.chunk_by(|range, next| range.end == next.start).filter_map(|places| {
            let start = places[0].start;
            let end = places[places.len() - 1].end;
            let stretch = &bytes[start..end];
            let mut offsets = wanted.clone();
            let batches = || record_batch::batches(stretch);
            if start > 0 {
                let (_, first) = batches().next()?;
                offsets.start = offsets.start.max(Offset(first.base_offset));
            }
            if end < bytes.len() {
                offsets.end = offsets.end.min(self.border(stretch, &bytes[end..])?);
            }
            let live =
                batches().filter(|(_, batch)| offsets.contains(&Offset(batch.last_offset())));
            let live = Vec::from_iter(live.map(|(place, _)| &stretch[place])).concat();
            (!offsets.is_empty()).then_some((offsets, live))
        });
        saved.collect()
    }

    /// The offset between `intact` batches and the `damaged` ones that follow them. It must lie
    /// within no batch of any node, or that batch would be fetched although a part of it is saved.
    fn border(&self, intact: &[u8], damaged: &[u8]) -> Option<Offset> {
        if self.block.is_scattered() {
            // A scattered block's batches were never compacted, so no node has a longer version of
            // them.
            let (_, last) = record_batch::batches(intact).last()?;
            return Some(Offset(last.last_offset() + 1));
        }
        // Compaction may have shortened the last intact batch on this node only. The block's
        // checksum has proven the base offsets of the damaged batches too.
        BatchHeader::read(damaged).map(|header| Offset(header.base_offset))
    }

    /// The ranges in `bytes` of those batches that are verified to be as they were written.
    fn proven(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        if self.block.is_scattered() {
            return intact_runs(&self.block, &self.extent, bytes);
        }
        // The block's checksum and those of its batches are all CRC-32C. So the checksum in a
        // damaged batch's header can stand in for its records when the block's checksum is
        // computed.
        let joined = |sum: u32, next: u32, length: usize| {
            let crc32c = crc_fast::CrcAlgorithm::Crc32Iscsi;
            crc_fast::checksum_combine(crc32c, sum.into(), next.into(), length as u64) as u32
        };
        let mut intact = Vec::new();
        let mut sum = 0;
        let mut summed = 0;
        for (place, batch) in record_batch::batches(bytes) {
            if batch.has_crc_of(&bytes[place.clone()]) {
                intact.push(place);
                continue;
            }
            let before = &bytes[summed..place.start + UNCHECKED_BYTES];
            sum = joined(sum, checksum(before), before.len());
            (sum, summed) = (joined(sum, batch.crc, place.len() - UNCHECKED_BYTES), place.end);
        }
        sum = joined(sum, checksum(&bytes[summed..]), bytes.len() - summed);
        let seal = sum ^ u32::from_le_bytes(self.block.seal(self.key, &[]));
        if seal == u32_at(&self.extent, self.block.stored().end) { intact } else { Vec::new() }
    }

    /// Returns the damaged block's bytes, with batches from another node (`salvaged_batches`) in
    /// the place of its damaged ones. `None` if they don't fit.
    fn splice(&self, salvaged_batches: &[Batch<'_>], replaces: ReplacementRule) -> Option<Vec<u8>> {
        // The first batches of the block may not be live any more, and so lie before `block.first`.
        let first = intact_batch(&self.batches).map_or(i64::MAX, |own| own.header.base_offset);
        let mut spliced = Vec::new();
        let mut next = self.block.first.0.min(first);
        while spliced.len() < self.batches.len() {
            let salvaged = salvaged_batches.get(
                salvaged_batches.partition_point(|salvaged| salvaged.header.last_offset() < next),
            );
            let own = intact_batch(&self.batches[spliced.len()..]);
            let stays = |own: &Batch<'_>| {
                salvaged.is_none_or(|new| !replaces(&own.header, &new.header, next))
            };
            let Batch { header, bytes } = own.filter(stays).or(salvaged.copied())?;
            spliced.extend_from_slice(bytes);
            next = header.last_offset().saturating_add(1);
        }
        (spliced.len() == self.batches.len()).then_some(spliced)
    }
}

/// The batch at the front of `bytes`, if its checksum is right and its offsets are possible.
fn intact_batch(bytes: &[u8]) -> Option<Batch<'_>> {
    let header = BatchHeader::read(bytes)?;
    let batch = bytes.get(..header.batch_bytes)?;
    let last = header.last_offset();
    let is_possible = (0..=last).contains(&header.base_offset) && last < i64::MAX;
    (is_possible && header.has_crc_of(batch)).then_some(Batch { header, bytes: batch })
}
