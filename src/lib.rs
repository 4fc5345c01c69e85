//! Hutong, a message broker for Linux.
//!
//! This crate has the commands and the page. The broker is in the crates beside them.
//! `docs/ARCHITECTURE.md` is the map.

pub mod cli;
pub mod page;
