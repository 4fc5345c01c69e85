//! Routes gossip between the cluster, the control plane and the clients. Gossip tells the state of
//! a node's clock, catalog, links and replicas.

use crate::shard::Shard;
use crate::shard::boundary::gossip::{CatalogMark, NodeCatalog, Overview};
use crate::shard::boundary::message::{Leader, NodeInfo, ShardMessage};
use crate::shard::boundary::output::Output;
use crate::shard::cluster::gossip::GOSSIP_INTERVAL;
use crate::shard::peers::wire::gossip::Gossip;
use hutong_protocol::model::ids::{CATALOG_SHARD, RaftGroupId};
use hutong_protocol::model::time::Time;

impl Shard {
    /// Checks which followers are in sync, and sends this node's gossip if it is due. Called with
    /// every tick of Raft's clock.
    pub(super) fn poll_gossip(&mut self, now: Time) {
        self.cluster_work().check_followers(now);
        if self.cluster.next_report <= now {
            self.report_groups(now);
            if self.config.shard == CATALOG_SHARD {
                self.outputs.push_back(Output::MeasureDisk);
            }
        }
        if self.cluster.next_gossip <= now {
            self.cluster.next_gossip = now + GOSSIP_INTERVAL;
            self.peers.tell_clock(
                self.storage.clocks.own.wallclock,
                self.storage.read_barrier.clock.spared(),
            );
            self.storage
                .clocks
                .remember(self.storage.clocks.own.wallclock, self.cluster.view.members());
            // Every shard sends the catalog's version, and not just shard 0, since a firewall may
            // block only the port of shard 0.
            let catalog = self.cluster.control.mark();
            if let Some(mark) = catalog {
                self.peers.tell_catalog(mark);
            }
            if let Some(mut control) = self.controlling() {
                let overview = control.send_gossip(catalog, now);
                if control.doubts_catalog(now) {
                    self.storage_work().want_proof(now);
                }
                self.spread_overview(overview, now);
            }
            for node in self.peers.plan_relay_routes(&self.cluster.view.overview, now) {
                self.groups.iter_mut().for_each(|group| group.unreachable(node));
            }
        }
    }

    /// Tells shard 0 the sizes of the groups that this shard leads, and their busiest partitions.
    pub(super) fn report_groups(&mut self, now: Time) {
        let report = self.cluster_work().own_report(now);
        if let Some(mut control) = self.controlling() {
            control.on_report(CATALOG_SHARD, report, now);
        } else {
            let message = ShardMessage::Report(report);
            self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
        }
    }

    /// On shard 0: handles the gossip of another node.
    pub(super) fn on_gossip(&mut self, gossip: Gossip, now: Time) {
        if !self.controlling().is_some_and(|mut control| control.hear_gossip(&gossip, now)) {
            return;
        }
        let Gossip { node, age_ms, catalog, leads, shards, rack, endpoints, .. } = gossip;
        let version = catalog.map(|mark| mark.version);
        let known = self.cluster.view.catalog_of(node).after_gossip(version, age_ms > 0);
        self.cluster_work().spread_catalog(node, known);
        if let Some(mark) = catalog {
            self.on_catalog_mark(mark, now);
        }
        let described = NodeInfo { endpoints, shards, rack, is_up: false };
        if !self.cluster.view.is_up(node) && self.cluster.view.heard_of(node) != Some(&described) {
            self.cluster_work().spread_node(node, described);
        }
        for in_sync in leads {
            self.learn_leader(in_sync.group, Leader { node, term: in_sync.term });
            self.cluster_work().spread_in_sync(in_sync);
        }
    }

    /// Handles the version of another node's catalog. If it is newer than this node's, shard 0
    /// watches how long this node stays behind.
    pub(super) fn on_catalog_mark(&mut self, mark: CatalogMark, now: Time) {
        if self.cluster.control.has_catalog()
            && mark.version <= self.cluster.control.catalog.version
        {
            return;
        }
        if let Some(plane) = &mut self.control_plane {
            plane.catalog_lag.hear(mark, now);
        } else {
            let message = ShardMessage::NewerCatalog(mark);
            self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
        }
    }

    /// Notes a group's leader. If that is another node, the fetches that wait here must go there.
    pub(super) fn learn_leader(&mut self, group: RaftGroupId, leader: Leader) {
        if self.cluster_work().learn_leader(group, leader) {
            self.apis.fetches.on_led_elsewhere(group);
        }
    }

    /// On shard 0: passes an overview of the nodes to all shards, if it is new.
    pub(super) fn spread_overview(&mut self, overview: Overview, now: Time) {
        for node in self.cluster.view.may_be_back() {
            self.cluster_work().spread_catalog(node, NodeCatalog::Unknown);
        }
        if self.cluster_work().tell_overview(&overview) {
            self.follow_overview(overview, now);
        }
    }

    /// Stores a new overview of the nodes. Disconnects all clients if this node's catalog is stale.
    pub(super) fn follow_overview(&mut self, overview: Overview, now: Time) {
        let has_new_budgets = overview.state_budgets != self.cluster.view.overview.state_budgets;
        let has_new_staleness = self.cluster.follow_overview(overview);
        if has_new_budgets {
            self.divide_budgets();
        }
        if has_new_staleness {
            self.admission().follow_staleness(now);
        }
    }
}
