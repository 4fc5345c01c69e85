//! Reads the results that release 0.2.0 saved. They have a line for each round, and no bytes.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use super::{Figure, Measured, Results, Row, Run, read_json};
use crate::load::{FILL, Table};
use crate::system::System;

const FILES: [&str; 3] = ["results-tls.json", "results-transactions.json", "results.json"];

#[derive(Deserialize)]
struct Saved {
    host: Host,
    runs: Vec<Round>,
}

#[derive(Deserialize)]
struct Host {
    date: String,
    lines: Vec<(String, String)>,
}

#[derive(Deserialize)]
struct Round {
    workload: String,
    system: System,
    command: String,
    figures: Value,
    failures: Vec<String>,
}

/// Reads those of the files that are in the folder.
pub fn read(folder: &Path) -> anyhow::Result<Results> {
    let mut results = Results::default();
    for name in FILES {
        let Some(Saved { host, runs }) = read_json(&folder.join(name))? else { continue };
        let machine: Vec<String> = host.lines.into_iter().map(|(_, found)| found).collect();
        let (date, machine) = (host.date.clone(), machine.join("; "));
        results.runs.push(Run { date, command: name.into(), machine, ..Run::default() });
        let mut rows: BTreeMap<_, Vec<&Round>> = BTreeMap::new();
        // Each system had a rate of its own in `half`, so those rows can't be compared.
        for round in runs.iter().filter(|round| round.workload != "half") {
            rows.entry((&round.workload, round.system)).or_default().push(round);
        }
        rows.values().for_each(|rounds| results.put(row(&host.date, rounds)));
    }
    Ok(results)
}

/// The median of the rounds stands for all of them together.
fn row(date: &str, rounds: &[&Round]) -> Row {
    let Round { workload, system, command, .. } = rounds[0];
    let mut row = Row::new(date, &FILL, *system);
    (row.load, row.title, row.command) = (workload.clone(), String::new(), command.clone());
    row.is_paced = command.contains("--rate") || command.contains(" mixed ");
    row.remarks = rounds.iter().flat_map(|round| round.failures.clone()).collect();
    let mut tag = "produce";
    if workload.starts_with("txn-") {
        (row.table, tag) = (Table::Transactions, "txn");
    }
    for (figure, pointer) in [
        (Figure::Rate, "/requests_per_second".to_owned()),
        (Figure::P50, format!("/latency/{tag}/p50_ns")),
        (Figure::P99, format!("/latency/{tag}/p99_ns")),
        (Figure::ConsumerP99, "/latency/e2e/p99_ns".to_owned()),
    ] {
        let values = rounds.iter().filter_map(|round| round.figures.pointer(&pointer)?.as_f64());
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        if let Some(&median) = values.get(values.len() / 2) {
            row.figures.insert(figure, Measured::new(median, values));
        }
    }
    row
}
