//! The evidence without any judgement: the broker's responses to producers, and what readers read.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::runs::{Ranges, Run, Runs};

/// The outcome of one producer's records for one partition, as far as the broker has told it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Told {
    /// All sequences below this one were used.
    pub given_out: u64,
    /// Records that were acknowledged with their offsets.
    pub acked: Runs,
    /// Records that were acknowledged without an offset. The broker remembered the batch, but no
    /// longer where it is.
    pub acked_somewhere: Ranges,
    /// Records without a clear outcome. They may be in the log or not.
    pub unknown: Ranges,
    /// Records that were refused for good. They must not be in the log.
    pub refused: Ranges,
    /// Records that were sent more than once.
    pub resent: Ranges,
    /// How often the broker had forgotten this producer's last record, so that the producer had to
    /// begin a new epoch.
    pub new_epochs: u64,
}

impl Told {
    /// What the transactions of a producer mean for its records in each partition.
    pub fn of_transactions(transactions: &[Transaction], partitions: usize) -> Vec<Told> {
        let mut all = vec![Told::default(); partitions];
        for Transaction { outcome, writes } in transactions {
            for write in writes {
                let told = &mut all[write.partition as usize];
                told.given_out = write.sequences().end;
                match (outcome, write.offset) {
                    (Outcome::Committed, Some(offset)) => {
                        let sequence = write.sequence;
                        let count = write.count.into();
                        told.acked.push(Run { producer: 0, sequence, offset, count });
                    }
                    (Outcome::Committed, None) => told.acked_somewhere.insert(write.sequences()),
                    (Outcome::Unknown, _) => told.unknown.insert(write.sequences()),
                    // The rules for transactions judge these.
                    (Outcome::Aborted | Outcome::CommittedWhenFenced, _) => {}
                }
            }
        }
        all
    }
}

/// A transaction, as its producer saw it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transaction {
    pub outcome: Outcome,
    pub writes: Vec<Write>,
}

impl Transaction {
    /// How many records it has.
    pub fn records(&self) -> u64 {
        self.writes.iter().map(|write| u64::from(write.count)).sum()
    }
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The broker has acknowledged the commit.
    Committed,
    /// No commit was asked for, or the broker has clearly refused it.
    Aborted,
    /// A commit was asked for, and got no clear response.
    Unknown,
    /// The broker has acknowledged the commit of a producer that it had fenced.
    CommittedWhenFenced,
}

/// One batch of a transaction.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Write {
    pub partition: u32,
    /// The sequence of the first record.
    pub sequence: u64,
    pub count: u32,
    /// The offset of the first record, if the broker has told it.
    pub offset: Option<i64>,
}

impl Write {
    /// The sequences of its records.
    pub fn sequences(&self) -> Range<u64> {
        self.sequence..self.sequence + u64::from(self.count)
    }
}

/// What a reader saw of one partition.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The offset where it began.
    pub from: i64,
    /// It has read every record that existed before this offset.
    pub until: i64,
    /// Whether it read as far as it should.
    pub complete: bool,
    /// The records, in the order of their offsets.
    pub records: Runs,
    /// The offsets of damaged records.
    pub corrupt: Ranges,
    /// Offsets that it couldn't read, because they had been deleted from the front of the log.
    pub trimmed: Ranges,
    /// Records from before the requested offset. A broker must not send these.
    pub backwards: Vec<Run>,
    /// Records that came before their producer had asked for the end of their transaction.
    pub early: Runs,
    /// How many records came from other runs or other programs.
    pub foreign: u64,
}

/// All evidence about one partition.
#[derive(Clone, Copy, Debug)]
pub struct Partition<'a> {
    pub number: i32,
    /// For each producer.
    pub told: &'a [&'a Told],
    /// The last read from the beginning to the end, after everything had settled.
    pub at_rest: &'a View,
    /// For each consumer, what it saw while records were still being written.
    pub live: &'a [&'a View],
}
