//! Latency histograms, kept in HdrHistogram interval logs (`.hlog`). This library reads, writes,
//! adds up and shows them.
//!
//! Read the modules in this order: `units` (numbers as text), `summary` (a histogram in numbers),
//! and `log` (the file). Then come `totals`, which adds up all intervals of a log, and the
//! commands. The tools that measure use only the first three. Nothing here knows the broker.

pub mod args;
pub mod diff;
pub mod error;
pub mod log;
pub mod merge;
pub mod plot;
pub mod show;
pub mod summary;
pub mod totals;
pub mod units;
