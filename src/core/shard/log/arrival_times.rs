//! Remembers the arrival times of *late records*, whose timestamps were already old when they
//! arrived. Retention counts their age from their arrival.
//!
//! An *arrival mark* says that a partition's records from an offset on have arrived at some time,
//! and the later ones no earlier. The leader puts the mark into the same entry as these records.
//! Marks refer to offsets, so they stay valid wherever the records go: into dense files, through
//! compaction and into the bucket. A partition without late records has no marks.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use crate::partition::Partition;
use crate::replicated::Store;
use crate::shard::log::partitions::Partitions;
use hutong_protocol::limits::{CLOCKS_APART_MS_MAX, SLICE_ITEMS};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_all, read_list};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// The precision of arrival times. A record that is younger than this at its arrival isn't late,
/// and ages by its timestamp. A new mark is dated this far ahead, so that it also covers the
/// records that arrive until then.
pub const PRECISION_MS: i64 = 1000;

/// The size of a mark in the journal.
pub(crate) const RECORD_BYTES: usize = 20;

/// Beyond this number, a partition's closest marks are joined. Records then stay longer by about a
/// sixteenth of the retention.
const MARKS_MAX: usize = 32;

/// How many partitions one call of `tidy` goes through, so that it doesn't hold up the shard.
const TIDIED_MAX: usize = 4 * SLICE_ITEMS;

/// An arrival mark: the late records from offset `from` up to the next mark have all arrived by the
/// time `by`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub from: Offset,
    pub by: Wallclock,
}

/// The marks of a group's partitions. In each list, offsets and times ascend.
#[derive(Clone, Debug, Default)]
pub struct ArrivalTimes {
    marks: BTreeMap<PartitionKey, Vec<Mark>>,
    /// The partition at which the next call of `tidy` resumes. `None` to begin with the first.
    tidy_from: Option<PartitionKey>,
}

impl PartialEq for ArrivalTimes {
    fn eq(&self, other: &ArrivalTimes) -> bool {
        self.marks == other.marks
    }
}

impl Eq for ArrivalTimes {}

impl Mark {
    /// Appends the mark as a record of the journal.
    pub(crate) fn encode_for(&self, key: PartitionKey, out: &mut Vec<u8>) {
        out.extend(key.0.to_le_bytes());
        Mark::encode(out, self);
    }

    /// The marks in a run of the journal, up to the first that can't be read.
    pub fn decode_all(
        bytes: &[u8],
    ) -> impl Iterator<Item = Result<(PartitionKey, Mark), DecodeError>> {
        read_all(bytes, |reader| Ok((PartitionKey(reader.u32()?), Mark::decode(reader)?)))
    }

    fn encode(out: &mut Vec<u8>, mark: &Mark) {
        out.extend([mark.from.0, mark.by.0].map(i64::to_le_bytes).as_flattened());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Mark, DecodeError> {
        Ok(Mark { from: Offset(reader.i64()?), by: Wallclock(reader.i64()?) })
    }
}

impl ArrivalTimes {
    /// Applies a run of the journal.
    pub(super) fn apply_all(&mut self, records: &[u8]) -> Result<(), DecodeError> {
        Mark::decode_all(records).try_for_each(|record| {
            record.map(|(key, mark)| add(self.marks.entry(key).or_default(), mark))
        })
    }

    fn of(&self, key: PartitionKey) -> &[Mark] {
        self.marks.get(&key).map_or(&[], Vec::as_slice)
    }

    /// The offset from which a partition's records may have arrived at this time or later.
    pub(crate) fn first_since(&self, key: PartitionKey, timestamp: i64) -> Option<Offset> {
        self.of(key).iter().find(|mark| mark.by.0 >= timestamp).map(|mark| mark.from)
    }

    /// The time by which the late records before an offset have arrived, if there are any.
    pub fn latest_before(&self, key: PartitionKey, end: Offset) -> Option<Wallclock> {
        self.of(key).iter().rfind(|mark| mark.from < end).map(|mark| mark.by)
    }

    /// Encodes a moving partition's marks under the key of its copy in the target group.
    pub(crate) fn encode_as(&self, key: PartitionKey, copy: PartitionKey) -> Vec<u8> {
        let mut out = Vec::new();
        self.of(key).iter().for_each(|mark| mark.encode_for(copy, &mut out));
        out
    }

    /// Replaces the marks of a moved partition's copy by those from the source's state snapshot.
    pub(super) fn replace_all_of(
        &mut self,
        key: PartitionKey,
        records: &[u8],
    ) -> Result<(), DecodeError> {
        self.marks.remove(&key);
        self.apply_all(records)
    }

    /// Forgets the marks of deleted records, and moves marks from the future back to `now`. Such
    /// marks come from a wrong clock, and would hold up retention until their time. `now` must be a
    /// time that a majority's clocks have confirmed. Each member does this for itself. If there are
    /// many partitions, each call handles only some of them.
    pub(super) fn tidy(&mut self, partitions: &Partitions, now: Wallclock) {
        let apart_ms = CLOCKS_APART_MS_MAX as i64;
        let from = self.tidy_from.unwrap_or(PartitionKey(0));
        self.tidy_from = self.marks.range(from..).nth(TIDIED_MAX).map(|(key, _)| *key);
        let keys = (Included(from), self.tidy_from.map_or(Unbounded, Excluded));
        let stays = |key: &PartitionKey, marks: &mut Vec<Mark>| {
            let Some(partition) = partitions.by_key(*key) else { return false };
            if marks.last().is_some_and(|last| last.by.0 > now.0.saturating_add(apart_ms)) {
                let first = marks.partition_point(|mark| mark.by <= now);
                marks.truncate(first + 1);
                marks[first].by = Wallclock(now.0.saturating_add(PRECISION_MS));
            }
            let passed = marks.partition_point(|mark| mark.from <= partition.log_start());
            marks.drain(..passed.saturating_sub(1));
            // An empty partition keeps a recent mark, since the leader may rely on it to cover its
            // next records.
            let is_young = |mark: &Mark| mark.by.0 > now.0.saturating_sub(apart_ms);
            partition.log_start() < partition.log_end() || marks.iter().any(is_young)
        };
        self.marks.extract_if(keys, |key, marks| !stays(key, marks)).for_each(drop);
    }
}

/// Adds a partition's newest mark.
fn add(marks: &mut Vec<Mark>, mark: Mark) {
    // Records are deleted in their order, so an earlier mark with a later time covers this one.
    if marks.last().is_some_and(|last| last.by >= mark.by) {
        return;
    }
    marks.push(mark);
    if marks.len() > MARKS_MAX {
        // Merges the two neighbouring marks that together cover the shortest time. That time
        // reaches from the mark before them to the later of the two.
        let span = |at: &usize| marks[*at + 1].by.0.abs_diff(marks[*at - 1].by.0);
        let at = (1..marks.len() - 1).min_by_key(span).expect("there are more than two");
        let later = marks.remove(at + 1);
        marks[at].by = later.by;
    }
}

impl Partition {
    /// On the leader: a new arrival mark for late records that get offset `from` now. `None` if the
    /// last mark covers them.
    #[inline]
    pub(crate) fn mark_late(&mut self, from: Offset, now: Wallclock) -> Option<Mark> {
        let by = Wallclock(now.0 + PRECISION_MS);
        (!(now..=by).contains(&self.marked_until)).then(|| {
            self.marked_until = by;
            Mark { from, by }
        })
    }
}

impl Store for ArrivalTimes {
    fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.marks, |out, (key, marks)| {
            out.extend(key.0.to_le_bytes());
            put_list(out, marks, Mark::encode);
        });
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let mut reader = Reader::new(bytes);
        self.marks = read_list(&mut reader, usize::MAX, |reader| {
            Ok((PartitionKey(reader.u32()?), read_list(reader, MARKS_MAX, Mark::decode)?))
        })?;
        reader.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: PartitionKey = PartitionKey(3);

    /// The marks of a partition that has got one late record a second, for `count` seconds.
    fn of_seconds(count: i64) -> ArrivalTimes {
        let mut times = ArrivalTimes::default();
        let mut records = Vec::new();
        for second in 0..count {
            Mark { from: Offset(second), by: Wallclock(second * 1000) }
                .encode_for(KEY, &mut records);
        }
        assert_eq!(records.len(), count as usize * RECORD_BYTES);
        times.apply_all(&records).unwrap();
        times
    }

    #[test]
    fn joined_marks_make_no_record_older_and_none_much_younger() {
        let times = of_seconds(10_000);
        assert_eq!(times.of(KEY).len(), MARKS_MAX);
        for second in 0..10_000 {
            let Offset(kept) = times.first_since(KEY, second * 1000).unwrap();
            assert!((second - 10_000 / 16..=second).contains(&kept), "{kept} at {second}");
        }
    }

    #[test]
    fn the_marks_of_many_deleted_partitions_go_over_several_calls() {
        let mut times = ArrivalTimes::default();
        let mut records = Vec::new();
        let mark = Mark { from: Offset(0), by: Wallclock(0) };
        (0..2 * TIDIED_MAX as u32 + 1)
            .for_each(|key| mark.encode_for(PartitionKey(key), &mut records));
        times.apply_all(&records).unwrap();
        for left in [TIDIED_MAX + 1, 1, 0] {
            times.tidy(&Partitions::default(), Wallclock(0));
            assert_eq!(times.marks.len(), left);
        }
        assert_eq!(times.tidy_from, None);
    }

    #[test]
    fn a_checkpoint_keeps_the_marks() {
        let times = of_seconds(100);
        let mut read = ArrivalTimes::default();
        let mut bytes = Vec::new();
        times.encode(&mut bytes);
        read.load(&bytes).unwrap();
        assert_eq!(read, times);
    }
}
