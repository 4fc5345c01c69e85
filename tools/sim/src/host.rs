//! A machine: its disk, its clocks, its current faults, and its process if that runs.

use std::collections::{BTreeMap, BTreeSet};

use hutong_protocol::model::ids::{BROKERS_PER_NODE, RaftGroupId, WriteId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time, Wallclock};

use crate::dense::work::Work;
use crate::disk::Disk;
use crate::node::Node;
use crate::plan::MS;

/// A shard of a node, which clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub node: usize,
    pub shard: u16,
}

impl Place {
    /// The shard that clients know by this broker id.
    pub fn of_broker(broker: i32) -> Place {
        Place {
            node: (broker / BROKERS_PER_NODE) as usize,
            shard: (broker % BROKERS_PER_NODE) as u16,
        }
    }
}

/// The wall clock at the start, which is a day in 2024.
const WALLCLOCK_START: i64 = 1_718_000_000_000;
/// The normal rate of a clock, in millionths.
const RATE: u128 = 1_000_000;

/// A machine.
pub struct Host {
    pub disk: Disk,
    pub node: Option<Node>,
    /// The number of shards that the process has, or will have after its next start.
    pub shards: u16,
    /// The number of processes that have ended on this machine.
    pub life: u64,
    pub stopping_since: Option<u64>,
    pub starting_since: Option<u64>,
    pub stalled_until: u64,
    pub full_until: u64,
    /// The last time at which the disk was full. 0 if it never was.
    pub full_last: u64,
    pub full_since_start: bool,
    pub slow_until: u64,
    /// Some operations of the disk fail until this time.
    pub failing_until: u64,
    /// When an operation last failed, if one ever did.
    pub failed_at: Option<u64>,
    /// Entries that were damaged by a flipped bit, long after they were written.
    pub rotten: Vec<(RaftGroupId, Position)>,
    /// When such an entry was last repaired or trimmed.
    pub repaired_at: u64,
    /// Whether a repair at a start has replaced intact entries. Its journal may be shorter then.
    pub was_overwritten: bool,
    /// Damaged entries that are being written again.
    pub repairing: BTreeMap<(RaftGroupId, WriteId), Position>,
    /// The work on dense files that is under way.
    pub work: BTreeMap<u64, Work>,
    /// The groups whose files have changed since `checkers/manifests` has seen them.
    pub unchecked: BTreeSet<RaftGroupId>,
    /// When damage to dense files was last found to be over.
    pub dense_repaired_at: u64,
    /// No shard takes a turn before this time.
    pub paused_until: u64,
    /// The process can't start until other nodes have repaired its journals.
    pub awaits_others: bool,
    /// The machine stays off.
    pub is_gone: bool,
    /// It was in the cluster, but has been removed, or can't return because its disk was lost.
    pub is_used_up: bool,
    /// How far the wall clock is ahead, in milliseconds.
    pub wallclock_ahead: i64,
    /// What the steady clock shows at the start. `clock_rate` is its speed in millionths.
    clock_start: u64,
    clock_rate: u64,
    /// The number of consecutive turns without an input.
    pub restless: u64,
}

impl Host {
    /// A machine whose process hasn't started yet.
    pub fn new(disk: Disk, shards: u16, clock_start: u64, clock_rate: u64) -> Host {
        Host {
            disk,
            node: None,
            shards,
            life: 0,
            stopping_since: None,
            starting_since: None,
            stalled_until: 0,
            full_until: 0,
            full_last: 0,
            full_since_start: false,
            slow_until: 0,
            failing_until: 0,
            failed_at: None,
            rotten: Vec::new(),
            repaired_at: 0,
            was_overwritten: false,
            repairing: BTreeMap::new(),
            work: BTreeMap::new(),
            unchecked: BTreeSet::new(),
            dense_repaired_at: 0,
            paused_until: 0,
            awaits_others: false,
            is_gone: false,
            is_used_up: false,
            wallclock_ahead: 0,
            clock_start,
            clock_rate,
            restless: 0,
        }
    }

    /// Both of its clocks.
    pub fn clocks(&self, now: u64) -> Now {
        let wallclock = WALLCLOCK_START + (now / MS) as i64 + self.wallclock_ahead;
        let passed = u128::from(now) * u128::from(self.clock_rate) / RATE;
        Now { time: Time(self.clock_start + passed as u64), wallclock: Wallclock(wallclock) }
    }

    /// The simulator's time at which the steady clock shows `time`.
    pub fn moment(&self, time: u64) -> u64 {
        let passed = u128::from(time.saturating_sub(self.clock_start));
        (passed * RATE).div_ceil(u128::from(self.clock_rate)) as u64
    }

    /// Ends all faults but a full disk.
    pub fn heal(&mut self, now: u64) {
        self.stalled_until = self.stalled_until.min(now);
        self.paused_until = self.paused_until.min(now);
        self.slow_until = 0;
        self.failing_until = 0;
    }

    /// Whether a journal or a dense file may be damaged.
    pub fn is_damaged(&self) -> bool {
        !self.rotten.is_empty() || !self.disk.dense.damaged.is_empty()
    }

    /// Whether the process runs and wasn't told to stop.
    pub fn is_up(&self) -> bool {
        self.node.as_ref().is_some_and(|node| !node.stopping)
    }

    /// Whether all its shards serve clients.
    pub fn is_ready(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.shards.iter().all(|shard| shard.ready))
    }
}
