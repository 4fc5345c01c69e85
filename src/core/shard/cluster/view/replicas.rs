//! The replicas of a partition, as they are reported to Kafka clients.
//!
//! The voters of the partition's Raft group have its records. The layout or a move may plan other
//! brokers. As in Kafka, both kinds are listed until the *reassignment* is over. A group's leader
//! decides which voters are in sync (`replication/in_sync`), and gossip spreads that to all shards
//! of all nodes.

use crate::metadata::{Assignment, Catalog, PartitionPlacement};
use crate::shard::boundary::gossip::InSync;
use crate::shard::cluster::view::ClusterView;
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId, broker_id};

/// The broker that stands for a node's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaBroker {
    pub node: NodeId,
    pub broker: i32,
}

/// Decides which broker of a follower's node is listed. All of them share the replica's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// The broker in the partition's assignment, if it has one.
    AsAssigned,
    /// The broker that runs the replica.
    AsRun,
}

/// The brokers that have a partition, and those that will have it.
#[derive(Debug)]
pub(crate) struct Replicas {
    /// The brokers that will have the partition once any reassignment is over, with the preferred
    /// leader first. The order doesn't depend on which nodes run, since Kafka's tools would take a
    /// changed order for a reassignment.
    pub planned: Vec<ReplicaBroker>,
    /// The voters of the partition's group.
    pub voters: Vec<ReplicaBroker>,
    /// The planned brokers, and then the others that have the records or are getting them.
    pub all: Vec<ReplicaBroker>,
    /// The replication factor: the lesser of the present group's numbers of voters and of planned
    /// replicas.
    pub factor: usize,
    is_moving: bool,
}

impl Replicas {
    /// Whether the partition is moving, or the voters of its group aren't the planned ones yet.
    pub fn is_reassigned(&self) -> bool {
        self.is_moving || self.all.len() > self.planned.len().min(self.voters.len())
    }

    /// The brokers that are getting the partition.
    ///
    /// For a move between two groups on the same brokers, the future leader is returned, which does
    /// get a new copy. The list must not be empty, because Kafka's tool only cancels a reassignment
    /// that adds or removes a replica.
    pub fn adding(&self) -> impl Iterator<Item = &ReplicaBroker> {
        let has_same_brokers = self.all.len() == self.planned.len().min(self.voters.len());
        let leader = self.planned.first().filter(|_| self.is_moving && has_same_brokers);
        self.all.iter().filter(|replica| !self.voters.contains(replica)).chain(leader)
    }

    /// The brokers that will lose the partition.
    pub fn removing(&self) -> impl Iterator<Item = &ReplicaBroker> {
        self.all[self.planned.len()..].iter()
    }
}

impl ClusterView {
    /// The replicas of a partition, with those of its unfinished move.
    pub(crate) fn replicas(
        &self,
        catalog: &Catalog,
        placement: &PartitionPlacement,
        naming: Naming,
    ) -> Replicas {
        let target = catalog.move_from(placement.key).map(|moving| {
            let assignment = catalog.assignment(moving.copy);
            self.planned_replicas(moving.target, assignment, naming)
        });
        self.replicas_towards(catalog, placement.key, placement.group, target, naming)
    }

    /// The replicas that a partition would have during a move to another group.
    pub(crate) fn replicas_if_moved(
        &self,
        catalog: &Catalog,
        placement: &PartitionPlacement,
        to: RaftGroupId,
    ) -> Replicas {
        let target = self.planned_replicas(to, None, Naming::AsAssigned);
        let PartitionPlacement { key, group, .. } = *placement;
        self.replicas_towards(catalog, key, group, Some(target), Naming::AsAssigned)
    }

    fn replicas_towards(
        &self,
        catalog: &Catalog,
        key: PartitionKey,
        group: RaftGroupId,
        target: Option<Vec<ReplicaBroker>>,
        naming: Naming,
    ) -> Replicas {
        let assignment = catalog.assignment(key);
        let holders = self.planned_replicas(group, assignment, naming);
        let voters = self.replicas_on(group, self.voters(group), assignment, naming);
        let mut all = target.clone().unwrap_or_default();
        for replica in holders.iter().chain(&voters) {
            if !all.contains(replica) {
                all.push(*replica);
            }
        }
        let factor = holders.len().min(voters.len());
        let is_moving = target.is_some();
        Replicas { planned: target.unwrap_or(holders), voters, all, factor, is_moving }
    }

    /// The brokers that should hold a group according to the layout, the preferred leader first.
    pub(crate) fn planned_replicas(
        &self,
        group: RaftGroupId,
        assignment: Option<&Assignment>,
        naming: Naming,
    ) -> Vec<ReplicaBroker> {
        self.replicas_on(group, self.holders(group).to_vec(), assignment, naming)
    }

    /// Chooses a broker for the group's replica on each of these nodes, and orders them, following
    /// the operator's assignment if there is one. Clients must still find the leader. So the leader
    /// and the preferred leader are always listed by the brokers that really run them, and the
    /// preferred leader comes first.
    fn replicas_on(
        &self,
        group: RaftGroupId,
        mut nodes: Vec<NodeId>,
        assignment: Option<&Assignment>,
        naming: Naming,
    ) -> Vec<ReplicaBroker> {
        let as_run = |node: NodeId| ReplicaBroker { node, broker: self.replica_of(group, node) };
        let Some(assignment) = assignment else { return nodes.into_iter().map(as_run).collect() };
        let preferred = self.holders(group).first().copied();
        let leader = self.leading(group).map(|leader| leader.node);
        nodes.sort_by_key(|node| {
            let position = assignment.shards().position(|(named, _)| named == *node);
            (Some(*node) != preferred, position.unwrap_or(usize::MAX))
        });
        let as_assigned = |node: NodeId| {
            let (_, shard) = assignment.shards().find(|(named, _)| *named == node)?;
            let only_follows = ![preferred, leader].contains(&Some(node));
            let fits = naming == Naming::AsAssigned && shard.0 < self.shards_of(node);
            (only_follows && fits).then(|| ReplicaBroker { node, broker: broker_id(node, shard) })
        };
        nodes.into_iter().map(|node| as_assigned(node).unwrap_or_else(|| as_run(node))).collect()
    }

    /// The nodes that vote in a group, as far as this shard knows. They include its known leader.
    pub(crate) fn voters(&self, group: RaftGroupId) -> Vec<NodeId> {
        let told = self.last_known_members(group).filter(|_| self.has_others());
        let mut voters = told.map_or(self.holders(group), |members| &members.voters).to_vec();
        // Gossip may name a group's in-sync replicas before the leader has reported the members.
        let in_sync = self.once_in_sync.get(&group).filter(|_| self.members_of(group).is_none());
        let in_sync = in_sync.into_iter().flatten().copied();
        for node in in_sync.chain(self.leading(group).map(|leader| leader.node)) {
            if !voters.contains(&node) {
                voters.push(node);
            }
        }
        voters.retain(|node| *node == self.node || self.members.contains(node));
        voters
    }

    /// Whether the voters of a group aren't the planned ones.
    pub(crate) fn is_changing(&self, group: RaftGroupId) -> bool {
        let voters = self.voters(group);
        let holders = self.holders(group);
        voters.len() != holders.len() || holders.iter().any(|node| !voters.contains(node))
    }

    /// The replicas of a partition in this group that run, vote, and have caught up.
    pub(crate) fn in_sync_replicas<'a>(
        &'a self,
        group: RaftGroupId,
        replicas: &'a Replicas,
    ) -> impl Iterator<Item = &'a ReplicaBroker> {
        let voters = replicas.all.iter().filter(|replica| replicas.voters.contains(replica));
        voters.filter(move |replica| self.is_in_sync(group, replica.node))
    }

    /// The replicas whose nodes don't run.
    pub(crate) fn offline_replicas<'a>(
        &'a self,
        replicas: &'a Replicas,
    ) -> impl Iterator<Item = &'a ReplicaBroker> {
        replicas.all.iter().filter(|replica| !self.runs(replica.node))
    }

    /// Whether a node runs, and its replica of a group has caught up with the leader.
    pub(crate) fn is_in_sync(&self, group: RaftGroupId, node: NodeId) -> bool {
        let leads = self.leading(group).is_some_and(|leader| leader.node == node);
        let is_named = self.in_sync.get(&group).is_some_and(|told| told.nodes.contains(&node));
        self.runs(node) && (leads || is_named)
    }

    /// Notes which replicas of a group its leader reports as in sync, unless a leader of a later
    /// term has already reported. Returns whether the report is new.
    pub(crate) fn learn_in_sync(&mut self, told: &InSync) -> bool {
        let known = self.in_sync.get(&told.group);
        let is_new = known.is_none_or(|known| known.term <= told.term && known != told);
        if is_new {
            self.in_sync.insert(told.group, told.clone());
            self.once_in_sync.entry(told.group).or_default().extend(&told.nodes);
        }
        is_new
    }

    /// The replicas in sync of each group that a node leads.
    pub(crate) fn in_sync_with(&self, node: NodeId) -> impl Iterator<Item = &InSync> {
        self.in_sync.values().filter(move |in_sync| {
            let leader = self.leading(in_sync.group);
            leader.is_some_and(|leader| leader.node == node && leader.term == in_sync.term)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::boundary::config::tests::config;
    use hutong_protocol::model::position::Term;

    #[test]
    fn a_voter_that_falls_behind_stays_listed_while_the_members_are_unknown() {
        let group = RaftGroupId(0);
        let own = NodeId(0);
        let unplanned = NodeId(1);
        let mut cluster = ClusterView::new(&config());
        cluster.members.push(unplanned);
        for nodes in [vec![own, unplanned], vec![own]] {
            cluster.learn_in_sync(&InSync { group, term: Term(1), nodes });
            assert_eq!(cluster.voters(group), [own, unplanned]);
        }
    }
}
