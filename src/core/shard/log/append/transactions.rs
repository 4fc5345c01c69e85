//! The markers and the transactional batches of a new entry.
//!
//! Markers are placed before the producers' batches of their partition. That order is safe because
//! the leader has already ended the markers' transactions. So queued batches of those transactions
//! are refused, and the batches of a producer's next transaction follow the marker of its last one.

use super::{BatchFate, Destination, Workspace, own, place};
use crate::journal::format::RUN_BYTES;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::request_queue::QueuedBatch;
use crate::shard::log::transactions::{Edge, TransactionEnd};
use crate::transactions::{Ending, Fault, Outcome, TransactionLeader};
use hutong_protocol::kafka::control_batch::{MARKER_BYTES, Marker};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::limits::MARKER_RUN_BYTES;
use hutong_protocol::model::time::Now;

const _: () = assert!(MARKER_RUN_BYTES == RUN_BYTES + MARKER_BYTES);

const TOO_WIDE: &str = "open transactions have too many partitions here: commit or abort some";

/// The refusal of an ordinary batch that would take a sequence number of an open transaction.
pub(super) const OUTSIDE: ProduceOutcome = ProduceOutcome::Refused(
    ErrorCode::INVALID_TXN_STATE,
    "this producer has an open transaction here: end it before writing outside of it",
);

/// Gives the markers of a transaction their offsets and runs.
pub(super) fn place_markers(
    ending: &Ending,
    partitions: &Partitions,
    workspace: &mut Workspace,
    epochs: own::Epochs<'_>,
    now: Now,
) {
    let Outcome { producer, commit, .. } = ending.outcome;
    let producer_id = producer.id;
    let coordinator_epoch = ending.coordinator_term.0 as i32;
    let marker = Marker { producer_id, epoch: producer.epoch, commit, coordinator_epoch };
    let mut bytes = marker.encode(now.wallclock.0);
    let end = Some(TransactionEnd { commit, coordinator_epoch });
    for &partition in &ending.partitions {
        let batch =
            own::UnplacedBatch { bytes: &mut bytes, records: 1, max_timestamp: now.wallclock.0 };
        // A partition that was deleted needs no marker.
        if let Some((run, offset)) = own::place(partition, batch, partitions, workspace, epochs) {
            workspace.own.push((run, own::OwnBatch::Marker(bytes)));
            workspace.edges.push(Edge { partition, producer_id, offset, end });
        }
    }
}

/// Checks that a batch of a transaction may be written, and gives it an offset and a run.
#[inline(never)]
pub(super) fn place_batch(
    leader: Option<&mut TransactionLeader>,
    to: Destination<'_>,
    workspace: &mut Workspace,
    batch: &QueuedBatch,
    bytes: &[u8],
    number: u32,
    now: Now,
) -> BatchFate {
    let header = BatchHeader::read(bytes).expect("only batches that were checked are queued");
    let producer_id = header.producer_id;
    let key = batch.key;
    let (Some(leader), Some(pass)) = (leader, batch.pass) else {
        let why = "the leader has changed: send the batch again";
        return BatchFate::Refused(ProduceOutcome::Refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, why));
    };
    match leader.may_write(producer_id, pass, key) {
        Ok(()) => {}
        Err(Fault::TooMany) => {
            return BatchFate::Refused(ProduceOutcome::Refused(
                ErrorCode::POLICY_VIOLATION,
                TOO_WIDE,
            ));
        }
        Err(_) => return BatchFate::Refused(ProduceOutcome::Fenced),
    }
    let fate = place(to, workspace, batch, &header, number, now);
    if let BatchFate::Append { base_offset: offset, .. } = fate
        && leader.wrote(producer_id, key)
    {
        workspace.edges.push(Edge { partition: key, producer_id, offset, end: None });
    }
    fate
}
