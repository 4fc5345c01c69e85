//! Lets a node find out that it has founded a second cluster.
//!
//! A node that has lost its disk may found a cluster with the id of its old one. The old nodes go
//! on dialing its address. They are strangers to it, and if it refused them at once, they would
//! never see its hello. So a founder first answers a stranger as if it were a member, and waits for
//! the stranger's verdict. A stranger that knows the founder's number with another data directory
//! says so with `Refuse`. Whatever the verdict, the connection is then closed.

use crate::metadata::{Catalog, legacy};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::peers::hello::{Hello, Refusal};
use crate::shard::peers::link::Stranger;
use crate::shard::peers::refusal::{REFUSED_MAX, incompatible};
use crate::shard::peers::wire::Request;
use crate::shard::peers::{Founder, Peers};
use hutong_protocol::model::ids::{ConnectionId, NodeId};
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::time::Time;

/// Whether this node has founded its cluster from an empty data directory, and the cluster was
/// neither recovered nor restored since.
fn is_founder(config: &ShardConfig, catalog: &Catalog) -> bool {
    let layout = catalog.layout();
    // Older levels don't count restores. But a restore leaves a trace in the layout: it removes
    // the other nodes, or records the data directory of a node that has none.
    let is_recorded = layout.nodes.get(&config.node).is_some_and(|node| node.directory != 0);
    let has_trace = !layout.forgotten.is_empty() || (config.formed.len() == 1 && is_recorded);
    let may_be_restored = !legacy::counts_restores(config.formed_level) && has_trace;
    config.formed.contains(&config.node)
        && config.origin == 0
        && catalog.restores() == 0
        && !may_be_restored
}

impl Peers {
    /// Notes whether this node is a founder. The catalog must be complete.
    pub(crate) fn follow_founding(&mut self, config: &ShardConfig, catalog: &Catalog) {
        let removed = &catalog.layout().forgotten;
        self.founder = is_founder(config, catalog)
            .then(|| Founder { removed: removed.clone(), ..Founder::default() });
    }

    /// The sender of a hello, if it is a stranger whose verdict must be heard before it is refused.
    pub(super) fn stranger_to_hear(&self, hello: &Hello, refusal: &Refusal) -> Option<Stranger> {
        let founder = self.founder.as_ref()?;
        let stranger = Stranger { node: hello.node, incarnation: hello.incarnation };
        let is_stranger = !self.members.contains(&hello.node)
            && !founder.removed.contains(&hello.node)
            && incompatible(&self.hello, hello).is_none();
        // A stranger that is itself about to found a second cluster must first be told to stop.
        let is_urgent = self.is_founded_again_by(hello)
            && !self.refused.contains(&(hello.node, refusal.why.clone()));
        (is_stranger && !is_urgent && !founder.heard.contains(&stranger)).then_some(stranger)
    }

    /// Takes a stranger's first request after the hellos as its verdict, and closes the connection.
    /// Its next hello is refused.
    #[cold]
    pub(super) fn on_verdict(
        &mut self,
        connection: ConnectionId,
        stranger: Stranger,
        request: &Request<'_>,
        now: Time,
    ) {
        if let Some(founder) = &mut self.founder {
            if founder.heard.len() >= REFUSED_MAX {
                founder.heard.clear();
            }
            founder.heard.insert(stranger);
        }
        if let Request::Refuse(refusal) = request
            && refusal.code == RefusalCode::OtherDirectory
        {
            self.on_refusal(stranger.node, refusal);
        }
        self.close(connection, now);
    }

    /// The end of the reason with which a founder stops, after the node `by` has refused it for its
    /// data directory.
    pub(super) fn how_to_replace(&self, by: NodeId) -> String {
        format!(
            ". This node has founded a second cluster '{}', whose records the first one lacks. To \
             replace it, put its data directory away, start it with a new --node-id, --join and \
             --peers, and run 'hutong cluster remove {}' and 'hutong cluster add' at node {by}",
            self.hello.cluster_id, self.hello.node
        )
    }
}
