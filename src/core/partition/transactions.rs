//! The transactions of a partition: the open ones, the stable offset and the aborted ones.
//!
//! They change only when an entry is applied, in the same step as the high watermark. So nothing
//! here is undone when a journal is truncated.

use std::collections::BTreeSet;
use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::partition::Partition;
use crate::partition::aborted::AbortedList;
use crate::partition::producers::{LastUse, Sequence};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list};
use hutong_protocol::model::position::{LogIndex, Offset};

pub use crate::partition::aborted::Aborted;

/// The first offset of each open transaction, by its producer id.
pub(super) type OpenOffsets = FxHashMap<i64, Offset>;

/// The state that a partition keeps from its first transaction on.
#[derive(Clone, Debug, Default)]
pub(super) struct Transactions {
    pub(super) open: OpenOffsets,
    /// The open transactions, oldest first.
    by_age: BTreeSet<(Offset, i64)>,
    aborted: AbortedList,
    /// The offset after the last marker that has left `aborted`.
    forgotten: Offset,
    /// The offsets of the latest series of transaction markers with no record between them.
    last_markers: Range<Offset>,
}

impl Transactions {
    /// Returns false if the producer already has an open transaction.
    fn begin(&mut self, producer_id: i64, first: Offset) -> bool {
        *self.open.entry(producer_id).or_insert(first) == first
            && self.by_age.insert((first, producer_id))
    }

    fn oldest(&self) -> Option<Offset> {
        self.by_age.first().map(|(first, _)| *first)
    }
}

impl Partition {
    /// Notes a transactional batch of an entry that is applied. It begins a transaction, unless its
    /// producer has an open one. Begins and ends must come in the order of their offsets, and
    /// before [`Partition::commit`] of their entry.
    pub fn begin_transaction(&mut self, producer_id: i64, first: Offset) {
        self.transactions.get_or_insert_default().begin(producer_id, first);
    }

    /// Notes a transaction marker of an entry that is applied. It ends the producer's open
    /// transaction, if there is one.
    pub(crate) fn end_transaction(&mut self, producer_id: i64, marker: Offset, commit: bool) {
        let all = self.transactions.get_or_insert_default();
        if all.last_markers.end != marker {
            all.last_markers.start = marker;
        }
        all.last_markers.end = Offset(marker.0 + 1);
        let Some(first) = all.open.remove(&producer_id) else { return };
        all.by_age.remove(&(first, producer_id));
        if !commit {
            let later_from = all.oldest().map_or(marker, |oldest| oldest.min(marker));
            all.aborted.push(Aborted { producer_id, first, marker }, later_from);
        }
    }

    /// Forgets the open transactions that begin before an offset. This is for the target of a
    /// partition's move, if it will never get their markers: the source has deleted these, or the
    /// move was cancelled.
    pub(crate) fn forget_open_before(&mut self, offset: Offset) {
        if let Some(all) = &mut self.transactions {
            all.open.retain(|_, first| *first >= offset);
            all.by_age.retain(|(first, _)| *first >= offset);
        }
    }

    /// The last stable offset, before which every transaction has ended. If an open transaction's
    /// first records were deleted, it is the log start.
    #[inline]
    pub fn stable_offset(&self) -> Offset {
        match self.transactions.as_deref().and_then(Transactions::oldest) {
            Some(first) => first.max(self.log_start).min(self.high_watermark),
            None => self.high_watermark,
        }
    }

    /// The high watermark, less the transaction markers right before it. A consumer at this offset
    /// has read all records.
    pub(crate) fn records_end(&self) -> Offset {
        match &self.transactions {
            Some(all) if all.last_markers.end == self.high_watermark => {
                all.last_markers.start.max(self.log_start)
            }
            _ => self.high_watermark,
        }
    }

    /// The producer id and the first offset of each open transaction, oldest first.
    pub fn open_transactions(&self) -> impl Iterator<Item = (i64, Offset)> {
        self.transactions.iter().flat_map(|all| &all.by_age).map(|(first, id)| (*id, *first))
    }

    /// Whether a producer has an open transaction here.
    #[inline]
    pub(crate) fn is_in_transaction(&self, producer_id: i64) -> bool {
        self.transactions.as_ref().is_some_and(|all| all.open.contains_key(&producer_id))
    }

    /// The aborted transactions that begin before `to` and whose marker is at `from` or after it,
    /// in the order of their markers.
    pub fn aborted_by_marker(&self, from: Offset, to: Offset) -> impl Iterator<Item = Aborted> {
        self.transactions.iter().flat_map(move |all| all.aborted.overlapping(from, to))
    }

    /// The aborted transactions that begin before `to` and whose marker is at `from` or after it,
    /// in the order of their first offsets.
    pub fn aborted(&self, from: Offset, to: Offset) -> Vec<Aborted> {
        let mut found: Vec<Aborted> = self.aborted_by_marker(from, to).collect();
        found.sort_unstable_by_key(|aborted| aborted.first);
        found
    }

    /// How many aborted transactions the partition keeps.
    pub fn aborted_count(&self) -> usize {
        self.transactions.as_ref().map_or(0, |all| all.aborted.count())
    }

    /// Forgets the aborted transactions whose marker lies before an offset. Their records must be
    /// gone, or readers would take them for committed ones.
    pub(crate) fn forget_aborted(&mut self, before: Offset) {
        if let Some(all) = &mut self.transactions
            && let Some(marker) = all.aborted.forget(before)
        {
            all.forgotten = Offset(marker.0 + 1);
        }
    }

    /// The offset after the marker of the last aborted transaction that was forgotten. It is 0 if
    /// there is none from the log start on.
    pub fn forgotten(&self) -> Offset {
        let forgotten = self.transactions.as_ref().map(|all| all.forgotten);
        forgotten.filter(|offset| *offset > self.log_start).unwrap_or_default()
    }

    /// Whether the partition has an open transaction or an aborted one, even if that is forgotten.
    pub(crate) fn has_transactions(&self) -> bool {
        self.aborted_count() > 0
            || self.forgotten() > Offset(0)
            || self.open_transactions().next().is_some()
    }

    /// The largest timestamp that producers have given to records. `None` if the partition has had
    /// transactions, since the largest one may then be the broker's timestamp of a marker.
    pub(crate) fn largest_timestamp_of_producers(&self) -> Option<i64> {
        self.largest_timestamp.filter(|_| self.transactions.is_none()).map(|(largest, _)| largest)
    }

    /// Whether a checkpoint needs [`Partition::encode_transactions`].
    pub(crate) fn has_transactions_to_encode(&self) -> bool {
        self.has_transactions() || self.records_end() < self.high_watermark
    }

    /// Remembers a producer's batch that was appended. No producer with an open transaction is
    /// forgotten to make room for it. Returns whether the producer is new.
    #[inline]
    pub fn remember(&mut self, sequence: &Sequence, base_offset: Offset, entry: LogIndex) -> bool {
        let open = self.transactions.as_ref().map(|all| &all.open);
        self.producers.appended_beside(open, sequence, base_offset, entry)
    }

    /// Forgets the producers that were last used no later than `newest`, unless they have an open
    /// transaction. Returns how many.
    pub(crate) fn evict_producers(&mut self, newest: LastUse) -> usize {
        self.producers.evict(newest, self.transactions.as_ref().map(|all| &all.open))
    }

    /// Appends the transactions to a checkpoint.
    pub fn encode_transactions(&self, out: &mut Vec<u8>) {
        let none = Transactions::default();
        let all = self.transactions.as_deref().unwrap_or(&none);
        out.extend(self.records_end().0.to_le_bytes());
        out.extend(self.forgotten().0.to_le_bytes());
        put_list(out, &all.by_age, |out, (first, producer_id)| {
            out.extend(producer_id.to_le_bytes());
            out.extend(first.0.to_le_bytes());
        });
        all.aborted.encode(out);
    }

    /// Reads the transactions of a partition that has come from the same checkpoint.
    ///
    /// # Errors
    /// If the bytes end early, or contradict themselves or the partition.
    pub(crate) fn decode_transactions(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<(), DecodeError> {
        let records_end = Offset(reader.i64()?);
        let forgotten = Offset(reader.i64()?);
        let end = self.high_watermark;
        let misfit = || DecodeError::Inconsistent("transactions don't fit their partition".into());
        if records_end.max(forgotten) > end {
            return Err(misfit());
        }
        let mut all =
            Transactions { forgotten, last_markers: records_end..end, ..Transactions::default() };
        for _ in 0..reader.count("open transactions", usize::MAX)? {
            let producer_id = reader.i64()?;
            let first = Offset(reader.i64()?);
            if !(Offset(0)..end).contains(&first) || !all.begin(producer_id, first) {
                return Err(misfit());
            }
        }
        all.aborted = AbortedList::decode(reader, end)?;
        self.transactions = Some(Box::new(all));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
