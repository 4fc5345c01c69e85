//! A machine: its disk, its clocks, its current faults, and its process if that runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::base::{MS, PartitionId, Plan, SECOND};
use crate::disk::Disk;
use crate::disk::dense::Name;
use crate::machine::node::{Node, Running, node_ids};
use hutong_core::dense::{DenseJob, Report};
use hutong_core::metadata::PartitionPlacement;
use hutong_core::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, TopicId, WriteId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// The wall clock at the start, which is a day in 2024.
const WALLCLOCK_START: i64 = 1_718_000_000_000;
/// The normal rate of a clock, in millionths.
const RATE: u128 = 1_000_000;
/// A node whose catalog is behind for less than this time is only following a change.
const BRIEFLY_BEHIND: u64 = SECOND / 2;
/// How long it may take all shards of a node to learn that its catalog has caught up.
const OUTDATED_AFTERMATH: u64 = 5 * SECOND;

/// The time in milliseconds since 1970 that a correct wall clock shows at the simulated time `now`.
pub fn true_wallclock(now: u64) -> i64 {
    WALLCLOCK_START + (now / MS) as i64
}

/// A node's replica of a group.
pub type Replica = RaftGroup;

/// A machine.
#[derive(Default)]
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
    /// The latest time to which a stall has put off a disk operation. That operation still waits if
    /// the stall ends early for new operations.
    pub put_off_until: u64,
    pub full_until: u64,
    /// The last time at which the disk was full. 0 if it never was.
    pub full_last: u64,
    pub full_since_start: bool,
    /// The end of the last pause in which another node may have reported a full disk.
    pub reads_reports_at: Option<u64>,
    pub slow_until: u64,
    /// Some operations of the disk fail until this time.
    pub failing_until: u64,
    /// When an operation last failed, if one ever did.
    pub failed_at: Option<u64>,
    /// Entries that were damaged by a flipped bit, long after they were written.
    pub rotten: Vec<(RaftGroupId, Position)>,
    /// The damaged entries of the segments whose removal has begun since the node's start.
    pub rotten_in_removed: Vec<(RaftGroupId, Position)>,
    /// Every journal entry that was ever damaged on this node, including those repaired or trimmed
    /// since.
    pub ever_rotten: BTreeSet<(RaftGroupId, Position)>,
    /// When such an entry was last repaired or trimmed.
    pub repaired_at: u64,
    /// Damaged entries that are being written again.
    pub repairing: BTreeMap<(RaftGroupId, WriteId), Position>,
    /// The work on dense files that is under way.
    pub work: BTreeMap<u64, Work>,
    /// The groups whose files have changed since `checkers/manifests` has seen them.
    pub unchecked: BTreeSet<RaftGroupId>,
    /// The damaged groups whose blocks were all found intact, while work was under way that may
    /// still report the damage. They are checked again when that work is over.
    pub intact_but_busy: BTreeSet<RaftGroupId>,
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
    /// How many milliseconds a lasting fault has moved the node's wall clock, on top of
    /// `wallclock_ahead`. The checkers make no allowance for this part.
    pub clock_off: i64,
    /// The last time at which a lasting fault had the node's wall clock set back.
    pub clock_behind_until: u64,
    /// The nodes whose messages don't reach this node, because a lasting fault has taken the link
    /// down.
    pub unheard: BTreeSet<usize>,
    /// The time until which the node may turn clients away, because its catalog is out of date.
    pub outdated_until: u64,
    /// What the steady clock shows at the start. `clock_rate` is its speed in millionths.
    clock_start: u64,
    clock_rate: u64,
    /// The number of consecutive turns without an input.
    pub restless: u64,
}

impl Host {
    /// A machine whose process hasn't started yet.
    pub fn new(disk: Disk, shards: u16, clock_start: u64, clock_rate: u64) -> Host {
        Host { disk, shards, clock_start, clock_rate, ..Host::default() }
    }

    /// Counts the damage in a segment again if a crash has prevented the segment's removal.
    pub fn recall_damage(&mut self) {
        let places = self.rotten_in_removed.drain(..);
        self.rotten.extend(places.filter(|(group, at)| self.disk.has_segment_of(*group, *at)));
    }

    /// Both of its clocks.
    pub fn clocks(&self, now: u64) -> Now {
        let wallclock = true_wallclock(now) + self.wallclock_ahead + self.clock_off;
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
        self.unheard.clear();
        self.set_clock_off(0, now);
    }

    /// Sets the wall clock far off, or right again with 0.
    pub fn set_clock_off(&mut self, ms: i64, now: u64) {
        self.clock_off = ms;
        self.clock_behind_until = if ms < 0 { u64::MAX } else { self.clock_behind_until.min(now) };
    }

    /// The end of the last brief fault of the node's disk or CPU.
    pub fn troubled_until(&self) -> u64 {
        let disk = [self.stalled_until, self.slow_until, self.failing_until, self.full_last];
        disk.into_iter().fold(self.paused_until, u64::max)
    }

    /// The time until which the node may wait for a segment that a full disk has refused.
    pub fn awaits_space_until(&self) -> u64 {
        self.full_last.max(self.stalled_until).max(self.put_off_until).max(self.slow_until)
    }

    /// The version of the newest catalog among the node's shards.
    pub fn catalog_version(&self) -> Option<u64> {
        self.running().map(|running| running.shard.catalog().version).max()
    }

    /// A shard is about to take a turn. Notes whether its catalog is behind the committed one.
    pub fn compare_catalog(&mut self, shard: u16, committed: u64, now: u64) {
        let Some(process) = &mut self.node else { return };
        let running = &mut process.shards[usize::from(shard)];
        let is_behind = running.shard.catalog().version < committed;
        let since = running.behind_since.unwrap_or(now);
        if since + BRIEFLY_BEHIND <= now {
            self.outdated_until = now + OUTDATED_AFTERMATH;
        }
        running.behind_since = is_behind.then_some(since);
    }

    /// Whether an entry of a group's journal may be damaged.
    pub fn has_rotten(&self, group: RaftGroupId) -> bool {
        self.rotten.iter().any(|(of, _)| *of == group)
    }

    /// Whether a journal or a dense file may be damaged.
    pub fn is_damaged(&self) -> bool {
        !self.rotten.is_empty() || !self.disk.dense.damaged.is_empty()
    }

    /// The nodes of the cluster, as this host's disk names them.
    pub fn known_nodes(&self, plan: &Plan) -> Vec<NodeId> {
        let known = self.disk.known_nodes();
        match known.is_empty() {
            true => node_ids(plan),
            false => known.iter().map(|known| known.node).collect(),
        }
    }

    /// Whether the process runs and wasn't told to stop.
    pub fn is_up(&self) -> bool {
        self.node.as_ref().is_some_and(|node| !node.stopping)
    }

    /// Whether all its shards serve clients.
    pub fn is_ready(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.shards.iter().all(|shard| shard.ready))
    }

    /// The shards of its process. There are none while that doesn't run.
    pub fn running(&self) -> impl Iterator<Item = &Running> {
        self.node.iter().flat_map(|node| &node.shards)
    }

    /// The replicas on all its shards.
    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.running().flat_map(|running| running.shard.groups().iter())
    }

    /// Its replica of a group, if the process runs and has one.
    pub fn held(&self, group: RaftGroupId) -> Option<&Replica> {
        let node = self.node.as_ref()?;
        node.shards[usize::from(node.shard_of(group))].shard.groups().get(group)
    }

    /// Whether a group's manifest may yet learn of damage from work that has already begun. A shard
    /// processes the reports of jobs in time slices, so that can be many turns after a job's end.
    pub fn may_learn_of_damage(&self, group: RaftGroupId) -> bool {
        self.work.values().any(|work| work.may_report_damage(group))
            || self.running().any(|running| running.shard.has_job_reports(group))
    }

    /// The group and key of a partition according to a shard's own catalog.
    pub fn placement_at(&self, shard: u16, partition: &PartitionId) -> Option<PartitionPlacement> {
        let running = self.running().nth(shard.into())?;
        let topic = running.shard.catalog().topic_by_id(&TopicId(partition.0))?;
        topic.partitions.get(partition.1 as usize).copied()
    }

    /// The part of a group's journal that the node has on disk and knows to be committed.
    pub fn reach(&self, group: RaftGroupId) -> Option<Range<Position>> {
        let log = &self.held(group).filter(|group| !group.is_installing())?.log;
        Some(log.journal.start()..log.applied().end.min(log.journal.flush_position()))
    }
}

/// The replicas of all running nodes, with their nodes.
pub fn replicas(hosts: &[Host]) -> impl Iterator<Item = (usize, &Replica)> {
    hosts
        .iter()
        .enumerate()
        .flat_map(|(node, host)| host.replicas().map(move |replica| (node, replica)))
}

/// Work on dense files that a shard waits for.
#[derive(Debug)]
pub enum Work {
    Job(Box<DenseJob>),
    /// The job is over, and its shard doesn't know yet.
    Report(Box<Report>),
    Read {
        name: Name,
        read: u64,
        at: u64,
        bytes: usize,
    },
}

impl Work {
    /// Whether this is a job of that group.
    pub fn is_job_of(&self, group: RaftGroupId) -> bool {
        matches!(self, Work::Job(job) if job.group == group)
    }

    /// Whether this may tell the shard that a block of that group is damaged.
    fn may_report_damage(&self, group: RaftGroupId) -> bool {
        match self {
            Work::Job(job) => job.group == group,
            Work::Report(report) => report.group == group,
            // A gathered block has several reads. One that has failed is reported after the last.
            Work::Read { name, .. } => name.0 == group,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::DenseId;

    #[test]
    fn a_read_under_way_may_still_report_damage_of_its_group() {
        let read = Work::Read { name: (RaftGroupId(1), DenseId(7)), read: 0, at: 0, bytes: 4096 };
        assert!(read.may_report_damage(RaftGroupId(1)));
        assert!(!read.may_report_damage(RaftGroupId(0)));
    }
}
