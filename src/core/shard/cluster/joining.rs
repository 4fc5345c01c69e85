//! The answers to a node that wants to join, and to an admin client that this node can't serve.

use crate::shard::cluster::Cluster;
use crate::shard::cluster::work::ClusterWork;
use crate::shard::peers::wire::admin_call::{self, Formation, Joining};
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};
use hutong_protocol::model::release::FeatureLevel;

impl ClusterWork<'_> {
    /// The answer to a node that belongs to the cluster but has no data yet. It contains what the
    /// node must know to start.
    pub(crate) fn joining(
        &self,
        cluster_id: &str,
        node: NodeId,
        known: FeatureLevel,
    ) -> Result<Vec<u8>, String> {
        let own = self.config;
        if cluster_id != own.cluster_id {
            return Err(format!("this is the cluster '{}', not '{cluster_id}'", own.cluster_id));
        }
        if !self.cluster.control.has_catalog() {
            return Ok(Joining::NotYet(self.starting()).encode());
        }
        let level = self.cluster.control.catalog.level();
        let layout = self.cluster.control.catalog.layout();
        let joining = match layout.nodes.get(&node) {
            None => Joining::NotYet(format!(
                "node {node} is not of this cluster yet: 'hutong cluster add {node}@HOST:PORT' \
                 makes it one"
            )),
            Some(known) if known.directory != 0 => {
                return Err(format!(
                    "node {node} has been in this cluster with another data directory. Start it \
                     with that one; if it is gone, 'hutong cluster remove {node}' and add a node \
                     under a new id"
                ));
            }
            Some(_) if known < level => {
                return Err(format!(
                    "the cluster is at level {level}, which node {node} can't follow: start it \
                     with release {} or a later one",
                    level.release()
                ));
            }
            Some(_) => Joining::Formed {
                formation: Formation {
                    nodes: own.formed.clone(),
                    groups: own.groups,
                    segment_bytes: own.segment_bytes,
                    level: own.formed_level,
                },
                nodes: self.cluster.view.addresses().to_vec(),
            },
        };
        Ok(joining.encode())
    }

    /// The error message for an admin call while this node has no complete catalog. A checkpoint's
    /// catalog may be old, so a feature level below the floor is only named once group 0 is
    /// current.
    pub(crate) fn starting(&self) -> String {
        let node = self.config.node;
        let level = self.cluster.control.catalog.level();
        let is_current = self.groups.get(CATALOG_GROUP).is_some_and(RaftGroup::is_current);
        admin_call::below_floor(node, level).filter(|_| is_current).unwrap_or_else(|| {
            format!(
                "node {node} was just started and doesn't know its cluster yet: ask another, or \
                 try again"
            )
        })
    }
}

impl Cluster {
    /// Whether this node is being removed from the cluster, and has already left group 0.
    pub(crate) fn has_left(&self) -> bool {
        let node = self.view.node();
        let members = self.view.members_of(CATALOG_GROUP);
        !self.view.holders(CATALOG_GROUP).contains(&node)
            && members.is_some_and(|members| !members.voters.contains(&node))
    }
}
