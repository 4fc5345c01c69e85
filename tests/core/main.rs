//! Tests of the core through its inputs and outputs, in simulated time.
//!
//! They are one program that needs only the protocol, the core and the test kit, so it is quick to
//! build after a change of the core.

mod access;
mod admin;
mod api_versions;
mod as_kafka;
mod bucket;
mod budgets;
mod cluster;
mod consumer_groups;
mod consumer_protocol;
mod defaults;
mod moves;
mod producers;
mod queues;
mod schemas;
mod shard;
mod transactions;
mod undo;
