//! Chooses the Raft group to which a partition moves or is assigned, and creates one if none fits.
//!
//! The catalog is replayed from its journal, so the results must never change.

use std::borrow::Cow;
use std::fmt;

use super::assignments::Assignment;
use super::catalog::{Catalog, Topic};
use super::error::CatalogError;
use super::layout::Layout;
use super::placement::PartitionPlacement;
use hutong_protocol::limits::NODES_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_list};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId, TopicId};

mod legacy;

/// Where a partition is asked to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTarget {
    Group(RaftGroupId),
    /// A group on exactly these nodes. The first of them should lead it, if possible on `shard`.
    /// Only commands of earlier releases have this in place of `Brokers`.
    Nodes {
        nodes: Vec<NodeId>,
        shard: ShardId,
    },
    /// A group on just the nodes of these brokers, which the first broker should lead. The catalog
    /// keeps the list.
    Brokers(Assignment),
    /// Any group with this many replicas. `down` has the nodes that were unreachable.
    Copies {
        copies: i16,
        down: Vec<NodeId>,
    },
}

/// A group, and the layout that creates it if it is new.
type Resolved = (RaftGroupId, Option<Layout>);

impl Catalog {
    /// The group that a target stands for. The partition's present group is preferred if it fits.
    pub(super) fn resolve(
        &self,
        topic: &Topic,
        placement: &PartitionPlacement,
        target: &MoveTarget,
    ) -> Result<Resolved, CatalogError> {
        let own = vec![placement.group, self.destination(placement)];
        GroupChoice { own, ..GroupChoice::new(self, &topic.id) }.of(target)
    }

    /// The groups of new partitions with these targets, and the layout that creates those which are
    /// new. The topic may be new, too.
    pub(super) fn resolve_new(
        &self,
        topic: &TopicId,
        targets: &[MoveTarget],
    ) -> Result<(Vec<RaftGroupId>, Option<Layout>), CatalogError> {
        let mut choice = GroupChoice::new(self, topic);
        let mut groups = Vec::new();
        for target in targets {
            let (group, next) = choice.of(target)?;
            if let Some(next) = next {
                choice.counts.resize(next.groups.len(), 0);
                choice.layout = Cow::Owned(next);
            }
            choice.counts[group.0 as usize] += 1;
            groups.push(group);
        }
        let has_grown = choice.layout.epoch != self.layout.epoch;
        Ok((groups, has_grown.then(|| choice.layout.into_owned())))
    }
}

/// The choice of a group for one partition.
struct GroupChoice<'a> {
    catalog: &'a Catalog,
    /// The catalog's layout, with the groups that earlier choices of the same command have added.
    layout: Cow<'a, Layout>,
    /// The group that has the partition, and the one to which it is moving. Without a move they are
    /// the same. A new partition has none.
    own: Vec<RaftGroupId>,
    /// How many of the topic's partitions each group has once all moves have finished.
    counts: Vec<u32>,
}

impl<'a> GroupChoice<'a> {
    fn new(catalog: &'a Catalog, topic: &TopicId) -> GroupChoice<'a> {
        let mut counts = vec![0; catalog.groups() as usize];
        for count in catalog.group_counts(topic).into_iter().flat_map(|counts| counts.iter()) {
            counts[count.group.0 as usize] = count.after_moves;
        }
        GroupChoice { catalog, layout: Cow::Borrowed(&catalog.layout), own: Vec::new(), counts }
    }

    fn of(&self, target: &MoveTarget) -> Result<Resolved, CatalogError> {
        match target {
            MoveTarget::Group(group) => self.named(*group).map_err(CatalogError::InvalidMove),
            MoveTarget::Nodes { nodes, shard } => {
                self.on_nodes(nodes, *shard).map_err(CatalogError::InvalidMove)
            }
            MoveTarget::Brokers(assignment) => {
                self.on_brokers(assignment).map_err(CatalogError::InvalidMove)
            }
            MoveTarget::Copies { copies, down } => self.with_copies(*copies, down),
        }
    }

    fn named(&self, group: RaftGroupId) -> Result<Resolved, String> {
        if self.layout.holders(group).is_empty() {
            return Err(format!("There is no Raft group {group}: see 'hutong cluster status'."));
        }
        if !self.may_take(group) {
            return Err("Raft group 0 is kept free of partitions: name another one.".to_owned());
        }
        Ok((group, None))
    }

    fn on_brokers(&self, assignment: &Assignment) -> Result<Resolved, String> {
        if !super::legacy::has_assignments(self.catalog.level) {
            return Err("The cluster's level keeps no lists of brokers.".to_owned());
        }
        let layout = &*self.layout;
        let nodes = assignment.nodes();
        layout.check_holders(&nodes)?;
        let shard = assignment.leading_shard();
        let has_leader = |group| layout.holders(group)[0] == nodes[0];
        let has_broker = |group| has_leader(group) && layout.runs_on(group, nodes[0], shard);
        let best = self
            .groups_on(&nodes)
            .min_by_key(|group| (!has_broker(*group), !has_leader(*group), self.rank(*group)));
        if let Some(group) = best.filter(|group| has_broker(*group)) {
            return Ok((group, None));
        }
        let next = match (layout.with_group_led_on(&nodes, shard), best) {
            (Some(next), _) => next,
            (None, Some(group)) => return Ok((group, None)),
            (None, None) => layout.with_needed_group_on(&nodes)?,
        };
        Ok((RaftGroupId(next.groups.len() as u32 - 1), Some(next)))
    }

    /// The groups on just these nodes that may take the partition.
    fn groups_on(&self, nodes: &[NodeId]) -> impl Iterator<Item = RaftGroupId> {
        self.layout.groups_on(nodes).filter(|group| self.may_take(*group))
    }

    fn with_copies(&self, factor: i16, down: &[NodeId]) -> Result<Resolved, CatalogError> {
        let catalog = self.catalog;
        let told = Some(down.to_vec());
        let copies = catalog.checked_replication_factor(factor, &told)?;
        let has_them = |group: &RaftGroupId| self.layout.holders(*group).len() == copies;
        if let Some(group) = self.own.iter().copied().find(has_them) {
            return Ok((group, None));
        }
        let next = self.layout.with_groups_of(copies, down, catalog.spares_catalog());
        let next = next.map_err(CatalogError::InvalidReplicationFactor)?;
        let groups = catalog.groups_of(next.as_ref().unwrap_or(&self.layout), copies, &told);
        let best = groups.into_iter().min_by_key(|group| self.rank(*group));
        let none = || CatalogError::InvalidMove(format!("No Raft group has {copies} replicas."));
        Ok((best.ok_or_else(none)?, next))
    }

    fn may_take(&self, group: RaftGroupId) -> bool {
        group.0 > 0 || self.own.contains(&group) || !self.catalog.spares_catalog()
    }

    /// The sort key of a candidate group, lowest first. The partition's present group is best, and
    /// then the target of its unfinished move. Other groups rank as for a new partition: by the
    /// topic's partitions in them, and then by all their partitions.
    fn rank(&self, group: RaftGroupId) -> (usize, u32, u32, RaftGroupId) {
        let own = self.own.iter().position(|own| *own == group).unwrap_or(self.own.len());
        let count = self.counts.get(group.0 as usize).copied().unwrap_or(0);
        (own, count, self.catalog.partitions_in(group), group)
    }
}

impl MoveTarget {
    /// The list of brokers that the catalog keeps for this target.
    pub(crate) fn assignment(&self) -> Option<&Assignment> {
        if let MoveTarget::Brokers(assignment) = self { Some(assignment) } else { None }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let put_nodes = |out: &mut Vec<u8>, nodes: &[NodeId]| {
            put_list(out, nodes, |out, node| out.extend(node.0.to_le_bytes()));
        };
        match self {
            MoveTarget::Group(group) => {
                out.push(1);
                out.extend(group.0.to_le_bytes());
            }
            MoveTarget::Nodes { nodes, shard } => {
                out.push(2);
                out.extend(shard.0.to_le_bytes());
                put_nodes(out, nodes);
            }
            MoveTarget::Copies { copies, down } => {
                out.push(3);
                out.extend(copies.to_le_bytes());
                put_nodes(out, down);
            }
            MoveTarget::Brokers(assignment) => {
                out.push(4);
                assignment.encode(out);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<MoveTarget, DecodeError> {
        let nodes = |reader: &mut Reader<'_>| {
            read_list(reader, NODES_MAX, |reader| reader.u32().map(NodeId))
        };
        Ok(match reader.u8()? {
            1 => MoveTarget::Group(RaftGroupId(reader.u32()?)),
            2 => MoveTarget::Nodes { shard: ShardId(reader.u16()?), nodes: nodes(reader)? },
            3 => MoveTarget::Copies { copies: reader.i16()?, down: nodes(reader)? },
            4 => MoveTarget::Brokers(Assignment::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "target of a move", tag }),
        })
    }
}

impl fmt::Display for MoveTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed =
            |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
        match self {
            MoveTarget::Group(group) => write!(f, "group {group}"),
            MoveTarget::Nodes { nodes, .. } => write!(f, "nodes {}", listed(nodes)),
            MoveTarget::Brokers(assignment) => write!(f, "nodes {}", listed(&assignment.nodes())),
            MoveTarget::Copies { copies, .. } => write!(f, "a group of {copies} replicas"),
        }
    }
}
