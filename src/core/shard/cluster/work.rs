//! The borrow by which the cluster's code works with the groups and the peers.

use std::collections::VecDeque;

use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::cluster::Cluster;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::RaftGroups;

/// The parts of the shard that gossip, proposals and the node's options need.
pub(crate) struct ClusterWork<'a> {
    pub config: &'a ShardConfig,
    pub cluster: &'a mut Cluster,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub again: &'a mut bool,
}
