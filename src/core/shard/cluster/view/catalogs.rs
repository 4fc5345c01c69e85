//! Which changes of the catalog the other nodes are known to have.
//!
//! A node that is cut off goes on serving the Raft groups whose majority it has, by the topics and
//! rights that it knew last. No leases stop it. So a change only holds for a group with one or two
//! replicas once their nodes have it. Shard 0 learns that from gossip, and tells the other shards.

use crate::shard::boundary::gossip::NodeCatalog;
use crate::shard::cluster::view::ClusterView;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};

impl NodeCatalog {
    /// What is known after gossip of the node, which has this version of the catalog in it. A node
    /// tells no version while it starts, and once it has begun to stop.
    pub(crate) fn after_gossip(self, version: Option<u64>, is_forwarded: bool) -> NodeCatalog {
        match (self, version) {
            (_, Some(version)) => NodeCatalog::Version(version),
            // The version may be from forwarded gossip of an earlier process, and the node may only
            // be starting. Like a stopped one, it then catches up before it serves.
            (NodeCatalog::Version(_), None) if !is_forwarded => NodeCatalog::Stopped,
            (_, None) => self,
        }
    }
}

impl ClusterView {
    /// What is known of another node's catalog.
    pub(crate) fn catalog_of(&self, node: NodeId) -> NodeCatalog {
        self.catalogs.get(&node).copied().unwrap_or_default()
    }

    /// Notes what is known of another node's catalog. Returns whether that is new.
    pub(crate) fn learn_catalog(&mut self, node: NodeId, catalog: NodeCatalog) -> bool {
        self.catalogs.insert(node, catalog).unwrap_or_default() != catalog
    }

    /// The nodes that have stopped in order, but may have started again unnoticed. A start needs a
    /// majority, so its gossip gets here as long as this node reaches a majority, too.
    pub(crate) fn may_be_back(&self) -> Vec<NodeId> {
        let stopped = self.others().filter(|node| self.catalog_of(*node) == NodeCatalog::Stopped);
        stopped.filter(|_| !self.reaches_majority).collect()
    }

    /// Whether no gossip of a node has arrived lately.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        node != self.node && !self.overview.running.contains(&node)
    }

    /// Whether a node will never again serve clients by a catalog before `version`. This shard's
    /// own catalog must have that version.
    pub(crate) fn is_informed(&self, node: NodeId, version: u64) -> bool {
        match self.catalog_of(node) {
            NodeCatalog::Unknown => node == self.node,
            NodeCatalog::Version(has) => has >= version,
            NodeCatalog::Stopped => true,
        }
    }

    /// The version of the catalog that a starting shard must reach before it serves: the one that
    /// the leader of group 0 has told. `None` until it has.
    pub(crate) fn version_to_reach(&self) -> Option<u64> {
        let leader = self.leading(CATALOG_GROUP).map(|leader| leader.node);
        if !self.has_others() || leader == Some(self.node) {
            return Some(0);
        }
        match self.catalog_of(leader?) {
            NodeCatalog::Version(version) => Some(version),
            NodeCatalog::Unknown | NodeCatalog::Stopped => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connected_node_that_no_longer_tells_its_version_has_stopped() {
        use NodeCatalog::{Stopped, Unknown, Version};
        for (before, version, is_forwarded, after) in [
            (Unknown, None, false, Unknown),
            (Unknown, Some(3), false, Version(3)),
            (Version(3), None, false, Stopped),
            (Version(3), None, true, Version(3)),
            (Stopped, Some(3), false, Version(3)),
            (Stopped, None, false, Stopped),
        ] {
            assert_eq!(before.after_gossip(version, is_forwarded), after, "after {before:?}");
        }
    }
}
