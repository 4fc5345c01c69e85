//! Compares the index with a plain list of runs, and tests the rules for producers and the
//! checkpoint.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::index::{ReadStart, Retention, RunPlace};
use super::producers::{Sequence, SequenceCheck};
use super::*;
use hutong_protocol::limits::PRODUCERS_PER_PARTITION_MAX;

/// A partition, and the runs that were appended to it.
struct PartitionModel {
    partition: Partition,
    runs: Vec<RunPlace>,
    evicted: usize,
}

impl PartitionModel {
    fn new() -> PartitionModel {
        PartitionModel { partition: Partition::new(PartitionKey(1)), runs: Vec::new(), evicted: 0 }
    }

    fn append(&mut self, records: i64, bytes: u32, gap: u64, timestamp: i64) {
        self.append_uncommitted(Term(1), records, bytes, gap, timestamp);
        self.partition.commit(self.partition.log_end());
    }

    fn append_uncommitted(
        &mut self,
        term: Term,
        records: i64,
        bytes: u32,
        gap: u64,
        timestamp: i64,
    ) {
        let entry = self.runs.last().map_or(4096, |run| run.entry.0 + 4096) + gap * 4096;
        let base = self.partition.log_end();
        let run = RunPlace {
            base_offset: base,
            last_offset: Offset(base.0 + records - 1),
            entry: Position(entry),
            at: 120,
            bytes,
            max_timestamp: timestamp,
        };
        self.partition.append(term, run);
        self.runs.push(run);
    }

    /// Tells the index that the first runs have left the cache.
    fn evict(&mut self, runs: usize) {
        if let Some(last) = self.runs.iter().take(runs).next_back() {
            self.partition.index.evict_before(Position(last.entry.0 + 1));
        }
    }

    fn check_locate(&self, offset: Offset) {
        let run = self.runs.iter().position(|run| run.last_offset >= offset);
        let cached_from = self.runs.get(self.evicted).map_or(Position(u64::MAX), |run| run.entry);
        match (self.partition.index.locate(offset, cached_from), run) {
            (None, None) => {}
            (Some(ReadStart::Recent(at)), Some(run)) => {
                assert!(run >= self.evicted);
                assert_eq!(self.partition.index.recent_from(at).next(), Some(&self.runs[run]));
            }
            (Some(ReadStart::Journal(position)), Some(run)) => {
                assert!(run < self.evicted);
                assert!(position <= self.runs[run].entry, "reading forward finds the run");
            }
            other => panic!("{offset}: {other:?}"),
        }
    }
}

fn encoded(partition: &Partition, uncommitted: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    partition.encode(uncommitted, &mut bytes);
    bytes
}

proptest! {
    #[test]
    fn every_offset_is_found_from_where_the_index_points(
        runs in prop::collection::vec((1i64..50, 1u32..40_000, 0u64..20_000, 0i64..1000), 1..60),
        evict in 0usize..60,
        told in 0usize..60,
        asked in prop::collection::vec(0i64..3000, 20),
    ) {
        let mut model = PartitionModel::new();
        for (records, bytes, gap, timestamp) in runs {
            model.append(records, bytes, gap, timestamp);
        }
        model.evicted = evict.min(model.runs.len());
        // The index may be told only later that runs have left the cache.
        model.evict(told.min(model.evicted));
        let end = model.partition.log_end();
        for offset in asked {
            model.check_locate(Offset(offset % end.0));
        }
        let bytes = encoded(&model.partition, 0);
        let decoded = Partition::decode(&mut bytes.as_slice()).unwrap();
        let again = encoded(&decoded, 0);
        prop_assert_eq!(&bytes, &again);
        // The checkpoint has recent runs in the form that they take once they have left the cache.
        model.partition.index.evict_before(Position(u64::MAX));
        let evicted = encoded(&model.partition, 0);
        prop_assert_eq!(&bytes, &evicted);
    }

    #[test]
    fn what_is_not_committed_is_no_part_of_a_checkpoint(
        runs in prop::collection::vec((1i64..50, 1u32..40_000, 0i64..1000), 2..60),
        committed in 0usize..60,
        evict in 0usize..60,
    ) {
        let committed = committed.min(runs.len() - 1);
        let mut model = PartitionModel::new();
        let mut end = Offset(0);
        for (number, (records, bytes, timestamp)) in (0..).zip(&runs) {
            let base = model.partition.log_end();
            if number < committed {
                model.append(*records, *bytes, 0, *timestamp);
                end = model.partition.log_end();
            } else {
                model.append_uncommitted(Term(2), *records, *bytes, 0, *timestamp);
            }
            // A few producers, one of which appears only in the last batch.
            let producer_id = if number + 1 == runs.len() { 99 } else { number as i64 % 3 };
            let batch = Sequence { producer_id, epoch: 0, first: number as i32, count: 1 };
            model.partition.producers.appended(&batch, base);
        }
        // After a restart, recovered runs aren't in the cache, whether they are committed or not.
        model.evict(evict);
        let behind = &model.runs[committed..];
        let uncommitted = behind.iter().map(|run| u64::from(run.bytes)).sum();
        let bytes = encoded(&model.partition, uncommitted);
        let log_end = model.partition.log_end();
        model.partition.truncate(behind[0].entry, end, uncommitted);
        let cut = encoded(&model.partition, 0);
        prop_assert_eq!(&bytes, &cut);
        let decoded = Partition::decode(&mut bytes.as_slice()).unwrap();
        prop_assert_eq!((decoded.log_end(), decoded.high_watermark()), (end, end));
        // The uncommitted runs are appended again.
        let mut again = decoded;
        for run in behind {
            again.append(Term(2), *run);
            again.index.evict_before(Position(u64::MAX));
        }
        prop_assert_eq!(again.log_end(), log_end);
    }

    #[test]
    fn no_earlier_record_has_the_timestamp_asked_for(
        runs in prop::collection::vec((1u32..40_000, 0i64..100), 1..60),
        evict in 0usize..60,
        timestamp in 0i64..110,
    ) {
        let mut model = PartitionModel::new();
        for (bytes, at) in runs {
            model.append(1, bytes, 0, at);
        }
        model.evict(evict);
        let first = model.runs.iter().find(|run| run.max_timestamp >= timestamp);
        let found = model.partition.index.offset_for_timestamp(timestamp);
        prop_assert_eq!(found.is_some(), first.is_some());
        if let (Some(found), Some(first)) = (found, first) {
            prop_assert!(found <= first.base_offset);
        }
    }

    #[test]
    fn retention_keeps_what_it_must(
        runs in prop::collection::vec((1u32..40_000, 0i64..100), 1..60),
        evict in 0usize..60,
        keep in 0u64..400_000,
    ) {
        let mut model = PartitionModel::new();
        for (bytes, at) in runs {
            model.append(1, bytes, 0, at);
        }
        model.evict(evict);
        let end = model.partition.high_watermark();
        let by_bytes = Retention { timestamp: None, bytes: Some(keep) };
        if let Some(start) = model.partition.index.retained_from(&by_bytes, end) {
            let kept: u64 = model.runs.iter().filter(|run| run.base_offset >= start)
                .map(|run| u64::from(run.bytes)).sum();
            prop_assert!(kept >= keep);
        }
        let by_time = Retention { timestamp: Some(50), bytes: None };
        if let Some(start) = model.partition.index.retained_from(&by_time, end) {
            let gone = model.runs.iter().filter(|run| run.base_offset < start);
            prop_assert!(gone.into_iter().all(|run| run.max_timestamp < 50));
        }
    }
}

fn sequence(epoch: i16, first: i32, count: i32) -> Sequence {
    Sequence { producer_id: 9, epoch, first, count }
}

#[test]
fn a_producer_is_held_to_its_sequence() {
    let mut producers = Producers::default();
    assert_eq!(producers.judge(&sequence(0, 5, 1)), SequenceCheck::Gap, "nothing is known of it");
    for first in 0..7 {
        let batch = sequence(0, first * 2, 2);
        assert_eq!(producers.judge(&batch), SequenceCheck::Append);
        producers.appended(&batch, Offset(i64::from(first) * 100));
    }
    assert_eq!(producers.judge(&sequence(0, 4, 2)), SequenceCheck::Duplicate(Offset(200)));
    assert_eq!(producers.judge(&sequence(0, 2, 2)), SequenceCheck::Gap, "only five are kept");
    assert_eq!(producers.judge(&sequence(0, 15, 1)), SequenceCheck::Gap);
    assert_eq!(producers.judge(&sequence(1, 1, 1)), SequenceCheck::Gap);
    let restarted = sequence(1, 0, 1);
    assert_eq!(producers.judge(&restarted), SequenceCheck::Append);
    producers.appended(&restarted, Offset(900));
    assert_eq!(producers.judge(&sequence(0, 14, 1)), SequenceCheck::Fenced);
}

#[test]
fn a_follower_forgets_a_producer_that_its_leader_has_forgotten() {
    let mut source = Producers::default();
    for first in 25..30 {
        source.appended(&sequence(0, first, 1), Offset(i64::from(first)));
    }
    // The leader has let the producer expire, and stores its oldest batch in doubt again.
    let repeated = sequence(0, 25, 1);
    let mut follower = source.clone();
    follower.appended(&repeated, Offset(30));
    let mut follower_after_a_move = Producers::default();
    follower_after_a_move.appended(&repeated, Offset(30));
    follower_after_a_move.inherit(source, Offset(30));
    for mut next_leader in [follower, follower_after_a_move] {
        assert_eq!(next_leader.judge(&repeated), SequenceCheck::Duplicate(Offset(30)));
        for first in 26..=30 {
            let batch = sequence(0, first, 1);
            assert_eq!(next_leader.judge(&batch), SequenceCheck::Append, "batch {first}");
            next_leader.appended(&batch, Offset(i64::from(first) + 5));
        }
    }
}

#[test]
fn sequences_wrap() {
    let mut producers = Producers::default();
    let batch = sequence(0, i32::MAX - 1, 3);
    assert_eq!(batch.last(), 0);
    producers.appended(&batch, Offset(0));
    assert_eq!(producers.judge(&sequence(0, 1, 1)), SequenceCheck::Append);
    producers.appended(&sequence(0, i32::MAX, 1), Offset(3));
    assert_eq!(producers.judge(&sequence(0, 0, 1)), SequenceCheck::Append);
}

#[test]
fn whoever_was_silent_for_longest_is_forgotten() {
    let full = PRODUCERS_PER_PARTITION_MAX as i64;
    let mut producers = Producers::default();
    let mut batches: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for offset in 0..full + 1500 {
        // A new producer, or one that may have been forgotten.
        let producer_id = if offset % 3 == 0 { offset * 7 % full } else { full + offset };
        if batches.len() as i64 == full && !batches.contains_key(&producer_id) {
            let silent = batches.iter().min_by_key(|(_, batches)| batches.last());
            let silent = silent.map(|(id, _)| *id).expect("there are some");
            batches.remove(&silent);
        }
        batches.entry(producer_id).or_default().push(offset);
        let batch = Sequence { producer_id, epoch: 0, first: 0, count: 1 };
        producers.appended(&batch, Offset(offset));
        if offset % 400 == 0 {
            // The truncation removes a producer's newest batch, which may make it the least
            // recently active one again.
            producers.truncate(Offset(offset));
            batches.retain(|_, batches| {
                batches.retain(|batch| *batch < offset);
                !batches.is_empty()
            });
        }
    }
    let remembered = producers.sorted().into_iter().map(|(id, _)| id);
    assert!(remembered.eq(batches.into_keys()));
}

/// A committed partition with ten records for each of these terms.
fn of_terms(terms: &[u64]) -> Partition {
    let mut model = PartitionModel::new();
    terms.iter().for_each(|term| model.append_uncommitted(Term(*term), 10, 100, 9, 0));
    model.partition.commit(model.partition.log_end());
    model.partition
}

#[test]
fn epochs_end_where_the_next_begins() {
    let mut partition = of_terms(&[2, 2, 4]);
    let end = |partition: &Partition, asked| partition.end_of_epoch(Term(asked), Term(6));
    assert_eq!(end(&partition, 1), Some((Term(1), Offset(0))), "before all there are");
    assert_eq!(end(&partition, 3), Some((Term(2), Offset(20))));
    assert_eq!(end(&partition, 5), Some((Term(4), Offset(30))));
    assert_eq!(end(&partition, 6), Some((Term(6), Offset(30))), "it has no records yet");
    assert_eq!(end(&partition, 7), None, "nobody here knows of it");
    assert!(partition.trim(Offset(25)));
    assert_eq!(end(&partition, 3), Some((Term(3), Offset(25))));
    assert_eq!(partition.log_start(), Offset(25));
    assert!(!partition.trim(Offset(3)), "it never goes back");
}

#[test]
fn epochs_end_where_an_empty_partition_begins() {
    let never_written = of_terms(&[]);
    assert_eq!(never_written.end_of_epoch(Term(1), Term(2)), Some((Term(1), Offset(0))));
    let mut emptied = of_terms(&[1, 2]);
    assert!(emptied.trim(Offset(20)));
    let bytes = encoded(&emptied, 0);
    let restarted = Partition::decode(&mut bytes.as_slice()).expect("it was encoded");
    for partition in [emptied, restarted] {
        assert_eq!(partition.first_epoch(), None);
        assert_eq!(partition.end_of_epoch(Term(2), Term(3)), Some((Term(2), Offset(20))));
    }
}

#[test]
fn the_largest_timestamp_is_that_of_a_record_that_is_left() {
    let mut model = PartitionModel::new();
    for timestamp in [10, 90, 20, 30, 25] {
        model.append(2, 100, 0, timestamp);
    }
    assert_eq!(model.partition.largest_timestamp(), Some((90, Offset(2))));
    model.partition.trim(Offset(4));
    assert_eq!(model.partition.largest_timestamp(), Some((30, Offset(6))));
    // The index doesn't know which part of a run has its largest timestamp.
    model.partition.trim(Offset(7));
    assert_eq!(model.partition.largest_timestamp(), Some((25, Offset(8))));
    model.partition.index.evict_before(Position(u64::MAX));
    model.partition.trim(Offset(9));
    assert_eq!(model.partition.largest_timestamp(), None);
}

#[test]
fn records_without_a_known_age_stay_until_later_ones_may_go() {
    let mut model = PartitionModel::new();
    let by_time = Retention { timestamp: Some(50), bytes: None };
    let retained = |model: &PartitionModel| {
        model.partition.index.retained_from(&by_time, model.partition.high_watermark())
    };
    model.append(1, 100, 0, -1);
    assert_eq!(retained(&model), Some(Offset(0)));
    model.append(1, 100, 0, 49);
    assert_eq!(retained(&model), Some(Offset(2)));
}
