//! The checker's findings.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

/// How many examples of each anomaly are kept.
const EXAMPLES_MAX: usize = 5;

/// The faults that a record can have. `docs/dev/tools.md` explains each anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Anomaly {
    /// The record was acknowledged, but isn't in the log.
    Lost,
    /// The record is in the log more than once.
    Duplicated,
    /// The record comes after a later record of the same producer.
    Reordered,
    /// The record is damaged.
    Corrupt,
    /// The record was refused for good, but is in the log.
    RefusedButThere,
    /// A consumer saw the record, but nothing is at its offset now.
    Vanished,
    /// A consumer saw the record, but another one is at its offset now.
    Divergent,
    /// A consumer read past the record without getting it.
    Skipped,
    /// A consumer got the record again, or it was before the requested offset.
    WentBack,
    /// The record was acknowledged with another offset than it has.
    WrongOffset,
    /// The record is in the log, but was never sent.
    Invented,
    /// The record was acknowledged, but was deleted from the front of the log before it could be
    /// read.
    Trimmed,
    /// The record was acknowledged, but the last read didn't get that far.
    Unchecked,
    /// A reader of committed records got the record, but its transaction was aborted.
    AbortedRead,
    /// The record is missing, but others of its transaction are there.
    Torn,
    /// A consumer got the record before its producer had asked for the end of its transaction.
    ReadEarly,
    /// The record's commit was acknowledged to a producer that had been fenced.
    NotFenced,
}

impl Anomaly {
    /// All anomalies, in the order of the report.
    pub const ALL: [Anomaly; 17] = [
        Anomaly::Lost,
        Anomaly::Duplicated,
        Anomaly::Reordered,
        Anomaly::Corrupt,
        Anomaly::RefusedButThere,
        Anomaly::Vanished,
        Anomaly::Divergent,
        Anomaly::Skipped,
        Anomaly::WentBack,
        Anomaly::WrongOffset,
        Anomaly::Invented,
        Anomaly::Trimmed,
        Anomaly::Unchecked,
        Anomaly::AbortedRead,
        Anomaly::Torn,
        Anomaly::ReadEarly,
        Anomaly::NotFenced,
    ];

    /// Whether only a run with transactions can have it.
    pub fn needs_transactions(self) -> bool {
        self >= Anomaly::AbortedRead
    }

    /// The anomaly's name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Anomaly::Lost => "lost",
            Anomaly::Duplicated => "duplicated",
            Anomaly::Reordered => "reordered",
            Anomaly::Corrupt => "corrupt",
            Anomaly::RefusedButThere => "refused but there",
            Anomaly::Vanished => "vanished",
            Anomaly::Divergent => "divergent",
            Anomaly::Skipped => "skipped",
            Anomaly::WentBack => "went back",
            Anomaly::WrongOffset => "wrong offset",
            Anomaly::Invented => "invented",
            Anomaly::Trimmed => "trimmed",
            Anomaly::Unchecked => "unchecked",
            Anomaly::AbortedRead => "aborted read",
            Anomaly::Torn => "torn",
            Anomaly::ReadEarly => "read early",
            Anomaly::NotFenced => "not fenced",
        }
    }
}

/// A record that has an anomaly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Example {
    pub partition: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub producer: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<i64>,
    /// The consumer that saw it. `None` means the last read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<usize>,
    /// What is there instead, or why the record is wrong.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub note: String,
}

impl fmt::Display for Example {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}", self.partition)?;
        if let Some(offset) = self.offset {
            write!(f, ", offset {offset}")?;
        }
        if let (Some(producer), Some(sequence)) = (self.producer, self.sequence) {
            write!(f, ", producer {producer}'s record {sequence}")?;
        }
        if let Some(consumer) = self.consumer {
            write!(f, ", seen by consumer {consumer}")?;
        }
        if !self.note.is_empty() {
            write!(f, ": {}", self.note)?;
        }
        Ok(())
    }
}

/// How many records have an anomaly, and the first few of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Found {
    pub records: u64,
    pub examples: Vec<Example>,
}

/// The checker's findings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    found: BTreeMap<Anomaly, Found>,
    /// How many records are in the log more than once because they were sent again. Without
    /// idempotence, that is allowed.
    pub duplicated_by_retries: u64,
    /// How many records are out of order for the same reason.
    pub reordered_by_retries: u64,
    /// How many different records of this run are in the log.
    pub there: u64,
    /// How many of those had an unknown outcome.
    pub unknown_but_there: u64,
}

impl Findings {
    /// Adds an anomaly of `records` records. `example` is the first of them.
    pub fn add(&mut self, anomaly: Anomaly, records: u64, example: impl FnOnce() -> Example) {
        if records == 0 {
            return;
        }
        let found = self.found.entry(anomaly).or_default();
        found.records += records;
        if found.examples.len() < EXAMPLES_MAX {
            found.examples.push(example());
        }
    }

    /// The findings for one anomaly.
    pub fn of(&self, anomaly: Anomaly) -> Found {
        self.found.get(&anomaly).cloned().unwrap_or_default()
    }

    /// Whether no anomaly was found.
    pub fn is_clean(&self) -> bool {
        self.found.is_empty()
    }

    /// The anomalies that were found, each with its number of records.
    pub fn counts(&self) -> Vec<(Anomaly, u64)> {
        self.found.iter().map(|(anomaly, found)| (*anomaly, found.records)).collect()
    }
}
