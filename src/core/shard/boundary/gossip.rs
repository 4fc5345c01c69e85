//! The gossip that nodes exchange about their catalogs, links and replicas, and the overview that
//! shard 0 derives from it for the other shards.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::metadata::layout::loads::PartitionLoad;
use crate::replica::Members;
use crate::shard::boundary::input::DiskSpace;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::{Position, Term};

/// The version of a node's catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CatalogMark {
    pub version: u64,
    /// The version of the catalog's users, ACLs and quotas.
    pub access_version: u64,
}

/// What is known of the catalog by which another node serves its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeCatalog {
    #[default]
    Unknown,
    /// The node's catalog has at least this version.
    Version(u64),
    /// The node has stopped in order. It catches up before it serves again.
    Stopped,
}

/// Whether this node's catalog has stayed behind that of another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Staleness {
    #[default]
    Current,
    /// The catalog is stale, so the node only answers requests about the state of the nodes.
    OutOfDate,
    /// Users or ACLs may have changed, too, so the node answers no client.
    RightsOutOfDate,
}

/// The replicas of a group that have caught up with its leader, the leader included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSync {
    pub group: RaftGroupId,
    pub term: Term,
    pub nodes: Vec<NodeId>,
}

/// The members of a group, as its leader reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersTold {
    /// The epoch of the layout that the leader follows.
    pub epoch: u64,
    /// The term in which the sender leads the group.
    pub term: Term,
    pub members: Members,
}

/// The size of a group, as its leader reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupReport {
    pub group: RaftGroupId,
    /// The end of the applied entries. It moves with the group's traffic.
    pub end: Position,
    /// The disk space that the group's records need.
    pub bytes: u64,
}

/// The report that each shard of a cluster sends to shard 0 of its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardReport {
    /// Whether the disk has no space for one of the shard's journals.
    pub lacks_space: bool,
    /// The groups that the shard leads.
    pub groups: Vec<GroupReport>,
    /// The busiest partitions of these groups, if the balancer may move partitions.
    pub partitions: Vec<PartitionLoad>,
}

/// The state of the nodes and of the links between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overview {
    /// The other nodes whose gossip has arrived recently, directly or through a third node.
    pub running: BTreeSet<NodeId>,
    /// Each node that lacks a link, with the running nodes that it doesn't reach.
    pub unreached: BTreeMap<NodeId, Vec<NodeId>>,
    /// The nodes that serve no clients because their catalogs are out of date. This node may be one
    /// of them.
    pub out_of_date: BTreeSet<NodeId>,
    pub own: Staleness,
    /// The disks of the other nodes.
    pub spaces: BTreeMap<NodeId, DiskSpace>,
    /// The memory that the other nodes have for replicated state, also those that are down now.
    pub state_budgets: BTreeMap<NodeId, usize>,
}

impl Overview {
    /// The running nodes that a node doesn't reach.
    pub fn unreached_by(&self, node: NodeId) -> &[NodeId] {
        self.unreached.get(&node).map_or(&[], Vec::as_slice)
    }

    /// A shortest route from one of this node's `neighbours` to the node `to`, by breadth-first
    /// search. The route includes both ends.
    pub fn way(&self, neighbours: &BTreeSet<NodeId>, to: NodeId) -> Option<Vec<NodeId>> {
        let mut ways =
            VecDeque::from_iter(self.running.intersection(neighbours).map(|node| vec![*node]));
        let mut left = &self.running - neighbours;
        while let Some(way) = ways.pop_front() {
            let last = *way.last()?;
            if last == to {
                return Some(way);
            }
            let linked = left.extract_if(.., |node| !self.unreached_by(last).contains(node));
            ways.extend(linked.map(|node| [&way[..], &[node]].concat()));
        }
        None
    }
}
