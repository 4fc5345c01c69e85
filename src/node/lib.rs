//! THE ONLY I/O of a broker: files, sockets, threads and clocks. A node carries events to the core
//! and does what the core says. It decides nothing that the simulator would have to know.
//!
//! Read `driver/` first, which runs each turn.
//!
//! - `config/`: the options of `hutong serve`
//! - `start/`: starts the shards of a node, and stops them
//! - `driver/`: carries events to the core, and carries out the core's actions
//! - `net/`: accepts and dials connections, and moves their frames
//! - `disk/`: makes, reads and removes segments and dense files
//! - `cache/`: gives the shards memory for their journal caches, and takes it back
//! - `data_dir/`: which files the data directory has, and which process owns it
//! - `os/`: the executor, and all else that hides the kernel
//! - `mail`: the mailbox through which other threads reach a shard, and its limits
//! - `access/`: the threads that compute TLS handshakes, check passwords and tokens, read an
//!   identity provider's keys, write the audit log, and note that a cluster has ACLs
//! - `metrics/`, `counters`: report metrics, and count what the core can't see
//! - `http/`: the server of the metrics, the web UI and records over HTTP
//! - `registry/`: the threads that follow the schema registry's topic, and check records against it
//! - `backup/`: copies the data directory of a running node
//! - `bucket/`: sends the shards' requests to the bucket for tiered storage, and deletes unneeded
//!   objects

pub mod access;
pub mod backup;
pub mod bucket;
pub mod cache;
pub mod config;
pub mod counters;
pub mod data_dir;
pub mod disk;
pub mod driver;
pub mod http;
pub mod mail;
pub mod metrics;
pub mod net;
pub mod os;
pub mod registry;
pub mod start;
