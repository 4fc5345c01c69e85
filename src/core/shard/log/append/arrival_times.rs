//! Adds the arrival marks for a new entry's late records to that entry. A record is late if its
//! timestamp is already old when it arrives.

use super::Workspace;
use crate::journal::format::RUN_BYTES;
use crate::partition::Partition;
use crate::replicated::Batch;
use crate::shard::log::arrival_times::{Mark, RECORD_BYTES};
use crate::shard::log::entry::ControlItem;
use crate::shard::log::states::{Decided, StateKind};
use hutong_protocol::kafka::mirror::arrival_of;
use hutong_protocol::kafka::record_batch::{BatchHeader, batches};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// The most bytes that the arrival marks for this many queued batches take in an entry.
pub(super) fn bytes_max(batches: usize) -> usize {
    batches.min(1) * RUN_BYTES + batches * RECORD_BYTES
}

/// The oldest timestamp in a batch's header.
#[inline(always)]
pub(super) fn oldest(header: &BatchHeader) -> i64 {
    header.base_timestamp.min(header.max_timestamp)
}

/// Adds an arrival mark, if one is needed, for a producer's batch with old timestamps that gets
/// offset `from` now.
#[inline(never)]
pub(super) fn note_late(
    partition: &mut Partition,
    from: Offset,
    workspace: &mut Workspace,
    now: Wallclock,
) {
    if let Some(mark) = partition.mark_late(from, now) {
        mark.encode_for(partition.key, &mut workspace.arrival_times);
    }
}

/// Adds an arrival mark for a mirror's batches if they were late at the source cluster. The mark
/// has the time of their arrival there.
pub(super) fn note_mirrored(
    key: PartitionKey,
    from: Offset,
    all: &[u8],
    workspace: &mut Workspace,
) {
    if let Some(by) = arrival_of(all)
        && batches(all).any(|(_, header)| oldest(&header) < by.0)
    {
        Mark { from, by }.encode_for(key, &mut workspace.arrival_times);
    }
}

/// Adds the collected arrival marks to the entry, as a control item in `items` with its encoded
/// bytes in `data`.
#[cold]
pub(super) fn add(
    workspace: &mut Workspace,
    items: &mut Vec<ControlItem>,
    data: &mut Vec<Vec<u8>>,
) {
    let records = std::mem::take(&mut workspace.arrival_times);
    data.push(records.clone());
    let batch = Batch { records, ..Batch::default() };
    items.push(ControlItem::State(Decided::new(StateKind::ArrivalTimes, batch)));
}
