//! The facts about a shard that the web UI needs, and that Kafka's protocol doesn't tell.

use crate::metadata::layout::NodeState;
use crate::shard::Shard;
use crate::shard::boundary::config::NodeAddress;
use crate::shard::peers::wire::stats::{STAGES, ShardStats};
use hutong_protocol::model::ids::NodeId;

/// A shard's knowledge of the other nodes of its cluster.
#[derive(Clone, Debug)]
pub struct Surroundings {
    /// The other nodes that run.
    pub others: Vec<NodeAddress>,
    /// The nodes that this one doesn't reach.
    pub down: Vec<NodeId>,
    /// The nodes that an operator has drained.
    pub drained: Vec<NodeId>,
    /// The nodes that are being removed.
    pub leaving: Vec<NodeId>,
    /// For each Raft group, the nodes that should hold it. The first of them should lead it.
    pub holders: Vec<Vec<NodeId>>,
    /// Whether a client's rights may depend on its address.
    pub acls_name_hosts: bool,
    /// A warning about the groups that the loss of one rack would stop, if there are any.
    pub rack_warning: Option<String>,
    /// The memory that the smallest node has for schemas.
    pub schema_budget: usize,
}

impl Shard {
    /// The shard's traffic and latencies, for the web UI.
    pub fn stats(&self) -> ShardStats {
        let numbers = self.numbers();
        let produced = numbers.apis.iter().find(|(api, _)| *api == "Produce");
        let mut stats = ShardStats {
            connections: numbers.connections as u64,
            produced_bytes: produced.map_or(0, |(_, traffic)| traffic.request_bytes),
            fetched_bytes: numbers.fetch.bytes,
            groups: numbers.groups.len() as u64,
            groups_led: numbers.groups.iter().filter(|group| group.leads).count() as u64,
            groups_full: numbers.groups.iter().filter(|group| group.disk_full).count() as u64,
            bucket_problems: numbers.bucket_problems as u64,
            balancer_moves: self
                .control_plane
                .iter()
                .flat_map(|plane| &plane.balancer.moves)
                .cloned()
                .collect(),
            near_limits: (self.cluster.view.limit_warnings)
                .told(self.config.node, |group| self.groups.leads(group)),
            ..ShardStats::ZERO
        };
        for (name, durations) in &numbers.stages {
            let Some(stage) = STAGES.iter().position(|stage| stage == name) else { continue };
            for step in durations.iter_recorded() {
                stats.stages[stage][ShardStats::bucket(step.value_iterated_to())] +=
                    step.count_at_value();
            }
        }
        stats
    }

    /// The other nodes as this shard knows them. `None` until the shard knows its cluster.
    pub fn surroundings(&self) -> Option<Surroundings> {
        let access = self.cluster.control.catalog.access();
        let layout = self.cluster.control.catalog.layout();
        let in_state = |state: NodeState| {
            let nodes = layout.nodes.iter().filter(|(_, node)| node.state == state);
            Vec::from_iter(nodes.map(|(id, _)| *id))
        };
        let others =
            self.cluster.view.addresses().iter().filter(|address| address.node != self.config.node);
        self.cluster.control.has_catalog().then(|| Surroundings {
            others: others
                .filter(|address| self.cluster.view.is_up(address.node))
                .cloned()
                .collect(),
            down: self.cluster.view.down(),
            drained: in_state(NodeState::Draining),
            leaving: in_state(NodeState::Leaving),
            holders: layout.groups.iter().map(|place| place.nodes.clone()).collect(),
            acls_name_hosts: access.authorizer && access.acls.names_hosts(),
            schema_budget: self.cluster.view.schema_budget(),
            rack_warning: layout.rack_warning(|| self.cluster.control.catalog.pinned_groups()),
        })
    }
}
