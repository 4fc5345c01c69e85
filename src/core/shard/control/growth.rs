//! The leader of group 0 adds Raft groups when the cluster has more shards than groups.
//! `metadata/layout/growth` decides how many.

use std::time::Duration;

use crate::metadata::layout::growth::{Circumstances, JournalRoom, SeenNode, Supply};
use crate::metadata::{Applied, CatalogError, Layout};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::control::work::Controlling;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::Time;

/// How long the layout and the nodes must have stayed as they are before groups are added. A node
/// that is alone doesn't wait, so that it has its groups when it begins to serve.
const STEADY: Duration = Duration::from_secs(2);

/// The latest decision about more groups.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    decision: Option<Decision>,
    /// The last reason for too few groups that was logged.
    logged: Option<String>,
    /// Whether a proposed layout with more groups waits for its result.
    pub(crate) is_proposed: bool,
}

#[derive(Debug)]
struct Decision {
    /// The decision holds for the layout of this epoch, under these circumstances.
    epoch: u64,
    given: Circumstances,
    made_at: Time,
    supply: Supply,
    /// The layout with more groups. It is taken out when it is proposed.
    next: Option<Layout>,
}

impl Controlling<'_> {
    /// Adds the groups that the cluster lacks, or logs why it can't.
    pub(crate) fn poll_growth(&mut self, now: Time) {
        let has_others = self.cluster.view.has_others();
        self.decide_growth(now);
        let Some(decision) = &mut self.plane.growth.decision else { return };
        if has_others && now.since(decision.made_at) < STEADY {
            return;
        }
        if let Some(next) = decision.next.take() {
            let Supply { shards, lacking, .. } = decision.supply;
            self.plane.growth.is_proposed = true;
            self.propose_layout(next, CommandWaiter::Growth { added: lacking, shards });
            *self.again = true;
        } else if decision.supply.obstacle != self.plane.growth.logged {
            self.plane.growth.logged.clone_from(&decision.supply.obstacle);
            if decision.supply.obstacle.is_some() {
                let line = decision.supply.sentence();
                self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            }
        }
    }

    /// The layout with more groups was committed or refused.
    pub(crate) fn on_growth(
        &mut self,
        added: u32,
        shards: u32,
        result: &Result<Applied, CatalogError>,
    ) {
        self.plane.growth.is_proposed = false;
        self.plane.growth.decision = None;
        if result.is_ok() {
            let line = format!(
                "Raft groups were added for the cluster's {shards} shards: {added}. New partitions \
                 use them, and 'hutong cluster balance' moves existing ones"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        }
    }

    /// Whether the cluster has enough groups for its shards, and if not, why. `None` unless this
    /// shard leads group 0.
    pub(crate) fn supply(&mut self, now: Time) -> Option<Supply> {
        self.decide_growth(now);
        self.plane.growth.decision.as_ref().map(|decision| decision.supply.clone())
    }

    /// How many more journals this node's disk and memory allow.
    pub(crate) fn own_room(&self) -> JournalRoom {
        // Shards only report the state of the disk in a cluster of several nodes. A single node
        // adds groups at its start, and uses the free space that was measured then.
        let lacks_space = match self.cluster.view.has_others() {
            true => self.plane.reports.lacks_space(),
            false => self.config.room.lacks_space,
        };
        JournalRoom { lacks_space, ..self.config.room }
    }

    /// Decides anew if the layout or the circumstances have changed.
    fn decide_growth(&mut self, now: Time) {
        let Some(given) = self.circumstances() else {
            self.plane.growth.decision = None;
            return;
        };
        let layout = self.cluster.control.catalog.layout();
        let holds = |decision: &Decision| decision.epoch == layout.epoch && decision.given == given;
        if !self.plane.growth.decision.as_ref().is_some_and(holds) {
            let (supply, next) =
                layout.growth(&given, &self.plane.reports.loads(&self.cluster.control.catalog));
            self.plane.growth.decision =
                Some(Decision { epoch: layout.epoch, given, made_at: now, supply, next });
        }
    }

    /// The inputs for the decision to add groups. `None` if this shard doesn't make that decision,
    /// or if some inputs aren't known yet.
    fn circumstances(&self) -> Option<Circumstances> {
        // Wait for the node's options, since they may limit the number of journals.
        let decides = self.groups.leads_catalog()
            && self.cluster.control.has_catalog()
            && !self.cluster.options.is_pending
            && matches!(self.state, State::Starting | State::Serving);
        if !decides {
            return None;
        }
        let catalog = &self.cluster.control.catalog;
        let nodes = catalog.layout().staying().map(|id| Some((id, self.seen(id)?)));
        let given = Circumstances {
            is_allowed: !catalog.broker_config().has_fixed_groups,
            journals: catalog.broker_config().journals_set(),
            nodes: nodes.collect::<Option<_>>()?,
        };
        catalog.layout().has_noted(&given).then_some(given)
    }

    /// The state of a node, for the decision to add groups. `None` if the node runs, but its gossip
    /// hasn't arrived yet.
    fn seen(&self, id: NodeId) -> Option<SeenNode> {
        if id == self.config.node {
            return Some(SeenNode::Running { shards: self.config.shards, room: self.own_room() });
        }
        if !self.peers.is_up(id) {
            return Some(SeenNode::Down);
        }
        let gossip = self.plane.links.gossip_of(id)?;
        Some(SeenNode::Running { shards: gossip.shards, room: gossip.room })
    }
}
