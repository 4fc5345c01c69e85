//! The load of each Raft group, and the weights that the planner derives from it.
//!
//! Loads are measured, so they are never stored, and placing a topic never depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::room::DiskUse;
use super::spread::Duty;
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId};

/// A base load that is added to the measured one, for a group with the average number of
/// partitions. It scales with a group's partitions. So partition counts decide in a quiet cluster,
/// whose few bytes say nothing of the load to come.
const BASE_BYTES: f64 = (256 << 20) as f64;
const BASE_BYTES_PER_SECOND: f64 = (256 << 10) as f64;

/// The load of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupLoad {
    pub partitions: u32,
    /// The disk space that the group's records need on each replica.
    pub bytes: u64,
    /// How fast the group's journal grows, on average over the last minutes.
    pub bytes_per_second: u64,
}

/// The load of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionLoad {
    pub key: PartitionKey,
    /// The partition's share of its group's traffic, in parts per million.
    pub share_ppm: u32,
    /// About how many bytes a move would copy.
    pub bytes: u64,
}

/// The loads of the groups, and what limits where their replicas may go.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Loads {
    /// The load of each group, in the order of the groups' numbers. A missing group has no load.
    pub groups: Vec<GroupLoad>,
    /// The groups with a pinned partition. Their replicas only leave nodes that are removed.
    pub pinned: BTreeSet<RaftGroupId>,
    /// How full each node's disk is. A node that is missing here counts as having room.
    pub disks: BTreeMap<NodeId, DiskUse>,
}

impl Loads {
    /// No loads at all. With this, the planner spreads groups only by their number.
    pub const NONE: &'static Loads = &Loads::of_groups(Vec::new());

    /// Loads for these groups, without pinned groups or limits of disks.
    pub const fn of_groups(groups: Vec<GroupLoad>) -> Loads {
        Loads { groups, pinned: BTreeSet::new(), disks: BTreeMap::new() }
    }

    /// How many bytes a node can take without filling more than this share of its disk.
    pub fn room_of(&self, node: NodeId, percent: u64) -> u64 {
        self.disks.get(&node).map_or(u64::MAX, |disk| disk.room(percent))
    }

    /// The load of a group.
    pub fn of(&self, group: RaftGroupId) -> GroupLoad {
        self.groups.get(group.0 as usize).copied().unwrap_or_default()
    }

    /// Whether the planner places a group by its load. Groups without partitions are only spread by
    /// their number.
    pub(super) fn weighs(&self, group: RaftGroupId) -> bool {
        self.of(group).partitions > 0
    }

    /// Each group's share of the total load, for placing replicas or leaders. Bytes and traffic
    /// count equally for a replica. For a leader, only the traffic counts.
    pub(super) fn weights(&self, duty: Duty) -> Vec<f64> {
        let traffic = self.shares(BASE_BYTES_PER_SECOND, |load| load.bytes_per_second);
        if duty == Duty::Leads {
            return traffic;
        }
        let bytes = self.shares(BASE_BYTES, |load| load.bytes);
        bytes.iter().zip(traffic).map(|(bytes, traffic)| (bytes + traffic) / 2.0).collect()
    }

    /// Each group's share of the measured traffic. The total traffic must not be zero.
    pub(super) fn traffic_shares(&self) -> Vec<f64> {
        self.shares(0.0, |load| load.bytes_per_second)
    }

    fn shares(&self, base: f64, measured: fn(&GroupLoad) -> u64) -> Vec<f64> {
        let used = || self.groups.iter().filter(|load| load.partitions > 0);
        let partitions: f64 = used().map(|load| f64::from(load.partitions)).sum();
        let of_partition = base * used().count() as f64 / partitions;
        let amount =
            |load: &GroupLoad| measured(load) as f64 + f64::from(load.partitions) * of_partition;
        let total: f64 = used().map(amount).sum();
        let share = |load: &GroupLoad| if load.partitions > 0 { amount(load) / total } else { 0.0 };
        self.groups.iter().map(share).collect()
    }
}

/// Omits the numbers. The audit log shows each change of the layout, and has no use for thousands
/// of them.
impl fmt::Debug for Loads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the loads of {} groups", self.groups.len())
    }
}
