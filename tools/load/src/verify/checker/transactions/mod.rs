//! The rules for transactions, which span partitions. The rules for single records apply as well: a
//! record counts as acknowledged when its commit is.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::{Anomaly, Example, Findings};
use crate::verify::evidence::{Outcome, Transaction, View, Write};
use crate::verify::runs::Ranges;

/// The sequences that one reader saw, by producer and partition.
struct Seen(BTreeMap<(u32, u32), Ranges>);

impl Seen {
    fn new(views: &[View]) -> Seen {
        let mut seen: BTreeMap<(u32, u32), Ranges> = BTreeMap::new();
        for (partition, view) in (0..).zip(views) {
            for run in view.records.iter() {
                let sequences = run.sequence..run.sequence + run.count;
                seen.entry((run.producer, partition)).or_default().insert(sequences);
            }
        }
        Seen(seen)
    }

    /// How many records of the batch the reader saw.
    fn count(&self, producer: u32, write: &Write) -> u64 {
        let Some(seen) = self.0.get(&(producer, write.partition)) else { return 0 };
        write.sequences().filter(|&sequence| seen.contains(sequence)).count() as u64
    }
}

/// Adds everything that is wrong with the transactions of all producers. `at_rest` is the last read
/// of each partition, and `live` has the same for each consumer.
pub fn check_transactions(
    transactions: &[Vec<Transaction>],
    at_rest: &[View],
    live: &[Vec<View>],
    findings: &mut Findings,
) {
    if transactions.is_empty() {
        return;
    }
    let mut readers = vec![(None, Seen::new(at_rest))];
    for (consumer, views) in live.iter().enumerate() {
        readers.push((Some(consumer), Seen::new(views)));
        read_early(consumer, views, findings);
    }
    for (producer, transactions) in (0..).zip(transactions) {
        for transaction in transactions {
            torn(producer, transaction, &readers[0].1, at_rest, findings);
            for write in &transaction.writes {
                match transaction.outcome {
                    Outcome::Aborted => aborted_read(producer, write, &readers, findings),
                    Outcome::CommittedWhenFenced => {
                        let note = "its commit succeeded after a new instance had begun";
                        let example = || example(producer, write, note);
                        findings.add(Anomaly::NotFenced, write.count.into(), example);
                    }
                    Outcome::Committed | Outcome::Unknown => {}
                }
            }
        }
    }
}

/// An aborted batch counts once, with the first reader that saw it.
fn aborted_read(
    producer: u32,
    write: &Write,
    readers: &[(Option<usize>, Seen)],
    findings: &mut Findings,
) {
    let mut counts = readers.iter().map(|(who, seen)| (*who, seen.count(producer, write)));
    if let Some((consumer, records)) = counts.find(|(_, records)| *records > 0) {
        findings.add(Anomaly::AbortedRead, records, || Example {
            consumer,
            ..example(producer, write, "its transaction was aborted")
        });
    }
}

/// Whatever the outcome, the last read must have all records of a transaction or none.
fn torn(
    producer: u32,
    transaction: &Transaction,
    seen: &Seen,
    at_rest: &[View],
    findings: &mut Findings,
) {
    let writes = &transaction.writes;
    let Some(there) = writes.iter().find(|it| seen.count(producer, it) > 0) else { return };
    let was_readable =
        |it: &&Write| at_rest.get(it.partition as usize).is_some_and(|view| covers(view, it));
    for write in writes.iter().filter(was_readable) {
        let missing = u64::from(write.count) - seen.count(producer, write);
        findings.add(Anomaly::Torn, missing, || {
            let note = format!("its transaction has records in partition {}", there.partition);
            example(producer, write, &format!("the batch is missing, but {note}"))
        });
    }
}

/// Whether the reader must have seen the batch if that is committed.
fn covers(view: &View, write: &Write) -> bool {
    let Some(first) = write.offset else {
        let is_whole = view.trimmed.is_empty() && view.corrupt.is_empty();
        return view.complete && view.from == 0 && is_whole;
    };
    (first..first + i64::from(write.count)).all(|offset| {
        let is_gone = view.trimmed.contains(offset as u64) || view.corrupt.contains(offset as u64);
        offset >= view.from && (view.complete || offset < view.until) && !is_gone
    })
}

fn read_early(consumer: usize, views: &[View], findings: &mut Findings) {
    for (partition, view) in (0..).zip(views) {
        for run in view.early.iter() {
            findings.add(Anomaly::ReadEarly, run.count, || Example {
                partition,
                producer: Some(run.producer),
                sequence: Some(run.sequence),
                offset: Some(run.offset),
                consumer: Some(consumer),
                note: "its transaction was still open".into(),
            });
        }
    }
}

fn example(producer: u32, write: &Write, note: &str) -> Example {
    Example {
        partition: write.partition as i32,
        producer: Some(producer),
        sequence: Some(write.sequence),
        offset: write.offset,
        consumer: None,
        note: note.into(),
    }
}
