//! A log's part in moving a partition between Raft groups. It covers which partitions are closed to
//! clients, the state snapshot of a fenced source partition, the target's adoption of its copy, and
//! the compaction that a partition still needs after it has arrived.

use crate::dense::Cleaned;
use crate::journal::format::RUN_BYTES;
use crate::metadata::{Catalog, PartitionPlacement};
use crate::moves::{Arrival, CopiedRange, Epochs, Fence, MoveRecord, StateSnapshot};
use crate::partition::Partition;
use crate::partition::producers::Producers;
use crate::queues;
use crate::replicated::{Batch, Store};
use crate::shard::log::Log;
use crate::shard::log::arrival_times::Mark;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::states::{Decided, StateKind, Stores};
use hutong_protocol::model::codec::DecodeError;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Term};

impl ControlItem {
    /// A control item with records about moves, and optionally a copied range of batches that goes
    /// into the same entry.
    pub(crate) fn about_moves(
        all: &[MoveRecord],
        copied_range: Option<(PartitionKey, CopiedRange)>,
    ) -> Self {
        let mut records = Vec::new();
        all.iter().for_each(|record| record.encode(&mut records));
        let partition_bytes = copied_range
            .as_ref()
            .map_or(0, |(_, copied_range)| RUN_BYTES + copied_range.batches.len());
        let batch = Batch { number: 0, records, partition_bytes };
        let copied_range = copied_range.map(Box::new);
        ControlItem::State(Decided { copied_range, ..Decided::new(StateKind::Moves, batch) })
    }
}

impl Log {
    /// Whether a move may have closed any partition of this group to clients. This quick check
    /// costs only a few comparisons.
    #[inline]
    pub(crate) fn has_closed(&self, catalog_version: u64) -> bool {
        let moves = &self.stores.moves;
        self.leaders.fencing.is_some()
            || !moves.fences().is_empty()
            || moves.is_ahead_of(catalog_version)
    }

    /// Whether a moving partition is closed to clients, because its copy in the target group may
    /// already have replaced it.
    #[inline]
    pub(crate) fn is_closed(&self, key: PartitionKey, catalog_version: u64) -> bool {
        self.has_closed(catalog_version)
            && (self.leaders.fencing == Some(key)
                || self.stores.moves.fences().contains_key(&key)
                || self.stores.moves.is_ahead_of(catalog_version))
    }

    /// Whether clients may use a partition here, as far as moves go. A deposed leader or a slow
    /// follower may hear that a partition has arrived before it has all its records.
    #[inline]
    pub(crate) fn is_open(&self, placement: &PartitionPlacement, catalog_version: u64) -> bool {
        self.applied.index >= placement.arrived && !self.is_closed(placement.key, catalog_version)
    }

    /// The offset up to which this replica must compact a partition that has moved here, before
    /// anybody may read the records below it. These records may hold values that the source had
    /// already removed to meet `max.compaction.lag.ms`.
    #[inline]
    pub(crate) fn owed_compaction(
        &self,
        partition: &Partition,
        catalog: &Catalog,
    ) -> Option<Offset> {
        let key = partition.key;
        let start = partition.log_start();
        let until = self.stores.moves.source_ends(key).compacted;
        // A partition with records in the bucket isn't compacted, so its consumers would wait in
        // vain.
        let is_owed = start < until
            && self.compacted_until(partition) < until
            && self.settled.packed.end(key) <= start
            && catalog.stored_partition(key)?.0.config.compaction?.has_deadline();
        is_owed.then_some(until)
    }

    /// The offset before which this replica has compacted all records of a partition.
    pub(crate) fn compacted_until(&self, partition: &Partition) -> Offset {
        self.settled.manifest.cleaned(partition.key).map_or(Offset(0), Cleaned::until)
    }

    /// The offset before which compaction may have removed records from this replica. It is above
    /// [`Log::compacted_until`] while a round of compaction has only replaced the partition's first
    /// blocks.
    pub(crate) fn compaction_reach(&self, partition: &Partition) -> Offset {
        let key = partition.key;
        let manifest = &self.settled.manifest;
        let first = manifest.blocks_from(key, partition.log_start()).first();
        let of_round = first.map(|block| manifest.files()[&block.file].compacted_until(key));
        self.compacted_until(partition).max(of_round.unwrap_or_default())
    }

    /// Whether records about moves wait to be appended or applied. A leader makes its next decision
    /// about a move only once none do, so that the applied state in the store is up to date.
    pub(crate) fn has_unapplied_moves(&self) -> bool {
        self.unapplied_items().chain(&self.control).any(
            |item| matches!(item, ControlItem::State(decided) if decided.kind == StateKind::Moves),
        )
    }

    /// Queues records about moves for the journal, and optionally a copied range of batches for the
    /// same entry.
    pub(crate) fn record_moves(
        &mut self,
        all: &[MoveRecord],
        copied_range: Option<(PartitionKey, CopiedRange)>,
    ) {
        self.control.push(ControlItem::about_moves(all, copied_range));
    }

    /// Fences a moving partition, which closes it to clients. Its queues' pending state changes and
    /// all pending dead letters for it are queued first, so they precede the fence in the journal.
    pub(crate) fn fence(&mut self, key: PartitionKey, fence: Fence, has_deadline: bool) {
        self.take_decisions::<queues::QueueLeader>();
        self.leaders.fencing = Some(key);
        let deadline = has_deadline.then_some(MoveRecord::HasDeadline(key));
        self.record_moves(
            &Vec::from_iter(deadline.into_iter().chain([MoveRecord::Fenced(key, fence)])),
            None,
        );
    }

    /// The state snapshot of a moving partition, which its copy needs besides the batches. The
    /// partition's fence must be applied.
    pub(crate) fn state_snapshot(
        &self,
        partition: &Partition,
        placement: PartitionPlacement,
        copy: PartitionKey,
    ) -> StateSnapshot {
        let end = partition.high_watermark();
        let mut producers = Vec::new();
        partition.encode_producers(end, &mut producers);
        let starts = self.epochs_of(partition, placement).starts();
        let opened = |(producer_id, _)| self.stores.transactions.opened(producer_id).cloned();
        StateSnapshot {
            log_start: partition.log_start(),
            epochs: Epochs { starts, end },
            producers,
            queues: self.stores.queues.encode_as(partition.key, copy),
            arrival_times: self.stores.arrival_times.encode_as(partition.key, copy),
            open: partition.open_transactions().filter_map(opened).collect(),
        }
    }

    /// The leader epochs of a partition's records.
    pub(crate) fn epochs_of<'a>(
        &'a self,
        partition: &'a Partition,
        placement: PartitionPlacement,
    ) -> LeaderEpochs<'a> {
        let inherited = match self.stores.moves.arrivals().get(&partition.key) {
            Some(Arrival::Adopted { term, epochs, inherited, .. }) => {
                let end = Offset(epochs.end.0 + i64::from(*inherited));
                Some(BroughtEpochs { arrived: *term, starts: &epochs.starts, end })
            }
            _ => None,
        };
        LeaderEpochs { partition, placement, current: self.replica.term(), inherited }
    }
}

/// The leader epochs of a partition, as clients know them. A moved record keeps its epoch, although
/// the partition lists it under the term in which it was copied.
pub(crate) struct LeaderEpochs<'a> {
    partition: &'a Partition,
    placement: PartitionPlacement,
    current: Term,
    inherited: Option<BroughtEpochs<'a>>,
}

/// The leader epochs of the records that a partition has brought from other groups.
#[derive(Clone, Copy)]
struct BroughtEpochs<'a> {
    /// The Raft term of this group in which the partition has arrived.
    arrived: Term,
    starts: &'a [(i32, Offset)],
    /// The end offset in the state snapshot, plus one for each open transaction that has moved with
    /// the partition. Such a transaction's marker has no leader epoch until the move has finished.
    /// A consumer that has read past the marker still names the source's last epoch, and would see
    /// a truncation if that epoch ended earlier.
    end: Offset,
}

impl BroughtEpochs<'_> {
    /// The leader epoch of the record at an offset, if it is one of these records.
    fn at(&self, offset: Offset) -> Option<i32> {
        let begun = self.starts.iter().rfind(|(_, start)| *start <= offset);
        begun.filter(|_| offset < self.end).map(|(epoch, _)| *epoch)
    }

    /// The largest epoch up to `asked` that has records, or `asked` itself if none has. Also
    /// returns the offset at which the next epoch begins.
    fn end_of(&self, asked: i32) -> (i32, Offset) {
        let (before, after) =
            self.starts.split_at(self.starts.partition_point(|(epoch, _)| *epoch <= asked));
        let epoch = before.last().map_or(asked, |(epoch, _)| *epoch);
        (epoch, after.first().map_or(self.end, |(_, start)| *start))
    }
}

impl LeaderEpochs<'_> {
    /// The partition's current leader epoch.
    pub fn current(&self) -> i32 {
        self.placement.epoch(self.current)
    }

    /// The epoch of the record at an offset. For an empty partition, it is the epoch that the next
    /// record will get.
    pub fn at(&self, offset: Offset) -> i32 {
        let term = self.partition.epoch_at(offset).or_else(|| self.partition.first_epoch());
        let own = || self.placement.epoch(term.unwrap_or(self.current));
        self.inherited.and_then(|epochs| epochs.at(offset)).unwrap_or_else(own)
    }

    /// The answer to Kafka's OffsetForLeaderEpoch: see [`Partition::end_of_epoch`].
    pub fn end_of(&self, asked: i32) -> Option<(i32, Offset)> {
        let term = self.placement.term_of(asked)?;
        match self.inherited {
            Some(epochs) if term < epochs.arrived => {
                let (epoch, end) = epochs.end_of(asked);
                Some((epoch, end.min(self.partition.log_end())))
            }
            _ => {
                let (term, end) = self.partition.end_of_epoch(term, self.current)?;
                Some((self.placement.epoch(term).min(asked), end))
            }
        }
    }

    /// Each epoch that has records, with its first offset.
    fn starts(&self) -> Vec<(i32, Offset)> {
        let start = self.partition.log_start();
        let end = self.partition.high_watermark();
        let inherited = self
            .inherited
            .iter()
            .flat_map(|epochs| epochs.starts.iter().map(|(_, offset)| *offset).chain([epochs.end]));
        let own = self.partition.epochs_behind(start).iter().map(|epoch| epoch.offset);
        let mut offsets = Vec::from_iter(inherited.chain(own).chain([start]));
        offsets.retain(|offset| (start..end).contains(offset));
        offsets.sort_unstable();
        let mut starts = Vec::from_iter(offsets.into_iter().map(|at| (self.at(at), at)));
        starts.dedup_by_key(|(epoch, _)| *epoch);
        starts
    }
}

/// Decodes the producers and the queues in a moving partition's state snapshot.
///
/// # Errors
/// If these or the arrival times can't be decoded.
pub(crate) fn contents(
    state_snapshot: &StateSnapshot,
) -> Result<(Producers, queues::QueueStore), DecodeError> {
    let mut queues = queues::QueueStore::default();
    queues.load(&state_snapshot.queues)?;
    Mark::decode_all(&state_snapshot.arrival_times).try_for_each(|record| record.map(drop))?;
    Ok((Producers::decode(&state_snapshot.producers)?, queues))
}

impl Stores {
    /// Applies records about moves. The stores change alike on all replicas, even on one that
    /// already knows that the partition was deleted.
    pub(super) fn apply_moves(
        &mut self,
        records: &[u8],
        partitions: &mut Partitions,
    ) -> Result<(), DecodeError> {
        for record in MoveRecord::decode_all(records) {
            let record = record?;
            // A replica keeps the copy of a cancelled move until its own catalog shows the
            // cancellation. If it becomes the leader before then, it must not mistake the copy's
            // open transactions for those of its own group.
            if let MoveRecord::Forgotten(key) = record
                && self.moves.is_copying(key)
                && let Some(copy) = partitions.by_key_mut(key)
            {
                copy.forget_open_before(copy.high_watermark());
            }
            let Some((key, state_snapshot)) = self.moves.apply(record)? else { continue };
            self.queues.replace_all_of(key, &state_snapshot.queues)?;
            self.arrival_times.replace_all_of(key, &state_snapshot.arrival_times)?;
            let producers = Producers::decode(&state_snapshot.producers)?;
            partitions.producers_at_most += producers.len();
            if let Some(partition) = partitions.by_key_mut(key) {
                partition.trim(state_snapshot.log_start);
                partition.forget_open_before(state_snapshot.log_start);
                partition.producers.inherit(producers, state_snapshot.epochs.end);
            }
        }
        Ok(())
    }
}

/// Estimates a partition's size in bytes, and how many of these bytes a copy lacks that ends at the
/// offset `copied`.
pub(crate) fn sizes(log: &Log, partition: &Partition, copied: Option<Offset>) -> (u64, u64) {
    let kept = log.kept(partition);
    let start = partition.log_start();
    let end = partition.high_watermark();
    let local_start = log.settled.local_start(partition).min(end);
    let share = |bytes: u64, of: i64, among: i64| {
        (u128::from(bytes) * of.max(0) as u128 / among.max(1) as u128) as u64
    };
    // Records that are both on the disk and in the bucket count once.
    let packed = log.settled.packed.end(partition.key).max(local_start);
    let bytes = kept.bytes + share(kept.packed_bytes, local_start.0 - start.0, packed.0 - start.0);
    let next = copied.map_or(start, |copied| copied.max(start));
    (bytes, share(bytes, end.0 - next.0, end.0 - start.0))
}
