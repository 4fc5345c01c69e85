//! Places the copied ranges of moving partitions in a new entry, and keeps batches for fenced
//! partitions out of it.

use super::Workspace;
use super::own::{self, OwnBatch};
use crate::moves::CopiedRange;
use crate::shard::log::Log;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::request_queue::QueuedBatch;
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

/// Takes the batches of partitions that a move has closed out of the queue. `version` is that of
/// the catalog.
#[cold]
pub(super) fn take_closed(log: &mut Log, version: u64) -> Vec<QueuedBatch> {
    let mut queue = std::mem::take(&mut log.queue);
    let closed = queue.take_if(|batch| log.is_closed(batch.key, version));
    log.queue = queue;
    closed
}
