//! The results as they are saved: one line of JSON for each run and for each row.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::load::{self, Load, Table};
use crate::system::System;

/// The name of the file.
pub const FILE: &str = "compare.json";

/// The seconds before a pause that a row keeps for the plot.
pub const BEFORE_PAUSE: usize = 10;

/// The newest row of each load and system, and the runs that they come from.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    pub runs: Vec<Run>,
    pub rows: Vec<Row>,
}

/// One call of the program.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Run {
    /// When it began. Rows name their run by this.
    pub date: String,
    pub command: String,
    pub machine: String,
    /// Hutong's comes first.
    pub versions: Vec<String>,
    /// The speeds of the disk and the loopback before the first row.
    pub doctor: BTreeMap<String, String>,
}

/// One load on one system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    pub load: String,
    pub system: System,
    pub run: String,
    pub title: String,
    pub table: Table,
    /// Whether the load has a rate. Otherwise it goes as fast as the system does.
    pub is_paced: bool,
    pub missed_rate: bool,
    /// The client's command, and the version of its library.
    pub command: String,
    pub library: Option<String>,
    /// Empty if the row failed.
    pub figures: BTreeMap<Figure, Measured>,
    /// The p99 to the consumer in each second, of which half are before a replay. With a
    /// pause, the first [`BEFORE_PAUSE`] are before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seconds: Vec<Option<f64>>,
    /// Sentences that the page shows with the row.
    pub remarks: Vec<String>,
    /// The errors and warnings of `hutong-load`.
    pub client_said: Vec<String>,
}

/// The figures of a row. Latencies are in nanoseconds, and bytes of records are those of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    /// Records of Java and librdkafka, or requests or transactions of `hutong-load`, in a second.
    Rate,
    /// MB of records that were acknowledged in a second.
    Megabytes,
    /// MB of a backlog that were read in a second.
    Backlog,
    /// MB that went to the bucket in a second.
    Uploaded,
    /// From due to acknowledged.
    P50,
    P99,
    P999,
    /// From due to received by a consumer.
    ConsumerP50,
    ConsumerP99,
    /// The rate and the p99 at the load's very start, in as many rounds.
    FirstRate,
    FirstP99,
    /// The p99 to the consumer in as many rounds before a replay.
    BeforeP99,
    /// Bytes that the disk has read for a byte of the replay.
    ReplayRead,
    /// Seconds from the end of a pause or a stop until the consumer or the node is back.
    Back,
    /// In place of `Back`: the seconds after which the row gave up.
    NotBackAfter,
    /// The producers' p99 in their worst second, from the pause or the stop on.
    WorstP99,
    /// GB of the newest records that were read in a second.
    NewestRead,
    /// Durable writes without a broker, at the pace and of the size of the journal's.
    DiskP50,
    DiskP99,
    /// Bytes of one node's disk for a byte of records.
    Written,
    Read,
    /// `Read` without the bytes that Hutong counts for its scrub.
    ReadBesideScrub,
    /// CPU seconds of all nodes for a GB of records.
    Cpu,
    /// The most MiB of memory that a node of Hutong has had.
    Memory,
    /// MB on the loopback in a second.
    Network,
    /// CPUs that the client kept busy.
    ClientCpus,
    /// CPUs that neither broker nor client kept busy: the kernel's threads, and other work.
    OtherCpus,
}

/// A figure over all rounds together, and in each. Counts of a disk's bytes have no rounds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    pub all: f64,
    pub rounds: Vec<f64>,
}

impl Measured {
    /// Keeps four digits of each value.
    pub fn new(all: f64, rounds: Vec<f64>) -> Measured {
        let short = |value: f64| format!("{value:.3e}").parse().expect("it is a number");
        Measured { all: short(all), rounds: rounds.into_iter().map(short).collect() }
    }

    /// The lowest and the highest round.
    pub fn range(&self) -> (f64, f64) {
        let widen = |(low, high): (f64, f64), round: &f64| (low.min(*round), high.max(*round));
        self.rounds.iter().fold((self.all, self.all), widen)
    }
}

impl Row {
    /// A row without figures.
    pub fn new(run: &str, load: &Load, system: System) -> Row {
        Row {
            load: load.name.into(),
            system,
            run: run.into(),
            title: load.title.into(),
            table: load.table,
            is_paced: load.rate > 0,
            missed_rate: false,
            command: String::new(),
            library: None,
            figures: BTreeMap::new(),
            seconds: Vec::new(),
            remarks: Vec::new(),
            client_said: Vec::new(),
        }
    }

    /// Adds a figure that has no rounds.
    pub fn set(&mut self, figure: Figure, value: f64) {
        self.figures.insert(figure, Measured::new(value, Vec::new()));
    }
}

impl Results {
    /// Reads the results in a folder. There may be none.
    ///
    /// # Errors
    /// A sentence with the name of a file that holds something else.
    pub fn read(folder: &Path) -> anyhow::Result<Results> {
        let file = folder.join(FILE);
        let text = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Results::default()),
            text => text.with_context(|| format!("can't read {}", file.display()))?,
        };
        serde_json::from_slice(&text)
            .with_context(|| format!("{} doesn't hold results", file.display()))
    }

    /// The text of the file.
    pub fn to_json(&self) -> String {
        fn lines(all: &[impl Serialize]) -> String {
            let line = |one| serde_json::to_string(one).expect("strings, numbers and maps");
            all.iter().map(line).collect::<Vec<_>>().join(",\n")
        }
        format!(
            "{{\"runs\": [\n{}\n], \"rows\": [\n{}\n]}}\n",
            lines(&self.runs),
            lines(&self.rows)
        )
    }

    /// Adds a run. The rows of other releases and machines go, as they can't be compared with it.
    pub fn begin(&mut self, run: Run) {
        let release = |run: &Run| Some(run.versions.first()?.split(' ').nth(1)?.to_owned());
        self.runs.retain(|it| it.machine == run.machine && release(it) == release(&run));
        self.rows.retain(|row| self.runs.iter().any(|run| run.date == row.run));
        self.runs.push(run);
    }

    /// Adds a row in the place of an earlier one. A run goes with its last row.
    pub fn put(&mut self, row: Row) {
        self.rows.retain(|it| (&it.load, it.system) != (&row.load, row.system));
        self.rows.push(row);
        let place = |row: &Row| load::ALL.iter().position(|load| load.name == row.load);
        self.rows.sort_by_key(|row| (place(row), row.system));
        self.runs.retain(|run| self.rows.iter().any(|row| row.run == run.date));
    }

    pub fn row(&self, load: &str, system: System) -> Option<&Row> {
        self.rows.iter().find(|row| row.load == load && row.system == system)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_replaces_its_own_rows_and_all_of_another_release() {
        let mut results = Results::default();
        let mut run = |date: &str, version: &str, systems: &[System]| {
            let versions = vec![format!("Hutong {version}")];
            results.begin(Run { date: date.into(), versions, ..Run::default() });
            systems.iter().for_each(|it| results.put(Row::new(date, &load::ALL[0], *it)));
            let rows: String = results.rows.iter().map(|row| row.run.clone()).collect();
            (rows, results.runs.len())
        };
        assert_eq!(run("a", "1.0 (x)", &[System::Kafka, System::Hutong]), ("aa".into(), 1));
        assert_eq!(run("b", "1.0 (y)", &[System::Hutong]), ("ba".into(), 2));
        assert_eq!(run("c", "1.0 (y)", &[System::Kafka]), ("bc".into(), 2));
        assert_eq!(run("d", "2.0 (z)", &[System::Kafka]), ("d".into(), 1));
    }
}
