//! Hutong, a message broker for Linux.
//!
//! Read the modules in this order: `model` (types that all others share), `kafka` and `duplex` (the
//! two protocols), `journal`, `dense`, `replica` (consensus), `partition`, `coordinator`,
//! `transactions`, `security` and `metadata`, `shard` (the core, which joins them), and `runtime`
//! (the I/O). `docs/ARCHITECTURE.md` is the map.

pub mod cli;
pub mod config;
pub mod coordinator;
pub mod dense;
pub mod duplex;
pub mod journal;
pub mod kafka;
pub mod limits;
pub mod metadata;
pub mod model;
pub mod partition;
pub mod replica;
pub mod runtime;
pub mod security;
pub mod shard;
pub mod transactions;
