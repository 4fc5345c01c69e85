//! Tests the schema registry at its port. `tests/interop/schemas` has Confluent's serializers.
//!
//! - `caller`: a client of the port
//! - `api`: the routes, the options, and a restart
//! - `access`: logins, ACLs, the audit log, TLS and browsers
//! - `faults`: three nodes whose leaders are killed, and a full disk
//! - `copies`: a restore, a migration, and the topic of another registry
//! - `lineage`: the events after which ids are skipped
//! - `checks`: topics that check their records
//! - `commands`: `hutong schema`, and the commands that encode and decode records

mod access;
mod api;
pub mod caller;
mod checks;
mod commands;
mod copies;
mod faults;
mod lineage;

/// The flags with which a broker serves the registry.
pub fn with_registry(flags: &str) -> Vec<&str> {
    flags.split_whitespace().chain(["--registry", "127.0.0.1:0"]).collect()
}

/// An Avro record with this name and these fields of the type int, as the registry stores it.
fn record(name: &str, fields: &[&str]) -> String {
    let fields = fields.iter().map(|field| format!(r#"{{"name":"{field}","type":"int"}}"#));
    let fields = Vec::from_iter(fields).join(",");
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}
