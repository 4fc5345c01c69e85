//! One transaction with three records in each of two partitions, and all that can go wrong with it.

use super::*;
use crate::verify::checker::check_all;
use crate::verify::evidence::Told;
use crate::verify::runs::Run;
use crate::verify::state::State;
use Anomaly::*;
use Outcome::*;

const BATCH: Run = Run { producer: 0, sequence: 0, offset: 10, count: 3 };

/// A reader that saw this many of the records in each partition.
fn saw(counts: [u64; 2]) -> Vec<View> {
    let view = |count| {
        let mut view = View { until: 20, complete: true, ..View::default() };
        (0..count).for_each(|skip| view.records.push(BATCH.part(skip, 1)));
        view
    };
    counts.map(view).to_vec()
}

fn found(outcome: Outcome, at_rest: &[View], live: &[Vec<View>]) -> Vec<(Anomaly, u64)> {
    let write = |partition| Write { partition, sequence: 0, count: 3, offset: Some(BATCH.offset) };
    let transactions = vec![Transaction { outcome, writes: vec![write(0), write(1)] }];
    let state = State {
        topic: String::new(),
        run: 0,
        idempotent: true,
        answers_asked_for: true,
        told: vec![Told::of_transactions(&transactions, 2)],
        transactions: vec![transactions],
    };
    check_all(&state, at_rest, live).counts()
}

#[test]
fn a_commit_has_all_an_abort_nothing_and_an_unknown_outcome_either() {
    for (outcome, count) in [(Committed, 3), (Aborted, 0), (Unknown, 3), (Unknown, 0)] {
        assert_eq!(found(outcome, &saw([count; 2]), &[saw([count; 2])]), [], "{outcome:?}");
    }
}

#[test]
fn an_aborted_read_is_found_whoever_made_it() {
    assert_eq!(found(Aborted, &saw([3, 3]), &[saw([3, 3])]), [(AbortedRead, 6)]);
    assert_eq!(found(Aborted, &saw([0, 0]), &[saw([0, 1])]), [(Vanished, 1), (AbortedRead, 1)]);
}

#[test]
fn a_lost_commit_is_found() {
    assert_eq!(found(Committed, &saw([0, 0]), &[]), [(Lost, 6)]);
}

#[test]
fn a_doubled_commit_is_found() {
    let mut twice = saw([3, 3]);
    twice.iter_mut().for_each(|view| view.records.push(Run { offset: 15, ..BATCH }));
    for outcome in [Committed, Unknown] {
        assert_eq!(found(outcome, &twice, &[]), [(Duplicated, 6)]);
    }
}

#[test]
fn a_torn_transaction_is_found_whatever_its_outcome() {
    assert_eq!(found(Unknown, &saw([3, 0]), &[]), [(Torn, 3)]);
    assert_eq!(found(Unknown, &saw([2, 3]), &[]), [(Torn, 1)]);
    assert_eq!(found(Committed, &saw([0, 3]), &[]), [(Lost, 3), (Torn, 3)]);
    assert_eq!(found(Aborted, &saw([0, 3]), &[]), [(AbortedRead, 3), (Torn, 3)]);
}

#[test]
fn records_that_could_not_be_read_tear_nothing() {
    let mut trimmed = saw([3, 0]);
    let mut behind = saw([3, 0]);
    trimmed[1].from = 15;
    (behind[1].until, behind[1].complete) = (10, false);
    assert_eq!(found(Committed, &trimmed, &[]), [(Trimmed, 3)]);
    assert_eq!(found(Committed, &behind, &[]), [(Unchecked, 3)]);
}

#[test]
fn all_readers_must_agree_on_an_unknown_outcome() {
    assert_eq!(found(Unknown, &saw([0, 0]), &[saw([3, 3])]), [(Vanished, 6)]);
    assert_eq!(found(Unknown, &saw([3, 3]), &[saw([3, 0])]), [(Skipped, 3)]);
}

#[test]
fn a_read_before_the_commit_is_found() {
    let mut live = saw([3, 3]);
    live[1].early.push(BATCH);
    assert_eq!(found(Committed, &saw([3, 3]), &[live]), [(ReadEarly, 3)]);
}

#[test]
fn the_commit_of_a_fenced_producer_is_found() {
    for count in [0, 3] {
        assert_eq!(found(CommittedWhenFenced, &saw([count; 2]), &[]), [(NotFenced, 6)]);
    }
}
