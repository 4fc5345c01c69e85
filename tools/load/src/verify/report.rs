//! The result as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::checker::{Anomaly, Findings, Found};
use super::evidence::{Outcome, Told, Transaction, View};
use super::queue::Queue;
use super::state::State;
use hutong_hlog::units::count;

/// The findings of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub topic: String,
    /// The random number that is in this run's records.
    pub run: String,
    pub partitions: usize,
    pub producers: usize,
    pub consumers: usize,
    pub idempotent: bool,
    /// `None` if the producers used no transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Transactions>,
    /// Only in a run with a share group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Queue>,
    /// How many records were sent.
    pub sent: u64,
    pub acknowledged: u64,
    /// How many records have no outcome: they were given up, or no response was requested.
    pub unknown: u64,
    /// How many of these are in the log.
    pub unknown_but_there: u64,
    /// How many records were refused for good.
    pub refused: u64,
    /// How many records were sent more than once.
    pub resent: u64,
    /// How often the broker had forgotten an idempotent producer, which then began a new epoch.
    pub new_epochs: u64,
    /// How many records of this run the last read found. Duplicates count once.
    pub read: u64,
    /// How many records all consumers together read during the run.
    pub read_live: u64,
    /// How many records in the topic came from other programs or other runs.
    pub foreign: u64,
    /// How many duplicates are allowed, because the producers weren't idempotent.
    pub duplicated_by_retries: u64,
    /// How many records may be out of order, because the producers weren't idempotent.
    pub reordered_by_retries: u64,
    /// Everything that can be wrong with records, and what was found of it.
    pub anomalies: BTreeMap<Anomaly, Found>,
    /// Reasons why the run proves nothing, whatever was found.
    pub failures: Vec<String>,
}

/// How many transactions had each outcome.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Transactions {
    pub committed: u64,
    pub aborted: u64,
    pub unknown: u64,
}

impl Transactions {
    /// Counts those of all producers. `None` if no producer was transactional.
    pub(super) fn count(all: &[Vec<Transaction>]) -> Option<Transactions> {
        let mut counts = Transactions::default();
        for transaction in all.iter().flatten() {
            match transaction.outcome {
                Outcome::Committed | Outcome::CommittedWhenFenced => counts.committed += 1,
                Outcome::Aborted => counts.aborted += 1,
                Outcome::Unknown => counts.unknown += 1,
            }
        }
        (!all.is_empty()).then_some(counts)
    }
}

impl Report {
    /// A report without findings.
    pub fn new(state: &State) -> Report {
        let told = &state.told;
        let sum = |of: fn(&Told) -> u64| told.iter().flatten().map(of).sum::<u64>();
        let mut report = Report {
            topic: state.topic.clone(),
            run: format!("{:016x}", state.run),
            partitions: told.first().map_or(0, Vec::len),
            producers: told.len(),
            consumers: 0,
            idempotent: state.idempotent,
            transactions: Transactions::count(&state.transactions),
            queue: None,
            sent: sum(|told| told.given_out),
            acknowledged: sum(|told| told.acked.records() + told.acked_somewhere.len()),
            unknown: sum(|told| told.unknown.len()),
            unknown_but_there: 0,
            refused: sum(|told| told.refused.len()),
            resent: sum(|told| told.resent.len()),
            new_epochs: sum(|told| told.new_epochs),
            read: 0,
            read_live: 0,
            foreign: 0,
            duplicated_by_retries: 0,
            reordered_by_retries: 0,
            anomalies: Anomaly::ALL.map(|anomaly| (anomaly, Found::default())).into(),
            failures: Vec::new(),
        };
        if report.acknowledged == 0 && state.answers_asked_for {
            report.failures.push("nothing was acknowledged, so nothing is proven".into());
        }
        report
    }

    /// Adds what the consumers saw. `live` has it for each consumer and partition.
    pub fn consumed(&mut self, live: &[Vec<View>]) {
        self.consumers = live.len();
        self.read_live = live.iter().flatten().map(|view| view.records.records()).sum();
    }

    /// Adds the checker's findings about the last read.
    pub fn found(&mut self, findings: &Findings, at_rest: &[View]) {
        self.read = findings.there;
        self.unknown_but_there = findings.unknown_but_there;
        self.duplicated_by_retries = findings.duplicated_by_retries;
        self.reordered_by_retries = findings.reordered_by_retries;
        self.foreign = at_rest.iter().map(|view| view.foreign).sum();
        self.anomalies = Anomaly::ALL.map(|anomaly| (anomaly, findings.of(anomaly))).into();
        let behind = at_rest.iter().filter(|view| !view.complete).count();
        if behind > 0 {
            let hint = self.transactions.map_or("", |_| "; does a transaction hang there?");
            self.failures
                .push(format!("the last read did not reach the end of {behind} partitions{hint}"));
        }
    }

    /// How many records have this anomaly.
    pub fn records(&self, anomaly: Anomaly) -> u64 {
        self.anomalies.get(&anomaly).map_or(0, |found| found.records)
    }

    /// Whether everything was read and nothing is wrong.
    pub fn is_clean(&self) -> bool {
        self.failures.is_empty() && self.anomalies.values().all(|found| found.records == 0)
    }
}

impl Report {
    /// Writes what was sent and read.
    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "verify {}, {} partitions, {} {}producers, {} consumers, run {}",
            self.topic,
            self.partitions,
            self.producers,
            match self.transactions {
                Some(_) => "transactional ",
                None if self.idempotent => "idempotent ",
                None => "",
            },
            self.consumers,
            self.run
        )?;
        let mut line = |name: &str, number: u64, note: String| {
            let note = if note.is_empty() { note } else { format!("  {note}") };
            writeln!(f, "  {name:<16}{:>15}{note}", count(number))
        };
        if let Some(Transactions { committed, aborted, unknown }) = self.transactions {
            let others = format!("{} aborted, {} unknown", count(aborted), count(unknown));
            line("transactions", committed, format!("committed, and {others}"))?;
        }
        let of_sent = format!("of {} sent", count(self.sent));
        line("acknowledged", self.acknowledged, of_sent)?;
        let are_there = match self.unknown {
            0 => String::new(),
            _ => format!("of which {} are there", count(self.unknown_but_there)),
        };
        line("unknown", self.unknown, are_there)?;
        let anew = match self.new_epochs {
            0 => String::new(),
            times => format!("and {} times the broker no longer knew the producer", count(times)),
        };
        if self.transactions.is_none() {
            line("refused", self.refused, String::new())?;
            line("sent again", self.resent, anew)?;
        }
        let live = format!("and {} meanwhile, by consumers", count(self.read_live));
        line("read", self.read, live)?;
        if let Some(Queue { deliveries, accepted, letters }) = self.queue {
            let ends =
                format!("{} records accepted, {} dead letters", count(accepted), count(letters));
            line("deliveries", deliveries, ends)?;
        }
        if self.foreign > 0 {
            line("of others", self.foreign, "not looked at".into())?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_counts(f)?;
        for anomaly in Anomaly::ALL {
            let found = self.anomalies.get(&anomaly).cloned().unwrap_or_default();
            let by_retries = match anomaly {
                Anomaly::Duplicated => self.duplicated_by_retries,
                Anomaly::Reordered => self.reordered_by_retries,
                _ => 0,
            };
            let note = match by_retries {
                0 => String::new(),
                records => format!("and {} by retries, as may happen", count(records)),
            };
            let always = matches!(
                anomaly,
                Anomaly::Lost | Anomaly::Duplicated | Anomaly::Reordered | Anomaly::Corrupt
            ) || (anomaly.needs_transactions() && self.transactions.is_some());
            if found.records > 0 || always || by_retries > 0 {
                let name = anomaly.name();
                let name = if found.records > 0 { name.to_uppercase() } else { name.to_owned() };
                writeln!(f, "{}", result_line(&name, found.records, &note))?;
            }
            for example in &found.examples {
                writeln!(f, "      {example}")?;
            }
        }
        let is_wrong = self.anomalies.values().any(|found| found.records > 0);
        f.write_str(match is_wrong {
            true => "SOMETHING IS WRONG\n",
            false if self.failures.is_empty() => "nothing is wrong\n",
            false => "NOTHING IS PROVEN\n",
        })
    }
}

fn result_line(name: &str, records: u64, note: &str) -> String {
    format!("  {name:<16}{:>15}  {note}", count(records)).trim_end().to_owned()
}
