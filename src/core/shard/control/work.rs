//! The borrow by which the control plane works with the cluster, the groups and the peers.

use std::collections::VecDeque;

use crate::metadata::layout::loads::Loads;
use crate::metadata::{Command, Layout};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::cluster::Cluster;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::control::ControlPlane;
use crate::shard::log::clocks::Clocks;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::RaftGroups;

/// The parts of the shard that the control plane needs.
pub(crate) struct Controlling<'a> {
    pub config: &'a ShardConfig,
    pub state: State,
    pub disk_space: Option<DiskSpace>,
    pub clocks: &'a Clocks,
    pub plane: &'a mut ControlPlane,
    pub cluster: &'a mut Cluster,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub again: &'a mut bool,
}

impl Controlling<'_> {
    /// Proposes a layout to the catalog. `waiter` gets the result.
    pub(crate) fn propose_layout(&mut self, layout: Layout, waiter: CommandWaiter) {
        let command = Command::SetLayout { layout: Box::new(layout) };
        self.cluster.propose(command, waiter, self.groups, self.outputs);
    }

    /// The loads of all groups, with the limits on where replicas may go.
    pub(crate) fn loads_for_replicas(&self) -> Loads {
        let loads = self.plane.reports.loads(&self.cluster.control.catalog);
        self.cluster.loads_for_replicas(loads, self.disk_space)
    }
}
