//! The leader of group 0 records in the layout what it has seen of each node: the random id of its
//! data directory, its number of shards and its rack.
//!
//! The id lets the other nodes detect that a node has come back with an empty directory. The number
//! of shards tells the planner on which shard a group runs, even while the node is down.

use crate::metadata::{Layout, legacy};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::control::work::Controlling;

impl Controlling<'_> {
    /// Proposes a new layout if the present one lacks a node's directory id, shard count or rack.
    pub(crate) fn note_nodes(&mut self) {
        if !self.groups.leads_catalog() || self.cluster.control.is_below_floor() {
            return;
        }
        let with_shards = self.with_seen_shards();
        let layout = self.cluster.control.catalog.layout();
        let known = with_shards.as_ref().unwrap_or(layout);
        let epoch = layout.epoch + 1;
        let own = (self.config.node, self.config.directory);
        // Only one node's data directory is recorded at a time, since each layout is made from the
        // one before.
        let next = self
            .peers
            .seen_directories()
            .chain([own])
            .find_map(|(node, directory)| known.with_directory(node, directory));
        if let Some(next) = next.or(with_shards) {
            self.propose_layout(Layout { epoch, ..next }, CommandWaiter::Nobody);
        }
    }

    /// The next layout, if a node's number of shards or its rack differs from the present layout.
    /// The change may move groups, so this returns `None` until those groups have leaders.
    fn with_seen_shards(&mut self) -> Option<Layout> {
        let catalog = &self.cluster.control.catalog;
        let seen = |node| match node == self.config.node {
            true => Some((self.config.shards, self.config.rack.as_str())),
            false => self.peers.facts_of(node),
        };
        let is_formed_so = legacy::is_balanced_at_first(self.config.formed_level);
        let next = catalog.layout().with_facts(seen, is_formed_so, || self.loads_for_replicas())?;
        let next = self.cluster.all_led(catalog.layout(), next).ok()?;
        if next
            .balanced(|_| true, &self.loads_for_replicas())
            .is_ok_and(|balanced| balanced.groups != next.groups)
        {
            let line = "some shards or racks have more Raft groups than their share: 'hutong \
                        cluster balance' spreads them evenly";
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line: line.into() });
        }
        Some(next)
    }
}
