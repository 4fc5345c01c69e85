//! Reacts to failed links between nodes, and to a catalog that is out of date on this node.
//!
//! A node with a stale catalog closes the connections of its clients, as a starting node does, so
//! that they ask another node. `leaders` transfers the leadership of its groups.

use kafka_protocol::messages::ApiKey;

use crate::shard::Shard;
use crate::shard::boundary::gossip::{Overview, Staleness};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use hutong_protocol::model::time::Time;

/// The requests by which `hutong cluster status` finds out what is wrong with a node.
const ABOUT_NODES: [ApiKey; 6] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeLogDirs,
];

impl Shard {
    /// On shard 0: logs the changes in which nodes are reachable and up to date, and passes the new
    /// overview to all shards.
    pub(super) fn spread_overview(&mut self, overview: Overview, now: Time) {
        let (before, own) = (&self.cluster.overview, self.config.node);
        if overview == *before {
            return;
        }
        // A removed node is expected to lose its links and to fall behind, so it logs no warnings.
        let has_left = self.has_left();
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
        self.cluster.tell_shards(&message, &mut self.outputs);
        self.follow_overview(overview, now);
    }

    /// Stores a new overview of the nodes. Disconnects all clients if this node's catalog is stale.
    pub(super) fn follow_overview(&mut self, overview: Overview, now: Time) {
        let before = std::mem::replace(&mut self.cluster.overview, overview);
        let overview = &self.cluster.overview;
        if before.unreached != overview.unreached || before.out_of_date != overview.out_of_date {
            self.leadership.check_soon();
        }
        if before.own == overview.own {
            return;
        }
        self.sessions.follow_staleness(overview.own);
        if overview.own != Staleness::Current {
            // All connections are closed, since the requests that wait on them were checked against
            // the old catalog.
            self.connections.close_all();
            for connection in self.sessions.distrusted(&self.control, now) {
                self.peers.dismiss(connection, now);
            }
        }
    }

    /// Whether this node's catalog is new enough for a request of this API.
    pub(super) fn may_answer(&self, api: Option<i16>) -> bool {
        match self.cluster.overview.own {
            Staleness::Current => true,
            Staleness::OutOfDate => ABOUT_NODES.iter().any(|key| Some(*key as i16) == api),
            Staleness::RightsOutOfDate => false,
        }
    }
}
