//! Tests KIP-848 consumer groups on a shard. The cases are written in a small language, which
//! `script` explains. Each scenario has its own file.

mod script;

mod admin;
mod failover;
mod limits;
mod offsets;
mod property;
mod reconciliation;
mod static_members;
mod switching;
