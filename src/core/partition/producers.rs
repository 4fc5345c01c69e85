//! The idempotent producers of a partition (KIP-98), with the last batches of each.
//!
//! A producer numbers its records for each partition. A batch that already exists is answered with
//! its old offset. A batch that would leave a gap is left to the shard's `log/gaps`. The other
//! rules are those of Kafka's `ProducerAppendInfo`.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use crate::partition::transactions::OpenOffsets;
use hutong_protocol::limits::{PRODUCER_BATCHES_REMEMBERED, PRODUCERS_PER_PARTITION_MAX};
use hutong_protocol::model::position::{LogIndex, Offset};

/// The producer of a batch, and the sequence numbers of its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    pub producer_id: i64,
    pub epoch: i16,
    /// The number of the first record.
    pub first: i32,
    /// How many records the batch has, at least 1.
    pub count: i32,
}

impl Sequence {
    /// The number of the last record. After `i32::MAX` comes 0.
    pub fn last(&self) -> i32 {
        ((i64::from(self.first) + i64::from(self.count) - 1) % (1 << 31)) as i32
    }
}

/// The result of checking the sequence numbers of an idempotent producer's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceCheck {
    Append,
    /// The batch already exists, at this offset.
    Duplicate(Offset),
    /// The batch neither follows the producer's last batch, nor begins its numbers at 0.
    Gap,
    /// A newer instance of this producer has already written.
    Fenced,
}

/// The producers of one partition.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    by_id: FxHashMap<i64, ProducerState>,
    /// The candidates for eviction, least recently active first, each as the offset of its last
    /// batch and its id. The list is built when `by_id` is full, and is empty before that. If a
    /// producer has sent another batch since, its item is outdated and is skipped.
    silent: VecDeque<(Option<Offset>, i64)>,
}

/// The coordinator epoch of a producer that has no transaction marker yet. Kafka uses the same
/// value.
pub(crate) const NO_MARKER: i32 = -1;

/// The epoch of a producer and its last batches, oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    pub epoch: i16,
    /// The coordinator epoch in the producer's last transaction marker, or `NO_MARKER`. Checkpoints
    /// don't store it.
    pub coordinator_epoch: i32,
    pub batches: VecDeque<Remembered>,
    /// The entry of the last batch. Checkpoints don't store it, so it is 0 for a batch before one.
    pub last_entry: LogIndex,
}

/// Orders the producers of all partitions of a Raft group by their last batches, the oldest first.
/// It has the batch's entry, and the producer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LastUse(LogIndex, i64);

impl ProducerState {
    fn last_offset(&self) -> Option<Offset> {
        self.batches.back().map(|batch| batch.base_offset)
    }

    /// Adds the newest batch. If its numbers go back, the leader had forgotten the producer, so the
    /// earlier batches are forgotten here, too. Otherwise this member, as the next leader, would
    /// answer the following batches as duplicates, and then find a gap behind them.
    fn remember(&mut self, batch: Remembered) {
        if self.batches.back().is_some_and(|newest| !is_ahead(batch.first, newest.last)) {
            self.batches.clear();
        }
        if self.batches.len() == PRODUCER_BATCHES_REMEMBERED {
            self.batches.pop_front();
        }
        self.batches.push_back(batch);
    }
}

/// The first and last sequence numbers and the offset of a batch that was appended. They identify a
/// retry of that batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remembered {
    pub first: i32,
    pub last: i32,
    pub base_offset: Offset,
}

impl Producers {
    /// Checks a batch's sequence numbers before it is appended.
    pub fn judge(&self, sequence: &Sequence) -> SequenceCheck {
        let known = self.by_id.get(&sequence.producer_id);
        let Some(producer) = known.filter(|producer| sequence.epoch <= producer.epoch) else {
            return if sequence.first == 0 { SequenceCheck::Append } else { SequenceCheck::Gap };
        };
        if sequence.epoch < producer.epoch {
            return SequenceCheck::Fenced;
        }
        let last = sequence.last();
        for batch in &producer.batches {
            if batch.first == sequence.first && batch.last == last {
                return SequenceCheck::Duplicate(batch.base_offset);
            }
        }
        match producer.batches.back() {
            Some(batch) if !follows(batch.last, sequence.first) => SequenceCheck::Gap,
            _ => SequenceCheck::Append,
        }
    }

    /// Returns the offset of the producer's last batch, if the new batch has a later epoch or later
    /// sequence numbers than that one.
    pub(crate) fn jumps_from(&self, sequence: &Sequence) -> Option<Offset> {
        let producer = self.by_id.get(&sequence.producer_id)?;
        let last = producer.batches.back()?;
        let is_later = sequence.epoch > producer.epoch
            || (sequence.epoch == producer.epoch && is_ahead(sequence.first, last.last));
        is_later.then_some(last.base_offset)
    }

    /// Remembers a batch that was appended.
    pub fn appended(&mut self, sequence: &Sequence, base_offset: Offset) {
        self.appended_beside(None, sequence, base_offset, LogIndex(0));
    }

    /// Remembers a batch that was appended, in a partition that may have open transactions. Returns
    /// whether its producer is new.
    pub(super) fn appended_beside(
        &mut self,
        open: Option<&OpenOffsets>,
        sequence: &Sequence,
        base_offset: Offset,
        entry: LogIndex,
    ) -> bool {
        let is_new = !self.by_id.contains_key(&sequence.producer_id);
        if is_new {
            self.make_room(open);
        }
        let producer = self.by_id.entry(sequence.producer_id).or_insert_with(|| ProducerState {
            epoch: sequence.epoch,
            coordinator_epoch: NO_MARKER,
            batches: VecDeque::new(),
            last_entry: entry,
        });
        producer.last_entry = entry;
        if producer.epoch != sequence.epoch {
            producer.epoch = sequence.epoch;
            producer.batches.clear();
        }
        producer.remember(Remembered { first: sequence.first, last: sequence.last(), base_offset });
        is_new
    }

    /// Notes the coordinator epoch of a producer's transaction marker, when the marker's entry is
    /// applied.
    pub fn marked(&mut self, producer_id: i64, coordinator_epoch: i32) {
        if let Some(producer) = self.by_id.get_mut(&producer_id) {
            producer.coordinator_epoch = coordinator_epoch;
        }
    }

    /// Forgets the batches from `end` on. A producer never has more unanswered batches than are
    /// remembered. So any earlier batch that it may send again is still known.
    pub fn truncate(&mut self, end: Offset) {
        self.silent.clear();
        self.by_id.retain(|_, producer| {
            while producer.batches.back().is_some_and(|batch| batch.base_offset >= end) {
                producer.batches.pop_back();
            }
            !producer.batches.is_empty()
        });
    }

    /// Evicts the least recently active producers until a new one has room. The producers are
    /// sorted again only after each one in `silent` was evicted or has sent another batch. So a new
    /// producer costs about the same, however many there are.
    ///
    /// Producers with an open transaction are never evicted, and don't count towards the limit.
    fn make_room(&mut self, open: Option<&OpenOffsets>) {
        while self.by_id.len() >= PRODUCERS_PER_PARTITION_MAX + open.map_or(0, OpenOffsets::len) {
            let Some((last, id)) = self.silent.pop_front() else {
                let all = self.by_id.iter().map(|(id, producer)| (producer.last_offset(), *id));
                let mut all: Vec<_> = all.collect();
                all.sort_unstable();
                self.silent = all.into();
                continue;
            };
            if self.by_id.get(&id).is_some_and(|producer| producer.last_offset() == last)
                && !open.is_some_and(|open| open.contains_key(&id))
            {
                self.by_id.remove(&id);
            }
        }
    }

    /// Forgets the producers whose last batch lies before an offset, unless they have an open
    /// transaction. Returns how many.
    pub(super) fn forget(&mut self, before: Offset, open: Option<&OpenOffsets>) -> usize {
        self.keep(open, |_, producer| producer.last_offset() >= Some(before))
    }

    /// Like `forget`, for the producers that were last used no later than `newest`.
    pub(super) fn evict(&mut self, newest: LastUse, open: Option<&OpenOffsets>) -> usize {
        self.keep(open, |id, producer| LastUse(producer.last_entry, id) > newest)
    }

    /// The last use of each producer, in no order.
    pub(crate) fn last_uses(&self) -> impl Iterator<Item = LastUse> {
        self.by_id.iter().map(|(id, producer)| LastUse(producer.last_entry, *id))
    }

    fn keep(
        &mut self,
        open: Option<&OpenOffsets>,
        stays: impl Fn(i64, &ProducerState) -> bool,
    ) -> usize {
        let count = self.by_id.len();
        self.by_id.retain(|id, producer| {
            stays(*id, producer) || open.is_some_and(|open| open.contains_key(id))
        });
        self.by_id.shrink_to(2 * self.by_id.len());
        self.silent = VecDeque::new();
        count - self.by_id.len()
    }

    /// For a partition that has moved here from another group: replaces the state of all batches
    /// before `end` with the producers of the `source`. A follower may have appended later batches
    /// already, and these stay.
    pub(crate) fn inherit(&mut self, source: Producers, end: Offset) {
        for (id, mut own) in std::mem::replace(self, source).by_id {
            own.batches.retain(|batch| batch.base_offset >= end);
            if own.batches.is_empty() {
                continue;
            }
            if let Some(earlier) = self.by_id.remove(&id).filter(|it| it.epoch == own.epoch) {
                for batch in std::mem::replace(&mut own.batches, earlier.batches) {
                    own.remember(batch);
                }
            }
            self.by_id.insert(id, own);
        }
    }

    /// Whether a batch of this producer is remembered.
    pub(crate) fn knows(&self, producer_id: i64) -> bool {
        self.by_id.contains_key(&producer_id)
    }

    /// How many producers are known.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All producers, by ascending id.
    pub fn sorted(&self) -> Vec<(i64, &ProducerState)> {
        let mut all: Vec<_> = self.by_id.iter().map(|(id, producer)| (*id, producer)).collect();
        all.sort_unstable_by_key(|(id, _)| *id);
        all
    }

    pub(super) fn insert(&mut self, id: i64, producer: ProducerState) {
        self.by_id.insert(id, producer);
    }
}

/// Whether a sequence number comes after `other`. The numbers wrap around, so a distance of less
/// than half their range counts as ahead.
pub(crate) fn is_ahead(number: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(number.wrapping_sub(other) & i32::MAX))
}

fn follows(last: i32, next: i32) -> bool {
    next == if last == i32::MAX { 0 } else { last + 1 }
}
