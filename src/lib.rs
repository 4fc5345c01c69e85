//! Hutong, a message broker for Linux.
//!
//! This crate has the commands, the web UI, records over HTTP, and the schema registry's API. The
//! broker is in the crates beside them. `docs/ARCHITECTURE.md` is the map.

pub mod cli;
mod json;
pub mod page;
pub mod port;
pub mod registry;
pub mod rest;
pub mod schemas;
