//! The batches in a new entry that no producer has sent: the markers of transactions, dead letters
//! and the copied ranges of mirrors and moves. They stand in front of the producers' batches of
//! their partition.

use bytes::Bytes;

use super::{NONE, RunInProgress, Workspace, mirror, moves, transactions};
use crate::journal::format::{Run, RunKind};
use crate::metadata::Catalog;
use crate::metadata::epochs::NO_EPOCH;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::partitions::{PartitionSlot, Partitions};
use crate::shard::log::transactions::{Edge, TransactionEnd};
use hutong_protocol::kafka::control_batch::{MARKER_BYTES, Marker};
use hutong_protocol::kafka::record_batch::{BatchHeader, batches, set_base_offset_and_epoch};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Term};
use hutong_protocol::model::time::Now;

/// A batch whose offset is set. Markers are stored inline to avoid allocations, since a transaction
/// has one for each of its partitions.
#[derive(Debug)]
pub(super) enum OwnBatch {
    Marker([u8; MARKER_BYTES]),
    Letters(Vec<u8>),
    /// A mirror's batches. `epoch_base` is how far their partition's leader epochs are above the
    /// Raft terms.
    Mirrored {
        batches: Bytes,
        epoch_base: i32,
    },
    /// The batches of a moving partition, which keep their leader epochs.
    Moved(Bytes),
    /// The zero bytes in front of a run that must begin with a disk block.
    Padding(u16),
}

impl OwnBatch {
    /// Copies the batch into an entry of this Raft term, and returns its size in bytes.
    #[inline(always)]
    pub(super) fn copy_to(&self, into: &mut [u8], term: i32) -> usize {
        let mut copy = |bytes: &[u8]| {
            into[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        };
        match self {
            OwnBatch::Marker(bytes) => copy(bytes),
            OwnBatch::Letters(bytes) => copy(bytes),
            OwnBatch::Moved(bytes) => copy(bytes),
            OwnBatch::Mirrored { batches, epoch_base } => {
                mirror::copy(batches, into, epoch_base.wrapping_add(term))
            }
            OwnBatch::Padding(bytes) => copy(&[0; ENTRY_ALIGN_BYTES][..usize::from(*bytes)]),
        }
    }
}

/// The leader epochs of the partitions in the term of a new entry.
#[derive(Clone, Copy)]
pub(super) struct Epochs<'a> {
    pub catalog: &'a Catalog,
    pub term: Term,
}

impl Epochs<'_> {
    /// The leader epoch of a partition, or none if this node's catalog lacks the partition. A new
    /// leader may have to end a transaction in such a partition, and too low an epoch in the marker
    /// would look like a truncation to consumers.
    fn of(self, key: PartitionKey) -> i32 {
        self.catalog.placement(key).map_or(NO_EPOCH, |placement| placement.epoch(self.term))
    }
}

/// Places the transaction markers, dead letters and copied ranges that come with the `control`
/// items of a new entry. Each gets its offsets, and joins its partition's run.
pub(super) fn place_all(
    control: &[ControlItem],
    partitions: &Partitions,
    workspace: &mut Workspace,
    epochs: Epochs<'_>,
    now: Now,
) {
    for item in control {
        let ControlItem::State(decided) = item else { continue };
        for ending in &decided.endings {
            transactions::place_markers(ending, partitions, workspace, epochs, now);
        }
        if let Some(copied_range) = &decided.copied_range {
            moves::place(copied_range, partitions, workspace, now);
        }
        for letters in &decided.letters {
            let header = BatchHeader::read(&letters.batch).expect("the broker has built it");
            let mut bytes = letters.batch.to_vec();
            let batch = UnplacedBatch {
                bytes: &mut bytes,
                records: header.record_count,
                max_timestamp: header.max_timestamp,
            };
            if let Some((run, _)) = place(letters.partition, batch, partitions, workspace, epochs) {
                workspace.own.push((run, OwnBatch::Letters(bytes)));
            }
        }
    }
    workspace.own.sort_by_key(|(run, _)| *run);
}

/// A batch that the broker has built, and that has no offset yet.
pub(super) struct UnplacedBatch<'a> {
    pub bytes: &'a mut [u8],
    pub records: i32,
    pub max_timestamp: i64,
}

/// Adds a batch to a partition's run, and sets its offset. Returns the run's index and that offset,
/// or `None` if the partition was deleted.
#[inline(always)]
pub(super) fn place(
    key: PartitionKey,
    UnplacedBatch { bytes: batch, records, max_timestamp }: UnplacedBatch<'_>,
    partitions: &Partitions,
    workspace: &mut Workspace,
    epochs: Epochs<'_>,
) -> Option<(u32, Offset)> {
    let run = run_of(key, partitions.slot(key)?, partitions, workspace);
    let line = &mut workspace.runs[run as usize].line;
    let offset = Offset(line.last_offset.0 + 1);
    line.bytes += batch.len() as u32;
    line.batches += 1;
    line.last_offset.0 += i64::from(records);
    line.max_timestamp = line.max_timestamp.max(max_timestamp);
    set_base_offset_and_epoch(batch, offset.0, epochs.of(key));
    Some((run, offset))
}

/// Extends the run at `index` by batches that have their offsets already, and notes where they
/// begin and end transactions. The run also covers the offsets that they leave out.
#[cold]
pub(super) fn add_with_offsets(all: &[u8], index: u32, workspace: &mut Workspace, now: Now) {
    let run = &mut workspace.runs[index as usize];
    for (place, batch) in batches(all) {
        let line = &mut run.line;
        let offset = Offset(batch.base_offset);
        if offset.0 > line.last_offset.0 + 1 {
            line.batches |= Run::HAS_GAPS;
        }
        run.unused += batch.last_offset() - line.last_offset.0 - i64::from(batch.record_count);
        line.batches += 1;
        line.last_offset = Offset(batch.last_offset());
        let timestamp = if batch.max_timestamp < 0 { now.wallclock.0 } else { batch.max_timestamp };
        line.max_timestamp = line.max_timestamp.max(timestamp);
        if batch.is_transactional() {
            let end = Marker::read(&all[place]).map(|marker| TransactionEnd {
                commit: marker.commit,
                coordinator_epoch: marker.coordinator_epoch,
            });
            let partition = line.partition;
            workspace.edges.push(Edge { partition, producer_id: batch.producer_id, offset, end });
        }
    }
    run.line.bytes += all.len() as u32;
}

/// The index of a partition's run in the new entry. An empty run is added if the partition has none
/// yet.
#[inline(always)]
pub(super) fn run_of(
    key: PartitionKey,
    slot: PartitionSlot,
    partitions: &Partitions,
    workspace: &mut Workspace,
) -> u32 {
    let run = &mut workspace.run_of_slot[slot.0 as usize];
    if *run == NONE {
        *run = workspace.runs.len() as u32;
        let base_offset = partitions.get(slot).expect("it has a slot").log_end();
        let line = Run {
            kind: RunKind::Records,
            partition: key,
            bytes: 0,
            batches: 0,
            base_offset,
            last_offset: Offset(base_offset.0 - 1),
            max_timestamp: i64::MIN,
        };
        workspace.runs.push(RunInProgress::new(slot, NONE, line));
    }
    *run
}
