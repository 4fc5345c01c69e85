//! What the page needs of a shard, and Kafka's protocol doesn't tell.

use crate::shard::Shard;
use crate::shard::boundary::config::NodeAddress;
use crate::shard::peers::pulse::{Pulse, STAGES};
use hutong_protocol::model::ids::NodeId;

/// What a shard knows of its cluster.
#[derive(Clone, Debug)]
pub struct Surroundings {
    /// The other nodes that run.
    pub others: Vec<NodeAddress>,
    /// The nodes that this one doesn't reach.
    pub down: Vec<NodeId>,
    /// Whether a client's rights may depend on its address.
    pub acls_name_hosts: bool,
    /// What the loss of one rack would stop, if anything.
    pub rack_warning: Option<String>,
}

impl Shard {
    /// The shard's numbers in short.
    pub fn pulse(&self) -> Pulse {
        let numbers = self.numbers();
        let produced = numbers.apis.iter().find(|(api, _)| *api == "Produce");
        let mut pulse = Pulse {
            connections: numbers.connections as u64,
            produced_bytes: produced.map_or(0, |(_, traffic)| traffic.request_bytes),
            fetched_bytes: numbers.fetch.bytes,
            groups: numbers.groups.len() as u64,
            groups_led: numbers.groups.iter().filter(|it| it.leads).count() as u64,
            groups_full: numbers.groups.iter().filter(|it| it.disk_full).count() as u64,
            bucket_problems: numbers.bucket_problems as u64,
            ..Pulse::ZERO
        };
        for (name, durations) in &numbers.stages {
            let Some(stage) = STAGES.iter().position(|it| it == name) else { continue };
            for step in durations.iter_recorded() {
                pulse.stages[stage][Pulse::bucket(step.value_iterated_to())] +=
                    step.count_at_value();
            }
        }
        pulse
    }

    /// `None` until the shard knows its cluster.
    pub fn surroundings(&self) -> Option<Surroundings> {
        let access = self.control.catalog.access();
        let others = self.cluster.addresses().iter().filter(|it| it.node != self.config.node);
        self.control.has_catalog().then(|| Surroundings {
            others: others.filter(|it| self.cluster.is_up(it.node)).cloned().collect(),
            down: self.cluster.down(),
            acls_name_hosts: access.authorizer && access.acls.names_hosts(),
            rack_warning: self.control.catalog.layout().rack_warning(),
        })
    }
}
