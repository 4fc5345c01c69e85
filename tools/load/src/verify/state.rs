//! Keeps the evidence of a run in a file, so that its topic can be checked later, and more than
//! once.

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::evidence::{Told, Transaction};

/// The evidence of a run.
#[derive(Debug, Serialize, Deserialize)]
pub struct State {
    pub topic: String,
    pub run: u64,
    pub idempotent: bool,
    pub answers_asked_for: bool,
    /// For each producer and each partition.
    pub told: Vec<Vec<Told>>,
    /// For each producer. It is empty if the run had no transactions.
    #[serde(default)]
    pub transactions: Vec<Vec<Transaction>>,
}

impl State {
    /// Writes the file. It is either complete or not changed at all.
    ///
    /// # Errors
    /// A message with the file's name.
    pub fn save(&self, file: &Path) -> anyhow::Result<()> {
        let mut beside = file.as_os_str().to_owned();
        beside.push(".new");
        let written = File::create(&beside).and_then(|new| {
            let mut out = BufWriter::new(new);
            serde_json::to_writer(&mut out, self)?;
            out.flush()?;
            out.get_ref().sync_all()?;
            fs::rename(&beside, file)
        });
        written.with_context(|| format!("can't write the state to {}", file.display()))
    }

    /// Reads the file of another run.
    ///
    /// # Errors
    /// A message with the file's name.
    pub fn load(file: &Path) -> anyhow::Result<State> {
        let name = file.display();
        let input = File::open(file).with_context(|| format!("can't read {name}"))?;
        serde_json::from_reader(BufReader::new(input))
            .with_context(|| format!("{name} is not what --state writes"))
    }

    /// For each partition, the offset after the last acknowledged record.
    pub fn acked_ends(&self, partitions: usize) -> Vec<i64> {
        let mut ends = vec![0; partitions];
        for told in &self.told {
            for (end, told) in ends.iter_mut().zip(told) {
                let acked = told.acked.iter().map(|run| run.end()).max();
                *end = acked.unwrap_or(0).max(*end);
            }
        }
        ends
    }

    /// The evidence for each partition and each producer, which is the order that the checker
    /// needs.
    pub fn by_partition(&self, partitions: usize) -> Vec<Vec<&Told>> {
        let of =
            |partition: usize| self.told.iter().filter_map(|told| told.get(partition)).collect();
        (0..partitions).map(of).collect()
    }
}
