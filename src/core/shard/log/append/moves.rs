//! Places the copied ranges of moving partitions in a new entry, and keeps batches for fenced
//! partitions out of it.

use super::Workspace;
use super::own::{self, OwnBatch};
use crate::metadata::Catalog;
use crate::moves::CopiedRange;
use crate::shard::log::Log;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::refused_batches::RefusedBatches;
use crate::shard::log::request_queue::QueuedBatch;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::Now;

/// Gives a checked copied range a run of its own. Nothing else is appended to the partition's copy
/// meanwhile, so the range fits at the log end unless the copy was deleted.
#[cold]
pub(super) fn place(
    (key, copied_range): &(PartitionKey, CopiedRange),
    partitions: &Partitions,
    workspace: &mut Workspace,
    now: Now,
) {
    let fits = partitions.by_key(*key).is_some_and(|copy| copy.log_end() == copied_range.from);
    let Some(slot) = partitions.slot(*key).filter(|_| fits) else { return };
    let run = own::run_of(*key, slot, partitions, workspace);
    own::add_with_offsets(&copied_range.batches, run, workspace, now);
    workspace.own.push((run, OwnBatch::Moved(copied_range.batches.clone())));
}

/// Refuses the queued batches of partitions that a move has closed. They must not wait for the next
/// entry: the move may end before it, and their producers' next batches would overtake them.
#[cold]
pub(super) fn take_closed(
    log: &mut Log,
    refused: &mut RefusedBatches,
    catalog: &Catalog,
) -> Vec<QueuedBatch> {
    let mut queue = std::mem::take(&mut log.queue);
    let closed =
        refused.take_from(&mut queue, catalog, ProduceOutcome::Elsewhere, |batch, bytes| {
            if !log.is_closed(batch.key, catalog.version) {
                return false;
            }
            if let (Some(_), Some(leader)) = (batch.pass, &mut log.leaders.transactions.leader)
                && let Some(header) = BatchHeader::read(bytes)
                && header.base_sequence == 0
            {
                leader.expect_first_batch(header.producer_id, batch.key);
            }
            true
        });
    log.queue = queue;
    closed
}
