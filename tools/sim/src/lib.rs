//! A deterministic simulator of Hutong clusters.
//!
//! A single thread runs the real shards through their four functions, with simulated disks, clocks,
//! networks and clients. The seed decides everything, so a failure can be replayed.
//!
//! Read the files in this order:
//!
//! - `plan` has what a seed decides.
//! - `events` and `world` are the main loop.
//! - `host`, `node`, `disk` and `network` are the simulated machines.
//! - `carry` and `storage` do the driver's part.
//! - `faults`, `rot`, `losses` and `membership` have the faults, and add and remove nodes.
//! - `dense` has the files of settled records, the jobs on them, and their faults.
//! - `access` has the settings of runs with security.
//! - `clients`, `replies` and `group_replies` are the load.
//! - `transactions` is the load of runs with transactions. `restore` backs these up.
//! - `checkers` has the rules that must always hold.
//! - `lie` plants bugs, to test the checkers. `provoke` makes them show soon.
//!
//! `releases` runs nodes of two releases, and `segment` is a file of the disk.

pub mod access;
pub mod carry;
pub mod checkers;
pub mod clients;
pub mod connection;
pub mod dense;
pub mod disk;
pub mod events;
pub mod faults;
pub mod group_replies;
pub mod host;
pub mod lie;
mod losses;
pub mod membership;
pub mod network;
pub mod node;
pub mod plan;
mod provoke;
pub mod random;
mod releases;
pub mod replies;
pub mod restore;
pub mod rot;
pub mod segment;
pub mod storage;
pub mod topics;
pub mod trace;
pub mod transactions;
pub mod wire;
pub mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::lie::Lie;
use crate::world::World;

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub seed: u64,
    pub nodes: usize,
    /// The planted bug.
    pub lie: Lie,
    /// Whether the seed may choose small journals and compacted topics. Without them, a seed that
    /// once found a bug elsewhere keeps its run.
    pub settles: bool,
    /// Whether the load consists of transactions, and little else.
    pub transactions: bool,
    /// Whether to print all events to standard error.
    pub print: bool,
}

impl Options {
    /// The options for a cluster of `nodes` nodes without a planted bug.
    pub fn new(seed: u64, nodes: usize) -> Options {
        Options { seed, nodes, lie: Lie::Honest, settles: true, transactions: false, print: false }
    }

    /// Says that the run has failed, and how to replay it.
    pub fn failure(&self, why: &str) -> String {
        let Options { seed, nodes, .. } = self;
        let journals = if self.settles { "" } else { " --large-journals" };
        let load = if self.transactions { " --transactions" } else { "" };
        format!(
            "seed {seed} failed: {why}\n\
             replay it with: hutong-sim --nodes {nodes} --seed {seed} --trace{journals}{load}"
        )
    }
}

/// The results of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub trace_hash: u64,
    /// The simulated time in nanoseconds.
    pub simulated: u64,
    pub crashes: u64,
    pub clean_stops: u64,
    pub elections: u64,
    /// The number of network faults.
    pub cuts: u64,
    pub requests: u64,
    pub acknowledged: u64,
    pub fetched: u64,
    /// How many fetches have continued a session.
    pub incremental_fetches: u64,
    pub journal_reads: u64,
    pub segments_removed: u64,
    pub checkpoints: u64,
    /// How many members discarded a group's journal to get a snapshot.
    pub snapshots: u64,
    /// How many snapshots were offered so that a member could free its full disk.
    pub reliefs: u64,
    pub storage_errors: u64,
    /// Acknowledged assignments to members of consumer groups. `commits` counts their acknowledged
    /// commits.
    pub assignments: u64,
    pub commits: u64,
    /// How often a consumer group with members switched its protocol.
    pub switches: u64,
    /// Processes that ended because their disk failed.
    pub disk_failures: u64,
    /// Bits that flipped on disks.
    pub rotten: u64,
    /// Damaged entries that were repaired.
    pub repaired: u64,
    /// Groups that were opened without their journals, because other nodes had already trimmed the
    /// damaged entries.
    pub given_up: u64,
    /// Changes of the cluster's nodes and groups. `groups_moved` counts the groups that nodes got
    /// by them, and `wipes` the nodes that lost their disk.
    pub changes: u64,
    pub groups_moved: u64,
    pub wipes: u64,
    /// How often files of a group were lost, or replaced by older copies.
    pub losses: u64,
    /// How often the cluster's level rose.
    pub rises: u64,
    /// Logins by SASL that were accepted or refused.
    pub logins: u64,
    /// Acknowledged changes of users, ACLs and quotas.
    pub access_changes: u64,
    pub dense: dense::Counts,
    pub transactions: transactions::counts::Counts,
}

impl Report {
    /// Adds the results of another run. The combined hash doesn't depend on the order.
    pub fn add(&mut self, other: &Report) {
        self.trace_hash = self.trace_hash.wrapping_add(other.trace_hash);
        self.simulated += other.simulated;
        self.crashes += other.crashes;
        self.clean_stops += other.clean_stops;
        self.elections += other.elections;
        self.cuts += other.cuts;
        self.requests += other.requests;
        self.acknowledged += other.acknowledged;
        self.fetched += other.fetched;
        self.incremental_fetches += other.incremental_fetches;
        self.journal_reads += other.journal_reads;
        self.segments_removed += other.segments_removed;
        self.checkpoints += other.checkpoints;
        self.snapshots += other.snapshots;
        self.reliefs += other.reliefs;
        self.storage_errors += other.storage_errors;
        self.assignments += other.assignments;
        self.commits += other.commits;
        self.switches += other.switches;
        self.disk_failures += other.disk_failures;
        self.rotten += other.rotten;
        self.repaired += other.repaired;
        self.given_up += other.given_up;
        self.changes += other.changes;
        self.groups_moved += other.groups_moved;
        self.wipes += other.wipes;
        self.losses += other.losses;
        self.rises += other.rises;
        self.logins += other.logins;
        self.access_changes += other.access_changes;
        self.dense.add(other.dense);
        self.transactions.add(other.transactions);
    }
}

/// Runs a seed. A failed assertion in the core counts as a failure.
///
/// # Errors
/// The broken rule, as text.
pub fn run(options: &Options) -> Result<Report, String> {
    let run = AssertUnwindSafe(|| World::new(options).run());
    catch_unwind(run).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or("without words")))
    })
}
