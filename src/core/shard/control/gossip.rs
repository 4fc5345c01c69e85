//! Shard 0's half of gossip: sends the state of this node to the other nodes, stores what they send
//! of theirs, and asks them to confirm its catalog.

use crate::shard::boundary::gossip::{CatalogMark, Overview, ShardReport, Staleness};
use crate::shard::boundary::state::State;
use crate::shard::control::confirmations::Confirmed;
use crate::shard::control::work::Controlling;
use crate::shard::peers::wire::gossip::Gossip;
use crate::shard::peers::wire::snapshot::ReplicaStatus;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, ShardId};
use hutong_protocol::model::time::{Now, Time};

impl Controlling<'_> {
    /// Sends this node's gossip, and passes on that of third nodes. Returns the present overview of
    /// the nodes.
    pub(crate) fn send_gossip(&mut self, catalog: Option<CatalogMark>, now: Time) -> Overview {
        let own = self.config.node;
        let staleness = self.plane.catalog_lag.judge(catalog, now);

        let heard =
            self.cluster.view.others().filter(|node| self.peers.hears(*node, CATALOG_GROUP, now));
        let gossip = Gossip {
            node: own,
            age_ms: 0,
            // Without a version, the gossip tells that this node takes no more requests.
            catalog: catalog.filter(|_| !matches!(self.state, State::Stopping | State::Stopped)),
            is_out_of_date: staleness != Staleness::Current,
            hears: heard.collect(),
            leads: self.cluster.view.in_sync_with(own).cloned().collect(),
            shards: self.config.shards,
            rack: self.config.rack.clone(),
            endpoints: self.config.endpoints.clone(),
            room: self.own_room(),
            reports: self.plane.reports.own_groups(),
            partitions: self.plane.reports.own_partitions().collect(),
            space: self.disk_space,
            state_budget: Some(self.config.memory.state),
        };
        self.plane.reports.hear(&gossip.reports, now);
        self.plane.links.keep_only(self.cluster.view.members());
        self.plane.links.hear(&gossip, now);
        // A starting node doesn't count itself as out of date. It has no clients to disconnect, and
        // must begin to serve as soon as it can.
        let staleness = if catalog.is_some() { staleness } else { Staleness::Current };
        let overview = self.plane.links.overview(own, staleness, now);
        for to in Vec::from_iter(self.peers.nodes_up()) {
            self.peers.tell_gossip(to, gossip.clone());
            self.plane
                .links
                .to_pass_on(own, to, now)
                .for_each(|third| self.peers.tell_gossip(to, third));
        }
        overview
    }

    /// Whether the catalog has been behind for so long that a majority should confirm it.
    pub(crate) fn doubts_catalog(&self, now: Time) -> bool {
        self.state == State::Serving && self.plane.catalog_lag.has_doubt(now)
    }

    /// Stores the gossip of another node. Returns false if it is old, or of no other member.
    pub(crate) fn hear_gossip(&mut self, gossip: &Gossip, now: Time) -> bool {
        let is_other = self.cluster.view.others().any(|node| node == gossip.node);
        if !is_other || !self.plane.links.hear(gossip, now) {
            return false;
        }
        self.plane.reports.hear(&gossip.reports, now);
        true
    }

    /// The connection to a node is lost. Returns the overview of the nodes after that.
    pub(crate) fn on_node_down(&mut self, id: NodeId, now: Now) -> Overview {
        self.plane.links.on_down(self.config.node, id, now.time);

        self.plane.links.overview(self.config.node, self.cluster.view.overview.own, now.time)
    }

    /// Stores the load report of one of this node's shards. In a cluster, the next
    /// gossip passes the report on to the other nodes.
    pub(crate) fn on_report(&mut self, from: ShardId, report: ShardReport, now: Time) {
        if !self.cluster.view.has_others() {
            self.plane.reports.hear(&report.groups, now);
        }
        self.plane.reports.hear_shard(from, report);
    }

    /// Continues the round in which the voters of group 0 confirm that the catalog is current.
    /// Returns its result once it is over.
    #[cold]
    pub(crate) fn confirm_catalog(&mut self) -> Option<Confirmed> {
        let group = self.groups.get(CATALOG_GROUP)?;
        let ReplicaStatus::Reaches(reach) = group.status() else { return None };
        let own = self.config.node;
        let voters = group.log.replica.voters();
        let (round, silent) = self.plane.confirmations.questions(voters, self.clocks.own);
        self.plane.confirmations.on_answer(round, own, reach.last);
        for node in silent.into_iter().filter(|node| *node != own) {
            self.peers.ask_catalog_end(node, round);
        }
        let finished = self.plane.confirmations.finish(own, voters, reach.applied, self.clocks);
        let confirmed = finished?;
        *self.again = true;
        self.plane.catalog_lag.on_confirmed(confirmed.began);
        Some(confirmed)
    }

    /// Handles a voter's report of where its journal of group 0 ends. The report is ignored if the
    /// voter has discarded its journal.
    pub(crate) fn on_catalog_end(&mut self, from: NodeId, round: u64, status: ReplicaStatus) {
        if let ReplicaStatus::Reaches(reach) = status {
            self.plane.confirmations.on_answer(round, from, reach.last);
        }
    }
}
