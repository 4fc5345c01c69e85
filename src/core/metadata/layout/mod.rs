//! Which nodes the cluster has, and which of them should hold each group.
//!
//! The layout is the goal. A group's own journal has its actual members ([`Members`]), and the
//! group's leader changes them step by step until they match the layout.
//!
//! `plan` computes the new layout when nodes are added, and `removal` when one is removed. `groups`
//! finds or creates groups for topics, and `growth` adds groups for new shards. `balance` is the
//! planner that they all use. It has two local searches: `weigh` evens out the measured `loads` of
//! groups, and `spread` evens out their number. `overload` moves only the leaders that relieve a
//! busy shard. `racks` keeps the replicas of a group apart, and `room` keeps them within the disks'
//! space. `legacy` has the rules by which old commands are replayed. This file has the layout
//! itself.
//!
//! [`Members`]: crate::replica::Members

use std::collections::{BTreeMap, BTreeSet};

use super::placement;
use hutong_protocol::limits::{
    GROUPS_MAX, HOST_BYTES_MAX, NODES_FORGOTTEN_MAX, NODES_MAX, RACK_BYTES_MAX,
};
use hutong_protocol::model::codec::{DecodeError, Reader, put_count, put_list, put_text};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

pub mod balance;
mod groups;
pub mod growth;
mod legacy;
pub mod loads;
pub(crate) mod overload;
mod plan;
mod racks;
mod removal;
pub mod room;
mod spread;
mod weigh;

pub use removal::GroupState;

/// In the encoded list of nodes, takes the place of a node's state if the node was forgotten.
const FORGOTTEN: u8 = 3;
/// Added to a node's encoded state if its number of shards follows.
const HAS_SHARDS: u8 = 0x80;
/// A flag in the byte that encodes a node's state in the layout. It says that the node's rack
/// follows.
const HAS_RACK: u8 = 0x40;

/// The nodes of a cluster, and the groups that each of them holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Increases by one with each change. Of two changes that were made from the same layout, only
    /// one is accepted.
    pub epoch: u64,
    /// The number of groups that the cluster was formed with. Consumer groups are spread over these
    /// first groups forever.
    pub formed_groups: u32,
    pub nodes: BTreeMap<NodeId, LayoutNode>,
    /// The ids of removed nodes, which are never used again. A Raft member that was down during the
    /// removal may still count the node as a voter. A new node with the same id would then vote in
    /// its place.
    pub forgotten: BTreeSet<NodeId>,
    /// The groups, in the order of their numbers.
    pub groups: Vec<GroupPlace>,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutNode {
    /// The address of the node's shard 0. `None` for a node that formed the cluster, because the
    /// others got its address from `--peers`.
    pub address: Option<(String, u16)>,
    /// The random number of the node's data directory. 0 until the node was first seen.
    pub directory: u128,
    /// The node's number of shards when it was last seen. It is 0 until then.
    pub shards: u16,
    /// The node's rack when it was last seen. It is empty if the node has none, and as long as
    /// `shards` is 0.
    pub rack: String,
    pub state: NodeState,
}

/// The role that a node has in the layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// The node holds groups, and leads some of them.
    #[default]
    Member,
    /// The node holds groups, but should only lead those that no other node can lead.
    Draining,
    /// The node is being removed, and should hold no groups any more.
    Leaving,
}

/// The nodes that hold a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPlace {
    /// The voters with which the group was created. The changes of members in its journal begin
    /// from them.
    pub born: Vec<NodeId>,
    /// The nodes that should hold the group. The first one that isn't draining should lead it. The
    /// list is empty if the group was abandoned, because its nodes were lost while it had no
    /// topics. Such a group is never used again.
    pub nodes: Vec<NodeId>,
    /// The desired number of replicas, if there are enough nodes. 0 means one on each node.
    pub copies: u16,
}

impl Layout {
    /// The layout of a new cluster. `nodes` must be in ascending order.
    pub fn formed(groups: u32, nodes: &[NodeId]) -> Layout {
        let place = |group| {
            let born = placement::replicas(group, nodes);
            // The groups of a new cluster want the usual number of replicas even if there are fewer
            // nodes now, because they keep consumer groups forever.
            let copies =
                if group == RaftGroupId(0) { 0 } else { placement::REPLICAS_DEFAULT as u16 };
            GroupPlace { nodes: born.clone(), born, copies }
        };
        Layout {
            epoch: 0,
            formed_groups: groups.max(1),
            nodes: nodes.iter().map(|node| (*node, LayoutNode::default())).collect(),
            forgotten: BTreeSet::new(),
            groups: (0..groups.max(1)).map(RaftGroupId).map(place).collect(),
        }
    }

    /// The layout of a new cluster of these nodes that takes over all groups from a backup. The
    /// first groups lie where [`Layout::formed`] puts them, because a starting node looks for them
    /// there.
    pub fn restored_on(&self, nodes: &[NodeId]) -> Layout {
        let mut next =
            Layout { epoch: self.epoch + 1, ..Layout::formed(self.formed_groups, nodes) };
        for (group, old) in self.groups.iter().enumerate().skip(next.groups.len()) {
            let count = usize::from(old.copies).clamp(1, nodes.len());
            let born = Vec::from_iter(nodes.iter().copied().cycle().skip(group).take(count));
            let nodes = if old.nodes.is_empty() { Vec::new() } else { born.clone() };
            next.groups.push(GroupPlace { born, nodes, copies: old.copies });
        }
        next
    }

    /// The nodes that should hold a group. There are none if the group doesn't exist.
    pub fn holders(&self, group: RaftGroupId) -> &[NodeId] {
        self.groups.get(group.0 as usize).map_or(&[], |place| &place.nodes)
    }

    /// All groups, including those that were abandoned.
    pub fn group_ids(&self) -> impl Iterator<Item = RaftGroupId> + use<> {
        (0..self.groups.len() as u32).map(RaftGroupId)
    }

    /// Whether a group was abandoned: its nodes were lost while it had no topics.
    pub fn is_given_up(&self, group: RaftGroupId) -> bool {
        self.groups.get(group.0 as usize).is_some_and(|place| place.nodes.is_empty())
    }

    /// The groups from which the next layout removes a node.
    pub(crate) fn taken_by(&self, next: &Layout) -> impl Iterator<Item = RaftGroupId> {
        self.group_ids().filter(|group| {
            let after = next.holders(*group);
            self.holders(*group).iter().any(|node| !after.contains(node))
        })
    }

    /// The node that should lead a group.
    pub fn first(&self, group: RaftGroupId) -> Option<NodeId> {
        let holders = self.holders(group).iter().copied();
        holders.clone().find(|node| self.is_member(*node)).or(holders.clone().next())
    }

    /// The number of nodes that may hold groups.
    pub fn count_members(&self) -> usize {
        self.staying().count()
    }

    /// Whether a node may lead groups, because it is neither drained nor removed.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.state == NodeState::Member)
    }

    /// Checks that the layout is valid.
    ///
    /// # Errors
    /// The first problem, as a phrase for an error message.
    pub fn check(&self) -> Result<(), String> {
        if self.nodes.is_empty() || self.nodes.len() > NODES_MAX {
            return Err(format!("{} nodes, of 1 to {NODES_MAX}", self.nodes.len()));
        }
        let groups = self.groups.len();
        if groups > GROUPS_MAX as usize
            || groups < self.formed_groups as usize
            || self.formed_groups == 0
        {
            return Err(format!("{groups} groups, of 1 to {GROUPS_MAX}"));
        }
        for (number, place) in self.groups.iter().enumerate() {
            let unknown = place.nodes.iter().find(|node| !self.nodes.contains_key(node));
            let twice =
                (1..place.nodes.len()).any(|at| place.nodes[..at].contains(&place.nodes[at]));
            // Consumer groups are hashed over the groups that the cluster was formed with, so none
            // of those may be abandoned.
            let is_missing = place.nodes.is_empty() && number < self.formed_groups as usize;
            if is_missing || place.born.is_empty() || unknown.is_some() || twice {
                return Err(format!("group {number} lies on nodes that can't be"));
            }
        }
        Ok(())
    }

    /// Reads the layout in `bytes`, which must contain nothing else.
    ///
    /// # Errors
    /// If the bytes are invalid, or if the layout is.
    pub fn from_bytes(bytes: &[u8]) -> Result<Layout, DecodeError> {
        let mut reader = Reader::new(bytes);
        let layout = Layout::decode(&mut reader)?;
        reader.end()?;
        Ok(layout)
    }

    /// Appends the layout's bytes.
    ///
    /// ```text
    /// epoch u64 | formed groups u32
    /// nodes u32, ascending, each: id u32 | state u8 | directory 16 bytes | host string | port u16
    ///     | shards u16, if 128 is added to the state
    ///     | rack string, if 64 is added to the state
    ///     followed by the forgotten nodes, ascending, each: id u32 | 3 u8
    /// groups u32, each: copies u16 | born u32, u32 each | nodes u32, u32 each
    /// ```
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.epoch.to_le_bytes());
        out.extend(self.formed_groups.to_le_bytes());
        put_count(out, self.nodes.len() + self.forgotten.len());
        for (id, node) in &self.nodes {
            out.extend(id.0.to_le_bytes());
            let has_shards = if node.shards > 0 { HAS_SHARDS } else { 0 };
            let has_rack = if node.rack.is_empty() { 0 } else { HAS_RACK };
            out.push(node.state as u8 | has_shards | has_rack);
            out.extend(node.directory.to_le_bytes());
            // An empty host means that there is no address.
            let (host, port) = node.address.as_ref().map_or(("", 0), |(host, port)| (host, *port));
            put_text(out, host);
            out.extend(port.to_le_bytes());
            if node.shards > 0 {
                out.extend(node.shards.to_le_bytes());
            }
            if !node.rack.is_empty() {
                put_text(out, &node.rack);
            }
        }
        for id in &self.forgotten {
            out.extend(id.0.to_le_bytes());
            out.push(FORGOTTEN);
        }
        put_list(out, &self.groups, |out, place| {
            out.extend(place.copies.to_le_bytes());
            for nodes in [&place.born, &place.nodes] {
                put_list(out, nodes, |out, node| out.extend(node.0.to_le_bytes()));
            }
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Layout, DecodeError> {
        let epoch = reader.u64()?;
        let formed_groups = reader.u32()?;
        let (nodes, forgotten) = read_known_nodes(reader)?;
        let mut groups = Vec::new();
        for _ in 0..reader.count("groups", GROUPS_MAX as usize)? {
            let copies = reader.u16()?;
            let born = read_nodes(reader)?;
            let nodes = read_nodes(reader)?;
            groups.push(GroupPlace { born, nodes, copies });
        }
        let layout = Layout { epoch, formed_groups, nodes, forgotten, groups };
        layout.check().map_err(DecodeError::Inconsistent)?;
        Ok(layout)
    }
}

/// Reads the current nodes and the forgotten ones.
fn read_known_nodes(
    reader: &mut Reader<'_>,
) -> Result<(BTreeMap<NodeId, LayoutNode>, BTreeSet<NodeId>), DecodeError> {
    let mut nodes = BTreeMap::new();
    let mut forgotten = BTreeSet::new();
    for _ in 0..reader.count("nodes", NODES_MAX + NODES_FORGOTTEN_MAX)? {
        let id = NodeId(reader.u32()?);
        let tag = reader.u8()?;
        let state = match tag & !(HAS_SHARDS | HAS_RACK) {
            0 => Some(NodeState::Member),
            1 => Some(NodeState::Draining),
            2 => Some(NodeState::Leaving),
            _ if tag == FORGOTTEN => None,
            _ => return Err(DecodeError::UnknownTag { what: "state of a node", tag }),
        };
        let last = nodes.last_key_value().map(|(id, _)| *id);
        let last_forgotten = forgotten.last();
        let is_next = match state {
            Some(_) => last < Some(id) && last_forgotten.is_none(),
            None => last_forgotten < Some(&id) && !nodes.contains_key(&id),
        };
        if !is_next {
            return Err(DecodeError::Inconsistent(format!("node {id} is out of order")));
        }
        let Some(state) = state else {
            forgotten.insert(id);
            continue;
        };
        let directory = u128::from_le_bytes(reader.array()?);
        let host = reader.text(HOST_BYTES_MAX)?.to_owned();
        let address = Some((host, reader.u16()?)).filter(|(host, _)| !host.is_empty());
        let shards = if tag & HAS_SHARDS == 0 { None } else { Some(reader.u16()?) };
        let rack = if tag & HAS_RACK == 0 { None } else { Some(reader.text(RACK_BYTES_MAX)?) };
        if shards == Some(0) || rack == Some("") {
            return Err(DecodeError::Inconsistent(format!("node {id} lacks its shards or rack")));
        }
        let shards = shards.unwrap_or(0);
        let rack = rack.unwrap_or_default().to_owned();
        nodes.insert(id, LayoutNode { address, directory, shards, rack, state });
    }
    Ok((nodes, forgotten))
}

fn no_such(id: NodeId) -> String {
    format!("there is no node {id} in this cluster")
}

fn read_nodes(reader: &mut Reader<'_>) -> Result<Vec<NodeId>, DecodeError> {
    let count = reader.count("nodes of a group", NODES_MAX)?;
    (0..count).map(|_| Ok(NodeId(reader.u32()?))).collect()
}
