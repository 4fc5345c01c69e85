//! The excerpts of moving partitions in a new entry, and the batches that a move keeps out of it.

use super::own::{self, OwnBatch};
use super::{Fate, Workspace};
use crate::metadata::Catalog;
use crate::moves::Excerpt;
use crate::shard::log::Log;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::refused_batches::RefusedBatches;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::Now;

/// Gives a checked excerpt a run of its own. Nothing else is appended to a copy meanwhile, so the
/// excerpt fits unless the copy was deleted.
#[cold]
pub(super) fn place(
    (key, excerpt): &(PartitionKey, Excerpt),
    partitions: &Partitions,
    workspace: &mut Workspace,
    now: Now,
) {
    let fits = partitions.by_key(*key).is_some_and(|copy| copy.log_end() == excerpt.from);
    let Some(slot) = partitions.slot(*key).filter(|_| fits) else { return };
    let run = own::run_of(*key, slot, partitions, workspace);
    own::add_with_offsets(&excerpt.batches, run, workspace, now);
    workspace.own.push((run, OwnBatch::Moved(excerpt.batches.clone())));
}

/// The refusal of the batch at index `number` of the request queue, if its partition is closed.
#[cold]
pub(super) fn refusal(
    log: &mut Log,
    refused: &mut RefusedBatches,
    number: usize,
    catalog: &Catalog,
) -> Option<Fate> {
    let batch = log.queue.get(number);
    if !log.is_closed(batch.key, catalog.version) {
        return None;
    }
    let header = BatchHeader::read(log.queue.bytes_of(batch));
    if let Some((placement, header)) = catalog.placement(batch.key).zip(header) {
        refused.note(placement.first_key, &header, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    if let (Some(_), Some(leader)) = (batch.pass, &mut log.leaders.transactions.leader)
        && let Some(header) = header
        && header.base_sequence == 0
    {
        leader.expect_first_batch(header.producer_id, batch.key);
    }
    Some(Fate::Refused(ProduceOutcome::Elsewhere))
}
