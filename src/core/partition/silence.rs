//! Finds the producers of a partition that have been silent for `producer.id.expiration.ms`.
//!
//! No time is stored for each producer. Instead the partition samples its high watermark now and
//! then, and a producer whose last batch lies before a sample has been silent since that sample. So
//! an append costs nothing more, and neither the timestamps of clients nor the time of day count.

use std::time::Duration;

use crate::partition::Partition;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// How many times a partition's high watermark is sampled within `producer.id.expiration.ms`. A
/// silent producer is remembered for up to one such interval longer.
const NOTES: u32 = 16;
/// How long a producer is still remembered after the node starts, if only the age of its records
/// says that it has expired. Kafka checks for expired producers at this interval.
const GRACE: Duration = Duration::from_secs(600);

/// The samples of one partition's high watermark, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Silence {
    notes: Vec<Note>,
}

#[derive(Clone, Copy, Debug)]
struct Note {
    end: Offset,
    at: Time,
    /// Whether the records before `end` were already too old at that time.
    is_old: bool,
}

impl Partition {
    /// Notes that the records before this offset are older than `producer.id.expiration.ms`. This
    /// is needed when the node starts, because checkpoints don't store the samples.
    pub(crate) fn note_old_producers(&mut self, end: Offset, now: Time) {
        self.silence.notes.push(Note { end, at: now, is_old: true });
    }

    /// Forgets the producers that had been silent for this long at the time `as_of`, unless they
    /// have an open transaction. Returns how many.
    pub(crate) fn expire_producers(
        &mut self,
        expiration: Duration,
        as_of: Time,
        now: Time,
    ) -> usize {
        let notes = &mut self.silence.notes;
        let is_due = |note: &mut Note| {
            as_of.since(note.at) >= if note.is_old { expiration.min(GRACE) } else { expiration }
        };
        let before = notes.extract_if(.., is_due).map(|note| note.end).max();
        let open = self.transactions.as_ref().map(|all| &all.open);
        let count = before.map_or(0, |before| self.producers.forget(before, open));
        let end = self.high_watermark;
        let is_covered = |note: &Note| {
            !note.is_old && (note.end == end || now.since(note.at) < expiration / NOTES)
        };
        if self.producers.is_empty() {
            *notes = Vec::new();
        } else if !notes.last().is_some_and(is_covered) {
            notes.push(Note { end, at: now, is_old: false });
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::producers::Sequence;
    use hutong_protocol::model::ids::PartitionKey;

    const HOUR: Duration = Duration::from_secs(3600);

    fn write(partition: &mut Partition, producer_id: i64) {
        let sequence = Sequence { producer_id, epoch: 0, first: 0, count: 1 };
        partition.remember(&sequence, partition.log_end, Default::default());
        partition.log_end.0 += 1;
        partition.commit(partition.log_end);
    }

    #[test]
    fn each_producer_stays_for_the_expiration_and_hardly_longer() {
        let mut partition = Partition::new(PartitionKey(1));
        for minute in 0..600 {
            write(&mut partition, minute);
            let now = Time(0) + HOUR / 60 * minute as u32;
            partition.expire_producers(HOUR, now, now);
            let oldest = minute - partition.producers.sorted()[0].0;
            assert!((minute.min(59)..=64).contains(&oldest), "{oldest} at {minute}");
            assert!(partition.silence.notes.len() <= NOTES as usize + 1);
        }
    }

    #[test]
    fn a_producer_stays_while_its_transaction_is_open_or_its_batch_is_not_committed() {
        let mut partition = Partition::new(PartitionKey(1));
        (1..=2).for_each(|id| write(&mut partition, id));
        partition.begin_transaction(1, Offset(0));
        partition.remember(
            &Sequence { producer_id: 3, epoch: 0, first: 0, count: 1 },
            Offset(2),
            Default::default(),
        );
        let expire = |partition: &mut Partition, hours| {
            let now = Time(0) + HOUR * hours;
            partition.expire_producers(HOUR, now, now)
        };
        assert_eq!([0, 1, 2].map(|hours| expire(&mut partition, hours)), [0, 1, 0]);
        partition.end_transaction(1, Offset(2), true);
        assert_eq!(expire(&mut partition, 3), 1);
        assert_eq!(partition.producers.sorted()[0].0, 3);
    }
}
