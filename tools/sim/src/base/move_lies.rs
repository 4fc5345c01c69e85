//! The planted bugs of moves. They falsify the messages between the shards of one node.

use bytes::Bytes;

use crate::base::lie::Lie;
use crate::kafka::{Record, Role, wire};
use hutong_core::journal::format::checksum;
use hutong_core::metadata::{Catalog, Command, MoveChange};
use hutong_core::moves::{Adoption, Arrival, Body, Envelope, Holding, Offer, StateSnapshot};
use hutong_core::partition::Partition;
use hutong_core::shard::log::Log;
use hutong_core::shard::message::ShardMessage;
use hutong_core::transactions;
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::model::ids::{RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::position::{LogIndex, Term};

/// The receiver of a message: its number, how many shards its node has, and its catalog.
pub struct Receiver<'a> {
    pub shard: ShardId,
    pub shards: u16,
    pub catalog: &'a Catalog,
}

/// The message that a shard gets in place of this one, if it is falsified.
pub fn falsified(lie: Lie, message: &ShardMessage, to: &Receiver<'_>) -> Option<ShardMessage> {
    let mut message = message.clone();
    match &mut message {
        ShardMessage::Move { message, .. } => *message = offer(lie, message)?,
        ShardMessage::Propose { command, .. } if lie == Lie::MovesWithoutEpochBase => {
            let Command::Move(MoveChange::Finish { handover, .. }) = command else {
                return None;
            };
            // A group with so high a term needs no base.
            handover.target_term = Term(1 << 20);
        }
        ShardMessage::Applied { command, .. } => {
            let Command::Move(MoveChange::Finish { copy, attempt, .. }) = *command else {
                return None;
            };
            let source = to.catalog.placement(to.catalog.move_to(copy)?.from)?.group;
            *command = Command::Move(match lie {
                _ if shard_of_group(source, to.shards) != to.shard => return None,
                Lie::LosesSeal => MoveChange::Reopen { copy, attempt },
                Lie::CancelsAtSourceAlone => MoveChange::Cancel { copy, why: Cancellation::Asked },
                _ => return None,
            });
        }
        _ => return None,
    }
    Some(message)
}

/// The answer that a source gets to a state snapshot, which then never reaches the group `to`.
pub fn early_adoption(lie: Lie, to: RaftGroupId, message: &Bytes) -> Option<ShardMessage> {
    let sent = Envelope::decode(message).ok().filter(|_| lie == Lie::AdoptsEarly)?;
    let Body::Offers { offer: Offer::StateSnapshot(part), .. } = &sent.body else { return None };
    let adoption = Some(Adoption { attempt: part.attempt, term: Term(1), index: LogIndex(0) });
    let end = StateSnapshot::decode(&part.bytes).ok()?.epochs.end;
    let body = Body::Holds(Holding { end, is_in_sync: true, draft: None, adoption });
    let message = Envelope { from: to, body, ..sent }.encode();
    Some(ShardMessage::Move { group: sent.from, message })
}

/// Whether the first message is about an open transaction that has moved into this log.
pub fn is_about_inherited(log: &Log, messages: &[u8]) -> bool {
    let Some(Ok(sent)) = transactions::Envelope::decode_all(messages).next() else { return false };
    log.stores.moves.arrivals().iter().any(|(key, arrival)| {
        let Arrival::Adopted { epochs, .. } = arrival else { return false };
        let mut open =
            log.partitions.by_key(*key).into_iter().flat_map(Partition::open_transactions);
        open.any(|(producer_id, first)| producer_id == sent.producer.id && first < epochs.end)
    })
}

fn offer(lie: Lie, message: &Bytes) -> Option<Bytes> {
    let mut envelope = Envelope::decode(message).ok()?;
    let Body::Offers { offer, .. } = &mut envelope.body else { return None };
    match (lie, offer) {
        (Lie::MovesTooLittle, Offer::CopiedRange(copied_range)) => {
            let (second, _) = batches(&copied_range.batches).nth(1)?;
            copied_range.batches = copied_range.batches.slice(second.start..);
        }
        (Lie::MovesWithoutAborts, Offer::CopiedRange(copied_range)) => {
            let is_abort = |record: &Record| record.role == Role::Marker { commit: false };
            copied_range.batches = without(&copied_range.batches, is_abort)?;
        }
        (Lie::MovesWithoutTombstones, Offer::CopiedRange(copied_range)) => {
            let is_tombstone = |record: &Record| record.key.is_some() && record.value.is_none();
            copied_range.batches = without(&copied_range.batches, is_tombstone)?;
        }
        (Lie::MovesWithoutProducers | Lie::MovesWithoutQueues, Offer::StateSnapshot(part)) => {
            let mut state_snapshot = StateSnapshot::decode(&part.bytes).ok()?;
            match lie {
                Lie::MovesWithoutQueues => state_snapshot.queues.clear(),
                // That is an empty list.
                _ => state_snapshot.producers = vec![0; 8],
            }
            part.bytes = state_snapshot.encode();
            part.sum = checksum(&part.bytes);
        }
        _ => return None,
    }
    Some(envelope.encode())
}

/// The batches that have only other records. `None` if no batch is left.
fn without(all: &[u8], is_lost: impl Fn(&Record) -> bool) -> Option<Bytes> {
    let stays =
        |batch: &&[u8]| !wire::stored(batch).is_ok_and(|records| records.iter().all(&is_lost));
    let kept = Vec::from_iter(batches(all).map(|(place, _)| &all[place]).filter(stays)).concat();
    (!kept.is_empty()).then(|| kept.into())
}
