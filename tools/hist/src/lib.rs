//! Adds up, shows, compares and plots the latency histograms of `hutong_hlog`.
//!
//! `totals` adds up all intervals of a log, and each command has a module.

pub mod args;
pub mod diff;
pub mod error;
pub mod merge;
pub mod plot;
pub mod show;
pub mod totals;

pub use hutong_hlog::{log, summary, units};
