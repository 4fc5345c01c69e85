//! The borrow by which the storage's code works with the groups and the peers.

use std::collections::VecDeque;

use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::cluster::Cluster;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::RaftGroups;
use crate::shard::storage::Storage;

/// The parts of the shard that the work on its disks needs.
pub(crate) struct StorageWork<'a> {
    pub config: &'a ShardConfig,
    pub state: State,
    pub storage: &'a mut Storage,
    pub cluster: &'a Cluster,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub again: &'a mut bool,
}
