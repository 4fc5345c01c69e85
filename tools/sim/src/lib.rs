//! A deterministic simulator of Hutong clusters.
//!
//! A single thread runs the real shards through their four functions, with simulated disks, clocks,
//! networks and clients. The seed decides everything, so a failure can be replayed.
//!
//! Each part only uses those above it in this list:
//!
//! - `base` has plain types: the plan of a run, its events, its planted bug and its report.
//! - `provoke` changes a plan so that a planted bug shows soon.
//! - `kafka` has requests, responses and topics, as clients see them.
//! - `disk` and `machine` are the simulated machines with their processes.
//! - `checkers` has the rules that must always hold.
//! - `world` is the state that the parts below share. It also does the driver's work on disks.
//! - `network`, `faults` and `clients` act on the world.
//! - `run` owns all of these. It is the main loop, and ends and starts processes.
//!
//! A function that returns `Result<_, String>` fails with the rule that is broken.

mod base;
mod checkers;
mod clients;
mod disk;
mod faults;
mod kafka;
mod machine;
mod network;
mod provoke;
mod run;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use crate::base::{Lasting, Options, Report, lie};
pub use crate::machine::access;
use crate::run::Run;

/// Runs a seed. A failed assertion in the core counts as a failure.
///
/// # Errors
/// The broken rule, as text.
pub fn run(options: &Options) -> Result<Report, String> {
    let run = AssertUnwindSafe(|| Run::new(options).run());
    catch_unwind(run).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or("without words")))
    })
}
