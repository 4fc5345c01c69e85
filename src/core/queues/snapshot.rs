//! A queue's *state snapshot*, which a mirror copies to another cluster. It only names offsets and
//! times, so it fits a copy of the partition without translation.
//!
//! The bytes in [`StateSnapshot::levels`] are the number of priority levels as a u8, and then the
//! edits that lead to their state.

use super::record::{ImportedState, put_edits, read_edits};
use super::store::{Queue, StoredLevel};
use hutong_protocol::kafka::mirror_fields::{StateSnapshot, fingerprint};
use hutong_protocol::limits::QUEUE_STATE_SNAPSHOT_BYTES_MAX;
use hutong_protocol::model::codec::Reader;

/// The highest value of the setting `hutong.priorities`.
const LEVELS_MAX: u8 = 4;
/// An imported delayed range must have fewer records and bytes than this, so that sums of them
/// don't overflow.
const DELAYED_RANGE_MAX: u32 = 1 << 30;

impl Queue {
    /// The queue's state for a mirror. It leaves out what only matters in this cluster, such as the
    /// number that tells the queue's resets apart.
    pub(crate) fn state_snapshot(&self) -> StateSnapshot {
        let start = self.start();
        let seen = self.levels.iter().map(|level| level.next).fold(start, i64::max);
        if seen == start {
            return StateSnapshot::at(start);
        }
        let mut levels = vec![self.levels.len() as u8];
        put_edits(&mut levels, &self.edits());
        let print = fingerprint(&levels) | 1 << 63;
        if levels.len() > QUEUE_STATE_SNAPSHOT_BYTES_MAX {
            levels = Vec::new();
        }
        let finished = (seen - start - self.listed()).max(0);
        StateSnapshot { seen, finished, print, levels, ..StateSnapshot::at(start) }
    }

    /// Builds a queue from the state snapshot that a mirror has sent. `None` if the snapshot is
    /// malformed, or names offsets after the partition's `end`.
    pub(crate) fn of_state_snapshot(
        state_snapshot: &StateSnapshot,
        number: u64,
        priorities: u8,
        end: i64,
    ) -> Option<Queue> {
        let mut queue = Queue::new(number, priorities, state_snapshot.start);
        if let [levels, edits @ ..] = &state_snapshot.levels[..] {
            queue = (1..=LEVELS_MAX).contains(levels).then(|| Queue::new(number, *levels, 0))?;
            let edits = read_edits(&mut Reader::new(edits)).ok()?;
            edits.into_iter().try_for_each(|edit| queue.edit(edit)).ok()?;
        }
        // A valid snapshot has no count of dead records.
        queue.dead = 0;
        queue.copied = Some(ImportedState { print: state_snapshot.print, number, has_run: false });
        queue.levels.iter().all(|level| is_sound(level, end)).then_some(queue)
    }
}

fn is_sound(level: &StoredLevel, end: i64) -> bool {
    let stretched = level.delayed_ranges.iter().try_fold(0, |from, (start, delayed_range)| {
        ((from..delayed_range.end).contains(start)
            && delayed_range.count.max(delayed_range.bytes) < DELAYED_RANGE_MAX)
            .then_some(delayed_range.end)
    });
    level.next <= end
        && stretched.is_some_and(|until| until <= level.next)
        && level.ranges.iter().all(|(offsets, _)| offsets.end <= level.next)
}

#[cfg(test)]
mod tests {
    use super::super::record::{DelayedRange, Edit, RangeState};
    use super::*;

    #[test]
    fn only_a_state_snapshot_that_fits_its_partition_becomes_a_queue() {
        let range =
            |offsets| Edit::Range(offsets, Some(RangeState::Open { deliveries: 2, due: 7 }));
        let delayed_range = |start, end, bytes| {
            Edit::DelayedRange(
                start,
                Some(DelayedRange { end, floor: 1, wake: 2, count: 1, bytes }),
            )
        };
        let mut good = Queue::new(1, 2, 20);
        good.edit((0, range(3..5))).and(good.edit((1, delayed_range(4, 9, 1)))).unwrap();
        let state_snapshot = good.state_snapshot();
        assert_eq!(
            (state_snapshot.start, state_snapshot.seen, state_snapshot.finished),
            (3, 20, 14)
        );
        assert_eq!(
            Queue::of_state_snapshot(&state_snapshot, 9, 1, 20).unwrap().levels,
            good.levels
        );
        let delayed_ranges =
            [delayed_range(8, 12, 1), delayed_range(12, 12, 1), delayed_range(12, 13, u32::MAX)];
        for edit in [Edit::Next(21), range(19..21), delayed_range(12, 21, 1)]
            .into_iter()
            .chain(delayed_ranges)
        {
            let mut bad = good.clone();
            bad.edit((1, edit)).unwrap();
            assert_eq!(Queue::of_state_snapshot(&bad.state_snapshot(), 9, 1, 20), None);
        }
    }
}
