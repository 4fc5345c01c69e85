//! Checks at a move's target whether an offer continues the copy, and is valid. No replica can
//! refuse a committed entry, so all checks come before the offer is appended.

use super::copied_ranges;
use crate::journal::format::checksum;
use crate::metadata::Move;
use crate::moves::{
    Arrival, CopiedRange, Header, MoveRecord, Offer, StateSnapshot, StateSnapshotPart,
};
use crate::partition::Partition;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::{Log, moves};
use crate::transactions::Opened;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::position::Offset;

/// An offer that has passed the checks, in the form in which it is appended to the journal.
#[derive(Debug)]
pub(super) struct Fitting {
    log_start: Offset,
    records: Vec<MoveRecord>,
    copied_range: Option<CopiedRange>,
    /// The partition's open transactions, if this offer completes the state snapshot.
    pub open: Vec<Opened>,
}

impl Fitting {
    /// Checks an offer. `None` if it doesn't continue the copy, because it is a repeat or too
    /// early.
    ///
    /// # Errors
    /// Why the move must be cancelled.
    pub fn of(
        log: &Log,
        moving: &Move,
        Header { log_start, ends, .. }: Header,
        offer: Offer,
        has_deadline: bool,
    ) -> Result<Option<Fitting>, Cancellation> {
        let key = moving.copy;
        let store = &log.stores.moves;
        let Some(copy) = log.partitions.by_key(key) else { return Ok(None) };
        if let Some(&Arrival::Adopted { attempt, inherited: 1.., .. }) = store.arrivals().get(&key)
        {
            let is_over = attempt < moving.attempt;
            return if is_over { Err(Cancellation::Interrupted) } else { Ok(None) };
        }
        let is_unnoted = has_deadline && !store.deadlines().contains_key(&key);
        let mut records = Vec::from_iter(is_unnoted.then_some(MoveRecord::HasDeadline(key)));
        let ends = ends.merged(store.source_ends(key));
        records
            .extend((ends != store.source_ends(key)).then_some(MoveRecord::SourceEnds(key, ends)));
        let mut fitting = Fitting { log_start, records, copied_range: None, open: Vec::new() };
        let bytes = match offer {
            Offer::CopiedRange(copied_range) if fits(&copied_range, copy)? => {
                fitting
                    .records
                    .extend((!store.is_copying(key)).then_some(MoveRecord::Copying(key)));
                fitting.copied_range.insert(copied_range).batches.len()
            }
            Offer::StateSnapshot(part) if part.attempt >= moving.attempt => {
                let Some(open) = follows(&part, log, copy)? else { return Ok(None) };
                let bytes = part.bytes.len();
                fitting.open = open;
                fitting.records.push(MoveRecord::StateSnapshot(key, log.replica.term(), part));
                bytes
            }
            // An empty offer only brings the source's log start. The copy of a blocked move needs
            // that, since it has no retention of its own. So a full disk doesn't cancel the move
            // here: the journal still takes a log start if that frees a file.
            Offer::Nothing => return Ok(Some(Fitting { records: Vec::new(), ..fitting })),
            _ => return Ok(None),
        };
        if log.refuses_records(bytes) { Err(Cancellation::NoSpace) } else { Ok(Some(fitting)) }
    }

    /// Queues the offer for the journal.
    pub fn queue(self, log: &mut Log, key: PartitionKey) {
        let Some(copy) = log.partitions.by_key(key) else { return };
        let offset = self.log_start.min(copy.high_watermark());
        // Offers are repeated even while the journal takes no entries, so avoid queueing the same
        // log start again and again.
        let is_queued = log.control.iter().any(|item| {
            matches!(item, ControlItem::LogStart { partition, offset: queued, .. }
                if *partition == key && *queued >= offset)
        });
        if offset > copy.log_start() && !is_queued {
            log.control.push(ControlItem::LogStart { partition: key, offset, request: None });
        }
        if !self.records.is_empty() || self.copied_range.is_some() {
            log.record_moves(
                &self.records,
                self.copied_range.map(|copied_range| (key, copied_range)),
            );
        }
    }
}

fn fits(copied_range: &CopiedRange, copy: &Partition) -> Result<bool, Cancellation> {
    match copied_range.from == copy.log_end() {
        true if !copied_ranges::is_intact(copied_range) => Err(Cancellation::Misfit),
        fits => Ok(fits),
    }
}

/// Checks a part of a state snapshot. `None` unless it is the next part. The last part must
/// complete a snapshot that matches the copy. For that part, the result has the partition's open
/// transactions, and for earlier parts it is empty.
fn follows(
    part: &StateSnapshotPart,
    log: &Log,
    copy: &Partition,
) -> Result<Option<Vec<Opened>>, Cancellation> {
    let draft = log.stores.moves.draft(copy.key).filter(|draft| draft.is_followed_by(part));
    let earlier = match (log.stores.moves.arrivals().get(&copy.key), draft) {
        // The move may already have finished with this attempt, so a delayed snapshot must not
        // replace the adopted state.
        (Some(Arrival::Adopted { attempt, .. }), _) if *attempt >= part.attempt => return Ok(None),
        _ if part.at == 0 => &[][..],
        (_, Some(draft)) => &draft.bytes,
        (_, None) => return Ok(None),
    };
    if !part.is_last {
        return Ok(Some(Vec::new()));
    }
    let bytes = [earlier, &part.bytes].concat();
    let state_snapshot =
        StateSnapshot::decode(&bytes).ok().filter(|_| checksum(&bytes) == part.sum);
    let state_snapshot = state_snapshot.ok_or(Cancellation::Misfit)?;
    if state_snapshot.epochs.end != copy.log_end() {
        return Ok(None);
    }
    let (_, queues) = moves::contents(&state_snapshot).or(Err(Cancellation::Misfit))?;
    // Ignore transactions that begin before the log start. They only look open because their
    // markers were deleted before they were copied, and their records are deleted, too.
    let open = copy.open_transactions().filter(|(_, first)| *first >= state_snapshot.log_start);
    let open = Vec::from_iter(open.map(|(producer_id, _)| producer_id));
    let is_listed = |id: &i64| state_snapshot.open.iter().any(|opened| opened.producer.id == *id);
    if !open.iter().all(is_listed) || queues.iter().any(|(id, _)| id.partition != copy.key) {
        return Err(Cancellation::Misfit);
    }
    let others = log.stores.queues.iter().len() - log.stores.queues.ids_of(copy.key).count();
    match queues.iter().len() {
        count @ 1.. if others + count > log.queue_bounds().queues => {
            Err(Cancellation::TooManyQueues)
        }
        // An open transaction whose first records were deleted doesn't appear in the copy. The
        // snapshot is then not taken, and the move waits until that transaction ends.
        _ => Ok((open.len() == state_snapshot.open.len()).then_some(state_snapshot.open)),
    }
}
