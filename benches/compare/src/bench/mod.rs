//! `hutong-bench`: measurements of Hutong, one for each subcommand.
//!
//! `rig` runs nodes and loads, `disks` makes and limits disks, and `table` shows the figures. The
//! benches are in `rates`, `pairs`, `costs`, `cluster`, `tls`, `turns`, `settling`, `bucket`,
//! `moves` and `queues`. The last one also starts Kafka and `rabbitmq`, and has more parts in
//! `jobs`.

mod bucket;
mod cluster;
mod costs;
mod disks;
mod jobs;
mod moves;
mod pairs;
mod queues;
mod rabbitmq;
mod rates;
pub(crate) mod rig;
mod settling;
pub(crate) mod table;
mod tls;
mod turns;

use std::process::ExitCode;

use clap::Parser;

use crate::child::go_on;

/// Measures Hutong. Unless a bench says otherwise, one shard on CPU 0 gets its load from CPU 1.
///
/// A figure of several rounds is their median, with the lowest and the highest. A ratio is the
/// median of pairs, with the range that holds the true median with a confidence of 90 % (from 5
/// pairs on).
///
/// The programs are built first, unless HUTONG_BIN names a broker with hutong-load beside it. Data
/// goes below TMPDIR, and is removed at the end.
#[derive(Parser)]
#[command(name = "hutong-bench")]
enum Bench {
    Reach(rates::Reach),
    Pairs(pairs::Pairs),
    Quotas(rates::Quotas),
    Tail(rates::Tail),
    /// Shows how soon a node is ready, and how much disk and memory it takes. Takes 15 seconds
    Footprint,
    Futex(costs::Futex),
    Heartbeats(costs::Heartbeats),
    /// Sends back what it receives, for `heartbeats`
    #[command(hide = true)]
    Echo,
    Levels(cluster::Levels),
    CatchUp(cluster::CatchUp),
    Tls(tls::Tls),
    Settling(settling::Settling),
    Queues(queues::Queues),
    Turns(turns::Turns),
    Bucket(bucket::Bucket),
    Moves(moves::Moves),
}

/// Runs `hutong-bench` with the arguments of this process.
pub fn main() -> ExitCode {
    let result = match Bench::parse() {
        Bench::Reach(it) => rig::within(|| it.run()),
        Bench::Pairs(it) => rig::within(|| it.run()),
        Bench::Quotas(it) => rig::within(|| it.run()),
        Bench::Tail(it) => rig::within(|| it.run()),
        Bench::Footprint => rig::within(costs::footprint),
        Bench::Futex(it) => rig::within(|| it.run()),
        Bench::Heartbeats(it) => rig::within(|| it.run()),
        Bench::Echo => costs::echo(),
        Bench::Levels(it) => rig::within(|| it.run()),
        Bench::CatchUp(it) => rig::within(|| it.run()),
        Bench::Tls(it) => rig::within(|| it.run()),
        Bench::Settling(it) => rig::within(|| it.run()),
        Bench::Turns(it) => rig::within(|| it.run()),
        Bench::Bucket(it) => rig::within(|| it.run()),
        Bench::Moves(it) => rig::within(|| it.run()),
        Bench::Queues(it) => rig::within(|| it.run()),
    };
    // Ctrl-C also reaches the nodes, so the error may tell of their end instead.
    let (why, code) = match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err(_) if go_on().is_err() => ("interrupted".into(), crate::EXIT_INTERRUPTED),
        Err(error) => (format!("{error:#}"), 1),
    };
    eprintln!("hutong-bench: {why}");
    ExitCode::from(code)
}
