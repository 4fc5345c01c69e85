//! Reads the batches of copied ranges at the source, and checks them at the target. They are read
//! like a consumer's, so they may come from the cache, the journal, dense files or the bucket.

use super::Moving;
use crate::metadata::{Move, PartitionPlacement};
use crate::moves::CopiedRange;
use crate::shard::api::fetch::{FetchContext, Read, ReadFor, ReadResult};
use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{OFFSET_END, filler};
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::limits::{MOVE_PART_BYTES, STORED_BATCH_BYTES_MAX};
use hutong_protocol::model::position::Offset;

/// The state of reading a moving partition at its source.
#[derive(Debug, Default)]
pub(super) struct RangeReading {
    pub is_under_way: bool,
    /// The partition's high watermark when the last read began.
    until: Offset,
    /// A range of offsets in which compaction has left no batch. If the copy ends at the start of
    /// this range, the next read begins at its end.
    gap: Option<(Offset, Offset)>,
}

impl RangeReading {
    /// Makes the next copied range for a copy that ends at `from`, and says whether it reaches the
    /// end of the partition. `None` if the read has found no batch, and must be continued.
    pub fn copied_range(
        &mut self,
        found: &ReadResult,
        from: Offset,
    ) -> Option<(CopiedRange, bool)> {
        let mut bytes = Vec::new();
        let mut epoch = None;
        let mut end = from.0;
        for (batch, header) in found.batches().filter(|(_, header)| header.base_offset >= from.0) {
            // A range ends where the leader epoch changes, because it becomes one run, and a dense
            // file treats a run with two leader epochs as damaged.
            let has_room = bytes.is_empty() || bytes.len() + batch.len() <= MOVE_PART_BYTES;
            if !has_room || *epoch.get_or_insert(header.leader_epoch) != header.leader_epoch {
                break;
            }
            bytes.extend_from_slice(batch);
            end = header.last_offset() + 1;
        }
        if bytes.is_empty() {
            if found.covered.end < self.until.0 {
                self.gap = Some((from, Offset(found.covered.end)));
                return None;
            }
            // All remaining records were deleted. An empty filler batch makes the copy end at the
            // same offset as the partition.
            (bytes, end) = (filler(self.until.0 - 1, 0).to_vec(), self.until.0);
        }
        Some((CopiedRange { from, batches: bytes.into() }, end >= self.until.0))
    }
}

impl Moving<'_> {
    /// Reads the batches for a copy that ends at `from`. Returns `None` if that needs the disk.
    pub(super) fn read(
        &mut self,
        place: PartitionPlacement,
        moving: &Move,
        reading: &mut RangeReading,
        from: Offset,
    ) -> Option<Result<ReadResult, ErrorCode>> {
        let partition = self.led(place.group)?.partitions.by_key(place.key)?;
        let behind_gap = reading.gap.filter(|(at, _)| *at == from).map_or(from, |(_, next)| next);
        reading.until = partition.high_watermark();
        let offsets = behind_gap.max(partition.log_start()).0..reading.until.0;
        if offsets.is_empty() {
            return Some(Ok(ReadResult::nothing(offsets)));
        }
        let bytes_max = Some(MOVE_PART_BYTES);
        let read = Read { place, offsets, bytes_max, committed_only: false, since: None };
        let mut context = FetchContext {
            memory: &self.config.memory,
            catalog: self.catalog,
            cluster: self.cluster,
            groups: self.groups,
            connections: self.connections,
            sessions: self.sessions,
            quotas: self.quotas,
            repairs: self.repairs,
            outputs: self.outputs,
        };
        let reader = ReadFor::Move(moving.copy);
        let found = self.fetches.read_for_broker(self.now.time, reader, read, &mut context);
        reading.is_under_way = found.is_none();
        found
    }
}

/// Whether a copied range has only intact batches, which every replica of the target can replay.
pub(super) fn is_intact(copied_range: &CopiedRange) -> bool {
    let all = &copied_range.batches;
    let mut next = copied_range.from.0;
    let mut epoch = None;
    let mut end = 0;
    for (place, header) in batches(all) {
        let batch = &all[place.clone()];
        let is_valid = (next..OFFSET_END).contains(&header.base_offset)
            && header.last_offset_delta >= 0
            && *epoch.get_or_insert(header.leader_epoch) == header.leader_epoch
            && header.has_crc_of(batch)
            && (!header.is_control() || Marker::read(batch).is_some());
        if !is_valid {
            return false;
        }
        (next, end) = (header.last_offset() + 1, place.end);
    }
    end == all.len() && (1..=STORED_BATCH_BYTES_MAX).contains(&end)
}
