//! The replicas of a group, as clients are told them. A group's leader decides which are in sync
//! (`replication/in_sync`), and its news brings that to all shards of all nodes.

use crate::shard::boundary::news::InSync;
use crate::shard::cluster::Cluster;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

impl Cluster {
    /// The brokers that hold a group, with the preferred leader first. The order doesn't depend on
    /// which nodes run, since Kafka's tools would mistake a changed order for a reassignment.
    pub fn replicas(&self, group: RaftGroupId) -> Vec<i32> {
        self.holding_brokers(group, |_| true)
    }

    /// The brokers that hold a group and don't run.
    pub(crate) fn offline_replicas(&self, group: RaftGroupId) -> Vec<i32> {
        self.holding_brokers(group, |node| !self.runs(node))
    }

    /// The brokers that hold a group, run, and have caught up with its leader.
    pub(crate) fn in_sync_replicas(&self, group: RaftGroupId) -> Vec<i32> {
        self.holding_brokers(group, |node| self.is_in_sync(group, node))
    }

    /// Whether a node runs, and its replica of a group has caught up with the leader.
    pub(crate) fn is_in_sync(&self, group: RaftGroupId, node: NodeId) -> bool {
        let leads = self.leading(group).is_some_and(|leader| leader.node == node);
        let is_named = self.in_sync.get(&group).is_some_and(|told| told.nodes.contains(&node));
        self.runs(node) && (leads || is_named)
    }

    fn holding_brokers(&self, group: RaftGroupId, is_wanted: impl Fn(NodeId) -> bool) -> Vec<i32> {
        let nodes = self.holders(group).iter().filter(|node| is_wanted(**node));
        nodes.map(|node| self.replica_of(group, *node)).collect()
    }

    /// Notes which replicas of a group its leader reports as in sync, unless a leader of a later
    /// term has already reported. Returns whether the report is new.
    pub(crate) fn learn_in_sync(&mut self, told: &InSync) -> bool {
        let known = self.in_sync.get(&told.group);
        let is_new = known.is_none_or(|known| known.term <= told.term && known != told);
        if is_new {
            self.in_sync.insert(told.group, told.clone());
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
