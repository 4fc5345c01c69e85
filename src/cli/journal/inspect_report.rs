//! Turns the JSON report of `journal inspect` into text for people.

use serde_json::Value;

use super::entries;
use super::fields::{bytes, list, number, words};
use super::settled::missing_to_text;
use crate::cli::output::{Column, columns, plural};

/// The whole report.
pub fn to_text(report: &Value) -> String {
    let text = format!(
        "{}  node {}  cluster {}  {}, segments of {}\n",
        words(&report["directory"]),
        report["node_id"],
        words(&report["cluster_id"]),
        plural(report["group_count"].as_u64().unwrap_or(0) as usize, "group"),
        bytes(&report["segment_bytes"])
    );
    let groups = list(&report["groups"]).iter().map(group_to_text);
    [text].into_iter().chain(groups).collect::<Vec<_>>().join("\n")
}

fn group_to_text(group: &Value) -> String {
    let mut text = format!("group {}\n", group["group"]);
    let mut line = |label: &str, said: String| text += &format!("  {label:<12}{said}\n");
    if !group["bad"].is_null() {
        line("BAD", words(&group["bad"]["problem"]));
    }
    if !group["append_position"].is_null() {
        let end = place(group, "append_position", "last_index", "last_term");
        line("journal", format!("ends {end}"));
    }
    if !group["torn_tail_bytes"].is_null() {
        let torn = bytes(&group["torn_tail_bytes"]);
        line("torn tail", format!("{torn}, which the next start cuts"));
    }
    line("checkpoint", checkpoint_to_text(&group["checkpoint"]));
    let vote = &group["vote"];
    match vote["voted_for"].as_u64() {
        Some(node) => line("vote", format!("for node {node} in term {}", vote["term"])),
        None => line("vote", "none".to_owned()),
    }
    let kept = &group["kept_from"];
    if !kept.is_null() {
        let by = kept["by"].as_str().unwrap_or("the checkpoint");
        let (segment, position) = (&kept["segment"], &kept["position"]);
        line("kept from", format!("segment {segment}, position {position}, by {by}"));
    }
    let table = |field: &str, of: &[Column<Value>]| columns(2, list(&group[field]), of);
    let has_any = |field: &str| !list(&group[field]).is_empty();
    let sections = [
        Some(text + &missing_to_text(list(&group["missing"]))),
        Some(table("segments", SEGMENTS)),
        has_any("dense_files").then(|| table("dense_files", DENSE_FILES)),
        has_any("partitions").then(|| table("partitions", PARTITIONS)),
        (!group["blocks"].is_null()).then(|| table("blocks", BLOCKS)),
        (!group["entries"].is_null()).then(|| entries::to_text(list(&group["entries"]))),
    ];
    sections.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

fn place(of: &Value, position: &str, index: &str, term: &str) -> String {
    format!("at position {}, index {}, term {}", of[position], of[index], of[term])
}

fn checkpoint_to_text(checkpoint: &Value) -> String {
    if checkpoint.is_null() {
        return "none".to_owned();
    }
    let written = match checkpoint["age_seconds"].as_u64() {
        Some(age) => format!(", written {} ago", age_to_text(age)),
        None => String::new(),
    };
    format!("{}{written}", place(checkpoint, "position", "index", "term"))
}

fn age_to_text(seconds: u64) -> String {
    match seconds {
        0..60 => plural(seconds as usize, "second"),
        60..7200 => plural((seconds / 60) as usize, "minute"),
        7200..172_800 => plural((seconds / 3600) as usize, "hour"),
        _ => plural((seconds / 86400) as usize, "day"),
    }
}

const SEGMENTS: &[Column<Value>] = &[
    ("SEGMENT", |it| number(&it["segment"])),
    ("FIRST INDEX", |it| number(&it["first_index"])),
    ("ENTRIES", |it| number(&it["entries"])),
    ("BYTES", |it| bytes(&it["bytes"])),
    ("RECORDS", |it| bytes(&it["record_bytes"])),
    ("NEEDED", |it| bytes(&it["needed_bytes"])),
    ("NEEDED BY", needed_by),
];

const DENSE_FILES: &[Column<Value>] = &[
    ("DENSE FILE", |it| number(&it["file"])),
    ("CLASS", |it| words(&it["class"])),
    ("BYTES", |it| bytes(&it["bytes"])),
    ("RECORDS", |it| bytes(&it["record_bytes"])),
    ("NEEDED", |it| bytes(&it["needed_bytes"])),
    ("NEEDED BLOCKS", |it| number(&it["needed_blocks"])),
];

const BLOCKS: &[Column<Value>] = &[
    ("BLOCK AT", |it| number(&it["at"])),
    ("BYTES", |it| bytes(&it["bytes"])),
    ("CRC", |it| if it["crc_ok"] == true { "ok" } else { "BAD" }.to_owned()),
    ("NEEDED", |it| if it["needed"] == true { "yes" } else { "no" }.to_owned()),
    ("BATCHES", |it| number(&it["batches"])),
    ("RECORDS", |it| number(&it["records"])),
    ("HOLDS", |it| {
        let (topic, partition) = (words(&it["topic"]), number(&it["partition"]));
        format!("{topic}-{partition}: offsets {} to {}", it["first_offset"], it["last_offset"])
    }),
];

const PARTITIONS: &[Column<Value>] = &[
    ("TOPIC", |it| words(&it["topic"])),
    ("PARTITION", |it| number(&it["partition"])),
    ("START", |it| number(&it["log_start"])),
    ("END", |it| number(&it["log_end"])),
    ("BYTES", |it| bytes(&it["bytes"])),
    ("NEEDED FROM", |it| number(&it["needed_from"])),
    ("SEGMENT", |it| number(&it["needed_from_segment"])),
    ("PINS", |it| bytes(&it["pins_bytes"])),
    ("JOURNAL FROM", |it| number(&it["journal_from"])),
    ("SETTLED", |it| bytes(&it["settled_bytes"])),
];

fn needed_by(segment: &Value) -> String {
    let topics = list(&segment["topics"])
        .iter()
        .filter(|topic| topic["needed_bytes"].as_u64().is_some_and(|bytes| bytes > 0))
        .map(|topic| format!("{} {}", words(&topic["topic"]), bytes(&topic["needed_bytes"])));
    topics.collect::<Vec<_>>().join(", ")
}
