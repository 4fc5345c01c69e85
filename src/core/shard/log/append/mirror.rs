//! Places a mirror's batches in a new entry. A *copied range* is what a mirror sends for one
//! partition: batches with their offsets, and the log end at which they fit.
//!
//! The run of a copied range covers all offsets from the log end to its last batch, including those
//! that compaction has removed at the source. So the runs of a partition follow each other without
//! a gap.

use super::own::{self, OwnBatch};
use super::{BatchFate, NONE, Workspace, arrival_times};
use crate::shard::log::Log;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::request_queue::ProduceAnswer;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{FROM_BYTES, split};
use hutong_protocol::kafka::record_batch::{BatchHeader, set_base_offset_and_epoch};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Now;

const MISFIT: BatchFate = BatchFate::Refused(ProduceOutcome::Refused(
    ErrorCode::OFFSET_OUT_OF_RANGE,
    "the copy ends elsewhere, so another mirror or an earlier request has written to it",
));

/// Appends or refuses the mirror's batches that stand at index `number` of the request queue. Their
/// partition must exist.
#[cold]
pub(super) fn place(
    log: &mut Log,
    workspace: &mut Workspace,
    number: usize,
    now: Now,
) -> BatchFate {
    let queued = log.queue.get(number);
    let key = queued.key;
    let slot = queued.partition;
    let copied_range = log.queue.shared_bytes_of(queued);
    let (from, all) = split(&copied_range).expect("only excerpts that were checked are queued");
    let from = Offset(from);
    let partition = log.partitions.get(slot).expect("it was just seen");
    // A copied range without batches asks to move the log start. It has already waited for its
    // barrier proof in `api/produce/mirror_trims`.
    if all.is_empty() {
        if from > partition.high_watermark() {
            return MISFIT;
        }
        if from > partition.log_start() {
            log.control.push(ControlItem::LogStart { partition: key, offset: from, request: None });
        }
        return BatchFate::Placed { base_offset: from };
    }
    let fits = match workspace.runs.get(workspace.run_of_slot[slot.0 as usize] as usize) {
        None => partition.log_end() == from,
        // A mirror's batches stand first in their run, so they can't join a run that already has a
        // producer's batches.
        Some(run) => run.first == NONE && run.line.last_offset.0 + 1 == from.0,
    };
    // A partition that producers have written to accepts no mirrored batches: the mirror may have
    // been promoted, although a new leader's catalog doesn't say so yet. The schema registry is
    // exempt, since another registry may have produced to its topic before.
    let is_of_registry = matches!(queued.answer, ProduceAnswer::Registry(_));
    if !fits || !(is_of_registry || partition.producers.is_empty()) {
        return MISFIT;
    }
    let index = own::run_of(key, slot, &log.partitions, workspace);
    own::add_with_offsets(all, index, workspace, now);
    arrival_times::note_mirrored(key, from, all, workspace);
    let at = workspace.own.partition_point(|(of, _)| *of <= index);
    let epoch_base = log.queue.get(number).epoch_base;
    let copied = OwnBatch::Mirrored { batches: copied_range.slice(FROM_BYTES..), epoch_base };
    workspace.own.insert(at, (index, copied));
    BatchFate::Placed { base_offset: from }
}

/// Copies checked batches, and gives them the leader's epoch. Returns their size.
#[cold]
pub(super) fn copy(batches: &[u8], into: &mut [u8], epoch: i32) -> usize {
    let mut rest = &mut into[..batches.len()];
    rest.copy_from_slice(batches);
    while let Some(header) = BatchHeader::read(rest) {
        set_base_offset_and_epoch(rest, header.base_offset, epoch);
        rest = &mut rest[header.batch_bytes..];
    }
    batches.len()
}
