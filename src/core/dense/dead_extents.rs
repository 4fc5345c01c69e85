//! The *dead extents* of a kept segment: disk blocks that may have values of compacted topics, and
//! no live data.
//!
//! The records of compacted topics are copied elsewhere before the segment is kept, and its
//! directory never lists them. So no reader, scrub or repair reads the dead extents, and a torn
//! write into them harms nothing.

use std::ops::Range;

use crate::journal::format::SEGMENT_HEADER_BYTES;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::ids::SegmentId;

const DISK_BLOCK: u64 = ENTRY_ALIGN_BYTES as u64;
/// A small read or write costs a disk at least as much as this many bytes of a large one.
const OPERATION_BYTES: u64 = 16 << 10;

/// The segment's header. It is erased last, so zeros there prove that the dead extents are erased.
pub const HEADER: Range<u64> = 0..SEGMENT_HEADER_BYTES;

/// How soon the old values of a partition must leave the disk. In a padded journal entry,
/// partitions that differ in this share no disk block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Erasure {
    /// The partition's topic isn't compacted.
    #[default]
    Never,
    InSpareTime,
    /// The partition's topic has `max.compaction.lag.ms`.
    ByDeadline,
}

/// The bytes to erase in a kept segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadExtents {
    /// The journal segment that the file was made from. The journal must have removed it before
    /// anything is erased.
    pub segment: SegmentId,
    /// The ranges of bytes to erase. They are whole disk blocks, in the order of the file.
    pub extents: Vec<Range<u64>>,
}

/// Where a run lies in a segment, and whether it is copied out before the segment is kept.
pub(crate) struct RunSpan {
    pub at: u32,
    pub bytes: u32,
    pub leaves: bool,
}

impl DeadExtents {
    /// Finds the bytes to erase in a segment: the disk blocks of the runs that are copied out, and
    /// everything after the last run. That tail may hold truncated entries, or entries from before
    /// the file was recycled.
    ///
    /// Returns `None` if one of these disk blocks also has a run that stays, or if a copy of the
    /// whole segment costs less. `runs` must be in the order of the segment.
    pub(crate) fn of(
        segment: SegmentId,
        segment_bytes: u64,
        runs: impl Iterator<Item = RunSpan>,
    ) -> Option<DeadExtents> {
        let mut dead_extents = DeadExtents { segment, extents: Vec::new() };
        let mut end = HEADER.end;
        let mut last_leaves = false;
        for RunSpan { at, bytes, leaves } in runs {
            let at = u64::from(at);
            if at < end && leaves != last_leaves {
                return None;
            }
            end = (at + u64::from(bytes)).next_multiple_of(DISK_BLOCK);
            last_leaves = leaves;
            if leaves {
                dead_extents.add(at - at % DISK_BLOCK..end);
            }
        }
        let cost: u64 = dead_extents.extents.iter().map(cost_of).sum();
        dead_extents.add(end..segment_bytes);
        (2 * cost <= segment_bytes).then_some(dead_extents)
    }

    fn add(&mut self, extent: Range<u64>) {
        match self.extents.last_mut() {
            _ if extent.is_empty() => {}
            Some(last) if extent.start <= last.end => last.end = extent.end,
            _ => self.extents.push(extent),
        }
    }

    /// Zeroes the dead extents and the segment's header in `bytes`, which is a copy of the file
    /// from byte `at` on.
    pub fn erase_in(&self, at: u64, bytes: &mut [u8]) {
        let end = at + bytes.len() as u64;
        let near = &self.extents[self.extents.partition_point(|extent| extent.end <= at)..];
        let within = |byte: u64| (byte.clamp(at, end) - at) as usize;
        for extent in near.iter().take_while(|extent| extent.start < end).chain([&HEADER]) {
            bytes[within(extent.start)..within(extent.end)].fill(0);
        }
    }

    /// Whether a file's dead extents are certainly erased. Zeros in its header prove that.
    pub(crate) fn are_erased(read: impl FnOnce(u64, &mut [u8]) -> Result<(), String>) -> bool {
        let mut header = [0; HEADER.end as usize];
        read(0, &mut header).is_ok() && header.iter().all(|byte| *byte == 0)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.segment.0.to_le_bytes());
        out.extend((self.extents.len() as u32).to_le_bytes());
        let borders = self.extents.iter().flat_map(|extent| [extent.start, extent.end]);
        out.extend(borders.flat_map(|byte| ((byte / DISK_BLOCK) as u32).to_le_bytes()));
    }

    pub(super) fn decode(
        reader: &mut Reader<'_>,
        segment_bytes: u64,
    ) -> Result<DeadExtents, DecodeError> {
        let segment = SegmentId(reader.u64()?);
        let mut extents = Vec::new();
        for _ in 0..reader.u32()? {
            let [start, end] =
                [reader.u32()?, reader.u32()?].map(|blocks| u64::from(blocks) * DISK_BLOCK);
            if ![extents.last().unwrap_or(&HEADER).end, start, end, segment_bytes].is_sorted() {
                return Err(DecodeError::Inconsistent("it names remains that can't be".into()));
            }
            extents.push(start..end);
        }
        Ok(DeadExtents { segment, extents })
    }
}

/// The cost of one read or write of an extent, in bytes.
pub(crate) fn cost_of(extent: &Range<u64>) -> u64 {
    OPERATION_BYTES.max(extent.end - extent.start)
}
