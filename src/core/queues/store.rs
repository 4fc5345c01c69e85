//! The queues of one Raft group after all applied records. A checkpoint stores them as the records
//! that would rebuild this state.

use std::collections::BTreeMap;

use super::ranges::Ranges;
use super::record::{DelayedRange, Edit, ImportedState, QueueId, QueueRecord, RangeState};
use hutong_protocol::model::codec::DecodeError;
use hutong_protocol::model::ids::PartitionKey;

/// The committed state of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    /// See [`QueueRecord::Begin`].
    pub number: u64,
    /// The state of each priority, from the lowest up. There is at least one.
    pub(super) levels: Vec<StoredLevel>,
    /// Set if a mirror has given the queue its state. It outlasts a reset of the queue.
    pub copied: Option<ImportedState>,
    /// How many records were rejected or delivered too often. It is only stored from feature level
    /// 6 on.
    pub(super) dead: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredLevel {
    pub next: i64,
    pub ranges: Ranges<RangeState>,
    pub delayed_ranges: BTreeMap<i64, DelayedRange>,
}

/// The number of offset ranges and delayed ranges that queues keep, which decides how much memory
/// they take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    pub ranges: usize,
    pub delayed_ranges: usize,
}

/// All queues of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStore {
    queues: BTreeMap<QueueId, Queue>,
    /// How many offset ranges and delayed ranges all queues have together.
    places: Footprint,
}

impl Queue {
    pub(super) fn new(number: u64, levels: u8, next: i64) -> Queue {
        let level = StoredLevel { next, ..StoredLevel::default() };
        Queue { number, levels: vec![level; levels.max(1).into()], copied: None, dead: 0 }
    }

    /// The offset before which all records are finished.
    pub fn start(&self) -> i64 {
        let starts = self.levels.iter().flat_map(|level| {
            let delayed_range = level.delayed_ranges.keys().next().copied();
            [Some(level.next), level.ranges.first().map(|(range, _)| range.start), delayed_range]
        });
        starts.flatten().min().expect("it has a lane")
    }

    /// How many records before `end` aren't finished. Each unread offset is taken to have a record.
    pub fn lag(&self, end: i64) -> i64 {
        let unseen = self.levels.iter().map(|level| end - level.next).fold(0, i64::max);
        (unseen + self.listed()).min(end - self.start()).max(0)
    }

    /// How many unfinished records the queue has in offset ranges and delayed ranges.
    pub(super) fn listed(&self) -> i64 {
        let listed = self.levels.iter().map(|level| {
            let delayed: u64 = level
                .delayed_ranges
                .values()
                .map(|delayed_range| u64::from(delayed_range.count))
                .sum();
            (level.ranges.offsets() + delayed) as i64
        });
        listed.sum()
    }

    pub(super) fn has_dying(&self) -> bool {
        let mut ranges = self.levels.iter().flat_map(|level| level.ranges.iter());
        ranges.any(|(_, state)| matches!(state, RangeState::Dying { .. }))
    }

    /// The edits that lead from an empty queue to the unfinished records of this one.
    pub(super) fn edits(&self) -> Vec<(u8, Edit)> {
        let edits = self.levels.iter().zip(0..).flat_map(|(level, index)| {
            let ranges =
                level.ranges.iter().map(|(offsets, state)| Edit::Range(offsets, Some(state)));
            let delayed_ranges = level
                .delayed_ranges
                .iter()
                .map(|(at, delayed_range)| Edit::DelayedRange(*at, Some(*delayed_range)));
            let all = ranges.chain(delayed_ranges).chain([Edit::Next(level.next)]);
            all.map(move |edit| (index, edit))
        });
        edits.collect()
    }

    /// Appends the journal records that would rebuild this queue's state.
    pub(super) fn encode(&self, id: QueueId, out: &mut Vec<u8>) {
        let number = self.number;
        QueueRecord::Begin { id, number, levels: self.levels.len() as u8, offset: 0 }.encode(out);
        let mut edits = self.edits();
        edits.extend((self.dead > 0).then_some((0, Edit::Dead(self.dead))));
        QueueRecord::Change(id, edits).encode(out);
        if let Some(copied) = self.copied {
            QueueRecord::Copied(id, copied).encode(out);
        }
    }

    pub(super) fn places(&self) -> Footprint {
        Footprint {
            ranges: self.levels.iter().map(|level| level.ranges.count()).sum(),
            delayed_ranges: self.levels.iter().map(|level| level.delayed_ranges.len()).sum(),
        }
    }

    pub(super) fn edit(&mut self, (level, edit): (u8, Edit)) -> Result<(), DecodeError> {
        let unknown = || DecodeError::Inconsistent(format!("a queue has no lane {level}"));
        let level = self.levels.get_mut(usize::from(level)).ok_or_else(unknown)?;
        match edit {
            Edit::Next(next) => level.next = next,
            Edit::Range(offsets, state) => {
                if let Some(copied) = &mut self.copied {
                    copied.has_run |=
                        matches!(state, Some(RangeState::Open { deliveries: 1.., .. }));
                }
                level.ranges.remove(offsets.clone());
                if let Some(state) = state {
                    level.ranges.put(offsets, state);
                }
            }
            Edit::DelayedRange(start, Some(delayed_range)) => {
                level.delayed_ranges.insert(start, delayed_range);
            }
            Edit::DelayedRange(start, None) => drop(level.delayed_ranges.remove(&start)),
            Edit::Dead(count) => self.dead = count,
        }
        Ok(())
    }
}

impl QueueStore {
    /// The queue with this id.
    pub fn get(&self, id: QueueId) -> Option<&Queue> {
        self.queues.get(&id)
    }

    /// All queues, in the order of their ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (QueueId, &Queue)> {
        self.queues.iter().map(|(id, queue)| (*id, queue))
    }

    /// The ids of the queues from `first` on.
    pub(crate) fn ids_from(&self, first: QueueId) -> impl Iterator<Item = QueueId> {
        self.queues.range(first..).map(|(id, _)| *id)
    }

    /// The ids of a partition's queues.
    pub(crate) fn ids_of(&self, partition: PartitionKey) -> impl Iterator<Item = QueueId> {
        let all = self.ids_from(QueueId { partition, subscription: 0 });
        all.take_while(move |id| id.partition == partition)
    }

    /// The records that rebuild a partition's queues for its copy in another Raft group.
    pub(crate) fn encode_as(&self, partition: PartitionKey, copy: PartitionKey) -> Vec<u8> {
        let mut out = Vec::new();
        for id in self.ids_of(partition) {
            self.queues[&id].encode(QueueId { partition: copy, ..id }, &mut out);
        }
        out
    }

    /// Replaces a partition's queues by those that [`QueueStore::encode_as`] has written for it.
    pub(crate) fn replace_all_of(
        &mut self,
        partition: PartitionKey,
        records: &[u8],
    ) -> Result<(), DecodeError> {
        let old = Vec::from_iter(self.ids_of(partition));
        old.into_iter().try_for_each(|id| self.apply(QueueRecord::Drop(id)))?;
        self.apply_all(records)
    }

    /// How many offset ranges all queues have together, and how many delayed ranges.
    pub(crate) fn places(&self) -> Footprint {
        self.places
    }

    /// Applies the records of a batch.
    ///
    /// # Errors
    /// Why a record can't be decoded, or doesn't fit. Those before it are applied.
    pub fn apply_all(&mut self, records: &[u8]) -> Result<(), DecodeError> {
        QueueRecord::decode_all(records).try_for_each(|record| self.apply(record?))
    }

    fn apply(&mut self, record: QueueRecord) -> Result<(), DecodeError> {
        let (QueueRecord::Begin { id, .. }
        | QueueRecord::Drop(id)
        | QueueRecord::Change(id, _)
        | QueueRecord::Copied(id, _)) = record;
        let before = self.places_of(id);
        let mut applied = Ok(());
        let unknown = || DecodeError::Inconsistent("a queue has never begun".into());
        match record {
            QueueRecord::Begin { number, levels, offset, .. } => {
                let copied = self.get(id).and_then(|old| old.copied);
                self.queues.insert(id, Queue { copied, ..Queue::new(number, levels, offset) });
            }
            QueueRecord::Copied(_, copied) => {
                self.queues.get_mut(&id).ok_or_else(unknown)?.copied = Some(copied);
            }
            QueueRecord::Drop(_) => drop(self.queues.remove(&id)),
            QueueRecord::Change(_, edits) => {
                let queue = self.queues.get_mut(&id).ok_or_else(unknown)?;
                applied = edits.into_iter().try_for_each(|edit| queue.edit(edit));
            }
        }
        let after = self.places_of(id);
        self.places.ranges = self.places.ranges + after.ranges - before.ranges;
        self.places.delayed_ranges =
            self.places.delayed_ranges + after.delayed_ranges - before.delayed_ranges;
        applied
    }

    pub(super) fn places_of(&self, id: QueueId) -> Footprint {
        self.get(id).map_or(Footprint::default(), Queue::places)
    }

    /// Fits the queues to a catalog that has lost all commands after `version`: drops the queues of
    /// later subscriptions. Otherwise a new subscription could get the key of a lost one, and
    /// inherit its queues.
    pub(crate) fn go_back_to(&mut self, version: u64) {
        let lost = self.iter().map(|(id, _)| id).filter(|id| id.subscription > version);
        for id in lost.collect::<Vec<_>>() {
            self.apply(QueueRecord::Drop(id)).expect("a queue can always be dropped");
        }
        for queue in self.queues.values_mut() {
            queue.number = queue.number.min(version);
            if let Some(copied) = &mut queue.copied {
                copied.number = copied.number.min(version);
            }
        }
    }
}

impl crate::replicated::Store for QueueStore {
    fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|(id, queue)| queue.encode(id, out));
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        *self = QueueStore::default();
        self.apply_all(bytes)
    }
}
