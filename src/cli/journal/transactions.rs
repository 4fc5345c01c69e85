//! Records about transactions and their markers, as `inspect --entries` shows them.

use serde_json::{Value, json};

use super::fields::{list, words};
use super::inspect::full_name;
use hutong_core::metadata::Catalog;
use hutong_core::transactions::{Part, Phase, TransactionRecord};
use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::kafka::record_batch::batches;

/// The records of a run of transactions.
pub fn records_to_json(data: &[u8], catalog: &Catalog) -> Value {
    let told = TransactionRecord::decode_all(data).map(|record| match record {
        Ok(record) => record_to_json(&record, catalog),
        Err(error) => json!({ "unreadable": error.to_string() }),
    });
    told.collect()
}

fn record_to_json(record: &TransactionRecord, catalog: &Catalog) -> Value {
    match record {
        TransactionRecord::Id { id, state } => json!({
            "transactional_id": **id, "record": phase_name(state.phase), "number": state.number,
            "producer_id": state.producer.id, "epoch": state.producer.epoch,
            "groups": state.groups.iter().map(|group| group.0).collect::<Value>(),
            "unconfirmed": state.unconfirmed.iter().map(|(group, _)| group.0).collect::<Value>(),
        }),
        TransactionRecord::Added { id, parts } => {
            let names = parts.iter().map(|part| match part {
                Part::Partition(key) => full_name(catalog, catalog.present_key(*key)),
                Part::Offsets(group) => format!("offsets in Raft group {group}"),
            });
            json!({ "transactional_id": **id, "record": "adds", "parts": names.collect::<Value>() })
        }
        TransactionRecord::Expired { id } => {
            json!({ "transactional_id": **id, "record": "expired" })
        }
        TransactionRecord::Opened(opened) => json!({
            "transactional_id": *opened.id, "record": "opens here", "number": opened.number,
            "producer_id": opened.producer.id, "epoch": opened.producer.epoch,
            "home": opened.coordinator.0,
        }),
        TransactionRecord::Ended { producer_id, commit } => json!({
            "record": if *commit { "commits here" } else { "aborts here" },
            "producer_id": producer_id,
        }),
    }
}

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Empty => "empty",
        Phase::Ongoing => "ongoing",
        Phase::Committed => "committed",
        Phase::Aborted => "aborted",
    }
}

/// The markers in a run of record batches.
pub fn markers_to_json(data: &[u8]) -> Value {
    let markers = batches(data).filter_map(|(range, header)| {
        let marker = Marker::read(&data[range])?;
        Some(json!({
            "offset": header.base_offset, "outcome": if marker.commit { "commit" } else { "abort" },
            "producer_id": marker.producer_id, "epoch": marker.epoch,
        }))
    });
    markers.collect()
}

/// The records of a run in one line.
pub fn records_to_text(run: &Value) -> String {
    list(&run["records"]).iter().map(record_to_text).collect::<Vec<_>>().join("; ")
}

fn record_to_text(record: &Value) -> String {
    let what = words(&record["record"]);
    let producer = &record["producer_id"];
    let Some(id) = record["transactional_id"].as_str() else {
        return match record["unreadable"].as_str() {
            Some(why) => format!("unreadable: {why}"),
            None => format!("producer {producer} {what}"),
        };
    };
    let details = match record["epoch"].as_i64() {
        Some(epoch) => format!("(producer {producer}, epoch {epoch})"),
        None => list(&record["parts"]).iter().map(words).collect::<Vec<_>>().join(", "),
    };
    format!("transaction {id}: {what} {details}").trim_end().to_owned()
}

/// The markers of a run, each with a comma before it.
pub fn markers_to_text(run: &Value) -> String {
    let told =
        |marker: &Value| format!(", {} marker at {}", words(&marker["outcome"]), marker["offset"]);
    list(&run["markers"]).iter().map(told).collect()
}
