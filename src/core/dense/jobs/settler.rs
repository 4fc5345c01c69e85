//! A *settler* tracks one partition while a job moves its records from the journal to dense files.

use std::ops::Range;

use crate::dense::Class;
use crate::dense::outline::Run;
use crate::partition::{EpochStart, Partition};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position, Term};

/// One partition's progress in a settle job. The job advances `next`, `bytes_before` and
/// `max_timestamp`.
#[derive(Clone, Debug)]
pub struct Settler {
    pub key: PartitionKey,
    pub class: Class,
    /// The job settles the partition's runs from this journal position on, and skips earlier ones.
    pub from: Position,
    /// The offset of the partition's next record that isn't settled.
    pub next: Offset,
    /// The size of the partition's records before `next`, or `u64::MAX` if that is unknown.
    pub bytes_before: u64,
    pub max_timestamp: i64,
    /// The first offset of the partition that must be copied. Dense files already have the earlier
    /// records.
    pub copy_from: Offset,
    /// The offsets before `next` that the journal has turned out to lack.
    pub lost: Vec<Range<Offset>>,
    /// If the job has stopped at damage and searched on: the offset and the entry's position of the
    /// partition's first run after the damage that must be copied.
    pub behind_damage: Option<(Offset, Position)>,
    /// The offsets of the partition's committed records in the journal, at the time when the
    /// journal was applied up to `as_of`.
    offsets: Range<Offset>,
    as_of: Position,
    /// The term of the first record in `offsets`.
    term: Option<Term>,
    /// The terms that begin later within `offsets`. Mostly there are none.
    later: Box<[EpochStart]>,
}

impl Settler {
    /// A settler for the records that a partition has in these journal entries, which end with the
    /// last applied entry.
    pub(crate) fn new(
        partition: &Partition,
        class: Class,
        entries: Range<Position>,
        copy_from: Offset,
    ) -> Settler {
        let next = partition.journal_from();
        // The sparse index may begin with deleted records in a segment that is gone. The job can't
        // count their bytes. With too low a count, the partition would seem larger than it is, and
        // `retention.bytes` would delete too much.
        let bytes_before = match partition.oldest_position() < Some(entries.start) {
            true => u64::MAX,
            false => partition.index.bytes_before(next),
        };
        Settler {
            key: partition.key,
            class,
            from: entries.start,
            next,
            bytes_before,
            max_timestamp: i64::MIN,
            copy_from,
            lost: Vec::new(),
            behind_damage: None,
            offsets: next..partition.high_watermark(),
            as_of: entries.end,
            term: partition.epoch_at(next),
            later: partition.epochs_behind(next).into(),
        }
    }

    /// Whether the partition's record at this offset was written in this term. `None` if the record
    /// lies before those that are being settled.
    pub(super) fn knows(&self, offset: Offset, term: Term) -> Option<bool> {
        let begun = &self.later[..self.later.partition_point(|epoch| epoch.offset <= offset)];
        let known = begun.last().map(|epoch| epoch.term).or(self.term);
        (offset >= self.offsets.start).then_some(offset < self.offsets.end && known == Some(term))
    }

    /// Advances the partition's progress past a run at this journal position. Returns whether the
    /// run must go into a block.
    pub(super) fn passes(&mut self, position: Position, run: &Run) -> bool {
        if position < self.from {
            return false;
        }
        self.goes_on_at(run.offsets.start);
        self.next = self.next.max(run.offsets.end);
        self.bytes_before = self.bytes_before.saturating_add(run.bytes.into());
        self.max_timestamp = self.max_timestamp.max(run.timestamp);
        run.offsets.end > self.copy_from
    }

    /// Whether the partition has committed records from `next` on.
    pub(super) fn has_more(&self) -> bool {
        self.next < self.offsets.end
    }

    /// Whether the partition has committed records from `next` on that must be copied.
    pub(super) fn has_more_to_copy(&self) -> bool {
        self.next.max(self.copy_from) < self.offsets.end
    }

    /// Notes that the partition's next run in the journal begins at this offset. Any offsets that
    /// it skips are lost.
    pub(super) fn goes_on_at(&mut self, offset: Offset) {
        if self.next < offset {
            self.lost.push(std::mem::replace(&mut self.next, offset)..offset);
        }
    }

    /// Notes that the journal has no further run of the partition before this position.
    pub(super) fn has_none_before(&mut self, position: Position) {
        if position >= self.as_of {
            self.goes_on_at(self.offsets.end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::index::{IndexEntry, RunPlace};

    const KEY: PartitionKey = PartitionKey(1);
    const BYTES: u32 = 100;

    fn entry_of(offset: i64) -> Position {
        Position(4096 * (offset as u64 + 1))
    }

    #[test]
    fn deleted_records_in_a_removed_segment_do_not_count_towards_a_partitions_size() {
        let mut partition = Partition::new(KEY);
        for offset in 0..10 {
            let base_offset = Offset(offset);
            let last_offset = Offset(offset);
            let entry = entry_of(offset);
            let run =
                RunPlace { base_offset, last_offset, entry, at: 0, bytes: BYTES, max_timestamp: 0 };
            partition.append(Term(1), run);
        }
        partition.commit(Offset(10));
        partition.trim(Offset(5));
        partition.index.evict_before(entry_of(10));

        let journal = entry_of(5)..entry_of(10);
        let mut settler = Settler::new(&partition, Class::Lasting, journal, Offset(5));
        for offset in 5..8 {
            let offsets = Offset(offset)..Offset(offset + 1);
            let run = Run { key: KEY, at: 0, bytes: BYTES, mark: 0, offsets, timestamp: 0 };
            assert!(settler.passes(entry_of(offset), &run));
        }
        let Settler { next: offset, bytes_before, .. } = settler;
        let next = IndexEntry { offset, entry: entry_of(8), bytes_before, max_timestamp_before: 0 };
        partition.release(next, None);
        assert_eq!(partition.journal_from(), Offset(8));
        assert!(partition.index.bytes_at_least(Offset(8)) <= 2 * u64::from(BYTES));
    }
}
