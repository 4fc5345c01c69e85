//! Single journal entries, as `hutong journal inspect --entries` shows them.

use serde_json::{Value, json};

use super::fields::{list, words};
use super::inspect::topic_partition;
use super::transactions::{markers_to_json, markers_to_text, records_to_json, records_to_text};
use crate::output::{human_bytes, table};
use hutong_core::coordinator::Record;
use hutong_core::journal::format::{Entry, Run, RunKind};
use hutong_core::metadata::{Catalog, Command, MoveChange};
use hutong_core::queues;
use hutong_core::replica::Members;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::text::printable;

/// A journal entry as JSON. The caller has verified the entry's checksum.
pub fn to_json(entry: &Entry<'_>, segment_bytes: u64, catalog: &Catalog) -> Value {
    let header = &entry.header;
    let runs: Vec<Value> =
        entry.runs().map(|(run, data)| run_to_json(&run, entry.data(data), catalog)).collect();
    json!({
        "position": header.position.0,
        "segment": header.position.0 / segment_bytes,
        "index": header.index.0,
        "term": header.term.0,
        "leader": header.leader.0,
        "appended_at_ms": header.appended_at.0,
        "bytes": entry.end().0 - header.position.0,
        "crc_ok": runs.iter().all(|run| run["crc_ok"] != json!(false)),
        "runs": runs,
    })
}

fn run_to_json(run: &Run, data: &[u8], catalog: &Catalog) -> Value {
    let (topic, partition) = topic_partition(catalog, run.partition);
    match run.kind {
        RunKind::Records => {
            let mut batches = record_batch::batches(data);
            let crc_ok = batches.all(|(range, _)| record_batch::crc_matches(&data[range]));
            json!({
                "kind": "records", "topic": topic, "partition": partition, "key": run.partition.0,
                "bytes": run.bytes, "batches": run.batch_count(), "base_offset": run.base_offset.0,
                "last_offset": run.last_offset.0, "max_timestamp": run.max_timestamp,
                "crc_ok": crc_ok, "markers": markers_to_json(data),
            })
        }
        RunKind::LogStart => json!({
            "kind": "log start", "topic": topic, "partition": partition, "key": run.partition.0,
            "log_start": run.base_offset.0,
        }),
        RunKind::Coordinator => json!({
            "kind": "consumer groups", "bytes": run.bytes, "records": coordinator_records(data),
        }),
        RunKind::Transactions => json!({
            "kind": "transactions", "bytes": run.bytes, "records": records_to_json(data, catalog),
        }),
        RunKind::Queues => {
            json!({ "kind": "queues", "bytes": run.bytes, "records": queue_records(data) })
        }
        RunKind::Packs => json!({ "kind": "packs", "bytes": run.bytes }),
        RunKind::Moves => json!({ "kind": "moves", "bytes": run.bytes }),
        RunKind::ArrivalTimes => json!({ "kind": "arrival times", "bytes": run.bytes }),
        RunKind::Padding => json!({ "kind": "padding", "bytes": run.bytes }),
        RunKind::Members => members_to_json(data),
        RunKind::Command => json!({
            "kind": "command", "bytes": run.bytes,
            "command": Command::decode(data).map_or("unreadable".into(), |command| name(&command)),
        }),
    }
}

fn members_to_json(mut data: &[u8]) -> Value {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<u32>>();
    match Members::decode(&mut data) {
        Ok(members) => json!({
            "kind": "members", "version": members.version, "voters": ids(&members.voters),
            "learners": ids(&members.learners),
        }),
        Err(error) => json!({ "kind": "members", "unreadable": error.to_string() }),
    }
}

fn coordinator_records(data: &[u8]) -> Vec<Value> {
    let told = Record::decode_all(data).map(|record| match record {
        Ok(record) => json!({ "group": record.group(), "record": record.name() }),
        Err(error) => json!({ "unreadable": error.to_string() }),
    });
    told.collect()
}

fn queue_records(data: &[u8]) -> Vec<Value> {
    let records = queues::QueueRecord::decode_all(data).flatten().map(|record| {
        let (id, what) = match record {
            queues::QueueRecord::Begin { id, offset, .. } => {
                (id, format!("begins at offset {offset}"))
            }
            queues::QueueRecord::Copied(id, _) => (id, "is copied by a mirror".to_owned()),
            queues::QueueRecord::Drop(id) => (id, "is deleted".to_owned()),
            queues::QueueRecord::Change(id, edits) => {
                (id, format!("changes in {} places", edits.len()))
            }
        };
        json!({ "subscription": id.subscription, "partition_key": id.partition.0, "record": what })
    });
    records.collect()
}

fn name(command: &Command) -> String {
    let name = match command {
        Command::CreateTopic { .. } => "create topic",
        Command::DeleteTopic { .. } => "delete topic for good",
        Command::Trash(change) => change.name(),
        Command::CreatePartitions { .. } => "create partitions",
        Command::AlterTopicConfig { .. } => "alter topic config",
        Command::AlterBrokerConfig { .. } => "alter broker config",
        Command::NoteOptions { .. } => "note options of a node",
        Command::AlterGroupConfig { .. } => "alter group config",
        Command::ChangeShareGroup { id, change } => return format!("{change} {id}"),
        Command::AddPartitionIn { .. } => "add partition for dead letters",
        Command::CreateLetterTopic(_) => "create topic for dead letters",
        Command::AllocateProducerIds { .. } | Command::AllocateOwnProducerIds { .. } => {
            "allocate producer ids"
        }
        Command::ChangeFingerprints(_) => "change fingerprints of a mirror",
        Command::SetLayout { .. } => "set layout",
        Command::RaiseLevel { .. } => "raise level",
        Command::SetTransactionVersion(_) => "set transaction version",
        Command::Assigned { creation, .. } => return format!("{}, as assigned", name(creation)),
        Command::Move(MoveChange::Begin { .. }) => "begin move",
        Command::Move(MoveChange::Finish { .. }) => "finish move",
        Command::Move(MoveChange::Reopen { .. }) => "reopen sealed partition",
        Command::Move(MoveChange::Cancel { .. }) => "cancel move",
        // The text of a change to users or ACLs is safe to print: it has no salts and no keys.
        Command::Access(change) => return change.to_string(),
    };
    name.to_owned()
}

/// A table with a line for each journal entry, and an extra line for each further run of records in
/// an entry.
pub fn to_text(entries: &[Value]) -> String {
    let headings = ["POSITION", "INDEX", "TERM", "APPENDED (MS)", "BYTES", "CRC", "HOLDS"];
    let mut rows = Vec::new();
    for entry in entries {
        let number = |field: &str| entry[field].to_string();
        let runs = list(&entry["runs"]);
        let bytes = human_bytes(entry["bytes"].as_u64().unwrap_or(0));
        let crc = if entry["crc_ok"] == json!(true) { "ok" } else { "BAD" };
        let first = runs.first().map_or("nothing".to_owned(), run_to_text);
        let mut row: Vec<String> =
            ["position", "index", "term", "appended_at_ms"].map(number).into();
        row.extend([bytes, crc.to_owned(), first]);
        rows.push(row);
        for run in runs.iter().skip(1) {
            rows.push([vec![String::new(); 6], vec![run_to_text(run)]].concat());
        }
    }
    table(2, &headings, rows)
}

fn batches(run: &Value) -> String {
    match run["batches"].as_u64().unwrap_or(0) {
        1 => "1 batch".to_owned(),
        count => format!("{count} batches"),
    }
}

fn run_to_text(run: &Value) -> String {
    let partition = || format!("{}-{}", words(&run["topic"]), run["partition"]);
    match run["kind"].as_str() {
        Some("records") => format!(
            "{}: offsets {} to {}, {}, {}{}",
            partition(),
            run["base_offset"],
            run["last_offset"],
            batches(run),
            human_bytes(run["bytes"].as_u64().unwrap_or(0)),
            markers_to_text(run)
        ),
        Some("transactions") => printable(&records_to_text(run)),
        Some("queues") => {
            let told = list(&run["records"]).iter().map(|record| {
                let subscription = &record["subscription"];
                let key = &record["partition_key"];
                format!("queue {subscription} of partition key {key} {}", words(&record["record"]))
            });
            told.collect::<Vec<_>>().join("; ")
        }
        Some("padding") => format!("padding: {}", human_bytes(run["bytes"].as_u64().unwrap_or(0))),
        Some("log start") => format!("{}: begins at offset {}", partition(), run["log_start"]),
        Some("consumer groups") => {
            let told = list(&run["records"]).iter().map(|record| {
                format!("consumer group {}: {}", words(&record["group"]), words(&record["record"]))
            });
            printable(&told.collect::<Vec<_>>().join("; "))
        }
        _ => printable(run["command"].as_str().unwrap_or_default()),
    }
}
