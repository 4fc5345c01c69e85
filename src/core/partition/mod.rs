//! A partition as consumers see it: its offsets, batches, producers and transactions.
//!
//! A partition owns no bytes. It is an index over its group's journal, so ten thousand partitions
//! cost as many disk writes as ten. This module knows nothing of Kafka's protocol.
//!
//! `index` finds the place of an offset in the journal, and `older_runs` in the older entries of
//! the journal cache. `producers` has the state of idempotent producers, and `silence` finds those
//! that have expired. `checkpoint` encodes a partition for a checkpoint. `transactions` has the
//! partition's open transactions and its last stable offset, and `aborted` the packed list of
//! aborted ones.

use crate::partition::index::{Index, IndexEntry, RunPlace};
use crate::partition::producers::Producers;
use crate::partition::silence::Silence;
use crate::partition::transactions::Transactions;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position, Term};
use hutong_protocol::model::time::Wallclock;

mod aborted;
mod checkpoint;
pub mod index;
pub(crate) mod older_runs;
pub mod producers;
mod silence;
pub mod transactions;

/// One partition. `log_start <= high_watermark <= log_end` always holds.
#[derive(Clone, Debug)]
pub struct Partition {
    pub key: PartitionKey,
    log_start: Offset,
    high_watermark: Offset,
    log_end: Offset,
    pub index: Index,
    pub producers: Producers,
    silence: Silence,
    /// Absent until the first transaction, so that other partitions only pay for the pointer.
    transactions: Option<Box<Transactions>>,
    epochs: Vec<EpochStart>,
    /// The largest timestamp of all records, and the base offset of the batch that has it.
    largest_timestamp: Option<(i64, Offset)>,
    /// On the leader: the journal already notes an arrival time that covers the late records which
    /// arrive up to this time. A record is late if its timestamp is already old when it arrives.
    pub(crate) marked_until: Wallclock,
}

/// The first offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochStart {
    pub term: Term,
    pub offset: Offset,
}

impl Partition {
    /// A partition without records.
    pub fn new(key: PartitionKey) -> Partition {
        Partition {
            key,
            log_start: Offset(0),
            high_watermark: Offset(0),
            log_end: Offset(0),
            index: Index::default(),
            producers: Producers::default(),
            silence: Silence::default(),
            transactions: None,
            epochs: Vec::new(),
            largest_timestamp: None,
            marked_until: Wallclock(0),
        }
    }

    /// Adds a run that was appended to the journal in `term`.
    pub fn append(&mut self, term: Term, run: RunPlace) {
        assert_eq!(run.base_offset, self.log_end, "offsets are dense");
        if self.epochs.last().is_none_or(|last| last.term < term) {
            self.epochs.push(EpochStart { term, offset: run.base_offset });
        }
        if self.largest_timestamp.is_none_or(|(largest, _)| run.max_timestamp > largest) {
            self.largest_timestamp = Some((run.max_timestamp, run.base_offset));
        }
        self.log_end = Offset(run.last_offset.0 + 1);
        self.index.append(run);
    }

    /// Removes the records in journal entries from `cut` on. `end` is the new log end, and `bytes`
    /// is the size of these records. None of them was committed.
    pub fn truncate(&mut self, cut: Position, end: Offset, bytes: u64) {
        assert!(self.high_watermark <= end && end <= self.log_end, "a cut keeps what is committed");
        self.log_end = end;
        self.index.truncate(cut, bytes);
        self.producers.truncate(end);
        self.marked_until = Wallclock(0);
        while self.epochs.last().is_some_and(|epoch| epoch.offset >= end) {
            self.epochs.pop();
        }
        self.largest_timestamp = self.largest_timestamp.filter(|(_, batch)| *batch < end);
        if self.largest_timestamp.is_none() {
            self.largest_timestamp = self.index.largest_recent_timestamp(self.log_start, end);
        }
    }

    /// Moves the high watermark up to `end`: the records before it are committed, so consumers may
    /// read them.
    pub fn commit(&mut self, end: Offset) {
        assert!(end <= self.log_end, "only what is appended is committed");
        self.high_watermark = self.high_watermark.max(end);
    }

    /// Moves the log start forward, but never past the high watermark. Returns whether it has
    /// moved.
    pub fn trim(&mut self, to: Offset) -> bool {
        let to = to.min(self.high_watermark);
        if to <= self.log_start {
            return false;
        }
        self.log_start = to;
        self.index.trim(to);
        self.forget_aborted(to);
        if self.largest_timestamp.is_some_and(|(_, batch)| batch < to) {
            self.largest_timestamp = self.index.largest_recent_timestamp(to, self.log_end);
        }
        let keep = self.epochs.partition_point(|epoch| epoch.offset <= to).saturating_sub(1);
        self.epochs.drain(..keep);
        if let Some(first) = self.epochs.first_mut() {
            first.offset = first.offset.max(to);
        }
        // A partition without records keeps no list of epochs, since no offset belongs to any of
        // them.
        if self.log_start == self.log_end {
            self.epochs.clear();
        }
        true
    }

    /// The first offset that still exists.
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The offset after the last record that consumers may read.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The offset of the next record.
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Whether the partition never had a record.
    pub fn is_new(&self) -> bool {
        self.log_end == Offset(0)
    }

    /// The oldest journal position that this partition still needs, if any.
    pub fn oldest_position(&self) -> Option<Position> {
        self.position_from(self.log_start)
    }

    /// The oldest journal position that this partition would need if its log began at this offset.
    pub(crate) fn position_from(&self, start: Offset) -> Option<Position> {
        let from = self.journal_from().max(start);
        if from < self.log_end { self.index.position_of(from) } else { None }
    }

    /// The first offset that is found in the journal. Earlier records are settled.
    pub fn journal_from(&self) -> Offset {
        self.index.first_offset().unwrap_or(self.log_end).max(self.log_start)
    }

    /// Roughly how many bytes the partition has in the journal from an offset on.
    pub(crate) fn journal_bytes_from(&self, offset: Offset) -> u64 {
        let from = self.journal_from().max(offset);
        if from < self.log_end { self.index.bytes_from(from) } else { 0 }
    }

    /// Notes that the records before `next` are settled, so that the journal needn't keep them.
    /// Their runs from `older_start` on stay listed, since they are still in the journal cache.
    pub fn release(&mut self, next: IndexEntry, older_start: Option<Position>) {
        self.index.release(next, self.log_end, older_start.unwrap_or(next.entry));
    }

    /// The largest timestamp, and the offset from which to search for its record. `None` if the
    /// partition is empty. Also `None` if that record was deleted and no later one is known, as
    /// after a restart.
    pub fn largest_timestamp(&self) -> Option<(i64, Offset)> {
        if self.log_start < self.log_end { self.largest_timestamp } else { None }
    }

    /// The leader epoch of the first record. `None` if there is no record.
    pub fn first_epoch(&self) -> Option<Term> {
        self.epochs.first().map(|epoch| epoch.term)
    }

    /// The leader epoch of the record at an offset.
    pub fn epoch_at(&self, offset: Offset) -> Option<Term> {
        self.epochs.iter().rfind(|epoch| epoch.offset <= offset).map(|epoch| epoch.term)
    }

    /// The leader epochs that begin after an offset.
    pub(crate) fn epochs_behind(&self, offset: Offset) -> &[EpochStart] {
        &self.epochs[self.epochs.partition_point(|epoch| epoch.offset <= offset)..]
    }

    /// Where an epoch ended, as Kafka's OffsetForLeaderEpoch asks. That is the beginning of the
    /// next epoch with records, or the log end. Also returns the largest epoch up to `asked` that
    /// has records, or `asked` itself if none has.
    ///
    /// `current` is the epoch in which the partition is led, whether or not it has records yet.
    /// `None` if `asked` is larger, since this node doesn't know such an epoch.
    pub(crate) fn end_of_epoch(&self, asked: Term, current: Term) -> Option<(Term, Offset)> {
        if asked > current {
            return None;
        }
        let after = self.epochs.partition_point(|epoch| epoch.term <= asked);
        let end = self.epochs.get(after).map_or(self.log_end, |next| next.offset);
        let known = if asked < current { self.epochs[..after].last() } else { None };
        Some((known.map_or(asked, |epoch| epoch.term), end))
    }
}

#[cfg(test)]
mod tests;
