//! The Kafka client of the commands, the web UI and `hutong-load`. It works with any Kafka broker.
//!
//! - `connection/`: one blocking connection to a broker
//! - `cluster`: the brokers of a cluster, and which of them to ask
//! - `login/`: TLS and SASL, from options or from Kafka's client properties
//! - `records/`: fetches records, follows leaders, and retries
//! - `produce/`: an idempotent producer
//! - `settings`: the settings of topics, groups and the cluster
//! - `losses`: the records that a change of settings would delete
//! - `topic/`: questions about topics, and changes of them
//! - `group/`: questions about consumer groups, and a member of one
//! - `queue/`: questions about share groups, and a consumer of one
//! - `transaction/`: questions about transactions, and their abort
//! - `clients`: who is connected to a Hutong cluster, and which topics each client uses
//! - `quorum`: the leaders and replicas of a Hutong cluster's Raft groups
//! - `access`: users, ACLs and quotas
//! - `rights`: asks for a right before a change of several parts
//! - `mirror/`: copies topics from another cluster, with their offsets
//! - `registry/`: a client of any schema registry
//! - `json/`: records as JSON objects
//! - `moment`, `position`: times and places in a partition, as users type them
//! - `command_line/`: the options and errors that all tools share

#![forbid(unsafe_code)]

pub mod access;
pub mod clients;
pub mod cluster;
pub mod command_line;
pub mod connection;
pub mod group;
pub mod json;
pub mod login;
pub mod losses;
pub mod mirror;
pub mod moment;
pub mod position;
pub mod produce;
pub mod queue;
pub mod quorum;
pub mod records;
pub mod registry;
pub mod rights;
pub mod settings;
#[cfg(test)]
mod tests;
pub mod topic;
pub mod transaction;
