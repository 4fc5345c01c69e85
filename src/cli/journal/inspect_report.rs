//! Turns the JSON report of `journal inspect` into text for people.

use serde_json::Value;

use super::entries;
use super::fields::{bytes, list, number, words};
use super::settled::missing_to_text;
use crate::output::{Column, columns, plural};

/// The report of `hutong journal inspect` as text, with a section for each group.
pub fn to_text(report: &Value) -> String {
    let text = format!(
        "{}  node {}  cluster {}  {}, segments of {}\n",
        words(&report["directory"]),
        report["node_id"],
        words(&report["cluster_id"]),
        plural(report["group_count"].as_u64().unwrap_or(0) as usize, "Raft group"),
        bytes(&report["segment_bytes"])
    );
    let groups = list(&report["groups"]).iter().map(group_to_text);
    [text].into_iter().chain(groups).collect::<Vec<_>>().join("\n")
}

fn group_to_text(group: &Value) -> String {
    let mut text = format!("Raft group {}\n", group["group"]);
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
        let segment = &kept["segment"];
        let position = &kept["position"];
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
    ("SEGMENT", |segment| number(&segment["segment"])),
    ("FIRST INDEX", |segment| number(&segment["first_index"])),
    ("ENTRIES", |segment| number(&segment["entries"])),
    ("BYTES", |segment| bytes(&segment["bytes"])),
    ("RECORDS", |segment| bytes(&segment["record_bytes"])),
    ("NEEDED", |segment| bytes(&segment["needed_bytes"])),
    ("NEEDED BY", needed_by),
];

const DENSE_FILES: &[Column<Value>] = &[
    ("DENSE FILE", |file| number(&file["file"])),
    ("CLASS", |file| words(&file["class"])),
    ("BYTES", |file| bytes(&file["bytes"])),
    ("RECORDS", |file| bytes(&file["record_bytes"])),
    ("NEEDED", |file| bytes(&file["needed_bytes"])),
    ("NEEDED BLOCKS", |file| number(&file["needed_blocks"])),
];

const BLOCKS: &[Column<Value>] = &[
    ("BLOCK AT", |block| number(&block["at"])),
    ("BYTES", |block| bytes(&block["bytes"])),
    ("CRC", |block| if block["crc_ok"] == true { "ok" } else { "BAD" }.to_owned()),
    ("NEEDED", |block| if block["needed"] == true { "yes" } else { "no" }.to_owned()),
    ("BATCHES", |block| number(&block["batches"])),
    ("RECORDS", |block| number(&block["records"])),
    ("HOLDS", |block| {
        let topic = words(&block["topic"]);
        let partition = number(&block["partition"]);
        format!(
            "{topic}-{partition}: offsets {} to {}",
            block["first_offset"], block["last_offset"]
        )
    }),
];

const PARTITIONS: &[Column<Value>] = &[
    ("TOPIC", |partition| words(&partition["topic"])),
    ("PARTITION", |partition| number(&partition["partition"])),
    ("START", |partition| number(&partition["log_start"])),
    ("END", |partition| number(&partition["log_end"])),
    ("BYTES", |partition| bytes(&partition["bytes"])),
    ("NEEDED FROM", |partition| number(&partition["needed_from"])),
    ("SEGMENT", |partition| number(&partition["needed_from_segment"])),
    ("PINS", |partition| bytes(&partition["pins_bytes"])),
    ("JOURNAL FROM", |partition| number(&partition["journal_from"])),
    ("SETTLED", |partition| bytes(&partition["settled_bytes"])),
];

fn needed_by(segment: &Value) -> String {
    let topics = list(&segment["topics"])
        .iter()
        .filter(|topic| topic["needed_bytes"].as_u64().is_some_and(|bytes| bytes > 0))
        .map(|topic| format!("{} {}", words(&topic["topic"]), bytes(&topic["needed_bytes"])));
    topics.collect::<Vec<_>>().join(", ")
}
