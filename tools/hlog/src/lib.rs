//! Latency histograms, kept in HdrHistogram interval logs (`.hlog`), for the tools that measure.
//!
//! Read the modules in this order: `units` (numbers as text), `summary` (a histogram in numbers),
//! and `log` (the file). Nothing here knows the broker, or draws a plot.

pub mod log;
pub mod summary;
pub mod units;
