//! Hutong, a message broker for Linux.
//!
//! This crate has the commands, the page, and records over HTTP. The broker is in the crates beside
//! them. `docs/ARCHITECTURE.md` is the map.

pub mod cli;
mod json;
pub mod page;
pub mod rest;
