//! Gossip between nodes: sends the state of this node's clock, catalog, links and replicas to the
//! other nodes, and handles what they send of theirs.

use std::time::Duration;

use crate::metadata::layout::loads::Loads;
use crate::shard::boundary::gossip::{CatalogMark, GroupReport, InSync, ShardReport, Staleness};
use crate::shard::boundary::message::{Leader, Node, ShardMessage};
use crate::shard::boundary::output::Output;
use crate::shard::peers::gossip_wire::Gossip;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{CATALOG_GROUP, CATALOG_SHARD, ShardId};
use hutong_protocol::model::time::Time;

/// How often a node sends gossip if nothing has changed.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);
/// How often a shard reports the sizes of its groups.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Shard {
    /// Checks which followers are in sync, and sends this node's gossip if it is due. Called with
    /// every tick of Raft's clock.
    pub(super) fn poll_gossip(&mut self, now: Time) {
        for index in self.groups.indexes() {
            let group = self.groups.at_mut(index);
            let id = group.log.id;
            if let Some(in_sync) = group.check_followers(now, |node| self.peers.is_up(node)) {
                self.spread_in_sync(in_sync);
            }
            if self.next_gossip <= now {
                let running = &self.cluster.overview.running;
                let is_unreached =
                    |node| running.contains(&node) && !self.peers.hears(node, id, now);
                self.groups.at_mut(index).check_links(now, is_unreached);
            }
        }
        if self.next_report <= now {
            self.report_groups(now);
            if self.config.shard == CATALOG_SHARD {
                self.outputs.push_back(Output::MeasureDisk);
            }
        }
        if self.next_gossip <= now {
            self.next_gossip = now + GOSSIP_INTERVAL;
            self.peers.tell_clock(self.clocks.own.wallclock, self.read_barrier.clock.spared());
            self.clocks.remember(self.clocks.own.wallclock, self.cluster.members());
            // Every shard sends the catalog's version, and not just shard 0, since a firewall may
            // block only the port of shard 0.
            let catalog = self.control.mark();
            if let Some(mark) = catalog {
                self.peers.tell_catalog(mark);
            }
            if self.config.shard == CATALOG_SHARD {
                self.send_gossip(catalog, now);
            }
            for node in self.peers.plan_relay_routes(&self.cluster.overview, now) {
                self.groups.iter_mut().for_each(|group| group.unreachable(node));
            }
        }
    }

    /// The loads of all groups, as far as this shard knows them. Only shard 0 knows sizes and
    /// traffic. Other shards only know the numbers of partitions.
    pub fn loads(&self) -> Loads {
        self.reports.loads(&self.control.catalog)
    }

    /// Tells shard 0 the sizes of the groups that this shard leads, and their busiest partitions.
    pub(super) fn report_groups(&mut self, now: Time) {
        self.next_report = now + REPORT_INTERVAL;
        let partitions = self.busiest_partitions();
        let logs = || self.groups.iter().map(|group| &group.log);
        let led = logs().filter(|log| log.is_serving()).map(|log| GroupReport {
            group: log.id,
            end: log.applied().end,
            bytes: log.recent_live_bytes(),
        });
        let lacks_space = logs().any(|log| log.space_deadline().is_some());
        let report = ShardReport { lacks_space, groups: led.collect(), partitions };
        if self.config.shard == CATALOG_SHARD {
            self.on_report(CATALOG_SHARD, report, now);
        } else {
            let message = ShardMessage::Report(report);
            self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
        }
    }

    /// On shard 0: stores the load report of one of this node's shards. In a cluster, the next
    /// gossip passes the report on to the other nodes.
    pub(super) fn on_report(&mut self, from: ShardId, report: ShardReport, now: Time) {
        if !self.cluster.has_others() {
            self.reports.hear(&report.groups, now);
        }
        self.reports.hear_shard(from, report);
    }

    /// Makes this node's gossip go out with the next tick of Raft's clock.
    pub(super) fn hurry_gossip(&mut self) {
        self.next_gossip = Time(0);
    }

    fn send_gossip(&mut self, catalog: Option<CatalogMark>, now: Time) {
        let own = self.config.node;
        let staleness = self.catalog_lag.judge(catalog, now);
        if self.state == State::Serving && self.catalog_lag.has_doubt(now) {
            self.want_proof(now);
        }
        let heard =
            self.cluster.others().filter(|node| self.peers.hears(*node, CATALOG_GROUP, now));
        let gossip = Gossip {
            node: own,
            age_ms: 0,
            catalog,
            is_out_of_date: staleness != Staleness::Current,
            hears: heard.collect(),
            leads: self.cluster.in_sync_with(own).cloned().collect(),
            shards: self.config.shards,
            rack: self.config.rack.clone(),
            endpoints: self.config.endpoints.clone(),
            room: self.own_room(),
            reports: self.reports.own_groups(),
            partitions: self.reports.own_partitions().collect(),
            space: self.disk_space,
        };
        self.reports.hear(&gossip.reports, now);
        self.links.keep_only(self.cluster.members());
        self.links.hear(&gossip, now);
        // A starting node doesn't count itself as out of date. It has no clients to disconnect, and
        // must begin to serve as soon as it can.
        let staleness = if catalog.is_some() { staleness } else { Staleness::Current };
        let overview = self.links.overview(own, staleness, now);
        for to in Vec::from_iter(self.peers.nodes_up()) {
            self.peers.tell_gossip(to, gossip.clone());
            self.links.to_pass_on(own, to, now).for_each(|third| self.peers.tell_gossip(to, third));
        }
        self.spread_overview(overview, now);
    }

    /// On shard 0: handles the gossip of another node.
    pub(super) fn on_gossip(&mut self, gossip: Gossip, now: Time) {
        let is_other = self.cluster.others().any(|node| node == gossip.node);
        if !is_other || !self.links.hear(&gossip, now) {
            return;
        }
        self.reports.hear(&gossip.reports, now);
        let Gossip { node, catalog, leads, shards, rack, endpoints, .. } = gossip;
        if let Some(mark) = catalog {
            self.on_catalog_mark(mark, now);
        }
        let described = Node { endpoints, shards, rack, is_up: false };
        if !self.cluster.is_up(node) && self.cluster.heard_of(node) != Some(&described) {
            self.spread_node(node, described);
        }
        for in_sync in leads {
            self.learn_leader(in_sync.group, Leader { node, term: in_sync.term });
            self.spread_in_sync(in_sync);
        }
    }

    /// Handles the version of another node's catalog. If it is newer than this node's, shard 0
    /// watches how long this node stays behind.
    pub(super) fn on_catalog_mark(&mut self, mark: CatalogMark, now: Time) {
        if self.control.has_catalog() && mark.version <= self.control.catalog.version {
            return;
        }
        if self.config.shard == CATALOG_SHARD {
            self.catalog_lag.hear(mark, now);
        } else {
            let message = ShardMessage::NewerCatalog(mark);
            self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
        }
    }

    fn spread_in_sync(&mut self, in_sync: InSync) {
        if self.learn_in_sync(&in_sync) {
            self.cluster.tell_shards(&ShardMessage::InSync(in_sync), &mut self.outputs);
        }
    }

    /// Notes which replicas of a group are in sync. Returns whether that is new.
    pub(super) fn learn_in_sync(&mut self, in_sync: &InSync) -> bool {
        let is_new = self.cluster.learn_in_sync(in_sync);
        let leader = self.cluster.leading(in_sync.group);
        if is_new && leader.is_some_and(|leader| leader.node == self.config.node) {
            self.hurry_gossip();
        }
        is_new
    }
}
