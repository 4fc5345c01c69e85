//! The inputs and outputs of a shard, and small types that the other folders share.
//!
//! - `input`: every event that can happen to a shard
//! - `output`: every action that a shard can ask for
//! - `message`: the messages between the shards of a node
//! - `bucket`: the requests to a bucket, and their results
//! - `cache`: the memory that a node gives a shard for its journal cache
//! - `config`: the settings that a shard gets when it is created
//! - `access`: the settings about security, and the result of a TLS handshake
//! - `ages`: what a node stores across restarts to measure the age of records
//! - `gossip`: the gossip between nodes about their catalogs, links and replicas
//! - `request_ids`: identify the client, node or shard that waits for an answer
//! - `endpoints`: where clients reach a node, by listener
//! - `ends`: where partitions begin and end, for other nodes and the metrics
//! - `files`: a backup's questions about the files of a group
//! - `schemas`: the requests of the schema registry, and the batches that are checked against it
//! - `state`: whether a shard starts, serves clients, or stops
//! - `disk_user`: the kinds of work that share the disk
//! - `limit_use`: the limits that clients fill over time, and the warnings about them
//! - `log_limiter`: keeps a fault that lasts from filling the log

pub mod access;
pub mod ages;
pub mod bucket;
pub mod cache;
pub mod config;
pub mod disk_user;
pub mod endpoints;
pub mod ends;
pub mod files;
pub mod gossip;
pub mod input;
pub mod limit_use;
pub mod log_limiter;
pub mod message;
pub mod output;
pub mod request_ids;
pub mod schemas;
pub(crate) mod state;
