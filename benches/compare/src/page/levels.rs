//! The part `levels`: the systems side by side whose acknowledgements promise the same.

use std::mem::take;

use super::{head, line, plain, ranged, remarks, verdict};
use crate::load;
use crate::results::{Figure, Results, Row};
use crate::system::System;

const PROMISES: [(&str, [System; 3]); 2] = [
    ("in memory", [System::HutongMemory, System::Kafka, System::Nats]),
    ("on disk", [System::Hutong, System::KafkaFlush, System::NatsAlways]),
];

pub fn part(results: &Results) -> String {
    let in_memory = results.rows.iter().filter(|row| row.system == System::HutongMemory);
    let in_memory: Vec<&Row> = in_memory.collect();
    if in_memory.is_empty() {
        return "Not measured.\n".into();
    }
    let mut text = head(&["load", "acknowledged", "system", "p50", "p99", "Hutong has"]);
    for load in load::ALL.iter().filter(|load| load.has_levels()) {
        let mut title = format!("`{}` {}", load.name, load.title);
        for (promise, systems) in PROMISES {
            let mut promise = promise.to_owned();
            let mut add = |row: &Row, name: &str, [p50, p99]: [Figure; 2], verdict: String| {
                let p50 = ranged(row, p50).unwrap_or_else(|| "failed".into());
                let p99 = plain(row, p99).unwrap_or_default();
                text +=
                    &line(&[take(&mut title), take(&mut promise), name.into(), p50, p99, verdict]);
            };
            for row in systems.iter().filter_map(|system| results.row(load.name, *system)) {
                let ours = results.row(load.name, row.system.hutong_of_its_promise());
                let verdict = verdict(ours.filter(|_| !row.system.is_hutong()), row, Figure::P50);
                add(row, row.system.title(), [Figure::P50, Figure::P99], verdict);
                if row.figures.contains_key(&Figure::DiskP50) {
                    add(row, "the disk alone", [Figure::DiskP50, Figure::DiskP99], String::new());
                }
            }
        }
    }
    // The table of requests has the remarks of the other systems.
    text + &remarks(&in_memory)
}
