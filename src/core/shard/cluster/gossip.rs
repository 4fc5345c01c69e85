//! Each shard's half of gossip: finds out the state of its groups, and passes what it learns of
//! leaders, replicas and nodes to the other shards. `control/gossip` has shard 0's half.

use std::time::Duration;

use crate::metadata::BalanceMode;
use crate::metadata::layout::loads::PartitionLoad;
use crate::replica::ballot::HeardLeader;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::gossip::{
    GroupReport, InSync, NodeCatalog, Overview, ShardReport, Staleness,
};
use crate::shard::boundary::message::{Leader, NodeInfo, ShardMessage};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::Cluster;
use crate::shard::cluster::work::ClusterWork;
use crate::shard::log::moves::sizes;
use hutong_protocol::model::ids::{CATALOG_SHARD, NodeId, RaftGroupId};
use hutong_protocol::model::time::{Now, Time};

/// How often a node sends gossip if nothing has changed.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);

/// How often a shard reports the sizes of its groups.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Cluster {
    /// Makes this node's gossip go out with the next tick of Raft's clock.
    pub(crate) fn hurry_gossip(&mut self) {
        self.next_gossip = Time(0);
    }

    /// Stores a new overview of the nodes. Returns whether the staleness of this node has changed.
    pub(crate) fn follow_overview(&mut self, overview: Overview) -> bool {
        let before = std::mem::replace(&mut self.view.overview, overview);
        let overview = &self.view.overview;
        if before.unreached != overview.unreached || before.out_of_date != overview.out_of_date {
            self.leadership.check_soon();
        }
        before.own != overview.own
    }

    /// The balancer's mode, which limits its moves.
    pub(crate) fn balance_mode(&self, config: &ShardConfig) -> BalanceMode {
        self.control.catalog.broker_config().balance.mode(config.formed_level)
    }
}

impl ClusterWork<'_> {
    /// Checks which followers are in sync, and which of them this node doesn't reach.
    pub(crate) fn check_followers(&mut self, now: Time) {
        for index in self.groups.indexes() {
            let group = self.groups.at_mut(index);
            let id = group.log.id;
            if let Some(in_sync) = group.check_followers(now, |node| self.peers.is_up(node)) {
                self.spread_in_sync(in_sync);
            }
            if self.cluster.next_gossip <= now {
                let running = &self.cluster.view.overview.running;
                let is_unreached =
                    |node| running.contains(&node) && !self.peers.hears(node, id, now);
                self.groups.at_mut(index).check_links(now, is_unreached);
            }
        }
    }

    /// The sizes of the groups that this shard leads, and their busiest partitions, for shard 0.
    pub(crate) fn own_report(&mut self, now: Time) -> ShardReport {
        self.cluster.next_report = now + REPORT_INTERVAL;
        let partitions = self.busiest_partitions();
        let logs = || self.groups.iter().map(|group| &group.log);
        let led = logs().filter(|log| log.is_serving()).map(|log| GroupReport {
            group: log.id,
            end: log.applied().end,
            bytes: log.recent_live_bytes(),
        });
        let lacks_space = logs().any(|log| log.space_deadline().is_some());
        ShardReport { lacks_space, groups: led.collect(), partitions }
    }

    /// Turns the counting of traffic per partition on if the balancer may move partitions, and off
    /// otherwise.
    pub(crate) fn follow_balance_mode(&mut self) {
        let has_other_shards = self.config.shards > 1 || self.cluster.view.has_others();
        self.cluster
            .traffic
            .switch(has_other_shards && self.cluster.balance_mode(self.config) == BalanceMode::All);
    }

    /// The busiest partitions that this shard leads. There are none unless the balancer may move
    /// them.
    pub(crate) fn busiest_partitions(&mut self) -> Vec<PartitionLoad> {
        self.follow_balance_mode();
        let catalog = &self.cluster.control.catalog;
        let led = |key| {
            let group = self.groups.get(catalog.placement(key)?.group)?;
            group.log.is_serving().then_some(&group.log)
        };
        let window = catalog.broker_config().balance.delay;
        let busiest = self.cluster.traffic.busiest(window, |key| Some(led(key)?.id));
        let load = |(key, share_ppm)| {
            let log = led(key)?;
            let (bytes, _) = sizes(log, log.partitions.by_key(key)?, None);
            Some(PartitionLoad { key, share_ppm, bytes })
        };
        busiest.into_iter().filter_map(load).collect()
    }

    /// Notes which replicas of a group are in sync, and tells the other shards if that is new.
    pub(crate) fn spread_in_sync(&mut self, in_sync: InSync) {
        if self.learn_in_sync(&in_sync) {
            self.cluster.view.tell_shards(&ShardMessage::InSync(in_sync), self.outputs);
        }
    }

    /// Notes which replicas of a group are in sync. Returns whether that is new.
    pub(crate) fn learn_in_sync(&mut self, in_sync: &InSync) -> bool {
        let is_new = self.cluster.view.learn_in_sync(in_sync);
        let leader = self.cluster.view.leading(in_sync.group);
        if is_new && leader.is_some_and(|leader| leader.node == self.config.node) {
            self.cluster.hurry_gossip();
        }
        is_new
    }

    /// On shard 0: logs the changes in which nodes are reachable and up to date, and passes the new
    /// overview to the other shards. Returns whether it is new.
    pub(crate) fn tell_overview(&mut self, overview: &Overview) -> bool {
        let before = &self.cluster.view.overview;
        let own = self.config.node;
        if overview == before {
            return false;
        }
        // A removed node is expected to lose its links and to fall behind, so it logs no warnings.
        let has_left = self.cluster.has_left();
        let mut log = |level, line| self.outputs.push_back(Output::Log { level, line });
        for node in overview.unreached_by(own) {
            if !before.unreached_by(own).contains(node) && !has_left {
                let line = format!(
                    "node {node} runs, but this node has no link to it: check the network between \
                     them, and stop no other node meanwhile"
                );
                log(LogLevel::Warn, line);
            }
        }
        match (before.own != Staleness::Current, overview.own != Staleness::Current) {
            (false, true) if has_left => {
                log(LogLevel::Info, "this node has left the cluster, and serves no client".into());
            }
            (false, true) => {
                let line = "this node is out of date: it lacks changes of topics, settings or \
                            users that other nodes have. It hands its Raft groups over and serves \
                            no client until it has caught up: check its network and its disk";
                log(LogLevel::Warn, line.into());
            }
            (true, false) => log(LogLevel::Info, "this node is up to date".into()),
            _ => {}
        }
        let message = ShardMessage::Overview(Box::new(overview.clone()));
        self.cluster.view.tell_shards(&message, self.outputs);
        true
    }

    /// Notes the state of a node, and tells the other shards.
    pub(crate) fn spread_node(&mut self, id: NodeId, node: NodeInfo) {
        self.cluster.view.learn_node(id, node.clone());
        self.cluster.view.tell_shards(&ShardMessage::Node { id, node }, self.outputs);
    }

    /// On shard 0: notes what is known of another node's catalog, and tells the other shards. They
    /// go by shard 0 alone, since only it sees a node's connections and gossip in their order.
    pub(crate) fn spread_catalog(&mut self, node: NodeId, catalog: NodeCatalog) {
        if self.config.shard == CATALOG_SHARD && self.cluster.view.learn_catalog(node, catalog) {
            self.cluster.view.tell_shards(&ShardMessage::CatalogOf { node, catalog }, self.outputs);
        }
    }

    /// A node has announced a clean shutdown.
    pub(crate) fn on_node_leaves(&mut self, id: NodeId, now: Now) {
        self.spread_catalog(id, NodeCatalog::Stopped);
        self.cluster.view.leaves(id, now.time);
        self.cluster.view.tell_shards(&ShardMessage::Leaves { id }, self.outputs);
    }

    /// Tells a node that has just connected which groups this node leads.
    pub(crate) fn tell_leads_to(&mut self, node: NodeId) {
        let places: Vec<_> = self.peers.places_of(node).collect();
        let own = self.groups.iter().filter(|group| group.log.is_serving());
        let led: Vec<_> = own.map(|group| (group.log.id, group.log.replica.term())).collect();
        for (group, term) in led {
            for place in &places {
                self.peers.tell_leads_to(*place, group, term);
            }
        }
    }

    /// Notes a group's leader, and tells the other shards. Returns whether it is new, and another
    /// node.
    pub(crate) fn learn_leader(&mut self, group: RaftGroupId, leader: Leader) -> bool {
        let is_new = self.cluster.view.learn(group, leader);
        if is_new {
            self.cluster.view.tell_shards(&ShardMessage::Leads { group, leader }, self.outputs);
        }
        is_new && leader.node != self.cluster.view.node()
    }

    /// For each group that is installing a snapshot here: sends the replica's status to the leader
    /// if the leader has been silent, and reports a full disk.
    pub(crate) fn nudge_leaders(&mut self, now: Time) {
        for group in self.groups.iter_mut().filter(|group| group.is_installing()) {
            let leader = self.cluster.view.leading(group.log.id);
            let serving = leader.map(|leader| HeardLeader { term: leader.term, node: leader.node });
            let latest =
                serving.max(group.install.as_ref().and_then(|install| install.ballot.leader));
            let Some(leader) =
                latest.map(|leader| leader.node).filter(|node| *node != self.config.node)
            else {
                continue;
            };
            if group.must_tell_of_full_disk(now) {
                self.peers.tell_bad_disk(leader, group.log.id, true);
            }
            if let Some(status) = group.nudge(now) {
                self.peers.tell_status(leader, group.log.id, status);
            }
        }
    }
}
